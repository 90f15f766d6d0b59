//! Records delivered to actors, and taken from them.

// The actors of a test have no supervisor of ours.
#![allow(clippy::disallowed_methods)]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    Batch, Client, ConsumerConfig, Delivered, DeliveryConfig, GroupConfig, GroupProtocol, NewTopic,
    OffsetReset, OffsetSpec, Produce, ProducerActor, ProducerConfig, Record, Start, Subscription,
};
use odeon_model::TopicPartition;
use odeon_node::Node;
use ractor::{Actor, ActorProcessingErr, ActorRef, call};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use crate::deadlines::in_time;

mod failures;
mod handles;
mod hot_keys;
mod producer_actor;
mod queue;
mod rebalance;
mod recreated;
mod remote;
mod transactions;
mod typed;

const TOPIC: &str = "orders";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A node, and a client of it.
async fn start() -> (Node, Client) {
    let node = Node::builder().start().await.unwrap();
    let client = Client::connect(&node.bootstrap()).await.unwrap();
    (node, client)
}

fn config(group: &str) -> DeliveryConfig {
    DeliveryConfig {
        consumer: ConsumerConfig {
            reset: OffsetReset::Earliest,
            // A few records a batch.
            max_partition_bytes: 1,
            ..ConsumerConfig::default()
        },
        ..DeliveryConfig::new(GroupConfig::new(group, vec![TOPIC.to_owned()]))
    }
}

/// Writes these numbers, each acknowledged before the next: a batch each.
async fn write(client: &Client, numbers: std::ops::Range<i64>) {
    let producer = client.producer(Default::default()).unwrap();
    for number in numbers {
        let record = Record::to(TOPIC).value(number.to_string());
        producer.send(record).await.unwrap();
    }
    producer.close().await;
}

async fn create(client: &Client, partitions: i32) {
    let topic = NewTopic { partitions: Some(partitions), ..NewTopic::named(TOPIC) };
    client.admin().create_topics(&[topic], false).await.unwrap();
}

async fn send_all(client: &Client, records: impl IntoIterator<Item = Record>) {
    let producer = client.producer(Default::default()).unwrap();
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

fn number(partition: i32, value: i64) -> Record {
    Record::to(TOPIC).partition(partition).value(value.to_string())
}

async fn until(condition: impl AsyncFn() -> bool) {
    odeon_tests::poll_until("a state of the subscription", TIMEOUT, condition).await;
}

async fn committed(client: &Client, group: &str) -> i64 {
    let offsets = client.admin().group_offsets(group).await.unwrap();
    let mut offsets = offsets.values();
    offsets.next().map_or(-1, |committed| committed.offset)
}

/// Reports each offset, and fails at the offset `poison`.
struct Counter {
    seen: mpsc::UnboundedSender<i64>,
    poison: i64,
}

struct Counted(Delivered);

impl ractor::Message for Counted {}

impl From<Delivered> for Counted {
    fn from(delivered: Delivered) -> Self {
        Self(delivered)
    }
}

#[ractor::async_trait]
impl Actor for Counter {
    type Msg = Counted;
    type State = Subscription;
    type Arguments = Client;

    async fn pre_start(
        &self,
        myself: ActorRef<Counted>,
        client: Client,
    ) -> Result<Subscription, ActorProcessingErr> {
        Ok(client.deliver(config("counters"), myself))
    }

    async fn handle(
        &self,
        _: ActorRef<Counted>,
        Counted(delivered): Counted,
        _: &mut Subscription,
    ) -> Result<(), ActorProcessingErr> {
        for record in &delivered.batch.records {
            if record.offset == self.poison {
                return Err("poison".into());
            }
            self.seen.send(record.offset)?;
        }
        delivered.done.send(())?;
        Ok(())
    }
}

async fn next<T>(seen: &mut mpsc::UnboundedReceiver<T>) -> T {
    let next = tokio::time::timeout(TIMEOUT, seen.recv()).await;
    next.expect("a record comes").expect("the actor lives")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_actor_resumes_after_the_last_acknowledged_batch() {
    let (_node, client) = start().await;
    write(&client, 0..20).await;
    let (report, mut seen) = mpsc::unbounded_channel();
    let first = Counter { seen: report.clone(), poison: 7 };
    let (_, task) = Actor::spawn(None, first, client.clone()).await.unwrap();
    for expected in 0..7 {
        assert_eq!(next(&mut seen).await, expected);
    }
    task.await.unwrap();
    let second = Counter { seen: report, poison: -1 };
    let (actor, task) = Actor::spawn(None, second, client.clone()).await.unwrap();
    for expected in 7..20 {
        assert_eq!(next(&mut seen).await, expected);
    }
    actor.stop(None);
    task.await.unwrap();
}

/// An actor of a service that is made with actix.
struct Ledger(mpsc::UnboundedSender<i64>);

impl actix::Actor for Ledger {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Batch> for Ledger {
    type Result = ();

    fn handle(&mut self, batch: Batch, _: &mut Self::Context) {
        for record in batch.records {
            self.0.send(record.offset).unwrap();
        }
    }
}

#[test]
fn an_actix_actor_commits_by_returning() {
    // The node needs more than the one thread of such a service.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = runtime.block_on(Node::builder().start()).unwrap();
    actix::System::new().block_on(async {
        let client = Client::connect(&node.bootstrap()).await.unwrap();
        write(&client, 0..5).await;
        let (report, mut seen) = mpsc::unbounded_channel();
        let ledger = actix::Actor::start(Ledger(report));
        let delivery = client.deliver(config("ledgers"), ledger.recipient());
        for expected in 0..5 {
            assert_eq!(next(&mut seen).await, expected);
        }
        delivery.stop().await;
        assert_eq!(committed(&client, "ledgers").await, 5);
    });
}

/// Acknowledges a batch only when it is notified.
struct Slow {
    seen: mpsc::UnboundedSender<i64>,
    may_continue: Arc<tokio::sync::Notify>,
}

impl odeon_client::Recipient for Slow {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        let (seen, may_continue) = (self.seen.clone(), self.may_continue.clone());
        seen.send(batch.records[0].offset).unwrap();
        async move {
            may_continue.notified().await;
            true
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unacknowledged_batches_of_an_actor_are_limited() {
    let (_node, client) = start().await;
    write(&client, 0..20).await;
    let (report, mut seen) = mpsc::unbounded_channel();
    let may_continue = Arc::new(tokio::sync::Notify::new());
    let slow = Slow { seen: report, may_continue: may_continue.clone() };
    let delivery = client.deliver(config("slow"), slow);
    for expected in 0..4 {
        assert_eq!(next(&mut seen).await, expected);
    }
    assert_eq!(committed(&client, "slow").await, 0, "where it begins");
    assert!(seen.try_recv().is_err());
    // Each acknowledgement allows one more batch.
    may_continue.notify_one();
    assert_eq!(next(&mut seen).await, 4);
    assert!(seen.try_recv().is_err());
    drop(delivery);
}

/// Reports each batch's first offset, and rejects the batch.
struct Rejecting(mpsc::UnboundedSender<i64>);

impl odeon_client::Recipient for Rejecting {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        self.0.send(batch.records[0].offset).unwrap();
        async { false }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unacknowledged_batch_is_redelivered_in_a_group_that_started_at_the_end() {
    let (_node, client) = start().await;
    write(&client, 0..3).await;
    let mut config = config("latest");
    config.consumer.reset = OffsetReset::Latest;
    let (report, mut seen) = mpsc::unbounded_channel();
    let rejecting = client.deliver(config.clone(), Rejecting(report));
    // Only records written after the group has found the log's end are delivered.
    let rejected = async {
        loop {
            write(&client, 0..1).await;
            if let Ok(offset) = seen.try_recv() {
                return offset;
            }
        }
    };
    let rejected = tokio::time::timeout(TIMEOUT, rejected).await.unwrap();
    rejecting.stop().await;
    let (report, mut seen) = mpsc::unbounded_channel();
    let quick = client.deliver(config, Quick { name: 0, seen: report });
    assert_eq!(next(&mut seen).await.2, rejected);
    quick.stop().await;
}

/// Reports each batch's size, and acknowledges it immediately.
struct Measuring(mpsc::UnboundedSender<usize>);

impl odeon_client::Recipient for Measuring {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        self.0.send(batch.records.len()).unwrap();
        async { true }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_batch_exceeds_max_records() {
    let (_node, client) = start().await;
    let producer =
        client.producer(ProducerConfig { linger: Duration::from_secs(60), ..Default::default() });
    let producer = producer.unwrap();
    for _ in 0..10 {
        producer.enqueue(Record::to(TOPIC).value("x")).await.unwrap();
    }
    producer.close().await;
    let (report, mut seen) = mpsc::unbounded_channel();
    let config = DeliveryConfig { max_records: 4, ..config("few") };
    let delivery = client.deliver(config, Measuring(report));
    let sizes = [next(&mut seen).await, next(&mut seen).await, next(&mut seen).await];
    assert_eq!(sizes, [4, 4, 2]);
    delivery.stop().await;
    assert_eq!(committed(&client, "few").await, 10);
}

/// Reports each record with its own name, and acknowledges it immediately.
struct Quick {
    name: usize,
    seen: mpsc::UnboundedSender<(usize, TopicPartition, i64)>,
}

impl odeon_client::Recipient for Quick {
    fn deliver(&self, batch: Batch) -> impl Future<Output = bool> + Send + 'static {
        for record in batch.records {
            let report = (self.name, record.partition, record.offset);
            self.seen.send(report).unwrap();
        }
        async { true }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_delivers_no_record_twice() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Cooperative, GroupProtocol::Consumer] {
        let (_node, client) = start().await;
        let topic = NewTopic { partitions: Some(2), ..NewTopic::named(TOPIC) };
        client.admin().create_topics(&[topic], false).await.unwrap();
        let (report, mut seen) = mpsc::unbounded_channel();
        let start = |name| {
            let mut config = config("two");
            config.group.protocol = protocol;
            config.group.heartbeat_interval = Duration::from_millis(100);
            let seen = report.clone();
            client.deliver(config, Quick { name, seen })
        };
        let producer = client.producer(Default::default()).unwrap();
        let (first, mut second) = (start(1), None);
        let (mut all, mut has_second) = (BTreeSet::new(), false);
        in_time(async {
            while !has_second {
                for partition in 0..2 {
                    let record = Record::to(TOPIC).partition(partition).value("x");
                    producer.send(record).await.unwrap();
                }
                for _ in 0..2 {
                    let (name, partition, offset) = next(&mut seen).await;
                    has_second |= name == 2;
                    assert!(all.insert((partition, offset)), "{all:?}");
                }
                second.get_or_insert_with(|| start(2));
            }
        })
        .await;
        first.stop().await;
        second.unwrap().stop().await;
        assert!(seen.try_recv().is_err());
    }
}
