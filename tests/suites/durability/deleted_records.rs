//! Records stay deleted once DeleteRecords is acknowledged, whichever replica leads next.

use odeon_model::{ErrorCode, NodeId, TopicPartition};
use odeon_tests::cluster::TestTopic;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{boot_all, delete_records, power_cycle, simulate};

async fn four_records(cluster: &TestCluster, replicas: i16, configs: &[(&str, &str)]) -> TestTopic {
    let orders = cluster.create_topic_with("orders", 1, replicas, configs).await;
    for value in ["a", "b", "c", "d"] {
        orders.produce(0, value).await;
    }
    orders
}

fn log_start(cluster: &TestCluster, node: NodeId) -> i64 {
    let log =
        cluster.with_node(node, |node| node.handle().logs.get(&TopicPartition::new("orders", 0)));
    log.flatten().expect("the node has the log").view().log_start()
}

#[test]
fn deleted_records_stay_deleted_on_every_replica_after_a_kill_or_a_power_loss() {
    for (nodes, durability) in [(1, "fsync"), (1, "page-cache"), (3, "fsync"), (3, "page-cache")] {
        simulate(ClusterBuilder::new(nodes), move |cluster| async move {
            let orders =
                four_records(&cluster, nodes as i16, &[("odeon.acks.durability", durability)])
                    .await;
            for offset in [1, 3] {
                assert_eq!(orders.end(0).await, 4);
                assert_eq!(delete_records(&cluster, orders.leader(0).await, offset).await, 0);
                if offset == 1 {
                    power_cycle(&cluster).await;
                } else {
                    cluster.ids().for_each(|id| cluster.kill(id));
                    boot_all(&cluster).await;
                }
                for id in cluster.ids() {
                    assert_eq!(
                        log_start(&cluster, id),
                        offset,
                        "node {id} of {nodes}, {durability}"
                    );
                }
                let in_sync = |image: &odeon_metadata::MetadataImage| {
                    image
                        .partition("orders", 0)
                        .is_some_and(|partition| partition.isr.len() == nodes as usize)
                };
                cluster.until("all replicas are in sync", in_sync).await;
            }
            assert_eq!(orders.fetch(0, 3).await, ["d"]);
        });
    }
}

#[test]
fn a_replica_that_missed_a_deletion_makes_it_durable_before_it_rejoins_the_isr() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = four_records(&cluster, 3, &[]).await;
        let leader = orders.leader(0).await;
        let absent = cluster.ids().find(|id| *id != leader).unwrap();
        let isr_size = |size| {
            move |image: &odeon_metadata::MetadataImage| {
                image.partition("orders", 0).is_some_and(|partition| partition.isr.len() == size)
            }
        };
        cluster.kill(absent);
        assert_eq!(delete_records(&cluster, leader, 3).await, 0);
        cluster.until("the replica has left the ISR", isr_size(2)).await;
        cluster.restart(absent).await;
        cluster.until("the replica is in sync", isr_size(3)).await;
        power_cycle(&cluster).await;
        assert_eq!(log_start(&cluster, absent), 3);
    });
}

#[test]
fn a_deletion_is_not_acknowledged_while_an_eligible_leader_replica_lacks_it() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = four_records(&cluster, 2, &[("min.insync.replicas", "2")]).await;
        let leader = orders.leader(0).await;
        let replicas =
            cluster.image(leader).unwrap().partition("orders", 0).unwrap().replicas.clone();
        let absent = replicas.into_iter().find(|id| *id != leader).unwrap();
        cluster.kill(absent);
        assert_eq!(delete_records(&cluster, leader, 3).await, ErrorCode::RequestTimedOut.code());
        cluster.restart(absent).await;
        assert_eq!(delete_records(&cluster, leader, 3).await, 0);
    });
}
