//! A move never makes a partition worse than leaving it. Node 1 is the only voter.

use std::path::Path;
use std::time::Duration;

use odeon_actors::controller::Election;
use odeon_kernel::Disk;
use odeon_mesh::LinkFault;
use odeon_metadata::NO_LEADER;
use odeon_model::NodeId;
use odeon_tests::TestCluster;
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::batch_of;

use super::removed_replicas::{builder, partition_dirs, reassign};
use super::{orders_on, pass, power_cycle, simulate};

const UNCLEAN: &str = "unclean.leader.election.enable";
const DURABILITY: &str = "odeon.log.acks.durability";

fn leader(cluster: &TestCluster) -> NodeId {
    cluster.leader_of("orders", 0).unwrap().0
}

/// Starts a move from node 2 to node 3, which cannot fetch, and writes a record before and during it.
async fn stuck_move(cluster: &TestCluster) -> TestTopic {
    let orders = orders_on(cluster, &[2]).await;
    orders.produce(0, "before").await;
    cluster.cut(2, 3);
    reassign(cluster, &[3]).await;
    orders.produce(0, "during").await;
    orders
}

#[test]
fn a_restart_during_a_move_loses_nothing_and_does_not_wait_for_the_copy() {
    for (unclean, durability) in
        [("true", "fsync"), ("false", "fsync"), ("true", "page-cache"), ("false", "page-cache")]
    {
        let builder = builder().set(UNCLEAN, unclean).set(DURABILITY, durability);
        simulate(builder.set("min.insync.replicas", "2"), |cluster| async move {
            let orders = stuck_move(&cluster).await;
            cluster.kill(2);
            pass(&cluster, 20).await;
            let controller = cluster.with_node(1, |node| node.handle().controller.clone()).unwrap();
            let results = controller.elect_leaders(Election::Unclean, None).await.unwrap();
            assert!(results[0].message.as_ref().unwrap().contains("unfinished copy"));
            assert_eq!(leader(&cluster), NO_LEADER);
            cluster.stop(3).await;
            Box::pin(cluster.restart(2)).await;
            pass(&cluster, 2).await;
            assert_eq!(leader(&cluster), 2);
            cluster.heal();
            Box::pin(cluster.restart(3)).await;
            pass(&cluster, 10).await;
            assert_eq!((leader(&cluster), partition_dirs(&cluster, 2)), (3, Vec::new()));
            assert_eq!(orders.fetch(0, 0).await, ["before", "during"]);
        });
    }
}

#[test]
fn a_move_ends_when_the_lost_original_is_unregistered_or_returns_empty() {
    for returns in [false, true] {
        simulate(builder(), move |cluster| async move {
            stuck_move(&cluster).await;
            cluster.stop(2).await;
            cluster.heal();
            if returns {
                cluster.disk(2).remove_dir_all(Path::new("/data")).unwrap();
                Box::pin(cluster.restart(2)).await;
            } else {
                let controller =
                    cluster.with_node(1, |node| node.handle().controller.clone()).unwrap();
                controller.unregister_broker(2).await.unwrap();
            }
            pass(&cluster, 15).await;
            assert_eq!(leader(&cluster), 3);
        });
    }
}

#[test]
fn a_running_broker_keeps_a_log_that_an_unclean_election_has_removed() {
    simulate(builder().set(UNCLEAN, "true"), |cluster| async move {
        let orders = orders_on(&cluster, &[2, 3]).await;
        cluster.stop(3).await;
        orders.produce(0, "only on node 2").await;
        cluster.cut(2, 3);
        Box::pin(cluster.restart(3)).await;
        reassign(&cluster, &[3]).await;
        cluster.isolate(2);
        pass(&cluster, 20).await;
        cluster.heal();
        pass(&cluster, 10).await;
        assert_eq!(leader(&cluster), 3);
        assert_eq!(partition_dirs(&cluster, 2), ["orders-0 stray"]);
    });
}

#[test]
fn records_written_with_acks_1_survive_the_removal_of_their_leader() {
    for (replicas, durability) in
        [(&[2][..], "fsync"), (&[2][..], "page-cache"), (&[2, 3][..], "fsync")]
    {
        simulate(builder().set(DURABILITY, durability), move |cluster| async move {
            let orders = orders_on(&cluster, replicas).await;
            orders.produce(0, "first").await;
            let slow = LinkFault { delay: Duration::from_millis(30), ..LinkFault::default() };
            cluster.set_fault(2, 3, slow);
            cluster.set_fault(1, 2, slow);
            let mut client = cluster.client("writer");
            let mut acknowledged = 0;
            for number in 0.. {
                assert!(number < 500, "the move does not complete under load");
                if number == 10 {
                    client.reassign(1, "orders", 0, &[3]).await.unwrap();
                }
                match client
                    .produce_for_leader(2, "orders", 0, batch_of((-1, -1, -1), &["a"]))
                    .await
                {
                    Ok(offset) => acknowledged = offset,
                    Err(_) => break,
                }
                cluster.clock().sleep(Duration::from_millis(5)).await;
            }
            pass(&cluster, 2).await;
            assert_eq!(leader(&cluster), 3);
            assert!(orders.end(0).await > acknowledged);
        });
    }
}

#[test]
fn a_power_loss_after_a_move_keeps_what_the_original_had_on_disk() {
    simulate(builder().set(DURABILITY, "page-cache"), |cluster| async move {
        let orders = orders_on(&cluster, &[2]).await;
        orders.produce(0, "old").await;
        cluster.stop(2).await;
        Box::pin(cluster.restart(2)).await;
        cluster.client("admin").reassign(1, "orders", 0, &[3]).await.unwrap();
        pass(&cluster, 2).await;
        assert_eq!(leader(&cluster), 3);
        power_cycle(&cluster).await;
        assert_eq!(orders.fetch(0, 0).await, ["old"]);
    });
}

#[test]
fn a_move_completes_over_a_link_that_has_become_slow() {
    simulate(builder(), |cluster| async move {
        let (orders, value) = (orders_on(&cluster, &[2, 3]).await, "x".repeat(600_000));
        orders.produce(0, &value).await;
        reassign(&cluster, &[2]).await;
        cluster.network().set_bandwidth(2, 3, Some(40_000));
        reassign(&cluster, &[3]).await;
        assert_eq!(leader(&cluster), 3);
        assert!(orders.fetch(0, 0).await == [value]);
    });
}
