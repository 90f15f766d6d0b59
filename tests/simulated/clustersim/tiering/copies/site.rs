//! One cluster, with a producer and a reader that run until it ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use odeon_actors::tiering::restore::{RestoreOptions, restore};
use odeon_actors::tiering::{SharedStore, StoreFaults};
use odeon_kernel::locks::lock;
use odeon_kernel::{TaskGuard, spawn};
use odeon_log::Log;
use odeon_model::{NodeId, TieredStats, TopicPartition};
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::batch_of;
use odeon_tests::{ClusterBuilder, TestCluster, poll_every};

use super::super::{NODE_SETTINGS, TOPIC, TOPIC_SETTINGS};
use super::World;
use super::bucket::CheckedStore;

/// The number of records in a full segment.
pub(super) const SEGMENT_RECORDS: usize = 4;

/// A cluster's history.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger {
    /// The value at each offset. All but the last one are acknowledged or inherited.
    pub(super) values: Vec<String>,
    pub(super) acknowledged: usize,
    /// The number of records that the cluster's own total retention may have deleted.
    pub(super) expired: usize,
    /// The number of records that total retention must keep, while it is limited.
    retained: Option<usize>,
}

impl Ledger {
    fn push(&mut self, value: String) {
        self.values.push(value);
        self.retain(self.retained);
    }

    /// Notes the limit of total retention, in records.
    pub(super) fn retain(&mut self, limit: Option<usize>) {
        self.retained = limit;
        if let Some(limit) = limit {
            self.expired = self.values.len().saturating_sub(limit);
        }
    }
}

/// A cluster on the run's store. Clones are the same cluster.
#[derive(Clone)]
pub(super) struct Site {
    pub(super) world: World,
    pub(super) number: usize,
    pub(super) cluster: TestCluster,
    pub(super) topic: Arc<TestTopic>,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    /// Whether the cluster is recovered, and has not been told to take the topic over.
    pub(super) is_read_only: Arc<AtomicBool>,
    /// Locked while a write is in flight.
    pub(super) writing: Arc<tokio::sync::Mutex<()>>,
    clients: Arc<Mutex<Vec<TaskGuard<()>>>>,
}

/// Returns a value, and the batch that has it.
///
/// Each cluster has its own producer id, because a cluster that is copied without a recovery issues ids a second time.
fn record(site: usize, sequence: i32) -> (String, Bytes) {
    let value = format!("cluster-{site:02}-record-{sequence:05}");
    let batch = batch_of((1_000_000 + site as i64, 0, sequence), &[&value]);
    (value, batch)
}

/// The size of any `count` records.
pub(super) fn bytes_of(count: usize) -> u64 {
    (count * record(0, 0).1.len()) as u64
}

impl Site {
    /// Returns a cluster whose nodes are off and have empty disks.
    pub(super) fn new(world: &World) -> Self {
        let is_read_only = Arc::<AtomicBool>::default();
        let (bucket, flag) = (world.bucket.clone(), is_read_only.clone());
        let check = move |inner| -> SharedStore {
            Arc::new(CheckedStore { inner, bucket: bucket.clone(), is_read_only: flag.clone() })
        };
        let builder = ClusterBuilder::new(world.nodes)
            .simulated(&world.clock, &world.rng)
            .watched(world.history.clone())
            .latency(Duration::from_millis(world.rng.below(5)))
            .tiered_on(&world.bucket)
            .wrap_stores(Arc::new(check));
        let settings = NODE_SETTINGS.iter();
        let builder = settings.fold(builder, |builder, (key, value)| builder.set(key, value));
        let cluster = builder.set("log.dirs", "/data").build();
        let mut state = world.state();
        state.sites += 1;
        Self {
            world: world.clone(),
            number: state.sites,
            topic: Arc::new(cluster.topic(TOPIC)),
            cluster,
            ledger: Arc::default(),
            is_read_only,
            writing: Arc::default(),
            clients: Arc::default(),
        }
    }

    /// Starts the run's first cluster.
    pub(super) async fn original(world: &World) -> Self {
        let site = Self::new(world);
        site.boot().await;
        let segment_bytes = bytes_of(SEGMENT_RECORDS).to_string();
        let mut settings = TOPIC_SETTINGS.to_vec();
        settings.retain(|(key, _)| *key != "internal.segment.bytes");
        settings.push(("internal.segment.bytes", &segment_bytes));
        settings.push(("min.insync.replicas", if world.nodes > 1 { "2" } else { "1" }));
        site.cluster.create_topic_with(TOPIC, 1, world.nodes as i16, &settings).await;
        site.begin(&Arc::default(), 0).await;
        site.work().await;
        site
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    pub(super) fn note(&self, what: &str) {
        self.cluster.note(|| format!("cluster {}: {what}", self.number));
    }

    /// Starts the nodes that are off, concurrently.
    pub(super) async fn boot(&self) {
        let off = self.cluster.ids().filter(|id| !self.cluster.is_on(*id));
        let boots: Vec<_> = off.map(|id| spawn(self.cluster.clone().boot(id))).collect();
        for boot in boots {
            boot.await.unwrap().unwrap();
        }
    }

    /// Writes the cluster's first record, and starts its clients. The records before it are inherited: they must be a
    /// prefix of `source`, and at least `inherited_min`.
    pub(super) async fn begin(&self, source: &Arc<Mutex<Ledger>>, inherited_min: usize) {
        let (value, batch) = record(self.number, 0);
        let offset = self.topic.produce_batch(0, batch).await as usize;
        let mut values = lock(source).values.clone();
        assert!(
            (inherited_min..=values.len()).contains(&offset),
            "cluster {} continues at offset {offset}, outside {inherited_min}..={}",
            self.number,
            values.len()
        );
        self.note(&format!("its own records begin at offset {offset}"));
        values.truncate(offset);
        values.push(value);
        *self.ledger() = Ledger { values, acknowledged: offset + 1, ..Ledger::default() };
        *lock(&self.clients) =
            vec![TaskGuard::spawn(self.clone().produce()), TaskGuard::spawn(self.clone().sample())];
    }

    /// Kills the cluster permanently.
    pub(super) fn end(&self) {
        self.note("ends");
        lock(&self.clients).clear();
        self.cluster.ids().for_each(|id| self.cluster.kill(id));
    }

    async fn produce(self) {
        for sequence in 1.. {
            self.world.sleep(20 + self.world.rng.below(200)).await;
            let _writing = self.writing.lock().await;
            let (value, batch) = record(self.number, sequence);
            self.ledger().push(value);
            let offset = self.topic.produce_batch(0, batch).await as usize;
            self.world.state().counts.acknowledged += 1;
            let mut ledger = self.ledger();
            assert_eq!(
                offset, ledger.acknowledged,
                "cluster {} skips or reuses an offset",
                self.number
            );
            ledger.acknowledged += 1;
        }
    }

    /// Waits for up to three segments of new records.
    pub(super) async fn work(&self) {
        let count = 1 + self.world.rng.below(3 * SEGMENT_RECORDS as u64) as usize;
        self.until_written(count).await;
    }

    pub(super) async fn until_written(&self, count: usize) {
        let end = self.ledger().acknowledged + count;
        self.until("it takes writes", || self.ledger().acknowledged >= end).await;
    }

    /// The first offset that no total retention may have deleted.
    pub(super) fn first_kept(&self) -> usize {
        self.world.first_kept(&self.ledger())
    }

    /// Records that the cluster's total retention applies to the store, which other clusters read too.
    pub(super) fn expire_in_store(&self) {
        let ledger = self.ledger().clone();
        self.world.state().expired.extend(ledger.values.into_iter().take(ledger.expired));
    }

    pub(super) fn log(&self, id: NodeId) -> Option<Log> {
        let partition = TopicPartition::new(TOPIC, 0);
        self.cluster.with_node(id, |node| node.handle().logs.get(&partition))?
    }

    /// What the leader reports.
    pub(super) fn stats(&self) -> Option<TieredStats> {
        let (leader, _) = self.cluster.leader_of(TOPIC, 0).filter(|(id, _)| *id > 0)?;
        let node = self.cluster.with_node(leader, |node| node.handle().clone())?;
        let route = node.routing.get(node.image.get().topic(TOPIC)?.id, 0)?;
        node.tiering.as_ref()?.stats(&route.view)
    }

    pub(super) fn needs_take_over(&self) -> bool {
        self.stats().is_some_and(|stats| stats.needs_take_over)
    }

    pub(super) fn set_store_faults(&self, faults: StoreFaults) {
        self.cluster.ids().for_each(|id| self.cluster.store(id).set_faults(faults));
    }

    /// Runs `odeon topic restore --take-over --force`. After a failure, it runs again on a store without faults.
    pub(super) async fn take_over(&self) {
        self.note("takes the topic over");
        self.world.state().counts.take_overs += 1;
        self.is_read_only.store(false, Ordering::SeqCst);
        self.expire_in_store();
        let mut keys = self.world.bucket.objects().clone().into_keys();
        let id = keys.find_map(|key| Some(key.strip_suffix("/topic.json")?.to_owned()));
        let options = RestoreOptions {
            id: id.expect("the store has the topic"),
            take_over: true,
            reclaim: true,
            ..RestoreOptions::default()
        };
        let mut errors = Vec::new();
        while errors.len() < 5 {
            let node = self
                .cluster
                .with_node(self.world.any_node(), |node| node.handle().clone())
                .unwrap();
            let store = node.tiering.as_ref().unwrap().store();
            match Box::pin(restore(&node.tiering_context(), store, &options)).await {
                Ok(_) => return,
                Err(error) => errors.push(error.to_string()),
            }
            self.set_store_faults(StoreFaults::default());
            self.world.sleep(500).await;
        }
        panic!("the take-over by cluster {} fails: {errors:?}", self.number);
    }

    pub(super) async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let interval = Duration::from_millis(50);
        let has_held =
            poll_every(&self.cluster.clock(), interval, Duration::from_secs(30), holds).await;
        assert!(has_held, "cluster {} timed out until {what}: {}", self.number, self.describe());
    }

    /// Waits until every node sees all replicas in sync.
    pub(super) async fn until_in_sync(&self) {
        let is_in_sync = |id| {
            let image = self.cluster.image(id).unwrap();
            let partition = image.partition(TOPIC, 0);
            partition.is_some_and(|one| one.has_leader() && one.isr.len() == one.replicas.len())
        };
        self.until("all replicas are in sync", || self.cluster.ids().all(is_in_sync)).await;
    }

    /// The cluster's state, for the message of a failure.
    pub(super) fn describe(&self) -> String {
        let logs = self.cluster.ids().filter_map(|id| self.log(id));
        let logs = logs
            .map(|log| (log.view().log_start(), log.view().local_start(), log.view().log_end()));
        let manifest = self.world.manifest();
        format!(
            "(log start, local start, end) {:?}; manifest {} has {}..{}; {:?}",
            logs.collect::<Vec<_>>(),
            manifest.number,
            manifest.log_start,
            manifest.next_offset(),
            self.stats()
        )
    }
}
