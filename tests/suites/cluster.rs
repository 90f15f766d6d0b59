//! Three nodes in this process. Tests use simulated time, except for two basic failovers and those that race or
//! block threads.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use odeon_kernel::spawn;
use odeon_model::ErrorCode;
use odeon_tests::cluster::ops::AttemptError;
use odeon_tests::{ClusterBuilder, ClusterClient, TestCluster};

use crate::deadlines::WAIT_LIMIT;
use crate::durability::simulate;

mod committed;
mod compaction;
mod damage;
mod deletions;
mod disks;
mod failing;
mod failover_metadata;
mod idle_sessions;
mod killed;
mod members;
mod metadata_files;
mod metrics;
mod moves;
mod streams_groups;

/// Prints the nodes' logs if `RUST_LOG` is set.
pub(crate) fn print_logs() {
    if std::env::var_os("RUST_LOG").is_some() {
        // The subscriber is global, so only the first test of a process installs it.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).try_init();
    }
}

/// Runs a test on a multi-threaded runtime, as in production.
fn threads(test: impl Future<Output = ()> + Send + 'static) {
    threads_within(WAIT_LIMIT, test);
}

/// Like [`threads`], with its own time limit.
pub(crate) fn threads_within(limit: Duration, test: impl Future<Output = ()> + Send + 'static) {
    print_logs();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    // With this type erased, `block_on` is compiled once for all tests.
    let limited: Pin<Box<dyn Future<Output = _>>> =
        Box::pin(async { tokio::time::timeout(limit, spawn(test)).await });
    let result = runtime.block_on(limited);
    // This precedes the panic, because dropping the runtime would wait for threads that a failed test left blocked.
    runtime.shutdown_background();
    result.expect("the test timed out").unwrap();
}

/// Waits until every node has a log of `orders-0`. In a simulation, creating a topic waits only for its leaders.
async fn until_all_have_orders(cluster: &TestCluster) {
    let has_log = |id| cluster.log(id, "orders", 0).is_some();
    cluster.until("every node has the log", |_| cluster.ids().all(has_log)).await;
}

#[test]
fn three_nodes_become_one_cluster_and_spread_a_topic() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        assert!(cluster.controller().is_some());
        cluster.create_topic("orders", 6, 3).await;
        until_all_have_orders(&cluster).await;
        let mut client = cluster.client("reader");
        for via in cluster.ids() {
            let mut leaders = BTreeSet::new();
            for partition in 0..6 {
                leaders.insert(client.find_leader(via, "orders", partition).await.unwrap());
            }
            assert_eq!(leaders.len(), 3, "as node {via} says");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_follower_redirects_a_fetch_beyond_its_log_to_the_leader() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        let offset = orders.produce(0, "a").await;
        let leader = orders.leader(0).await;
        let mut client = cluster.client("reader");
        for id in cluster.ids() {
            // A follower learns the high watermark from its next fetch response.
            let found = loop {
                match client.fetch(id, "orders", 0, offset, 100).await {
                    Ok((records, _)) if !records.is_empty() => break records,
                    _ => cluster.clock().sleep(Duration::from_millis(1)).await,
                }
            };
            assert_eq!(found, [(offset, "a".to_owned())]);
            let beyond = client.fetch(id, "orders", 0, offset + 100, 100).await;
            let code = match id == leader {
                true => ErrorCode::OffsetOutOfRange,
                false => ErrorCode::NotLeaderOrFollower,
            };
            assert!(
                matches!(beyond, Err(AttemptError::Code(found)) if found == code),
                "node {id}: {beyond:?}"
            );
        }
        cluster.shutdown().await;
    });
}

#[test]
fn an_acknowledged_record_survives_its_leader() {
    threads(async {
        let cluster = TestCluster::start(3).await;
        let orders = cluster.create_topic("orders", 1, 3).await;
        let offset = orders.produce(0, "a").await;
        let leader = orders.leader(0).await;
        cluster.kill(leader);
        let next = orders.produce(0, "b").await;
        assert_eq!(orders.fetch(0, offset).await, ["a", "b"]);
        assert!(next > offset);
        assert_ne!(orders.leader(0).await, leader);
        cluster.restart(leader).await;
        cluster
            .until("all replicas are in sync", |image| {
                image.partition("orders", 0).is_some_and(|p| p.isr.len() == 3)
            })
            .await;
        cluster.shutdown().await;
    });
}

#[test]
fn a_killed_controller_is_replaced_and_its_partitions_too() {
    threads(async {
        let cluster = TestCluster::start(3).await;
        let orders = cluster.create_topic("orders", 3, 3).await;
        for partition in 0..3 {
            orders.produce(partition, "a").await;
        }
        let controller = cluster.controller().unwrap();
        cluster.kill(controller);
        for partition in 0..3 {
            orders.produce(partition, "b").await;
            assert_eq!(orders.fetch(partition, 0).await, ["a", "b"]);
        }
        assert_ne!(cluster.controller(), Some(controller));
        cluster.shutdown().await;
    });
}

#[test]
fn a_stopping_node_hands_over_its_leaderships() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 3, 3).await;
        orders.produce(0, "a").await;
        let leader = orders.leader(0).await;
        assert_eq!(cluster.stop(leader).await, 1);
        // Leadership moves before the node exits, without waiting for a session timeout.
        for partition in 0..3 {
            let (now, _) = cluster.leader_of("orders", partition).unwrap();
            assert_ne!(now, leader, "partition {partition}");
        }
        orders.produce(0, "b").await;
        assert_eq!(orders.fetch(0, 0).await, ["a", "b"]);
        cluster.restart(leader).await;
        cluster.shutdown().await;
    });
}

#[test]
fn an_isolated_leader_is_replaced_within_seconds_and_acknowledges_nothing_more() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        let first = orders.produce(0, "a").await;
        let leader = orders.leader(0).await;
        cluster.isolate(leader);
        let mut cut = cluster.client("cut off").with_request_timeout(Duration::from_secs(4));
        let batch = odeon_tests::records::batch(1_000, &["lost"]);
        let lost = spawn(async move { cut.produce(leader, "orders", 0, batch).await });
        let clock = cluster.clock();
        let since = clock.monotonic();
        cluster
            .until("another leads", |image| {
                image.partition("orders", 0).is_some_and(|p| p.leader != leader)
            })
            .await;
        let took = clock.monotonic() - since;
        assert!(took < Duration::from_secs(4), "{took:?}");
        let end = loop {
            // The isolated node still considers itself the leader.
            let mut client = cluster.client("writer").with_request_timeout(Duration::from_secs(1));
            let (now, _) = cluster.leader_of("orders", 0).unwrap();
            let batch = odeon_tests::records::batch(1_000, &["b"]);
            if let Ok(offset) = client.produce(now, "orders", 0, batch).await {
                break offset;
            }
            clock.sleep(Duration::from_millis(10)).await;
        };
        assert!(end > first);
        assert!(lost.await.unwrap().is_err());
        cluster.heal();
        // As in Kafka, a leader that does not know of its successor still serves fetches from its own log.
        let knows = || {
            let image = cluster.image(leader);
            let found = image.and_then(|image| image.partition("orders", 0).cloned());
            found.is_some_and(|partition| partition.leader != leader)
        };
        while !knows() {
            clock.sleep(Duration::from_millis(1)).await;
        }
        let found = orders.fetch(0, 0).await;
        assert!(!found.contains(&"lost".to_owned()), "{found:?}");
        let last = found.last().map(String::as_str);
        assert_eq!((&*found[0], last), ("a", Some("b")));
    });
}

#[test]
fn committed_offsets_survive_their_coordinator() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        cluster.create_topic("orders", 1, 3).await;
        let mut client = cluster.client("member");
        let coordinator = commit(&mut client, 7).await;
        cluster.kill(coordinator);
        let found = 'found: loop {
            for via in cluster.running() {
                let Ok(now) = client.find_coordinator(via, "readers").await else {
                    continue;
                };
                if let Ok(offset) = client.committed(now, "readers", "orders", 0).await {
                    break 'found offset;
                }
            }
            cluster.clock().sleep(Duration::from_millis(5)).await;
        };
        assert_eq!(found, 7);
        assert_ne!(commit(&mut client, 8).await, coordinator);
        cluster.shutdown().await;
    });
}

/// Commits an offset of the group `readers`, and returns the coordinator that accepted it.
async fn commit(client: &mut ClusterClient, offset: i64) -> i32 {
    loop {
        for via in client.cluster().running() {
            let Ok(coordinator) = client.find_coordinator(via, "readers").await else {
                continue;
            };
            let place = ("orders", 0, offset);
            if client.commit(coordinator, "readers", None, place).await.is_ok() {
                return coordinator;
            }
        }
        client.cluster().clock().sleep(Duration::from_millis(5)).await;
    }
}
