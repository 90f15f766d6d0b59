//! Streams applications on a simulated cluster: random faults from a seed, and directed scenarios.
//!
//! `ODEON_KEEP_ENV=1 ODEON_STREAMS_SEEDS=FIRST..END` runs other seeds than the default one.
//!
//! Instances are killed, lose power or their disk, freeze, and continue without their group, while brokers fail. Each
//! input must count once. Two known bugs must be found: a commit without the group's generation, and reading aborted
//! records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    Client, ConsumedRecord, ConsumerConfig, Isolation, NewTopic, Producer, Record, Start,
    TopicPartition,
};
use odeon_kernel::sim::{self, SimClock};
use odeon_kernel::{Rng, SharedClock};
use odeon_streams::{BigEndian, Config, Phase, Plan, Text, Topic, Topology};
use odeon_tests::cluster::{ClusterBuilder, TestCluster};

mod attempts;
mod bank;
mod customers;
mod deploys;
mod failovers;
mod faults;
mod inputs;
mod migration;
mod operations;
mod orders;
mod process;
mod receipts;
mod recovery;
mod scaling;
mod windows;

use process::{Process, Site};

use crate::client_machine::observer;

const PARTITIONS: i32 = 2;
const SECOND: Duration = Duration::from_secs(1);
/// How long anything may take once all faults have ended.
const RECOVERY: Duration = Duration::from_secs(90);

fn lines() -> Topic<String, String> {
    Topic::new("lines", Text)
}

/// Counts words, and copies each line.
fn word_count() -> Topology {
    let plan = Plan::new("app");
    let lines = plan.stream(&lines());
    lines.to(&Topic::new("copies", Text));
    let words = lines
        .flat_map_values(|line| line.split(' ').skip(1).map(str::to_owned).collect::<Vec<_>>());
    words
        .group_by("words", |_, word| word.clone())
        .count("counts")
        .to(&Topic::new("counts", BigEndian));
    plan.build().unwrap()
}

fn text(bytes: Option<&bytes::Bytes>) -> String {
    String::from_utf8(bytes.unwrap().to_vec()).unwrap()
}

struct Simulation {
    /// Starts another cluster with the same settings.
    builder: ClusterBuilder,
    cluster: TestCluster,
    clock: SharedClock,
    /// Can shift the wall clocks of all machines.
    time: SimClock,
    rng: Arc<Rng>,
    client: Client,
    producer: Producer,
    /// The lines of each input partition.
    sent: Vec<Vec<String>>,
}

fn simulate<T: Send + 'static, F: Future<Output = T> + Send>(
    nodes: i32,
    seed: u64,
    scenario: impl FnOnce(Simulation) -> F + Send + 'static,
) -> T {
    let (clock, rng) = (SimClock::new(1_800_000_000_000), Arc::new(Rng::from_seed(seed)));
    let builder =
        ClusterBuilder::new(nodes).simulated(&clock, &rng).latency(Duration::from_millis(2));
    let builder = builder
        .set("default.replication.factor", &nodes.to_string())
        .set("min.insync.replicas", &(nodes / 2 + 1).to_string())
        .set("group.initial.rebalance.delay.ms", "0")
        .set("group.min.session.timeout.ms", "1000")
        .set("offsets.topic.num.partitions", "1")
        .set("transaction.state.log.num.partitions", "2");
    let (time, shared_rng) = (clock.clone(), Arc::clone(&rng));
    sim::run(&clock, &rng, async move {
        let cluster = builder.clone().start().await;
        let client = Client::with_config(observer(&cluster)).await.unwrap();
        let topics = ["lines", "copies", "counts"]
            .map(|name| NewTopic { partitions: Some(PARTITIONS), ..NewTopic::named(name) });
        client.admin().create_topics(&topics, false).await.unwrap();
        let simulation = Simulation {
            clock: cluster.clock(),
            rng: shared_rng,
            producer: client.producer(Default::default()).unwrap(),
            sent: vec![Vec::new(); PARTITIONS as usize],
            time,
            builder,
            cluster,
            client,
        };
        Box::pin(scenario(simulation)).await
    })
}

impl Simulation {
    /// A new machine for instances.
    fn site(&self, name: &str) -> Site {
        Site::new(name, &self.cluster, &self.rng)
    }

    /// Starts the word count on a new machine.
    async fn start(&self, name: &str, config: Config) -> Process {
        self.site(name).start(&word_count(), config).await.unwrap()
    }

    async fn send(&mut self, partition: i32, line: String) {
        self.sent[partition as usize].push(line.clone());
        self.producer
            .enqueue(
                Record::to("lines").partition(partition).key(partition.to_string()).value(line),
            )
            .await
            .unwrap();
    }

    /// Sends lines of a number and three random words.
    async fn send_lines(&mut self, count: usize) {
        for _ in 0..count {
            let partition = self.rng.below(PARTITIONS as u64) as usize;
            let words = [(); 3].map(|()| format!("w{}", self.rng.below(40)));
            self.send(
                partition as i32,
                format!("{partition}:{} {}", self.sent[partition].len(), words.join(" ")),
            )
            .await;
        }
    }

    async fn until<F: Future<Output = bool>>(
        &self,
        what: &str,
        condition: impl Fn() -> F,
    ) -> Duration {
        let start = self.clock.monotonic();
        while !condition().await {
            assert!(self.clock.monotonic() < start + RECOVERY, "timed out waiting until {what}");
            self.clock.sleep(Duration::from_millis(50)).await;
        }
        self.clock.monotonic() - start
    }

    async fn until_running(&self, process: &Process, tasks: usize) -> Duration {
        self.until("the tasks run", || async { process.tasks_in(Phase::Running) == tasks }).await
    }

    /// The committed records of a topic, one partition after the other.
    async fn read(&self, topic: &str) -> Vec<ConsumedRecord> {
        let config = ConsumerConfig { isolation: Isolation::ReadCommitted, ..Default::default() };
        let (mut consumer, mut records) = (self.client.consumer(config), Vec::new());
        consumer.assign(
            (0..PARTITIONS).map(|partition| (TopicPartition::new(topic, partition), Start::At(0))),
        );
        for (partition, end) in consumer.end_offsets().await.unwrap() {
            while consumer.position(&partition) < Some(end) {
                records.extend(consumer.poll(Duration::from_millis(20)).await.unwrap());
            }
        }
        records.sort_by_key(|record| record.partition.partition);
        records
    }

    fn expected_counts(&self) -> BTreeMap<String, i64> {
        let mut counts = BTreeMap::new();
        for word in self.sent.iter().flatten().flat_map(|line| line.split(' ').skip(1)) {
            *counts.entry(word.to_owned()).or_default() += 1;
        }
        counts
    }

    async fn counts(&self) -> BTreeMap<String, i64> {
        let count = |record: ConsumedRecord| {
            i64::from_be_bytes(record.value.unwrap()[..].try_into().unwrap())
        };
        self.read("counts")
            .await
            .into_iter()
            .map(|record| (text(record.key.as_ref()), count(record)))
            .collect()
    }

    /// Waits for the results, and checks that each line was copied once and in order, and each word counted once.
    async fn check(&self) -> Result<(), String> {
        let (expected, deadline) = (self.expected_counts(), self.clock.monotonic() + RECOVERY);
        self.producer.flush().await;
        loop {
            let (copies, counts) = (self.read("copies").await, self.counts().await);
            let mut next = vec![0; self.sent.len()];
            for copy in &copies {
                let (input, line) =
                    (text(copy.key.as_ref()).parse::<usize>().unwrap(), text(copy.value.as_ref()));
                if self.sent[input].get(next[input]) != Some(&line) {
                    return Err(format!(
                        "wrong result: copy {} of input {input} is {line:?}",
                        next[input]
                    ));
                }
                next[input] += 1;
            }
            if let Some((word, count)) =
                counts.iter().find(|(word, count)| Some(*count) > expected.get(*word))
            {
                return Err(format!(
                    "wrong result: {word} was counted {count} times, not {:?}",
                    expected.get(word)
                ));
            }
            if counts == expected && copies.len() == self.sent.iter().map(Vec::len).sum::<usize>() {
                return Ok(());
            }
            if self.clock.monotonic() > deadline {
                return Err(format!(
                    "results are missing: {} copies; {counts:?} instead of {expected:?}",
                    copies.len()
                ));
            }
            self.clock.sleep(SECOND / 2).await;
        }
    }
}
