//! A standby follows a source with the swarm's topics and operator, while its copier is sometimes down for long.
//!
//! After each round, an operator follows the remedies of `status` until it has no problem and no lag. The copies must
//! then have every committed record that the source retains.
//!
//! The exceptions are expired tombstones, and replaced records of a compacted source with several replicas.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join, join5};
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Clock, Rng};
use odeon_metadata::ConfigResource;
use odeon_mirror::MirrorConfig;
use odeon_records::BatchBuilder;
use odeon_tests::TestCluster;
use odeon_tests::cluster::{History, Protocol, TransactionalProducer};
use odeon_tests::node::metadata_request;

use crate::clustersim::Counts;
use crate::clustersim::operator::{Action, Operator};
use crate::clustersim::random::Choose;
use crate::clustersim::setup::SETTINGS;
use crate::clustersim::topics::{COMPACTED, Safety, TIERED, Topic};
use crate::mirrorsim::{HandOver, Pair, builder};

pub(super) mod checks;

const SECOND: Duration = Duration::from_secs(1);
const PLAIN: [&str; 2] = ["orders", "events"];
const TRANSACTIONAL: &str = "payments";
const ACTIONS: [Action; 6] = [
    Action::ConfigureTopic,
    Action::AddPartitions,
    Action::DeleteRecords,
    Action::RecreateTopic,
    Action::Reassign,
    Action::Elect,
];
/// It exceeds the retention of records and tombstones, and the age at which a copier counts as absent.
const LONG_OUTAGE: Duration = Duration::from_secs(65);

struct Standby {
    pair: Pair,
    clock: SimClock,
    rng: Arc<Rng>,
    config: MirrorConfig,
    at_source: Operator,
    at_target: Operator,
    has_expiring_tombstones: bool,
    counts: Mutex<Counts>,
}

/// Runs one seed.
pub async fn run(clock: SimClock, rng: Arc<Rng>, history: History) -> Counts {
    // Three nodes cost several times as much as one.
    let sizes = rng.one_of(&[&[[1, 1]; 9][..], &[[1, 3], [3, 1], [3, 3]]].concat());
    let (has_store, has_expiring_tombstones) = (rng.one_in(4), rng.one_in(4));
    let [source, target] = [0, 1].map(|side| {
        let mut builder = builder(sizes[side]).simulated(&clock, &rng).watched(history.clone());
        for (key, value) in
            SETTINGS.iter().filter(|(key, _)| key.contains("log.") && !key.starts_with("meta"))
        {
            builder = builder.set(key, value);
        }
        if has_store {
            builder = builder.tiered();
        }
        if has_expiring_tombstones {
            builder = builder.set("log.cleaner.delete.retention.ms", "30000");
        }
        let builder = builder
            .set("default.replication.factor", "1")
            .set("broker.heartbeat.interval.ms", "750")
            .set("log.cleaner.backoff.ms", rng.one_of(&["700", "15000"]))
            .set("auto.create.topics.enable", ["false", "true"][side]);
        Box::pin(builder.start())
    });
    let (source, target) = join(source, target).await;
    let topics = random_topics(sizes[0] as usize, has_store, &rng);
    for topic in &topics {
        topic.create(&source).await;
    }
    let mut config = MirrorConfig::default();
    if rng.one_in(6) {
        config.topic_configs.insert("retention.ms".into(), "-1".into());
    }
    config.bytes_per_second = rng.one_in(6).then_some(4_000);
    history.note(|| format!("{sizes:?} nodes, {topics:?}, {config:?}"));
    let standby = Standby {
        at_source: Operator::new(&source, &rng, topics, has_store),
        at_target: Operator::new(&target, &rng, Vec::new(), has_store),
        pair: Pair { source, target },
        clock,
        rng,
        config,
        has_expiring_tombstones,
        counts: Mutex::default(),
    };
    let ended = timeout(&standby.clock, 1_000 * SECOND, Box::pin(standby.scenario())).await;
    ended.expect("the run ends");
    *standby.counts()
}

fn random_topics(nodes: usize, has_store: bool, rng: &Rng) -> Vec<Topic> {
    let mut topics = Vec::new();
    for (name, safety) in PLAIN.into_iter().zip([Safety::Lossless, Safety::Lossy]) {
        let mut topic = Topic::random(name, 1, safety, true, nodes, has_store, rng);
        topic.configs.extend(rng.one_in(2).then_some(("retention.ms", "20000")));
        topics.push(topic);
    }
    let mut payments =
        Topic::random(TRANSACTIONAL, 1, Safety::Lossless, false, nodes, has_store, rng);
    if !payments.configs.contains(&TIERED) && rng.one_in(2) {
        payments.configs.push(COMPACTED);
    }
    topics.push(payments);
    topics
}

impl Standby {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        lock(&self.counts)
    }

    async fn pause(&self, max_ms: u64) {
        self.clock.sleep(Duration::from_millis(self.rng.below(max_ms))).await;
    }

    async fn scenario(&self) {
        let start = || self.pair.copier(self.config.clone());
        let mut copier = Some(start());
        self.produce(self.clock.monotonic() + 3 * SECOND).await;
        self.settle().await;
        self.check_replicas();
        for _ in 0..2 {
            if self.rng.one_in(2) {
                self.at_target.record("the copier is killed");
                self.counts().worker_faults += 1;
                copier = None;
            }
            Box::pin(self.round()).await;
            if copier.is_none() {
                self.check_status().await;
                if self.rng.one_in(3) {
                    self.counts().outages += 1;
                    self.clock.sleep(LONG_OUTAGE).await;
                    self.check_outage_is_reported().await;
                }
                copier = Some(start());
            }
            self.settle().await;
        }
        self.check_starts().await;
        if self.rng.one_in(4) {
            self.pair.hand_over(HandOver::Failover).await;
            self.at_target.run("topic delete orders").await.unwrap();
            // A new copier compares the topics immediately.
            let _second = start();
            self.clock.sleep(3 * SECOND).await;
            let state = self.pair.state(&ConfigResource::topic("orders"));
            assert_eq!(state, None, "a deleted promoted topic is back");
        }
    }

    /// Runs the load, the operators and the faults. All have ended when it returns.
    async fn round(&self) {
        let end = self.clock.monotonic() + 4 * SECOND;
        let (source, target) = (&self.pair.source, &self.pair.target);
        join5(
            self.produce(end),
            self.transact(end),
            self.operate(end),
            self.break_node(source),
            self.break_node(target),
        )
        .await;
        self.at_source.finish().await;
        if self.rng.one_in(8) {
            self.delete_copy(self.rng.one_of(&PLAIN)).await;
        }
    }

    async fn operate(&self, end: Duration) {
        let actions = self.rng.subset(&ACTIONS);
        if self.rng.one_in(2) {
            let keeps_all =
                "--set retention.ms=-1 --set retention.bytes=-1 --set cleanup.policy=delete";
            let line = format!("topic alter {} {keeps_all}", self.rng.one_of(&PLAIN));
            let _ = self.at_source.run(&line).await;
        }
        while self.clock.monotonic() < end {
            self.at_source.act(self.rng.one_of(&actions)).await;
            self.pause(3_000).await;
        }
        if self.rng.one_in(10) {
            let _ = self.at_target.run("topic delete-records orders:0 --before 5 --execute").await;
        }
    }

    async fn break_node(&self, cluster: &TestCluster) {
        if !self.rng.one_in(4) {
            return;
        }
        self.pause(3_000).await;
        let victim = self.rng.one_of(&cluster.running());
        match self.rng.one_in(2) {
            true => cluster.kill(victim),
            false => cluster.power_cut(victim),
        }
        self.counts().faults += 1;
        self.pause(3_000).await;
        cluster.restart(victim).await;
    }

    /// Writes a few keys and some tombstones. Failed writes are not repeated.
    async fn produce(&self, end: Duration) {
        let source = &self.pair.source;
        let mut client = source.client("producer").with_request_timeout(SECOND);
        while self.clock.monotonic() < end {
            self.pause(400).await;
            let (topic, index) = (self.rng.one_of(&PLAIN), self.rng.one_of(&[0, 0, 0, 0, 1, 2]));
            let Some((leader @ 1.., _)) = source.leader_of(topic, index) else {
                continue;
            };
            let mut batch = BatchBuilder::new();
            for _ in 0..=self.rng.below(4) {
                let (key, value) =
                    ([self.rng.below(6) as u8], format!("{:200}", self.rng.next_u64()));
                let value = (!self.rng.one_in(6)).then_some(value.as_bytes());
                batch.push(self.clock.now_ms(), Some(&key), value, &[]).unwrap();
            }
            let written = client.produce(leader, topic, index, batch.build().unwrap().into()).await;
            self.counts().acknowledged += u64::from(written.is_ok());
        }
    }

    async fn transact(&self, end: Duration) {
        if self.rng.one_in(2) {
            return;
        }
        let mut producer =
            TransactionalProducer::new(&self.pair.source, "billing", Protocol::Second);
        producer.take_over(120_000).await.unwrap();
        while self.clock.monotonic() < end {
            let value = format!("{:400}", self.rng.next_u64());
            producer.send(TRANSACTIONAL, 0, &value).await.unwrap();
            self.pause(1_500).await;
            producer.end(!self.rng.one_in(3)).await.unwrap();
            self.counts().commits += 1;
        }
    }

    /// Deletes a copy while an application of the target asks for its topic.
    async fn delete_copy(&self, topic: &str) {
        if self.at_target.run(&format!("topic delete {topic}")).await.is_ok() {
            self.counts().copies += 1;
            let mut request = metadata_request(topic);
            request.allow_auto_topic_creation = true;
            let _ = self.pair.target.client("application").call(1, 12, &request).await;
            let image = self.pair.target.newest_image().unwrap();
            let is_taken = image.topic(topic).is_some_and(|one| !image.is_mirror_copy(&one.name));
            assert!(!is_taken, "an ordinary topic has replaced the copy of {topic}");
        }
    }
}
