//! The transaction state that each replica reports to `read_committed` consumers.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::partition::{Acks, Origin, PartitionView, Route};
use odeon_model::NodeId;
use odeon_records::PreparedBatch;
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::{marker, transactional};
use odeon_tests::{ClusterBuilder, TestCluster};

use crate::durability::simulate;

async fn append(route: &Route, batch: PreparedBatch) -> i64 {
    let appended = route.leader.append(batch, Acks::All, Origin::Coordinator);
    let appended = appended.await.expect("the leader lives");
    appended.expect("it is taken").base_offset
}

/// Waits until the only partition's leader serves requests, and returns it.
async fn led(cluster: &TestCluster, orders: &TestTopic) -> (NodeId, Route) {
    loop {
        let leader = orders.leader(0).await;
        let route = cluster.with_node(leader, |node| node.handle().routing.all().pop());
        let route = route.flatten();
        if let Some(route) = route.filter(|route| &*route.view.topic == orders.name()) {
            return (leader, route);
        }
        cluster.clock().sleep(Duration::from_millis(1)).await;
    }
}

/// Waits until a follower's high watermark reaches `end`, and returns its view.
async fn followed(cluster: &TestCluster, node: NodeId, end: i64) -> Arc<PartitionView> {
    loop {
        let followed = cluster.with_node(node, |node| node.handle().routing.followers());
        let views = followed.into_iter().flatten().map(|followed| followed.view);
        let mut orders = views.filter(|view| &*view.topic == "orders");
        if let Some(view) = orders.find(|view| view.high_watermark() >= end) {
            return view;
        }
        cluster.clock().sleep(Duration::from_millis(1)).await;
    }
}

/// The last stable offset, and the producer id, first offset and last offset of each aborted transaction before it.
fn committed(view: &PartitionView) -> (i64, Vec<(i64, i64, i64)>) {
    let end = view.last_stable_offset();
    let aborted = view.reader.aborted(0..end).unwrap();
    let aborted = aborted.iter();
    let aborted = aborted.map(|txn| (txn.producer_id, txn.first_offset, txn.last_offset));
    (end, aborted.collect())
}

#[test]
fn every_replica_and_the_next_leader_know_the_same_transactions() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        orders.produce(0, "plain").await;
        let (leader, route) = led(&cluster, &orders).await;
        append(&route, transactional((7, 0, 0), "dropped")).await;
        append(&route, marker(7, false)).await;
        append(&route, transactional((8, 0, 0), "open")).await;
        let known = (3, vec![(7, 1, 2)]);
        assert_eq!(committed(&route.view), known);
        for node in cluster.ids().filter(|node| *node != leader) {
            assert_eq!(committed(&*followed(&cluster, node, 4).await), known);
        }
        cluster.kill(leader);
        assert_eq!(orders.produce(0, "later").await, 4);
        let (next, route) = led(&cluster, &orders).await;
        assert_ne!(next, leader);
        assert_eq!(committed(&route.view), known);
        append(&route, marker(8, false)).await;
        let known = (6, vec![(7, 1, 2), (8, 3, 5)]);
        assert_eq!(committed(&route.view), known);
        cluster.restart(leader).await;
        assert_eq!(committed(&*followed(&cluster, leader, 6).await), known);
        cluster.shutdown().await;
    });
}
