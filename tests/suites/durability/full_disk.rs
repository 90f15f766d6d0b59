//! A node keeps running, stops and starts when another process has taken all blocks, quota or inodes.

use std::path::Path;
use std::time::Duration;

use odeon_kernel::sim::SpaceLimit;
use odeon_kernel::{Disk, spawn};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{delete_records, delete_topic, eventually, simulate};

fn is_alive(cluster: &TestCluster) -> bool {
    cluster.with_node(1, |node| node.supervisor().slot().get().is_some()) == Some(true)
}

fn names(cluster: &TestCluster, dir: &str) -> Vec<String> {
    let entries = cluster.disk(1).read_dir(Path::new(dir)).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn a_node_restarts_on_a_full_disk_and_deletes_records_and_topics() {
    for limit in SpaceLimit::ALL {
        simulate(ClusterBuilder::new(1), move |cluster| async move {
            let orders = cluster.create_topic("orders", 1, 1).await;
            let large = cluster.create_topic("large", 1, 1).await;
            large.produce(0, &"x".repeat(10_000)).await;
            orders.produce(0, "a").await;
            orders.produce(0, "b").await;
            let disk = cluster.disk(1);
            disk.exhaust(limit);
            cluster.kill(1);
            cluster.restart(1).await;
            assert_eq!(orders.fetch(0, 0).await, ["a", "b"], "{limit:?}");
            disk.exhaust(limit);
            assert_eq!(cluster.stop(1).await, 1, "{limit:?}");
            disk.exhaust(limit);
            cluster.restart(1).await;
            orders.end(0).await;
            disk.exhaust(limit);
            assert_eq!(delete_records(&cluster, 1, 1).await, 0, "{limit:?}");
            disk.exhaust(limit);
            delete_topic(&cluster, "large").await;
            let is_freed =
                || !names(&cluster, "/data").iter().any(|name| name.starts_with("large"));
            let since = cluster.clock().monotonic();
            cluster
                .until(&format!("the topic's files are removed: {limit:?}"), |_| is_freed())
                .await;
            assert!(cluster.clock().monotonic() - since < Duration::from_secs(1), "{limit:?}");
            disk.lift_limits();
            assert_eq!(orders.produce(0, "c").await, 2, "{limit:?}");
        });
    }
}

/// Fills the disk, including the space of the reserves.
fn exhaust_reserves(cluster: &TestCluster, limit: SpaceLimit) {
    for dir in ["/data", "/data/__cluster_metadata-0"] {
        for name in names(cluster, dir).iter().filter(|name| name.starts_with(".reserve")) {
            cluster.disk(1).remove_file(&Path::new(dir).join(name)).unwrap();
        }
    }
    cluster.disk(1).exhaust(limit);
}

#[test]
fn a_metadata_log_without_any_space_waits_and_resumes() {
    for limit in SpaceLimit::ALL {
        // Every change is followed by a snapshot.
        let builder =
            ClusterBuilder::new(1).set("metadata.log.max.record.bytes.between.snapshots", "1");
        simulate(builder, move |cluster| async move {
            let orders = cluster.create_topic("orders", 1, 1).await;
            orders.produce(0, "a").await;
            exhaust_reserves(&cluster, limit);
            let changed =
                cluster.client("admin").set_topic_config(1, "orders", "retention.ms", "-1").await;
            // Appending needs no inode.
            assert_eq!(changed.is_ok(), limit == SpaceLimit::Inodes, "{limit:?}");
            cluster.clock().sleep(Duration::from_secs(90)).await;
            assert!(is_alive(&cluster), "{limit:?}");
            assert_eq!(orders.fetch(0, 0).await, ["a"], "{limit:?}");
            cluster.disk(1).lift_limits();
            eventually(&cluster, |mut admin| async move {
                admin.set_topic_config(1, "orders", "retention.bytes", "1000").await
            })
            .await;
            assert_eq!(orders.produce(0, "b").await, 1, "{limit:?}");
        });
    }
}

#[test]
fn a_node_without_any_space_stops_and_its_next_start_waits() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "a").await;
        exhaust_reserves(&cluster, SpaceLimit::Blocks);
        let changed =
            cluster.client("admin").set_topic_config(1, "orders", "retention.ms", "-1").await;
        assert!(changed.is_err());
        assert_eq!(cluster.stop(1).await, 0);
        cluster.disk(1).exhaust(SpaceLimit::Blocks);
        let boot = spawn(cluster.clone().boot(1));
        // Longer than `initial.broker.registration.timeout.ms`.
        cluster.clock().sleep(Duration::from_secs(130)).await;
        assert!(!boot.is_finished(), "{:?}", boot.await);
        cluster.disk(1).lift_limits();
        boot.await.unwrap().unwrap();
        assert_eq!(orders.fetch(0, 0).await, ["a"]);
    });
}
