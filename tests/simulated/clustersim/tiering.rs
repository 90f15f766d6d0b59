//! A cluster with one tiered partition, for directed scenarios, and the settings that the `copies` suite shares.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::tiering::{Manifest, MemoryStore, StoreFaults};
use odeon_log::Log;
use odeon_model::{NodeId, TopicPartition};
use odeon_protocol::messages::FetchRequest;
use odeon_tests::cluster::TestTopic;
use odeon_tests::requests::fetch_request;
use odeon_tests::{ClusterBuilder, TestCluster, poll_every, records};

use super::counts::Counts;

pub mod copies;
mod scenarios;

const TOPIC: &str = "orders";

const NODE_SETTINGS: [(&str, &str); 10] = [
    ("log.dirs", "/data,/more"),
    ("controller.quorum.election.timeout.ms", "400"),
    ("replica.lag.time.max.ms", "1500"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.state.log.min.isr", "2"),
    ("log.flush.offset.checkpoint.interval.ms", "3000"),
    ("log.retention.check.interval.ms", "500"),
    ("remote.log.manager.task.interval.ms", "200"),
    ("remote.log.manager.task.retry.backoff.ms", "100"),
    ("remote.log.manager.task.retry.backoff.max.ms", "300"),
];

/// Replicas close their segments by their own clocks too, so their boundaries differ.
const TOPIC_SETTINGS: [(&str, &str); 6] = [
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "0"),
    ("internal.segment.bytes", "700"),
    ("odeon.remote.roll.ms", "700"),
    ("file.delete.delay.ms", "0"),
];

#[derive(Clone)]
struct Tiered {
    cluster: TestCluster,
    bucket: MemoryStore,
    topic: Arc<TestTopic>,
}

impl Tiered {
    async fn start(builder: ClusterBuilder, copies: i16) -> Self {
        let builder = NODE_SETTINGS
            .iter()
            .fold(builder.tiered(), |builder, (key, value)| builder.set(key, value));
        let cluster = builder.start().await;
        let topic = Arc::new(cluster.create_topic_with(TOPIC, 1, copies, &TOPIC_SETTINGS).await);
        Self { bucket: cluster.store(1).client(), cluster, topic }
    }

    async fn sleep(&self, ms: u64) {
        self.cluster.clock().sleep(Duration::from_millis(ms)).await;
    }

    fn log(&self, id: NodeId) -> Option<Log> {
        self.cluster.with_node(id, |node| node.handle().logs.get(&TopicPartition::new(TOPIC, 0)))?
    }

    fn set_store_faults(&self, faults: StoreFaults) {
        self.cluster.ids().for_each(|id| self.cluster.store(id).set_faults(faults));
    }

    fn manifest(&self) -> Manifest {
        let objects = self.bucket.objects();
        let newest = objects.iter().rfind(|(key, _)| key.contains("/0/manifest/"));
        newest.map(|(_, bytes)| Manifest::decode(bytes).unwrap()).unwrap_or_default()
    }

    /// Returns the names of the segments' objects that the manifest lists, and of those in the bucket.
    fn objects(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let segments = self.manifest().segments.into_iter();
        let listed =
            segments.flat_map(|one| ["log", "meta"].map(|kind| format!("{}.{kind}", one.name())));
        let objects = self.bucket.objects();
        let names = objects.keys().filter_map(|key| Some(key.split_once("/0/")?.1.to_owned()));
        (listed.collect(), names.filter(|name| !name.starts_with("manifest/")).collect())
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let interval = Duration::from_millis(50);
        if poll_every(&self.cluster.clock(), interval, Duration::from_secs(40), holds).await {
            return;
        }
        let logs = self.cluster.ids().map(|id| self.log(id).map(|log| format!("{:?}", log.view())));
        let (logs, (listed, stored)) = (logs.collect::<Vec<_>>(), self.objects());
        let (end, unlisted) = (self.manifest().tiered_end(), &stored - &listed);
        panic!("timed out until {what}: tiered end {end:?}, unlisted {unlisted:?}, logs {logs:?}");
    }

    /// Waits until every running node sees all replicas of all partitions in sync.
    async fn until_in_sync(&self) {
        let is_in_sync = |id| {
            let image = self.cluster.image(id).unwrap();
            let mut all = image.topics().flat_map(|topic| topic.partitions.values());
            all.all(|one| one.has_leader() && one.isr.len() == one.replicas.len())
        };
        self.until("all are in sync", || self.cluster.running().into_iter().all(is_in_sync)).await;
    }

    async fn until_disks_are_free(&self) {
        let is_free =
            |id| self.log(id).is_none_or(|log| log.reader().size_bytes() == 0 && log.is_whole());
        self.until("all disks are free", || self.cluster.ids().all(is_free)).await;
    }

    /// Reads the whole log as a `read_committed` consumer does, and checks that no offset is skipped.
    async fn read_committed(&self, from: i64) -> BTreeMap<i64, String> {
        let (end, mut client) = (self.topic.end(0).await, self.cluster.client("reader"));
        let (mut next, mut values, mut error) = (from, BTreeMap::new(), 0);
        for _ in 0..500 {
            if next >= end {
                return values;
            }
            let request = FetchRequest {
                isolation_level: 1,
                ..fetch_request((TOPIC, 0), next, 200, 1 << 20)
            };
            let leader = self.topic.leader(0).await;
            let mut response = client.call(leader, 12, &request).await.unwrap();
            let found = response.responses.remove(0).partitions.remove(0);
            if found.error_code != 0 {
                error = found.error_code;
                self.sleep(50).await;
            }
            let (set, mut aborted) =
                (found.records.unwrap_or_default(), found.aborted_transactions.unwrap_or_default());
            // Every batch has one record.
            for (header, (offset, _, value)) in
                records::headers(&set).into_iter().zip(records::read(&set))
            {
                assert_eq!(offset, next, "a fetch skipped records");
                next += 1;
                let open = aborted.iter().position(|txn| {
                    txn.producer_id == header.producer_id && txn.first_offset <= offset
                });
                match (header.is_control(), open) {
                    (true, Some(at)) => drop(aborted.remove(at)),
                    (false, None) => drop(values.insert(offset, value)),
                    _ => {}
                }
            }
        }
        panic!("a consumer is stuck at offset {next} of {end}, with error {error}");
    }
}
