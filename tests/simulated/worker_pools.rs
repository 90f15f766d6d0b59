//! The client's share consumer and worker pools, on simulated clusters. `cargo xtask queues` runs the scenarios that
//! need no fault on Apache Kafka too.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use odeon_client::{
    AcquiredRecord, Client, ClientConfig, ConfigChange, ConfigResource, NewTopic, QueueConfig,
    Record, ShareConsumer,
};
use odeon_kernel::sim::{self, SimClock};
use odeon_kernel::{Rng, SharedClock};
use odeon_tests::{ClusterBuilder, TestCluster};

use crate::client_machine::observer;

mod consumer;
mod failures;
mod pool;
mod utilization;

const LOCK: Duration = Duration::from_secs(4);
const LIMIT: Duration = Duration::from_secs(120);

/// A topic, and a share group of the same name that reads it from the start.
struct Queue {
    client: Client,
    clock: SharedClock,
    name: String,
}

impl Queue {
    async fn create(client: Client, name: &str, partitions: i32) -> Self {
        let topic = NewTopic { partitions: Some(partitions), ..NewTopic::named(name) };
        client.admin().create_topics(&[topic], false).await.unwrap();
        let queue = Self { clock: client.config().clock.clone(), client, name: name.to_owned() };
        queue.set("share.auto.offset.reset", "earliest").await;
        queue.set("share.record.lock.duration.ms", &LOCK.as_millis().to_string()).await;
        queue
    }

    async fn set(&self, key: &str, value: &str) {
        let (group, change) =
            (ConfigResource::Group(self.name.clone()), ConfigChange::Set(key.into(), value.into()));
        Box::pin(self.client.admin().alter_configs(&group, &[change])).await.unwrap();
    }

    fn config(&self) -> QueueConfig {
        QueueConfig::new(&self.name, [&self.name])
    }

    fn consumer(&self) -> ShareConsumer {
        self.client.share_consumer(self.config()).unwrap()
    }

    /// Writes the numbers below `count` to partition 0, in batches of up to 100.
    async fn fill(&self, count: i64) {
        let producer = self.client.producer(Default::default()).unwrap();
        for first in (0..count).step_by(100) {
            let mut deliveries = Vec::new();
            for number in first..count.min(first + 100) {
                let record = Record::to(self.name.as_str()).partition(0).value(number.to_string());
                deliveries.push(producer.enqueue(record).await.unwrap());
            }
            for delivery in deliveries {
                delivery.await.unwrap();
            }
        }
    }

    /// Waits until the group has finished all records of partition 0.
    async fn until_finished(&self) {
        let deadline = self.clock.monotonic() + LIMIT;
        loop {
            let status = Box::pin(self.client.admin().group_status(&self.name)).await;
            let lags = status.as_ref().ok().and_then(|status| status.share_lags.as_ref());
            if lags.is_some_and(|lags| lags.iter().any(|(of, lag)| of.partition == 0 && *lag == 0))
            {
                return;
            }
            assert!(self.clock.monotonic() < deadline, "{status:?}");
            self.clock.sleep(Duration::from_millis(250)).await;
        }
    }
}

/// The offsets that workers have received.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<i64>>>);

impl Seen {
    /// Returns whether the offset is new.
    fn add(&self, offset: i64) -> bool {
        let mut seen = self.0.lock().unwrap();
        let is_new = !seen.contains(&offset);
        seen.push(offset);
        is_new
    }

    fn sorted(&self) -> Vec<i64> {
        let mut seen = self.0.lock().unwrap().clone();
        seen.sort_unstable();
        seen
    }
}

/// Polls for exactly these offsets and delivery counts.
async fn receive(consumer: &mut ShareConsumer, expected: &[(i64, u16)]) -> Vec<AcquiredRecord> {
    let mut records = Vec::new();
    while records.len() < expected.len() {
        let polled = consumer.poll_up_to(expected.len() - records.len(), LIMIT).await.unwrap();
        assert!(!polled.is_empty(), "expected {expected:?}, got {records:?}");
        records.extend(polled);
    }
    records.sort_by_key(|one| one.record.offset);
    let found: Vec<_> = records.iter().map(|one| (one.record.offset, one.delivery_count)).collect();
    assert_eq!(found, expected);
    records
}

/// Runs a scenario on a topic with one partition for each node.
fn simulate(nodes: i32, scenario: fn(Queue, TestCluster) -> BoxFuture<'static, ()>) {
    let (clock, rng) = (SimClock::new(1_800_000_000_000), Arc::new(Rng::from_seed(1)));
    let builder = ClusterBuilder::new(nodes)
        .simulated(&clock, &rng)
        .set("default.replication.factor", &nodes.to_string())
        .set("group.share.min.record.lock.duration.ms", "1000");
    sim::run(&clock, &rng, async move {
        let cluster = builder.start().await;
        let client = Client::with_config(observer(&cluster)).await.unwrap();
        scenario(Queue::create(client, "jobs", nodes).await, cluster).await;
    });
}

async fn outside_client() -> Client {
    let bootstrap = std::env::var("ODEON_QUEUES_BOOTSTRAP").unwrap();
    let mut config = ClientConfig::new(odeon_client::parse_addresses(&bootstrap).unwrap());
    // Kafka lists no new topic while it creates the partitions of its internal topics.
    config.unknown_topic_timeout = LIMIT;
    Client::with_config(config).await.unwrap()
}

macro_rules! portable {
    ($($module:ident::$name:ident,)*) => {
        $(#[test]
        fn $name() {
            simulate(1, |queue, _| Box::pin($module::$name(queue)));
        })*

        #[tokio::test]
        #[ignore = "needs a broker: cargo xtask queues kafka"]
        async fn scenarios_pass_on_an_outside_broker() {
            let client = outside_client().await;
            let tasks = [$(
                odeon_kernel::spawn($module::$name(Queue::create(client.clone(), stringify!($name), 1).await)),
            )*];
            assert!(join_all(tasks).await.iter().all(Result::is_ok));
        }
    };
}

portable! {
    consumer::only_released_and_unacknowledged_records_are_delivered_again,
    consumer::an_expired_lock_fails_the_commit,
    consumer::markers_and_aborted_records_are_skipped,
    consumer::a_member_that_stops_polling_leaves_and_rejoins,
    pool::a_failing_handler_repeats_only_its_own_record,
    pool::a_crashed_or_hung_actor_repeats_only_its_own_record,
    pool::a_stop_finishes_the_acquired_records,
    pool::a_record_that_kills_the_process_exhausts_no_other,
}
