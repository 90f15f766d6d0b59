//! Odeon's client copies a topic in transactions while nodes are killed or paused and leadership moves. The copy must
//! have each record once and in order.
//!
//! `cargo xtask copy` runs more rounds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use odeon_actors::coordinators::coordinator_for;
use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_client::{
    Client, ClientError, Consumer, ConsumerConfig, GroupConfig, GroupProtocol, Isolation, NewTopic,
    OffsetReset, OffsetSpec, Placement, ProducerConfig, Record, Start, TransactionalConfig,
    TransactionalProducer,
};
use odeon_kernel::Rng;
use odeon_launcher::poll_every;
use odeon_model::{NodeId, TopicPartition};
use odeon_tests::process::ClusterProcess;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::number;
use crate::deadlines::in_time;

const SETTINGS: &[(&str, &str)] =
    &[("min.insync.replicas", "2"), ("transaction.state.log.num.partitions", "4")];
const PARTITIONS: i32 = 4;
const SOURCE: &str = "source";
const COPIES: [(&str, GroupProtocol); 3] = [
    ("classic", GroupProtocol::Classic),
    ("cooperative", GroupProtocol::Cooperative),
    ("consumer", GroupProtocol::Consumer),
];
/// Members of each copy's group.
const COPIERS: usize = 2;
/// Longer than anything here may take, a session time-out included.
const LIMIT: Duration = Duration::from_secs(120);
const INTERVAL: Duration = Duration::from_millis(50);

/// What is done to the cluster.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// SIGKILL.
    Kill,
    /// Every partition gets another leader, those of coordinators as well.
    Move,
    /// SIGSTOP, and SIGCONT once others have taken over.
    Pause,
    /// SIGTERM.
    Stop,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Move, Fault::Pause, Fault::Stop];

/// What copiers share with the test.
#[derive(Debug, Default)]
struct Work {
    is_over: AtomicBool,
    /// Transactions that were committed, and those that were not.
    committed: AtomicU64,
    aborted: AtomicU64,
}

#[test]
fn a_transactional_copy_has_each_record_once_across_node_failures() {
    let (rounds, seed) = (number("ODEON_COPY_ROUNDS", 4), number("ODEON_COPY_SEED", 1));
    let (rng, begun) = (Rng::from_seed(seed), Instant::now());
    let runtime = Runtime::new().expect("a runtime");
    let mut cluster = ClusterProcess::start(3, SETTINGS);
    let client = runtime.block_on(prepare(&cluster.bootstrap()));
    let is_written = Arc::new(AtomicBool::new(false));
    let writer = runtime.spawn(write(client.clone(), is_written.clone()));
    let copies = COPIES.map(|(name, protocol)| {
        let work = Arc::new(Work::default());
        let copier = |number| {
            let copier = Copier {
                client: client.clone(),
                to: name,
                protocol,
                id: format!("{name}-{number}"),
                work: work.clone(),
            };
            runtime.spawn(copier.run())
        };
        let copiers: Vec<JoinHandle<()>> = (0..COPIERS).map(copier).collect();
        (name, work, copiers)
    });
    let committed = || copies.each_ref().map(|(_, work, _)| work.committed.load(Ordering::Relaxed));
    let until_more = |than: [u64; 3]| {
        let has_more = || committed().iter().zip(than).all(|(now, than)| *now >= than + 3);
        let copiers = || copies.iter().flat_map(|(_, _, copiers)| copiers);
        poll_every(INTERVAL, LIMIT, || has_more() || copiers().any(JoinHandle::is_finished));
        assert!(has_more(), "nothing is copied any more: {copies:?}");
    };
    until_more([0; 3]);
    for round in 0..rounds {
        std::thread::sleep(Duration::from_millis(rng.below(1_000)));
        let before = committed();
        let fault = FAULTS[(round % 4) as usize];
        let victim = runtime.block_on(victim(&client, &rng));
        match fault {
            Fault::Kill => cluster.node(victim).kill(),
            Fault::Move => runtime.block_on(move_leaders(&client)),
            Fault::Pause => cluster.node(victim).signal("STOP"),
            Fault::Stop => drop(cluster.node(victim).stop("TERM")),
        }
        until_more(before);
        if let Fault::Pause = fault {
            cluster.node(victim).signal("CONT");
        }
        cluster.start_all();
        until_more(committed());
    }
    is_written.store(true, Ordering::Relaxed);
    runtime.block_on(async {
        let records = writer.await.expect("the source is written");
        // A wrong source would otherwise look like a stalled copy.
        check_topic(&client, SOURCE, records).await;
        until_read(&client, records).await;
        for (_, work, copiers) in copies {
            work.is_over.store(true, Ordering::Relaxed);
            for copier in copiers {
                copier.await.expect("a copier ends in order");
            }
            println!("{work:?} in {:?}, seed {seed}: {records} records", begun.elapsed());
        }
        for (topic, _) in COPIES {
            check_topic(&client, topic, records).await;
        }
    });
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

async fn prepare(bootstrap: &str) -> Client {
    let client = Client::connect(bootstrap).await.expect("the nodes serve");
    let topics = [SOURCE].into_iter().chain(COPIES.map(|(name, _)| name));
    let topics = topics.map(|name| NewTopic {
        partitions: Some(PARTITIONS),
        replication_factor: Some(3),
        ..NewTopic::named(name)
    });
    let (admin, topics) = (client.admin(), topics.collect::<Vec<_>>());
    let created = admin.create_topics(&topics, false).await;
    for (_, created) in created.expect("an answer") {
        created.expect("it is created");
    }
    client
}

/// Writes ascending numbers from 0 to each partition, and returns their count per partition.
async fn write(client: Client, is_written: Arc<AtomicBool>) -> i64 {
    let config = ProducerConfig { delivery_timeout: LIMIT, ..Default::default() };
    let producer = client.producer(config).expect("it is valid");
    let mut number = 0;
    while !is_written.load(Ordering::Relaxed) {
        for partition in 0..PARTITIONS {
            let record = Record::to(SOURCE).partition(partition);
            let taken = producer.enqueue(record.value(number.to_string())).await;
            taken.expect("there is room for it");
        }
        number += 1;
        sleep(Duration::from_millis(5)).await;
    }
    producer.flush().await;
    assert_eq!(producer.metrics().failed_records, 0);
    producer.close().await;
    number
}

fn committed_records() -> ConsumerConfig {
    ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        reset: OffsetReset::Earliest,
        ..Default::default()
    }
}

struct Copier {
    client: Client,
    to: &'static str,
    protocol: GroupProtocol,
    id: String,
    work: Arc<Work>,
}

impl Copier {
    async fn run(self) {
        let mut consumer = self.client.consumer(committed_records());
        consumer.subscribe(GroupConfig {
            protocol: self.protocol,
            auto_commit_interval: None,
            ..GroupConfig::new(self.to, vec![SOURCE.to_owned()])
        });
        let config = TransactionalConfig::new(&*self.id);
        let producer = self.client.transactional_producer(config).await;
        let mut producer = producer.expect("the id is free");
        let mut must_rewind = false;
        while !self.work.is_over.load(Ordering::Relaxed) {
            match self.copy(&mut consumer, &mut producer, must_rewind).await {
                Ok(false) => must_rewind = false,
                Ok(true) => {
                    must_rewind = false;
                    self.work.committed.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => {
                    let is_passing = matches!(error, ClientError::TransactionAborted { .. });
                    assert!(is_passing || error.is_retriable(), "{}: {error}", self.id);
                    self.work.aborted.fetch_add(1, Ordering::Relaxed);
                    must_rewind = true;
                }
            }
        }
        producer.close().await.expect("nothing is left open");
        consumer.close().await.expect("the group is left");
    }

    /// Copies the next records in one transaction. Returns whether there were any.
    async fn copy(
        &self,
        consumer: &mut Consumer,
        producer: &mut TransactionalProducer,
        must_rewind: bool,
    ) -> Result<bool, ClientError> {
        // `begin` also completes the previous transaction, and only then are the committed offsets known.
        let transaction = producer.begin().await?;
        if must_rewind {
            consumer.seek_to_committed().await?;
        }
        let records = consumer.poll(Duration::from_secs(1)).await?;
        if records.is_empty() {
            return Ok(false);
        }
        for record in records {
            let copy = Record::to(self.to).partition(record.partition.partition);
            let copy = copy.value(record.value.unwrap_or_default());
            transaction.enqueue(copy).await?;
        }
        let group = consumer.group_metadata()?;
        transaction.send_offsets(&group, consumer.positions()).await?;
        transaction.commit().await?;
        Ok(true)
    }
}

/// The leader of a random partition of the source, of a copy, or of a coordinator's internal topic.
async fn victim(client: &Client, rng: &Rng) -> NodeId {
    let copy = COPIES[rng.below(COPIES.len() as u64) as usize].0;
    let id = format!("{copy}-{}", rng.below(COPIERS as u64));
    let partition = rng.below(PARTITIONS as u64) as i32;
    let (topic, partition) = match rng.below(4) {
        0 => (SOURCE, partition),
        1 => (copy, partition),
        2 => (TRANSACTIONS_TOPIC, coordinator_for(&id, PARTITIONS)),
        _ => (OFFSETS_TOPIC, coordinator_for(copy, PARTITIONS)),
    };
    in_time(async {
        loop {
            let described = client.admin().describe_topics(&[topic]).await;
            let (_, found) = described.expect("a node answers").remove(0);
            let found = found.expect("it is there");
            if let Some(leader) = found.partition(partition).and_then(|one| one.leader) {
                return leader;
            }
            sleep(INTERVAL).await;
        }
    })
    .await
}

/// Makes the second replica of each partition the preferred one, and the preferred ones the leaders.
async fn move_leaders(client: &Client) {
    let admin = client.admin();
    let cluster = admin.cluster().await.expect("a node answers");
    let mut placements = Vec::new();
    for topic in cluster.topics() {
        for partition in &topic.partitions {
            let mut replicas = partition.replicas.clone();
            replicas.rotate_left(1);
            placements.push(Placement {
                topic: topic.name.to_string(),
                partition: partition.index,
                replicas,
            });
        }
    }
    admin.reassign_partitions(&placements).await.expect("they may lead");
    let all = placements.into_iter().map(|one| (one.topic, one.partition));
    let elected = admin.elect_preferred(&all.collect::<Vec<_>>()).await;
    elected.expect("the controller answers");
}

/// Waits until each group has committed the offset `records` for each partition.
async fn until_read(client: &Client, records: i64) {
    odeon_tests::poll("the copies", LIMIT, async || {
        for (group, _) in COPIES {
            let offsets = client.admin().group_offsets(group).await;
            let offsets = offsets.expect("the coordinator responds").into_values();
            let offsets = Vec::from_iter(offsets.map(|one| one.offset));
            if offsets != [records; PARTITIONS as usize] {
                return Err(format!("group {group} committed {offsets:?} of {records}"));
            }
        }
        Ok(())
    })
    .await;
}

/// Each partition has the numbers from 0 on, each once and in order.
async fn check_topic(client: &Client, topic: &str, records: i64) {
    for partition in 0..PARTITIONS {
        let partition = TopicPartition::new(topic, partition);
        let mut consumer = client.consumer(committed_records());
        consumer.assign([(partition.clone(), Start::Find(OffsetSpec::Earliest))]);
        let ends = consumer.end_offsets().await.expect("its leader answers");
        let (mut next, since) = (0, Instant::now());
        while consumer.position(&partition).unwrap_or(0) < ends[&partition] {
            assert!(since.elapsed() < LIMIT, "{partition} stalled at {next}");
            let records = consumer.poll(Duration::from_secs(1)).await;
            for record in records.expect("it can be read") {
                let value = record.value.unwrap_or_default();
                let value = String::from_utf8_lossy(&value);
                assert_eq!(value, next.to_string(), "{partition} at offset {}", record.offset);
                next += 1;
            }
        }
        assert_eq!(next, records, "{partition} has no more");
    }
}
