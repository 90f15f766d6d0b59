//! Connect on embedded nodes and in processes. Failover under faults is in `connectsim`.

// The tests use real files and processes.
#![allow(clippy::disallowed_methods)]

use std::path::PathBuf;
use std::time::Duration;

use odeon_client::{
    Client, ConsumedRecord, ConsumerConfig, Isolation, Record, Start, TopicPartition,
};
use odeon_connect::{Plugin, Request, Response, Worker};
use odeon_node::{Node, NodeBuilder};
use serde_json::{Value, json};
use tempfile::TempDir;

mod actors;
mod cluster;
mod gaps;
mod http_api;
mod idle;
mod latest;
mod processes;
mod rebalances;
mod records;
mod rest;
mod servers;
mod signals;
mod slow_sink;
mod supervision;
mod typed;
mod unreadable;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Polls until `check` returns `Ok`. On timeout it panics with the last `Err`.
async fn until<T, E: std::fmt::Debug>(check: impl AsyncFnMut() -> Result<T, E>) -> T {
    odeon_tests::poll("a state of Connect", TIMEOUT, check).await
}

/// A worker's REST API, without HTTP.
struct Api(Worker);

impl Api {
    async fn send(&self, method: &str, path: &str, body: Value) -> Response {
        self.0.request(Request::new(method, path).json(&body)).await
    }

    async fn get(&self, path: &str) -> Value {
        let response = self.send("GET", path, Value::Null).await;
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        response.body
    }

    /// Creates or changes a connector. Values are strings unless the configuration names a converter.
    async fn put(&self, name: &str, mut config: Value) {
        config
            .as_object_mut()
            .unwrap()
            .entry("value.converter")
            .or_insert(json!("StringConverter"));
        let response = self.send("PUT", &format!("/connectors/{name}/config"), config).await;
        assert!(response.status < 300, "{}", response.body);
    }

    /// Waits until the details of a connector meet the condition, and returns them.
    async fn until(&self, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
        until(async || {
            let details = self.get(&format!("/odeon/connectors/{name}")).await;
            if condition(&details) { Ok(details) } else { Err(details) }
        })
        .await
    }

    /// The same for its first task.
    async fn until_task(&self, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
        self.until(name, |details| condition(&details["tasks"][0])).await["tasks"][0].take()
    }
}

/// One embedded node with a directory for file connectors.
struct Bench {
    node: Node,
    api: Api,
    client: Client,
    files: TempDir,
}

impl Bench {
    async fn start(builder: NodeBuilder) -> Self {
        let files = TempDir::new().unwrap();
        let builder = builder.set("odeon.connect.file.dirs", files.path().to_str().unwrap());
        let node = builder.start().await.unwrap();
        Self {
            api: Api(node.connect().unwrap().clone()),
            client: node.client().await.unwrap(),
            node,
            files,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    async fn until_file_is(&self, name: &str, expected: &str) {
        until_file_is(self.path(name), expected).await;
    }

    async fn produce(&self, topic: &str, values: &[&str]) {
        let producer = self.client.producer(Default::default()).unwrap();
        for value in values {
            producer.send(Record::to(topic).value(value.to_string())).await.unwrap();
        }
    }
}

async fn until_file_is(path: PathBuf, expected: &str) {
    until(async || {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        if text == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

/// At least `count` committed records from the start of a topic's first partition.
async fn consume(client: &Client, topic: &str, count: usize) -> Vec<ConsumedRecord> {
    let mut consumer = client.consumer(ConsumerConfig {
        isolation: Isolation::ReadCommitted,
        ..ConsumerConfig::default()
    });
    consumer.assign([(TopicPartition::new(topic, 0), Start::At(0))]);
    let mut records = Vec::new();
    until(async || {
        records.extend(consumer.poll(Duration::from_millis(200)).await.unwrap());
        if records.len() >= count { Ok(()) } else { Err(records.len()) }
    })
    .await;
    records
}

fn text(bytes: Option<&bytes::Bytes>) -> String {
    String::from_utf8(bytes.map(|bytes| bytes.to_vec()).unwrap_or_default()).unwrap()
}

fn values(records: &[ConsumedRecord]) -> Vec<String> {
    records.iter().map(|record| text(record.value.as_ref())).collect()
}

/// A source whose task `i` writes `0`, `1`, ... to the topic `NAME-i`, one number every few milliseconds.
struct Counter {
    topic: String,
    partition: Value,
    next: u64,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct NoKeys {}

impl odeon_connect::Source for Counter {
    const NAME: &str = "Counter";
    const MAX_TASKS: u32 = 8;
    type Config = NoKeys;

    async fn open(_: NoKeys, task: &odeon_connect::TaskContext) -> odeon_connect::Result<Self> {
        let partition = json!({"task": task.index()});
        Ok(Self {
            topic: format!("{}-{}", task.connector(), task.index()),
            next: task.position(&partition).map_or(0, |at| at["next"].as_u64().unwrap()),
            partition,
        })
    }

    async fn poll(&mut self) -> odeon_connect::Result<odeon_connect::SourceBatch> {
        tokio::time::sleep(Duration::from_millis(30)).await;
        let mut batch = odeon_connect::SourceBatch::new();
        batch.push(odeon_connect::Record::to(&*self.topic).value(self.next.to_string()));
        self.next += 1;
        batch.set_position(self.partition.clone(), json!({"next": self.next}));
        Ok(batch)
    }
}

fn counter() -> Plugin {
    Plugin::source::<Counter>()
}

/// Waits for at least `count` records of a [`Counter`], checks that each number is there once, and returns how many.
async fn assert_counts(client: &Client, topic: &str, count: usize) -> usize {
    let values = values(&consume(client, topic, count).await);
    assert_eq!(values, (0..values.len()).map(|number| number.to_string()).collect::<Vec<_>>());
    values.len()
}
