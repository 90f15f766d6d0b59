//! Compaction while a replica is down: deleted keys and aborted records do not return.

use std::time::Duration;

use odeon_log::Log;
use odeon_model::{NodeId, TopicPartition};
use odeon_records::{BatchBuilder, Limits, records, split_batches};
use odeon_tests::cluster::{Protocol, TestTopic, TransactionalProducer};
use odeon_tests::{ClusterBuilder, TestCluster};

use crate::durability::simulate;

const WEEK_MS: i64 = 7 * 24 * 3_600_000;

/// Three replicas, of which `absent` was stopped between a key and its tombstone, and during a transaction.
struct Scenario {
    cluster: TestCluster,
    topic: TestTopic,
    absent: NodeId,
    /// The offset of the first record, which stays.
    kept: i64,
    /// The offsets of the abort marker and the tombstone.
    endings: [i64; 2],
}

fn builder() -> ClusterBuilder {
    ClusterBuilder::new(3).set("log.cleaner.backoff.ms", "10")
}

async fn put(topic: &TestTopic, key: &str, value: Option<&[u8]>) -> i64 {
    let mut batch = BatchBuilder::new();
    batch.push(1_000, Some(key.as_bytes()), value, &[]).unwrap();
    topic.produce_batch(0, batch.build().unwrap().into()).await
}

fn log(cluster: &TestCluster, id: NodeId) -> Log {
    let partition = TopicPartition::new("t", 0);
    cluster.with_node(id, |node| node.handle().logs.get(&partition)).flatten().unwrap()
}

/// Returns the offsets of all records and markers up to `last`.
fn offsets(log: &Log, last: i64) -> Vec<i64> {
    let (mut found, mut next) = (Vec::new(), 0);
    while next <= last.min(log.view().log_end() - 1) {
        let read = log.reader().read(next, 1 << 20, i64::MAX, true).unwrap();
        for (_, batch) in split_batches(read.records).map(Result::unwrap) {
            found.extend(records(&batch, Limits::default()).map(|one| one.unwrap().offset));
        }
        next = read.next_offset;
    }
    found.retain(|offset| *offset <= last);
    found
}

impl Scenario {
    async fn start(cluster: TestCluster) -> Self {
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "1"),
            ("delete.retention.ms", "0"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let topic = cluster.create_topic_with("t", 1, 3, &configs).await;
        let kept = put(&topic, "kept", Some(b"1")).await;
        put(&topic, "deleted", Some(b"1")).await;
        let mut producer = TransactionalProducer::new(&cluster, "id", Protocol::Classic);
        producer.take_over(600_000).await.unwrap();
        let aborted = producer.send("t", 0, "aborted").await.unwrap();
        let leader = topic.leader(0).await;
        let absent = cluster.ids().find(|id| *id != leader).unwrap();
        cluster.stop(absent).await;
        producer.end(false).await.unwrap();
        // The next transaction starts after the marker, and makes it removable.
        producer.add("t", 0).await.unwrap();
        let endings = [aborted + 1, put(&topic, "deleted", None).await];
        producer.send("t", 0, "committed").await.unwrap();
        producer.end(true).await.unwrap();
        let scenario = Self { cluster, topic, absent, kept, endings };
        scenario.expect_after_compaction(&endings).await;
        scenario
    }

    /// Compacts every running replica four times, and checks what is left up to the tombstone.
    async fn expect_after_compaction(&self, expected: &[i64]) {
        let running = self.cluster.running().into_iter();
        let logs: Vec<Log> = running.map(|id| log(&self.cluster, id)).collect();
        for _ in 0..4 {
            let probe = put(&self.topic, "filler", Some(b"1")).await;
            let is_pending =
                |log: &Log| log.view().log_end() <= probe || offsets(log, probe).contains(&probe);
            while logs.iter().any(is_pending) {
                let offset = put(&self.topic, "filler", Some(b"1")).await;
                assert!(offset < probe + 2_000, "the logs are not compacted");
                self.cluster.clock().sleep(Duration::from_millis(10)).await;
            }
        }
        for log in &logs {
            assert_eq!(offsets(log, self.endings[1]), [&[self.kept], expected].concat());
        }
    }

    /// Restarts the absent replica and waits until it has caught up.
    async fn rejoin(&self) {
        let end = self.topic.end(0).await;
        self.cluster.restart(self.absent).await;
        let log = log(&self.cluster, self.absent);
        self.cluster.until("it has caught up", |_| log.view().log_end() >= end).await;
    }
}

#[test]
fn tombstones_and_markers_are_kept_across_leader_changes_until_every_replica_has_them() {
    simulate(builder(), |cluster| async move {
        let scenario = Scenario::start(cluster).await;
        let leader = scenario.topic.leader(0).await;
        scenario.cluster.kill(leader);
        scenario.cluster.restart(leader).await;
        scenario.expect_after_compaction(&scenario.endings).await;
        scenario.rejoin().await;
        scenario.expect_after_compaction(&[]).await;
        scenario.cluster.shutdown().await;
    });
}

#[test]
fn a_replica_that_is_absent_beyond_the_limit_is_rebuilt() {
    simulate(builder(), |cluster| async move {
        let scenario = Scenario::start(cluster).await;
        for id in scenario.cluster.running() {
            // The limit counts across a restart.
            scenario.cluster.kill(id);
            scenario.cluster.node_clock(id).shift_wall_ms(WEEK_MS);
            scenario.cluster.restart(id).await;
        }
        scenario.expect_after_compaction(&[]).await;
        scenario.rejoin().await;
        scenario.expect_after_compaction(&[]).await;
        scenario.cluster.shutdown().await;
    });
}
