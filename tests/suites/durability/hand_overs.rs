//! Planned changes of leader from node 2 to node 3. Node 1 is the only voter.

use std::time::Duration;

use odeon_mesh::LinkFault;
use odeon_model::NodeId;
use odeon_tests::records::batch_of;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::removed_replicas::builder;
use super::{orders_on, pass, simulate};

const INTERVAL: &str = "leader.imbalance.check.interval.seconds";

fn leader(cluster: &TestCluster) -> NodeId {
    cluster.leader_of("orders", 0).unwrap().0
}

async fn prefer_node_3(cluster: &TestCluster) {
    cluster.client("admin").reassign(1, "orders", 0, &[3, 2]).await.unwrap();
}

async fn write_with_acks_1(cluster: &TestCluster) {
    let batch = batch_of((-1, -1, -1), &["a"]);
    cluster.client("writer").produce_for_leader(2, "orders", 0, batch).await.unwrap();
}

/// Writes with `acks=1`, ahead of the follower, until node 2 rejects a write. Checks that node 3 then has them all.
async fn assert_no_write_is_lost(cluster: &TestCluster) {
    let slow = LinkFault { delay: Duration::from_millis(60), ..LinkFault::default() };
    cluster.set_fault(2, 3, slow);
    let mut client = cluster.client("writer");
    let mut acknowledged = 0;
    while let Ok(offset) =
        client.produce_for_leader(2, "orders", 0, batch_of((-1, -1, -1), &["a"])).await
    {
        assert!(offset < 500, "the leader does not change under load");
        acknowledged = offset;
        cluster.clock().sleep(Duration::from_millis(20)).await;
    }
    pass(cluster, 2).await;
    assert_eq!(leader(cluster), 3);
    assert!(acknowledged > 0);
    assert!(cluster.log(3, "orders", 0).unwrap().view().log_end() > acknowledged);
}

#[test]
fn a_clean_stop_keeps_the_records_that_were_written_with_acks_1() {
    // Without node 4, the ISR is below the second minimum.
    for minimum in ["1", "3"] {
        let builder = ClusterBuilder::new(4).voters(1).set("min.insync.replicas", minimum);
        simulate(builder, |cluster| async move {
            orders_on(&cluster, &[2, 3, 4]).await.produce(0, "first").await;
            cluster.stop(4).await;
            pass(&cluster, 1).await;
            let stop = async {
                pass(&cluster, 1).await;
                cluster.stop(2).await;
            };
            tokio::join!(Box::pin(assert_no_write_is_lost(&cluster)), Box::pin(stop));
        });
    }
}

#[test]
fn the_periodic_election_keeps_the_records_that_were_written_with_acks_1() {
    let builder = builder().set(INTERVAL, "1").set("odeon.balancer.mode", "off");
    simulate(builder, |cluster| async move {
        orders_on(&cluster, &[2, 3]).await.produce(0, "first").await;
        let reorder = async {
            pass(&cluster, 1).await;
            prefer_node_3(&cluster).await;
        };
        tokio::join!(Box::pin(assert_no_write_is_lost(&cluster)), Box::pin(reorder));
    });
}

#[test]
fn the_periodic_election_can_be_disabled() {
    let builder = builder().set(INTERVAL, "1").set("auto.leader.rebalance.enable", "false");
    simulate(builder, |cluster| async move {
        orders_on(&cluster, &[2, 3]).await.produce(0, "first").await;
        prefer_node_3(&cluster).await;
        pass(&cluster, 3).await;
        assert_eq!(leader(&cluster), 2);
    });
}

#[test]
fn a_failed_election_holds_no_writes() {
    // Either the follower is behind, or the controller rejects it as drained.
    for is_behind in [true, false] {
        let builder = match is_behind {
            true => builder(),
            false => builder().set("odeon.balancer.excluded.nodes", "3"),
        };
        simulate(builder, move |cluster| async move {
            orders_on(&cluster, &[2, 3]).await.produce(0, "first").await;
            prefer_node_3(&cluster).await;
            cluster.cut(2, 3);
            if is_behind {
                write_with_acks_1(&cluster).await;
            }
            cluster.client("admin").elect_preferred(1, "orders", 0).await.unwrap_err();
            let start = cluster.clock().monotonic();
            write_with_acks_1(&cluster).await;
            assert!(cluster.clock().monotonic() - start < Duration::from_secs(1));
        });
    }
}

#[test]
fn a_stop_waits_a_limited_time_for_an_unreachable_follower() {
    simulate(builder(), |cluster| async move {
        orders_on(&cluster, &[2, 3]).await.produce(0, "first").await;
        cluster.cut(2, 3);
        write_with_acks_1(&cluster).await;
        let start = cluster.clock().monotonic();
        cluster.stop(2).await;
        let seconds = (cluster.clock().monotonic() - start).as_secs();
        assert!((4..10).contains(&seconds), "{seconds}");
        assert_eq!(leader(&cluster), 3);
    });
}

#[test]
fn an_idle_follower_is_in_the_isr_only_while_it_reaches_its_leader() {
    simulate(builder().set("replica.lag.time.max.ms", "10000"), |cluster| async move {
        orders_on(&cluster, &[2, 3, 1]).await.produce(0, "first").await;
        let isr = || cluster.image(1).unwrap().partition("orders", 0).unwrap().isr.clone();
        cluster.cut(2, 3);
        pass(&cluster, 13).await;
        assert_eq!(isr(), [2, 1]);
        let epoch = || cluster.image(1).unwrap().partition("orders", 0).unwrap().partition_epoch;
        let before = epoch();
        pass(&cluster, 12).await;
        assert_eq!(epoch(), before, "node 1 does not leave, even briefly");
        cluster.heal();
        pass(&cluster, 5).await;
        assert_eq!(isr(), [2, 3, 1]);
    });
}
