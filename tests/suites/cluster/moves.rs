//! Replicas that move: between directories of a node, throttled, and from the middle of a batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odeon_kernel::spawn;
use odeon_model::{ErrorCode, NodeId, TopicPartition};
use odeon_protocol::messages as m;
use odeon_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::batch;
use odeon_tests::{ClusterBuilder, ClusterClient, TestCluster};

use super::deletions::delete_before;
use super::members::{reassign, until_on};
use super::threads;
use crate::durability::simulate;

const DIRS: [&str; 2] = ["/one", "/two"];

fn two_directories(nodes: NodeId) -> ClusterBuilder {
    ClusterBuilder::new(nodes).set("log.dirs", &DIRS.join(","))
}

/// The directories of a replica, which must be listed exactly once, and of its future replica.
async fn replica_dirs(client: &mut ClusterClient, node: NodeId) -> (String, Option<String>) {
    let request = m::DescribeLogDirsRequest { topics: None, ..Default::default() };
    let response = client.call(node, 4, &request).await.unwrap();
    let (mut place, mut future) = (Vec::new(), None);
    for dir in response.results {
        for topic in dir.topics.iter().filter(|topic| topic.name == "orders") {
            for partition in &topic.partitions {
                match partition.is_future_key {
                    true => future = Some(dir.log_dir.clone()),
                    false => place.push(dir.log_dir.clone()),
                }
            }
        }
    }
    assert_eq!(place.len(), 1, "node {node} lists the replica in {place:?}");
    assert_ne!(place.first(), future.as_ref());
    (place.remove(0), future)
}

async fn move_to(client: &mut ClusterClient, node: NodeId, dir: &str) -> ErrorCode {
    let topic = AlterReplicaLogDirTopic {
        name: "orders".to_owned(),
        partitions: vec![0],
        ..Default::default()
    };
    let request = m::AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: dir.to_owned(),
            topics: vec![topic],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = client.call(node, 2, &request).await.unwrap();
    ErrorCode::from_code(response.results[0].partitions[0].error_code)
}

fn other(dir: &str) -> &'static str {
    if dir == DIRS[0] { DIRS[1] } else { DIRS[0] }
}

async fn set(client: &mut ClusterClient, resource: (i8, &str), key: &str, value: &str) {
    let request = m::IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: resource.0,
            resource_name: resource.1.to_owned(),
            configs: vec![AlterableConfig {
                name: key.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = client.call(1, 1, &request).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Waits until all nodes have applied the metadata changes so far.
async fn until_all_applied(cluster: &TestCluster, name: &str) {
    // Every node has a replica of a topic that was made later.
    cluster.create_topic(name, 1, 3).await.produce(0, "a").await;
}

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

async fn produce(topic: Arc<TestTopic>, stop: Arc<AtomicBool>) -> Vec<String> {
    let mut sent = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let value = format!("{}", sent.len());
        topic.produce(0, &value).await;
        sent.push(value);
    }
    sent
}

#[test]
fn replicas_move_between_directories_under_load_and_the_metadata_follows() {
    threads(async {
        let cluster = two_directories(3).start().await;
        let orders = Arc::new(cluster.create_topic("orders", 1, 3).await);
        let mut client = cluster.client("admin");
        let stop = Arc::new(AtomicBool::new(false));
        let mut load = spawn(produce(orders.clone(), stop.clone()));
        let nowhere = move_to(&mut client, 1, "/three").await;
        assert_eq!(nowhere, ErrorCode::LogDirNotFound);
        for node in cluster.ids() {
            let (from, _) = replica_dirs(&mut client, node).await;
            let to = other(&from);
            assert_eq!(move_to(&mut client, node, to).await, ErrorCode::None);
            while replica_dirs(&mut client, node).await != (to.to_owned(), None) {
                cluster.clock().sleep(Duration::from_millis(5)).await;
            }
            let directory = cluster.with_node(node, |node| {
                let log = node.handle().logs.get(&TopicPartition::new("orders", 0));
                log.expect("a log").directory().id()
            });
            cluster
                .until("the controller knows the directory", |image| {
                    let partition = image.partition("orders", 0);
                    partition.is_some_and(|partition| partition.directory(node) == directory)
                })
                .await;
        }
        stop.store(true, Ordering::Relaxed);
        let sent = (&mut load).await.expect("no panic");
        assert_eq!(orders.fetch(0, 0).await, sent);
        cluster.shutdown().await;
    });
}

#[test]
fn a_replica_is_listed_once_while_its_move_completes() {
    threads(async {
        let cluster = two_directories(1).start().await;
        cluster.create_topic("orders", 1, 1).await;
        let mut client = cluster.client("admin");
        for to in DIRS.repeat(100) {
            assert_eq!(move_to(&mut client, 1, to).await, ErrorCode::None);
            // Without a backoff, so that a request overlaps the end of the move.
            let moved =
                async { while replica_dirs(&mut client, 1).await != (to.to_owned(), None) {} };
            let moved = tokio::time::timeout(Duration::from_secs(60), moved).await;
            moved.expect("the move completes");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_move_that_a_kill_interrupts_resumes_after_the_restart() {
    simulate(two_directories(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        let mut client = cluster.client("admin");
        for n in 0..100 {
            orders.produce(0, &format!("{n} {}", "x".repeat(10_000))).await;
        }
        let node = orders.leader(0).await;
        let (from, _) = replica_dirs(&mut client, node).await;
        let to = other(&from);
        // The throttle allows a burst of one second's bytes.
        set(&mut client, (BROKER, &node.to_string()), RATE, "100000").await;
        cluster
            .until("the node knows its rate", |_| {
                let resource = odeon_metadata::ConfigResource::broker(node);
                cluster.image(node).unwrap().config(&resource).is_some()
            })
            .await;
        assert_eq!(move_to(&mut client, node, to).await, ErrorCode::None);
        let moving = (from, Some(to.to_owned()));
        assert_eq!(replica_dirs(&mut client, node).await, moving);
        cluster.kill(node);
        cluster.restart(node).await;
        let mut client = cluster.client("after");
        assert_eq!(replica_dirs(&mut client, node).await, moving);
        set(&mut client, (BROKER, &node.to_string()), RATE, "100000000").await;
        while replica_dirs(&mut client, node).await != (to.to_owned(), None) {
            cluster.clock().sleep(Duration::from_millis(5)).await;
        }
        orders.produce(0, "last").await;
        assert_eq!(orders.fetch(0, 0).await.len(), 101);
        cluster.shutdown().await;
    });
}

#[test]
fn only_replicas_that_are_not_in_sync_are_throttled() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let mut client = cluster.client("admin");
        let orders = cluster.create_topic("orders", 1, 1).await;
        let from = orders.leader(0).await;
        for _ in 0..60 {
            orders.produce(0, &"x".repeat(10_000)).await;
        }
        let rate = "leader.replication.throttled.rate";
        set(&mut client, (BROKER, &from.to_string()), rate, "200000").await;
        let replicas = "leader.replication.throttled.replicas";
        set(&mut client, (TOPIC, "orders"), replicas, "*").await;
        let synced = cluster.create_topic("synced", 1, 3).await;
        set(&mut client, (TOPIC, "synced"), replicas, "*").await;
        until_all_applied(&cluster, "now").await;
        let all: Vec<NodeId> = cluster.ids().filter(|id| *id != from).collect();
        let to = [from, all[0]];
        let begun = cluster.clock().monotonic();
        let code = reassign(&mut client, 1, "orders", Some(&to)).await;
        assert_eq!(code, ErrorCode::None);
        // In-sync replicas keep fetching although the quota is used up.
        for n in 0..20 {
            synced.produce(0, &format!("{n}")).await;
        }
        let between = cluster.clock().monotonic() - begun;
        until_on(&cluster, "orders", &to).await;
        let took = cluster.clock().monotonic() - begun;
        // Of the 600 kB, one second's quota and one more response pass immediately, and the rest at 200 kB/s.
        assert!(took > Duration::from_millis(700), "{took:?}");
        assert!(between < took, "{between:?} {took:?}");

        set(&mut client, (TOPIC, "orders"), replicas, "").await;
        let rate = "follower.replication.throttled.rate";
        set(&mut client, (BROKER, ""), rate, "200000").await;
        let replicas = "follower.replication.throttled.replicas";
        set(&mut client, (TOPIC, "orders"), replicas, &format!("0:{}", all[1])).await;
        until_all_applied(&cluster, "then").await;
        let to = [from, all[1]];
        let begun = cluster.clock().monotonic();
        let code = reassign(&mut client, 1, "orders", Some(&to)).await;
        assert_eq!(code, ErrorCode::None);
        until_on(&cluster, "orders", &to).await;
        let took = cluster.clock().monotonic() - begun;
        assert!(took > Duration::from_millis(700), "{took:?}");
        cluster.shutdown().await;
    });
}

#[test]
fn a_replica_that_starts_in_the_middle_of_a_batch_joins_the_isr() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let mut client = cluster.client("admin");
        let orders = cluster.create_topic("orders", 1, 1).await;
        let from = orders.leader(0).await;
        let records = batch(cluster.clock().now_ms(), &["a", "b", "c", "d"]);
        client.produce(from, "orders", 0, records).await.unwrap();
        assert_eq!(delete_before(&mut client, from, 2).await, 2);
        let to: Vec<NodeId> = cluster.ids().filter(|id| *id != from).collect();
        let code = reassign(&mut client, 1, "orders", Some(&to)).await;
        assert_eq!(code, ErrorCode::None);
        until_on(&cluster, "orders", &to).await;
        orders.produce(0, "e").await;
        let log = cluster.with_node(orders.leader(0).await, |node| {
            node.handle().logs.get(&TopicPartition::new("orders", 0))
        });
        let log = log.flatten().expect("a log");
        assert_eq!((log.view().log_start(), log.view().log_end()), (2, 5));
        cluster.shutdown().await;
    });
}

#[test]
fn a_new_replica_takes_no_more_than_its_disk_syncs_and_other_topics_do_not_wait_for_it() {
    for durability in ["fsync", "page-cache"] {
        let builder = ClusterBuilder::new(2).set("odeon.log.acks.durability", durability);
        simulate(builder, |cluster| async move {
            let orders = cluster.create_topic("orders", 1, 1).await;
            let live = cluster.create_topic("live", 2, 2).await;
            let (from, value) = (orders.leader(0).await, "x".repeat(200_000));
            for _ in 0..15 {
                orders.produce(0, &value).await;
            }
            live.produce(0, &value).await;
            let (to, mut client) = (3 - from, cluster.client("admin"));
            let dir = cluster.log(to, "live", 0).unwrap().directory();
            let busy = dir.slots(odeon_log::Lane::CatchUp).acquire(u64::MAX).await;
            assert_eq!(
                reassign(&mut client, 1, "orders", Some(&[from, to])).await,
                ErrorCode::None
            );
            cluster.clock().sleep(Duration::from_secs(3)).await;
            for partition in 0..2 {
                let offset = live.produce(partition, &value).await;
                assert_eq!(
                    cluster.log(to, "live", partition).unwrap().view().log_end(),
                    offset + 1
                );
            }
            let copy = cluster.log(to, "orders", 0).unwrap();
            assert!((1..=10).contains(&copy.view().log_end()), "{}", copy.view().log_end());
            drop(busy);
            until_on(&cluster, "orders", &[from, to]).await;
            assert_eq!(copy.view().log_end(), 15);
        });
    }
}
