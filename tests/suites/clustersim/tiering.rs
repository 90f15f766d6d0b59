//! A tiered partition on three nodes, under faults of the store, the nodes and their disks.
//!
//! No replica may lack a record that the newest manifest lacks too, and every listed object must exist. At the end,
//! the committed records are there once, no aborted one is visible, all disks are freed and no object is leaked.
//! The checks are assertions; a run reports its first panic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_actors::tiering::{Manifest, MemoryStore, StoreFaults};
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Rng, TaskGuard, spawn};
use odeon_log::Log;
use odeon_model::{ErrorCode, NodeId, TopicPartition};
use odeon_protocol::messages::FetchRequest;
use odeon_tests::cluster::ops::Trouble;
use odeon_tests::cluster::{History, Protocol, TestTopic, TransactionalProducer};
use odeon_tests::requests::fetch_request;
use odeon_tests::{ClusterBuilder, TestCluster, records};

use super::counts::Counts;

pub mod copies;
mod faults;
mod scenarios;

const TOPIC: &str = "orders";
/// The number of faults in a run.
const ROUNDS: u64 = 4;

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

/// What the clients know.
#[derive(Default)]
struct Ledger {
    /// The acknowledged records that `read_committed` consumers must see.
    committed: BTreeMap<i64, String>,
    /// The values of transactions whose commit has an unknown outcome.
    in_doubt: BTreeSet<String>,
    /// The highest offset that DeleteRecords was sent with.
    deletion_requested: i64,
    deletion_acknowledged: i64,
    is_stopping: bool,
    counts: Counts,
}

#[derive(Clone)]
struct Tiered {
    cluster: TestCluster,
    bucket: MemoryStore,
    topic: Arc<TestTopic>,
    rng: Arc<Rng>,
    ledger: Arc<Mutex<Ledger>>,
}

impl Tiered {
    async fn start(
        builder: ClusterBuilder,
        rng: Arc<Rng>,
        copies: i16,
        settings: &[(&str, &str)],
    ) -> Self {
        let builder = NODE_SETTINGS
            .iter()
            .fold(builder.tiered(), |builder, (key, value)| {
                builder.set(key, value)
            });
        let cluster = builder.start().await;
        let settings = [&TOPIC_SETTINGS[..], settings].concat();
        let topic = Arc::new(cluster.create_topic_with(TOPIC, 1, copies, &settings).await);
        Self {
            bucket: cluster.store(1).client(),
            cluster,
            topic,
            rng,
            ledger: Arc::default(),
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        odeon_kernel::locks::lock(&self.ledger)
    }

    fn is_stopping(&self) -> bool {
        self.ledger().is_stopping
    }

    async fn sleep(&self, ms: u64) {
        self.cluster.clock().sleep(Duration::from_millis(ms)).await;
    }

    fn log(&self, id: NodeId) -> Option<Log> {
        self.cluster.with_node(id, |node| {
            node.handle().logs.get(&TopicPartition::new(TOPIC, 0))
        })?
    }

    fn set_store_faults(&self, faults: StoreFaults) {
        self.cluster
            .ids()
            .for_each(|id| self.cluster.store(id).set_faults(faults));
    }

    fn manifest(&self) -> Manifest {
        let objects = self.bucket.objects();
        let newest = objects
            .iter()
            .rfind(|(key, _)| key.contains("/0/manifest/"));
        newest
            .map(|(_, bytes)| Manifest::decode(bytes).unwrap())
            .unwrap_or_default()
    }

    /// Returns the names of the segments' objects that the manifest lists, and of those in the bucket.
    fn objects(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let segments = self.manifest().segments.into_iter();
        let listed =
            segments.flat_map(|one| ["log", "meta"].map(|kind| format!("{}.{kind}", one.name())));
        let objects = self.bucket.objects();
        let names = objects
            .keys()
            .filter_map(|key| Some(key.split_once("/0/")?.1.to_owned()));
        (
            listed.collect(),
            names
                .filter(|name| !name.starts_with("manifest/"))
                .collect(),
        )
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        for _ in 0..800 {
            if holds() {
                return;
            }
            self.sleep(50).await;
        }
        let logs = self
            .cluster
            .ids()
            .map(|id| self.log(id).map(|log| format!("{:?}", log.view())));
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
        self.until("all are in sync", || {
            self.cluster.running().into_iter().all(is_in_sync)
        })
        .await;
    }

    async fn until_disks_are_free(&self) {
        let is_free = |id| {
            self.log(id)
                .is_none_or(|log| log.reader().size_bytes() == 0 && log.is_whole())
        };
        self.until("all disks are free", || self.cluster.ids().all(is_free))
            .await;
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
            let (set, mut aborted) = (
                found.records.unwrap_or_default(),
                found.aborted_transactions.unwrap_or_default(),
            );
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

    async fn produce(self) {
        for number in (0..).take_while(|_| !self.is_stopping()) {
            let value = format!("plain-{number}");
            let offset = self.topic.produce(0, &value).await;
            assert_eq!(self.ledger().committed.insert(offset, value), None);
            self.sleep(self.rng.below(500)).await;
        }
    }

    async fn transact(self) {
        let mut producer = TransactionalProducer::new(&self.cluster, "clerk", Protocol::Second);
        producer.take_over(60_000).await.unwrap();
        for number in (0..).take_while(|_| !self.is_stopping()) {
            let (value, commits) = (format!("transactional-{number}"), self.rng.below(2) == 0);
            let sent = producer.send(TOPIC, 0, &value).await;
            self.sleep(self.rng.below(1_500)).await;
            match (sent, producer.end(commits && sent.is_ok()).await) {
                (Ok(offset), Ok(())) => self
                    .ledger()
                    .committed
                    .extend(commits.then_some((offset, value))),
                _ => {
                    self.ledger().in_doubt.extend(commits.then_some(value));
                    producer.take_over(60_000).await.unwrap();
                }
            }
        }
    }

    /// Fetches random committed records. A fetch may fail, but never with other records or as out of range.
    async fn sample(self) {
        let mut client = self.cluster.client("sampler");
        loop {
            self.sleep(400).await;
            let committed = self.ledger().committed.clone();
            let at = self.rng.below(committed.len() as u64) as usize;
            let Some(record) = committed.into_iter().nth(at) else {
                continue;
            };
            let leader = self.topic.leader(0).await;
            match client.fetch(leader, TOPIC, 0, record.0, 200).await {
                Ok((found, _)) => assert!(
                    found.first().is_none_or(|first| *first == record),
                    "{record:?}: {found:?}"
                ),
                Err(Trouble::Code(ErrorCode::OffsetOutOfRange)) => {
                    assert!(
                        record.0 < self.ledger().deletion_requested,
                        "{record:?} is out of range"
                    );
                }
                Err(_) => {}
            }
        }
    }

    async fn monitor(self) {
        loop {
            self.sleep(100).await;
            let (manifest, deleted) = (self.manifest(), self.ledger().deletion_requested);
            assert!(
                manifest.log_start <= deleted,
                "the manifest starts at {}",
                manifest.log_start
            );
            let safe = manifest.tiered_end().unwrap_or(0).max(deleted);
            for (id, log) in self
                .cluster
                .ids()
                .filter_map(|id| Some((id, self.log(id)?)))
            {
                let (start, local) = (log.view().log_start(), log.view().local_start());
                assert!(start <= deleted, "the log of node {id} starts at {start}");
                assert!(
                    local <= safe,
                    "node {id} removed {safe}..{local} before their upload"
                );
            }
            let (listed, stored) = self.objects();
            assert!(
                listed.is_subset(&stored),
                "listed objects are missing: {:?}",
                &listed - &stored
            );
        }
    }

    async fn check_records(&self) {
        self.topic.end(0).await;
        let leader = self.topic.leader(0).await;
        let start = self.log(leader).unwrap().view().log_start();
        let mut found = self.read_committed(start).await;
        let mut ledger = self.ledger();
        assert!(
            start >= ledger.deletion_acknowledged,
            "deleted records from {start} on have returned"
        );
        found.retain(|_, value| !ledger.in_doubt.contains(value.as_str()));
        assert_eq!(found, ledger.committed.clone().split_off(&start));
        ledger.counts.read += found.len() as u64;
    }
}

/// Runs one seed.
pub async fn run(clock: SimClock, rng: Arc<Rng>, history: History) -> Counts {
    let latency = Duration::from_millis(rng.below(5));
    let builder = ClusterBuilder::new(3)
        .simulated(&clock, &rng)
        .watched(history)
        .latency(latency);
    let is_durable = rng.below(4) > 0;
    let durability = if is_durable { "fsync" } else { "page-cache" };
    let settings = [
        ("min.insync.replicas", "2"),
        ("odeon.acks.durability", durability),
    ];
    let world = Tiered::start(builder, rng, 3, &settings).await;
    let _checks = [
        TaskGuard::spawn(world.clone().monitor()),
        TaskGuard::spawn(world.clone().sample()),
    ];
    let clients = [
        spawn(world.clone().produce()),
        spawn(world.clone().transact()),
    ];
    for _ in 0..ROUNDS {
        Box::pin(faults::round(&world, is_durable)).await;
    }
    world.set_store_faults(StoreFaults::default());
    world.ledger().is_stopping = true;
    for client in clients {
        client.await.unwrap();
    }
    // This makes the last leader commit a manifest, after which it deletes what its predecessors left.
    let last = world.topic.produce(0, "last").await;
    world.ledger().committed.insert(last, "last".to_owned());
    world.until_disks_are_free().await;
    world
        .until("no object is leaked", || {
            world.objects().0 == world.objects().1
        })
        .await;
    world.check_records().await;
    let ledger = world.ledger();
    Counts {
        acknowledged: ledger.committed.len() as u64,
        faults: ROUNDS,
        ..ledger.counts
    }
}
