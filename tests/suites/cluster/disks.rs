//! Disk faults in a cluster: slow fsyncs, lost writes and full disks.

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use odeon_kernel::sim::DiskOp;
use odeon_kernel::{Disk, TaskGuard, spawn};
use odeon_metadata::NO_LEADER;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_tests::cluster::TestTopic;
use odeon_tests::cluster::ops::AttemptError;
use odeon_tests::records::{batch, batch_of};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::threads;
use crate::durability::simulate;

/// Blocks the threads that pass it while it is shut.
#[derive(Default)]
struct Gate {
    is_shut: Mutex<bool>,
    opened: Condvar,
}

impl Gate {
    fn pass(&self) {
        let mut is_shut = self.is_shut.lock().unwrap();
        while *is_shut {
            is_shut = self.opened.wait(is_shut).unwrap();
        }
    }

    /// Like `pass`, but blocks for at most `limit`.
    fn pass_within(&self, limit: Duration) {
        let is_shut = self.is_shut.lock().unwrap();
        let waited = self.opened.wait_timeout_while(is_shut, limit, |shut| *shut);
        drop(waited.unwrap());
    }

    fn shut(&self, shut: bool) {
        *self.is_shut.lock().unwrap() = shut;
        self.opened.notify_all();
    }
}

/// A replica's log end offset and flushed offset. Both are 0 until the node has the log.
fn ends(cluster: &TestCluster, id: i32, topic: &str) -> (i64, i64) {
    let name = TopicPartition::new(topic, 0);
    let log = cluster.with_node(id, |node| node.handle().logs.get(&name));
    log.flatten().map_or((0, 0), |log| {
        let view = log.view();
        (view.log_end(), view.flushed())
    })
}

async fn follower(cluster: &TestCluster, topic: &TestTopic) -> (i32, i32) {
    let leader = topic.leader(0).await;
    let follower = cluster.ids().find(|id| *id != leader);
    (leader, follower.expect("there are three"))
}

#[test]
fn a_followers_fsync_delays_acknowledgements_but_not_its_fetches() {
    threads(async {
        let cluster = TestCluster::start(3).await;
        let orders = cluster.create_topic("orders", 1, 3).await;
        let (leader, slow) = follower(&cluster, &orders).await;
        orders.produce(0, "before").await;
        let gate = Arc::new(Gate::default());
        let guard = gate.clone();
        cluster.disk(slow).set_hook(Arc::new(move |op, path: &Path| {
            if op == DiskOp::SyncData && path.to_string_lossy().contains("orders-0") {
                guard.pass();
            }
            Ok(())
        }));
        gate.shut(true);
        let before = ends(&cluster, slow, "orders");
        let waiting = {
            let mut client = cluster.client("all");
            let record = batch(cluster.clock().now_ms(), &["acknowledged by all"]);
            TaskGuard::spawn(async move { client.produce(leader, "orders", 0, record).await })
        };
        // The follower fetches everything while its fsync is blocked.
        let clock = cluster.clock();
        let target = before.0 + 1;
        while ends(&cluster, slow, "orders").0 < target {
            clock.sleep(Duration::from_millis(1)).await;
        }
        let mut client = cluster.client("leader's word");
        for _ in 0..50 {
            let value = "x".repeat(100_000);
            let record = batch(clock.now_ms(), &[&value]);
            client.produce_for_leader(leader, "orders", 0, record).await.unwrap();
        }
        while ends(&cluster, slow, "orders").0 < target + 50 {
            clock.sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(ends(&cluster, slow, "orders").1, before.1, "nothing was synced");
        assert!(!waiting.is_finished(), "acknowledged before the sync");
        assert_eq!(orders.end(0).await, before.0, "readers see it");
        gate.shut(false);
        let mut waiting = waiting;
        let offset = waiting.join().await.expect("no panic").expect("acknowledged");
        assert!(ends(&cluster, slow, "orders").1 > offset);
        cluster.shutdown().await;
    });
}

/// How long a slow disk takes for each sync.
const SLOW_SYNC: Duration = Duration::from_millis(50);

#[test]
fn a_follower_with_a_slow_disk_catches_up_and_acknowledgements_wait_for_its_syncs() {
    threads(async {
        let cluster = TestCluster::start(3).await;
        let bulk = cluster.create_topic("bulk", 1, 3).await;
        let (leader, slow) = follower(&cluster, &bulk).await;
        cluster.kill(slow);
        let clock = cluster.clock();
        // This makes a batch of 1 MB, which is just below the default `message.max.bytes`.
        let value = "x".repeat(1_000_000);
        let mut client = cluster.client("leader's word");
        for _ in 0..20 {
            let record = batch(clock.now_ms(), &[&value]);
            let sent = client.produce_for_leader(leader, "bulk", 0, record).await;
            sent.expect("the leader takes it");
        }
        let gate = Gate::default();
        gate.shut(true);
        cluster.disk(slow).set_hook(Arc::new(move |op, path: &Path| {
            if op == DiskOp::SyncData && path.to_string_lossy().contains("bulk-0") {
                gate.pass_within(SLOW_SYNC);
            }
            Ok(())
        }));
        cluster.restart(slow).await;
        cluster
            .until("it is in sync", |image| {
                let partition = image.partition("bulk", 0);
                partition.is_some_and(|partition| partition.isr.contains(&slow))
            })
            .await;
        for n in 0..20 {
            let since = clock.monotonic();
            let offset = bulk.produce(0, &format!("{n}")).await;
            let took = clock.monotonic() - since;
            assert!(took >= SLOW_SYNC, "acknowledged within {took:?}");
            let flushed = ends(&cluster, slow, "bulk").1;
            assert!(flushed > offset, "{offset} is acknowledged, {flushed} synced");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn power_loss_on_all_nodes_loses_no_acknowledged_record() {
    threads(async {
        let cluster = TestCluster::start(3).await;
        for round in 0..3 {
            // Each round has a new producer, because the outcome of an interrupted one's last batch is unknown.
            let orders = Arc::new(cluster.create_topic("orders", 3, 3).await);
            let acknowledged = Arc::new(Mutex::new(vec![Vec::new(); 3]));
            let producers: Vec<_> = (0..3)
                .map(|partition| {
                    let (orders, acknowledged) = (orders.clone(), acknowledged.clone());
                    TaskGuard::spawn(async move {
                        for n in 0.. {
                            let value = format!("{round} {n}");
                            let offset = orders.produce(partition, &value).await;
                            acknowledged.lock().unwrap()[partition as usize].push((offset, value));
                        }
                    })
                })
                .collect();
            while acknowledged.lock().unwrap().iter().any(|done| done.len() < 20) {
                cluster.clock().sleep(Duration::from_millis(1)).await;
            }
            for id in cluster.ids() {
                cluster.power_cut_losing_all(id);
            }
            let promised = acknowledged.lock().unwrap().clone();
            drop(producers);
            let boots: Vec<_> = cluster.ids().map(|id| spawn(cluster.clone().boot(id))).collect();
            for boot in boots {
                boot.await.unwrap().unwrap();
            }
            for (partition, promised) in (0..).zip(promised) {
                let first = promised[0].0;
                let found = orders.fetch(partition, first).await;
                for (offset, value) in promised {
                    let at = (offset - first) as usize;
                    assert_eq!(found.get(at), Some(&value), "partition {partition}, {offset}");
                }
            }
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_node_that_lost_synced_records_leaves_leadership_to_a_complete_replica() {
    const FILE: &str = "/data/orders-0/00000000000000000000.log";
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let settings = [("min.insync.replicas", "2")];
        let orders = cluster.create_topic_with("orders", 1, 2, &settings).await;
        let mut values: Vec<String> = (0..10).map(|n| format!("{n}")).collect();
        for value in &values {
            orders.produce(0, value).await;
        }
        let short = orders.leader(0).await;
        let image = cluster.image(short).expect("it runs");
        let epoch = image.broker(short).expect("it is registered").epoch;
        let replicas = &image.partition("orders", 0).expect("it is there").replicas;
        let mut others = replicas.iter().copied().filter(|id| *id != short);
        let whole = others.next().expect("there are two");
        // After the checkpoint, recovery expects all of these records.
        cluster.with_node(short, |node| node.handle().logs.checkpoint());
        cluster.kill(whole);
        cluster
            .until("one is in sync", |image| {
                let partition = image.partition("orders", 0);
                partition.is_some_and(|partition| partition.isr == [short])
            })
            .await;
        cluster.power_cut_losing_all(short);
        let (disk, file) = (cluster.disk(short), Path::new(FILE));
        let last = disk.read(file).unwrap().len() as u64 - 1;
        disk.corrupt(file, last, 1).unwrap();
        cluster.restart(short).await;
        cluster
            .until("it serves", |image| {
                let broker = image.broker(short);
                broker.is_some_and(|broker| broker.is_active() && broker.epoch > epoch)
            })
            .await;
        let (leader, _) = cluster.leader_of("orders", 0).expect("it is there");
        assert_eq!(leader, NO_LEADER, "it came back first");
        cluster.restart(whole).await;
        assert_eq!(orders.leader(0).await, whole);
        // Both replicas must acknowledge this, so the shorter one has caught up.
        orders.produce(0, "after").await;
        values.push("after".to_owned());
        assert_eq!(orders.fetch(0, 0).await, values);
        cluster.shutdown().await;
    });
}

/// While the returned gate is shut, the node's writes to `orders-0` fail because the disk is full.
fn fill_disk_for_orders(cluster: &TestCluster, node: i32) -> Arc<Gate> {
    let disk_full = Arc::new(Gate::default());
    disk_full.shut(true);
    let guard = disk_full.clone();
    cluster.disk(node).set_hook(Arc::new(move |op, path: &Path| {
        let is_data = path.to_string_lossy().contains("orders-0");
        match op == DiskOp::Write && is_data && *guard.is_shut.lock().unwrap() {
            true => Err(std::io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }));
    disk_full
}

#[test]
fn a_log_whose_directory_fails_during_loading_is_not_recreated() {
    waits_for_its_directory(false);
}

#[test]
fn a_log_whose_directory_cannot_be_opened_is_not_recreated() {
    waits_for_its_directory(true);
}

/// Restarts a node twice. The first time, one of its directories fails, either immediately or after its id was read.
fn waits_for_its_directory(fails_immediately: bool) {
    let builder = ClusterBuilder::new(1).set("log.dirs", "/one,/two");
    simulate(builder, move |cluster| async move {
        let orders = cluster.create_topic("orders", 4, 1).await;
        for partition in 0..4 {
            orders.produce(partition, "before").await;
        }
        let is_noted = |image: &odeon_metadata::MetadataImage| {
            let mut all = (0..4).filter_map(|partition| image.partition("orders", partition));
            all.all(|partition| {
                partition.directory(1) != Some(odeon_metadata::directory::UNASSIGNED)
            })
        };
        cluster.until("all have a directory", is_noted).await;
        let fails = |op, path: &Path| match path.starts_with("/two") && op != DiskOp::Lock {
            true => Err(std::io::ErrorKind::Other.into()),
            false => Ok(()),
        };
        cluster.kill(1);
        let loads = Mutex::new(fails_immediately);
        cluster.disk(1).set_hook(Arc::new(move |op, path: &Path| {
            let mut loads = loads.lock().unwrap();
            *loads |= path.to_string_lossy().contains("/two/orders");
            if *loads { fails(op, path) } else { Ok(()) }
        }));
        cluster.restart(1).await;
        let led = |image: &odeon_metadata::MetadataImage| {
            let led = (0..4).filter(|partition| {
                let partition = image.partition("orders", *partition);
                partition.is_some_and(|partition| partition.has_leader())
            });
            led.count()
        };
        cluster.until("half is led", |image| led(image) == 2).await;
        cluster.kill(1);
        cluster.disk(1).set_hook(Arc::new(|_, _: &Path| Ok(())));
        cluster.restart(1).await;
        cluster.until("all is led", |image| led(image) == 4).await;
        for partition in 0..4 {
            assert_eq!(orders.fetch(partition, 0).await, ["before"]);
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_follower_with_a_full_disk_leaves_the_isr_and_rejoins() {
    let builder = ClusterBuilder::new(3).set("replica.lag.time.max.ms", "600");
    simulate(builder, |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        let (_, full) = follower(&cluster, &orders).await;
        orders.produce(0, "before").await;
        let disk_full = fill_disk_for_orders(&cluster, full);
        for n in 0..10 {
            orders.produce(0, &format!("without {n}")).await;
        }
        let isr = |image: &odeon_metadata::MetadataImage| {
            image.partition("orders", 0).map_or(0, |p| p.isr.len())
        };
        cluster.until("it left the ISR", |image| isr(image) == 2).await;
        disk_full.shut(false);
        cluster.until("it is back", |image| isr(image) == 3).await;
        assert_eq!(orders.fetch(0, 0).await.len(), 11);
        cluster.shutdown().await;
    });
}

#[test]
fn a_leader_with_a_full_disk_returns_no_error_that_resets_a_producer() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        let leader = orders.leader(0).await;
        let mut client = cluster.client("producer");
        let (id, epoch) = client.init_producer(leader).await.unwrap();
        let batch = |sequence| batch_of((id, epoch, sequence), &["a"]);
        let first = client.produce(leader, "orders", 0, batch(0)).await;
        assert_eq!(first.unwrap(), 0);
        let disk_full = fill_disk_for_orders(&cluster, leader);
        // The second batch is out of sequence only because the leader failed to write the first.
        for (sequence, code) in
            [(1, ErrorCode::KafkaStorageError), (2, ErrorCode::NotLeaderOrFollower)]
        {
            let rejected = client.produce(leader, "orders", 0, batch(sequence)).await;
            assert!(
                matches!(rejected, Err(AttemptError::Code(found)) if found == code),
                "{sequence}: {rejected:?}"
            );
        }
        disk_full.shut(false);
        for sequence in [1, 2] {
            let again = client.produce(leader, "orders", 0, batch(sequence)).await;
            assert_eq!(again.unwrap(), i64::from(sequence));
        }
        // Now the gap is the producer's own.
        let gap = client.produce(leader, "orders", 0, batch(9)).await;
        assert!(matches!(gap, Err(AttemptError::Code(ErrorCode::OutOfOrderSequenceNumber))));
        cluster.shutdown().await;
    });
}

#[test]
fn page_cache_writes_are_synced_on_each_replica_long_before_the_segment_closes() {
    let builder = ClusterBuilder::new(3).set("odeon.log.acks.durability", "page-cache");
    simulate(builder, |cluster| async move {
        let flow = cluster.create_topic("flow", 1, 3).await;
        let partition = TopicPartition::new("flow", 0);
        let has_synced = |id| {
            let log = cluster.with_node(id, |node| node.handle().logs.get(&partition));
            log.flatten().is_some_and(|log| log.view().recovery_point() > 0)
        };
        flow.produce(0, "a little stays in the page cache").await;
        assert!(!cluster.ids().any(has_synced));
        let value = "x".repeat(300_000);
        let clock = cluster.clock();
        while !cluster.ids().all(has_synced) {
            let pace = clock.sleep(Duration::from_millis(100));
            let (offset, ()) = tokio::join!(flow.produce(0, &value), pace);
            assert!(offset < 200, "60 MB are not on disk");
        }
        cluster.shutdown().await;
    });
}
