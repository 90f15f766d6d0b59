//! Leaders that fail repeatedly, and nodes that cannot continue.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::partition::{LeaderHandle, LeaderStatus};
use odeon_metadata::PartitionImage;
use odeon_tests::records::batch_of;
use odeon_tests::{ClusterBuilder, TestCluster, TestNode};

use super::killed::kill;
use super::threads;
use crate::durability::simulate;

const LEADER: &str = "Roles/Broker/Replicas/orders-0";

fn partition(cluster: &TestCluster, node: i32) -> Arc<PartitionImage> {
    let image = cluster.image(node).expect("the node runs");
    image.partition("orders", 0).expect("it is known").clone()
}

async fn all_in_sync(cluster: &TestCluster, count: usize) {
    cluster
        .until("the ISR has the expected size", |image| {
            let partition = image.partition("orders", 0);
            partition.is_some_and(|partition| partition.isr.len() == count)
        })
        .await;
}

fn leader_handle(cluster: &TestCluster, node: i32) -> LeaderHandle {
    let topic = cluster.image(node).unwrap().topic("orders").unwrap().id;
    let route = cluster.with_node(node, |node| node.handle().routing.get(topic, 0));
    route.flatten().expect("it leads").leader.clone()
}

/// Waits until the node's leader runs and its status meets `condition`.
async fn leader_status(
    cluster: &TestCluster,
    node: i32,
    condition: impl Fn(&LeaderStatus) -> bool,
) -> LeaderStatus {
    let (leader, clock) = (leader_handle(cluster, node), cluster.clock());
    let deadline = clock.monotonic() + Duration::from_secs(60);
    loop {
        match leader.status().await {
            Some(status) if condition(&status) => return status,
            other => assert!(clock.monotonic() < deadline, "timed out with {other:?}"),
        }
        clock.sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn a_leader_that_keeps_failing_resigns() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        orders.produce(0, "before").await;
        let leader = orders.leader(0).await;
        let mut kills = 0;
        while orders.leader(0).await == leader {
            kills += u32::from(kill(&cluster, leader, LEADER).await);
            assert!(kills < 50, "the leader never changes");
            cluster.clock().sleep(Duration::from_millis(1)).await;
        }
        assert!(kills > 3, "a few restarts are bad luck: {kills}");
        orders.produce(0, "after").await;
        all_in_sync(&cluster, 3).await;
        assert_eq!(orders.fetch(0, 0).await, ["before", "after"]);
        assert_eq!(cluster.running(), [1, 2, 3], "no node ended");
        cluster.shutdown().await;
    });
}

#[test]
fn a_failing_leader_without_followers_is_restarted_indefinitely() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "before").await;
        let mut kills = 0;
        while kills < 9 {
            kills += u32::from(kill(&cluster, 1, LEADER).await);
            cluster.clock().sleep(Duration::from_millis(1)).await;
        }
        orders.produce(0, "after").await;
        assert_eq!(orders.fetch(0, 0).await, ["before", "after"]);
        cluster.shutdown().await;
    });
}

#[test]
fn a_restarted_leader_uses_the_current_isr() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        orders.produce(0, "before").await;
        let leader = orders.leader(0).await;
        let late = cluster.ids().find(|id| *id != leader).unwrap();
        cluster.kill(late);
        all_in_sync(&cluster, 2).await;
        let before = partition(&cluster, leader).leader_epoch;
        assert!(kill(&cluster, leader, LEADER).await);
        // With the ISR from the start of its epoch, the leader would wait for the killed follower.
        orders.produce(0, "between").await;
        let status = leader_handle(&cluster, leader).status().await.expect("a leader");
        assert_eq!(status.isr, partition(&cluster, leader).isr);
        assert!(!status.isr.contains(&late), "{status:?}");
        cluster.restart(late).await;
        all_in_sync(&cluster, 3).await;
        let after = partition(&cluster, leader).leader_epoch;
        assert_eq!(after, before, "it led in one epoch");
        cluster.shutdown().await;
    });
}

#[test]
fn a_restarted_leader_that_began_as_the_only_replica_waits_for_its_new_follower() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "replicated").await;
        let leader = orders.leader(0).await;
        let follower = cluster.ids().find(|id| *id != leader).unwrap();
        let epoch = partition(&cluster, leader).leader_epoch;
        let mut client = cluster.client("admin");
        client.reassign(leader, "orders", 0, &[leader, follower]).await.unwrap();
        all_in_sync(&cluster, 2).await;
        assert_eq!(partition(&cluster, leader).leader_epoch, epoch);

        cluster.isolate(follower);
        let batch = batch_of((-1, -1, -1), &["only on the leader"]);
        client.produce_for_leader(leader, "orders", 0, batch).await.unwrap();
        let log = cluster.log(leader, "orders", 0).unwrap();
        cluster.until("the record is synced", |_| log.view().durable_end() == 2).await;
        assert!(kill(&cluster, leader, LEADER).await);
        leader_status(&cluster, leader, |_| true).await;
        assert_eq!(log.view().high_watermark(), 1);
        cluster.heal();
        cluster.shutdown().await;
    });
}

#[test]
fn a_leader_that_restarts_before_an_announced_election_still_holds_acks_1_writes() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        orders.produce(0, "before").await;
        let leader = orders.leader(0).await;
        let follower = cluster.ids().find(|id| *id != leader).unwrap();
        let log = cluster.log(leader, "orders", 0).unwrap();
        leader_handle(&cluster, leader).begin_hand_over();
        assert!(kill(&cluster, leader, LEADER).await);
        leader_status(&cluster, leader, |_| true).await;

        cluster.isolate(follower);
        let write = async {
            let (mut client, batch) =
                (cluster.client("producer"), batch_of((-1, -1, -1), &["held"]));
            client.produce_for_leader(leader, "orders", 0, batch).await.unwrap();
            assert_eq!(log.view().high_watermark(), 2);
        };
        let heal = async {
            leader_status(&cluster, leader, |now| now.pending_acks == 1).await;
            cluster.heal();
        };
        tokio::join!(write, heal);
        cluster.shutdown().await;
    });
}

#[test]
fn a_node_stops_when_all_its_log_directories_fail() {
    threads(async {
        let mut node = TestNode::start().await;
        let logs = node.node.handle().logs.clone();
        for directory in logs.directories() {
            directory.fail("the test says so");
        }
        let ended = tokio::time::timeout(Duration::from_secs(30), node.node.ended()).await;
        ended.expect("it ends").expect_err("it failed");
    });
}
