//! Odeon's client against the test's own broker, or against any Kafka that `ODEON_TEST_BOOTSTRAP` names. Topics and
//! groups get unique names, so that a cluster can be shared.
//!
//! The same tests run without a socket (`ODEON_LOCAL`), and through a proxy that drops connections at random moments,
//! with `ODEON_CUTS` as its seed.

use std::process::Command;
use std::time::Duration;

use odeon_client::partitioner::{Partitioner, partition_for_key};
use odeon_client::{
    Client, ConsumedRecord, Consumer, ConsumerConfig, GroupProtocol, Isolation, NewTopic,
    OffsetReset, OffsetSpec, ProducerConfig, Record, Start, Topic,
};
use odeon_kernel::Rng;
use odeon_model::{ErrorCode, TopicPartition};
use odeon_node::Node;
use odeon_tests::{RawConnection, UnreliableProxy};

mod administration;
mod groups;
mod producers;
mod steering;
mod transactions;

/// The limit for any single wait.
const TIMEOUT: Duration = Duration::from_secs(30);
const PROTOCOLS: [GroupProtocol; 3] =
    [GroupProtocol::Classic, GroupProtocol::Cooperative, GroupProtocol::Consumer];

/// The cluster under test.
struct Cluster {
    bootstrap: String,
    own: Option<Node>,
    /// The proxy through which clients connect.
    proxy: Option<UnreliableProxy>,
}

impl Cluster {
    async fn start() -> Self {
        if let Ok(bootstrap) = std::env::var("ODEON_TEST_BOOTSTRAP") {
            return Self { bootstrap, own: None, proxy: None };
        }
        let Ok(seed) = std::env::var("ODEON_CUTS") else {
            let node = Node::builder().start().await.unwrap();
            return Self { bootstrap: node.bootstrap(), own: Some(node), proxy: None };
        };
        let proxy = UnreliableProxy::start(seed.parse().unwrap()).await;
        let bootstrap = format!("127.0.0.1:{}", proxy.inner.port);
        let node = Node::builder().set("advertised.listeners", format!("PLAINTEXT://{bootstrap}"));
        let node = node.start().await.unwrap();
        proxy.inner.forward_to(node.bootstrap().parse::<std::net::SocketAddr>().unwrap().port());
        Self { bootstrap, own: Some(node), proxy: Some(proxy) }
    }

    /// Whether the test started the cluster, and so may change cluster-wide state.
    fn is_ours(&self) -> bool {
        self.own.is_some()
    }

    async fn client(&self) -> Client {
        let client = match &self.own {
            Some(node) if is_local() => node.client().await,
            _ => Client::connect(&self.bootstrap).await,
        };
        client.unwrap()
    }

    /// Connects to the test's own node without the proxy.
    async fn connection(&self) -> RawConnection {
        let node = self.own.as_ref().unwrap();
        RawConnection::open(node.bootstrap().parse().unwrap()).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(proxy) = &self.proxy {
            println!("{}{}", CUTS, proxy.cuts());
        }
    }
}

/// The prefix of the output line with the number of dropped connections.
const CUTS: &str = "cuts: ";

/// Whether the clients of this process reach its brokers without sockets.
fn is_local() -> bool {
    std::env::var_os("ODEON_LOCAL").is_some()
}

/// Runs all of this module's tests in a child process with the variable set, and returns the output.
fn rerun_with(variable: &str, value: &str) -> String {
    let others = ["ODEON_TEST_BOOTSTRAP", "ODEON_LOCAL", "ODEON_CUTS"];
    if others.iter().any(|other| std::env::var_os(other).is_some()) {
        return String::new();
    }
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["client::", "--skip=_client::", "--nocapture"]).env(variable, value);
    let output = crate::deadlines::output_of(&mut command);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let printed = String::from_utf8_lossy(&output.stderr);
    let is_done = output.status.success() && text.contains("client::groups::");
    assert!(is_done, "{text}{printed}");
    text
}

#[test]
fn all_client_tests_pass_without_a_socket() {
    rerun_with("ODEON_LOCAL", "1");
}

#[test]
fn all_client_tests_pass_over_connections_that_drop_and_stall() {
    let text = rerun_with("ODEON_CUTS", "1");
    let cuts = text.split(CUTS).skip(1);
    let cuts = cuts.filter_map(|after| after.lines().next()?.parse::<usize>().ok());
    assert!(text.is_empty() || cuts.sum::<usize>() > 20, "{text}");
}

/// A unique name.
fn fresh(what: &str) -> String {
    format!("{what}-{:x}", Rng::from_entropy().next_u64())
}

/// A new topic that is ready.
async fn topic(client: &Client, partitions: i32) -> String {
    topic_with(client, partitions, &[]).await
}

async fn topic_with(client: &Client, partitions: i32, configs: &[(&str, &str)]) -> String {
    let name = fresh("topic");
    create(client, &name, partitions, configs).await;
    name
}

async fn create(client: &Client, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    let configs = configs.iter();
    let topic = NewTopic {
        partitions: Some(partitions),
        configs: configs.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        ..NewTopic::named(name)
    };
    let admin = client.admin();
    for (_, created) in admin.create_topics(&[topic], false).await.unwrap() {
        match created {
            // The client retried because the first response was lost.
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            created => drop(created.unwrap()),
        }
    }
    // Kafka acknowledges the creation before its brokers know the topic.
    let all = (0..partitions).map(|index| (TopicPartition::new(name, index), OffsetSpec::Latest));
    let isolation = Isolation::default();
    admin.list_offsets(&all.collect(), isolation).await.unwrap();
}

/// How a test reads: committed records, from the start.
fn from_the_start() -> ConsumerConfig {
    ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        reset: OffsetReset::Earliest,
        ..Default::default()
    }
}

/// A consumer of all partitions from their start.
fn reader(client: &Client, topic: &str, partitions: i32) -> Consumer {
    let mut consumer = client.consumer(from_the_start());
    let earliest = Start::Find(OffsetSpec::Earliest);
    consumer.assign((0..partitions).map(|index| (TopicPartition::new(topic, index), earliest)));
    consumer
}

/// The next records. A poll may return none during a rebalance.
async fn next(consumer: &mut Consumer) -> Vec<ConsumedRecord> {
    let some = async {
        loop {
            let records = consumer.poll(TIMEOUT).await.unwrap();
            if !records.is_empty() {
                return records;
            }
        }
    };
    let next = tokio::time::timeout(TIMEOUT, some).await;
    next.expect("there are more records")
}

fn text(record: &ConsumedRecord) -> String {
    let value = record.value.as_deref().unwrap_or_default();
    String::from_utf8_lossy(value).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_partitioner_is_used_for_records_without_a_partition() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = topic(&client, 5).await;
    let by_key = |record: &Record, _: &Topic| {
        let key = record.key.as_deref()?;
        std::str::from_utf8(key).ok()?.parse().ok()
    };
    let config =
        ProducerConfig { partitioner: Some(Partitioner::new(by_key)), ..Default::default() };
    let producer = client.producer(config).unwrap();
    let record = |key: &'static str| Record::to(topic.as_str()).key(key);
    let of_hash = partition_for_key(b"x", 5);
    for (record, expected) in
        [(record("3"), 3), (record("3").partition(1), 1), (record("x"), of_hash)]
    {
        assert_eq!(producer.send(record).await.unwrap().partition, expected);
    }
    let rejected = producer.send(record("5")).await.unwrap_err();
    let text = rejected.to_string();
    assert!(text.contains("has partitions 0 to 4"), "{text}");
    producer.close().await;
}
