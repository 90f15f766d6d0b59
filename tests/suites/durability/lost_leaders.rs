//! A leader whose disk hangs, or that has lost the controller, stops leading, and resumes when the fault ends.

use std::time::Duration;

use odeon_model::{ErrorCode, NodeId};
use odeon_tests::cluster::TestTopic;
use odeon_tests::cluster::ops::{AttemptError, AttemptResult};
use odeon_tests::{ClusterBuilder, TestCluster, records};

use super::{eventually, simulate};

/// The I/O timeout, a probe interval, an election and a session, in seconds.
const HANG_DETECTED: u64 = 7;
const NOT_LEADER: AttemptResult<()> = Err(AttemptError::Code(ErrorCode::NotLeaderOrFollower));

fn three() -> ClusterBuilder {
    ClusterBuilder::new(3).set("odeon.log.dir.io.timeout.ms", "2500")
}

async fn pass(cluster: &TestCluster, seconds: u64) {
    cluster.clock().sleep(Duration::from_secs(seconds)).await;
}

/// Creates a partition with the record "a", led by the first of `replicas`.
async fn topic_on(cluster: &TestCluster, name: &str, replicas: &[NodeId]) -> TestTopic {
    let topic = cluster.create_topic(name, 1, 1).await;
    for replicas in [&replicas[..1], replicas] {
        cluster.client("admin").reassign(1, name, 0, replicas).await.unwrap();
        cluster
            .until("the replicas are in place", |image| {
                image
                    .partition(name, 0)
                    .is_some_and(|one| one.replicas == replicas && one.isr.len() == replicas.len())
            })
            .await;
    }
    topic.produce(0, "a").await;
    assert_eq!(leader(cluster, name), replicas[0]);
    topic
}

fn leader(cluster: &TestCluster, topic: &str) -> NodeId {
    cluster.leader_of(topic, 0).unwrap().0
}

/// The three nodes, starting with the active controller.
fn nodes(cluster: &TestCluster) -> [NodeId; 3] {
    let controller = cluster.controller().unwrap();
    [controller, controller % 3 + 1, (controller + 1) % 3 + 1]
}

async fn read(cluster: &TestCluster, node: NodeId, topic: &str) -> AttemptResult<()> {
    let (records, _) = cluster.client("reader").fetch(node, topic, 0, 0, 0).await?;
    assert_eq!(records[0].1, "a");
    Ok(())
}

async fn write(cluster: &TestCluster, node: NodeId, topic: &str) -> AttemptResult<()> {
    cluster.client("writer").produce(node, topic, 0, records::batch(1_000, &["b"])).await.map(drop)
}

/// Checks that the preferred replica of `orders` catches up and leads again.
async fn assert_resumes(cluster: &TestCluster, node: NodeId) {
    pass(cluster, 4).await;
    cluster.client("admin").elect_preferred(node, "orders", 0).await.unwrap();
    pass(cluster, 1).await;
    assert_eq!(write(cluster, node, "orders").await, Ok(()));
}

#[test]
fn a_broker_or_active_controller_whose_disk_hangs_is_replaced_until_the_disk_resumes() {
    for first in [0, 1] {
        simulate(three(), move |cluster| async move {
            let mut replicas = nodes(&cluster);
            replicas.rotate_left(first);
            let (hung, orders) = (replicas[0], topic_on(&cluster, "orders", &replicas).await);
            cluster.hang_disk(hung, Some("/data"));
            pass(&cluster, HANG_DETECTED).await;
            assert!(cluster.controller().is_some_and(|id| id != hung));
            assert_eq!(write(&cluster, replicas[1], "orders").await, Ok(()));
            assert_eq!(read(&cluster, hung, "orders").await, NOT_LEADER);
            cluster.hang_disk(hung, None);
            assert_resumes(&cluster, hung).await;
            assert_eq!(orders.fetch(0, 0).await, ["a", "b", "b"]);
        });
    }
}

#[test]
fn a_broker_whose_disk_hangs_keeps_only_the_partitions_that_no_other_can_lead() {
    for (metadata_dir, first) in [("/data", 1), ("/metadata", 1), ("/metadata", 0)] {
        simulate(three().set("metadata.log.dir", metadata_dir), move |cluster| async move {
            let [hung, other] = [first, 2].map(|index| nodes(&cluster)[index]);
            topic_on(&cluster, "sole", &[hung]).await;
            topic_on(&cluster, "orders", &[hung, other]).await;
            topic_on(&cluster, "followed", &[other, hung]).await;
            let before = cluster.leader_of("sole", 0);
            cluster.hang_disk(hung, Some("/data"));
            pass(&cluster, HANG_DETECTED).await;
            let settled = cluster.image(other).unwrap().position();
            pass(&cluster, 1).await;
            assert_eq!(cluster.image(other).unwrap().position(), settled, "no ISR flaps");
            assert_eq!(cluster.leader_of("sole", 0), before);
            assert_eq!(read(&cluster, hung, "sole").await, Ok(()));
            assert_eq!(read(&cluster, hung, "orders").await, NOT_LEADER);
            for topic in ["orders", "followed"] {
                assert_eq!(write(&cluster, other, topic).await, Ok(()));
            }
            cluster.hang_disk(hung, None);
            assert_resumes(&cluster, hung).await;
        });
    }
}

#[test]
fn without_isolation_a_slow_disk_or_a_short_hang_moves_no_leader() {
    simulate(three().set("odeon.log.dir.isolation.enable", "false"), |cluster| async move {
        let replicas = nodes(&cluster);
        topic_on(&cluster, "orders", &replicas).await;
        let before = cluster.leader_of("orders", 0);
        cluster.hang_disk(replicas[0], Some("/data"));
        pass(&cluster, 2).await;
        cluster.hang_disk(replicas[0], None);
        pass(&cluster, 1).await;
        cluster.slow_disk(replicas[0], Some(Duration::from_millis(1_200)));
        pass(&cluster, 8).await;
        assert_eq!(cluster.leader_of("orders", 0), before);
        assert_eq!(cluster.controller(), Some(replicas[0]));
    });
}

#[test]
fn a_cluster_whose_disks_all_hang_serves_reads_and_resumes() {
    simulate(three(), |cluster| async move {
        let orders = topic_on(&cluster, "orders", &[1, 2, 3]).await;
        cluster.ids().for_each(|id| cluster.hang_disk(id, Some("/data")));
        pass(&cluster, HANG_DETECTED).await;
        assert_eq!(read(&cluster, 1, "orders").await, Ok(()));
        cluster.ids().for_each(|id| cluster.hang_disk(id, None));
        pass(&cluster, 4).await;
        assert_eq!(write(&cluster, leader(&cluster, "orders"), "orders").await, Ok(()));
        assert_eq!(orders.fetch(0, 0).await, ["a", "b"]);
    });
}

#[test]
fn a_broker_that_is_cut_off_from_the_controller_or_from_all_stops_posing_as_leader() {
    for is_isolated in [false, true] {
        simulate(three(), move |cluster| async move {
            let [controller, old, third] = nodes(&cluster);
            topic_on(&cluster, "orders", &[old, controller, third]).await;
            let mut groups = (0..).map(|n| format!("group{n}"));
            let group = loop {
                let group = &groups.next().unwrap();
                let find = |mut client: odeon_tests::ClusterClient| async move {
                    client.find_coordinator(old, group).await
                };
                if eventually(&cluster, find).await == old {
                    break group.clone();
                }
            };
            match is_isolated {
                true => cluster.isolate(old),
                false => cluster.cut(old, controller),
            }
            // This write is pending when the broker stops leading.
            assert_eq!(write(&cluster, old, "orders").await, NOT_LEADER);
            pass(&cluster, 1).await;
            assert_eq!(read(&cluster, old, "orders").await, NOT_LEADER);
            let mut client = cluster.client("client");
            let request = odeon_tests::node::metadata_request("orders");
            let metadata = client.call(old, 12, &request).await.unwrap();
            assert_eq!(
                (metadata.topics[0].partitions[0].leader_id, metadata.controller_id),
                (-1, -1)
            );
            assert!(metadata.brokers.iter().all(|one| one.node_id != old));
            let found = client.find_coordinator(old, &group).await;
            assert_eq!(found, Err(AttemptError::Code(ErrorCode::CoordinatorNotAvailable)));
            let committed = client.commit(old, &group, None, ("orders", 0, 1)).await;
            assert_eq!(committed, Err(AttemptError::Code(ErrorCode::NotCoordinator)));
            cluster.heal();
            assert_resumes(&cluster, old).await;
        });
    }
}

#[test]
fn without_any_controller_a_leader_serves_while_it_reaches_its_possible_successors() {
    simulate(three().voters(1), |cluster| async move {
        topic_on(&cluster, "orders", &[2, 3]).await;
        topic_on(&cluster, "sole", &[2]).await;
        topic_on(&cluster, "shared", &[2, 1]).await;
        cluster.kill(1);
        pass(&cluster, 6).await;
        assert_eq!(read(&cluster, 2, "shared").await, Ok(()));
        assert_eq!(write(&cluster, 2, "orders").await, Ok(()));
        cluster.cut(2, 3);
        pass(&cluster, 5).await;
        assert_eq!(read(&cluster, 2, "orders").await, NOT_LEADER);
        assert_eq!(write(&cluster, 2, "sole").await, Ok(()));
        cluster.heal();
        pass(&cluster, 5).await;
        assert_eq!(write(&cluster, 2, "orders").await, Ok(()));
    });
}
