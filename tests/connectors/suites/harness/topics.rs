//! Producing and consuming JSON.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use odeon_client::{
    Client, ConsumedRecord, Consumer, ConsumerConfig, Isolation, NewTopic, OffsetSpec,
    ProducerConfig, Record, Start, TopicPartition,
};
use serde_json::Value;

use super::wait::TIMEOUT;
use super::{Odeon, wait_for};

/// A consumed record. Bytes that are not JSON become a string, and missing bytes a null.
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) key: Value,
    pub(crate) value: Value,
    pub(crate) headers: BTreeMap<String, Value>,
    pub(crate) raw: ConsumedRecord,
}

pub(super) fn json_or_text(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into())
}

impl From<ConsumedRecord> for Event {
    fn from(raw: ConsumedRecord) -> Self {
        let json =
            |bytes: &Option<bytes::Bytes>| bytes.as_deref().map_or(Value::Null, json_or_text);
        let headers = raw.headers.iter();
        let headers = headers
            .map(|header| (String::from_utf8_lossy(&header.key).into(), json(&header.value)));
        Self { key: json(&raw.key), value: json(&raw.value), headers: headers.collect(), raw }
    }
}

impl Odeon {
    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.bootstrap).await.unwrap()
    }

    pub(crate) async fn create_topic(&self, name: &str, partitions: i32) {
        let topic = NewTopic { partitions: Some(partitions), ..NewTopic::named(name) };
        for (_, result) in self.client().await.admin().create_topics(&[topic], false).await.unwrap()
        {
            result.unwrap();
        }
    }

    /// Produces keys and values as JSON text. A null is sent as no key, or as a tombstone.
    pub(crate) async fn produce(
        &self,
        topic: &str,
        records: impl IntoIterator<Item = (Value, Value)>,
    ) {
        let bytes = |json: Value| (!json.is_null()).then(|| json.to_string().into());
        let record =
            |(key, value)| Record { key: bytes(key), value: bytes(value), ..Record::to(topic) };
        self.produce_records(records.into_iter().map(record)).await;
    }

    /// Produces records in order, and waits for their acknowledgements.
    pub(crate) async fn produce_records(&self, records: impl IntoIterator<Item = Record>) {
        let producer = self.client().await.producer(ProducerConfig::default()).unwrap();
        let mut deliveries = Vec::new();
        for record in records {
            deliveries.push(producer.enqueue(record).await.unwrap());
        }
        for mut delivery in deliveries {
            delivery.wait().await.unwrap();
        }
        producer.close().await;
    }

    /// A consumer of committed records at the start of a topic, once the topic exists.
    pub(crate) async fn consumer(&self, topic: &str) -> Consumer {
        let client = self.client().await;
        let found =
            wait_for(&format!("the topic {topic}"), async || client.topic(topic, false).await)
                .await;
        let config =
            ConsumerConfig { isolation: Isolation::ReadCommitted, ..ConsumerConfig::default() };
        let mut consumer = client.consumer(config);
        let start =
            |index| (TopicPartition::new(topic, index as i32), Start::Find(OffsetSpec::Earliest));
        consumer.assign((0..found.partitions.len()).map(start));
        consumer
    }

    /// Reads a topic from its start until it has at least `count` committed records.
    pub(crate) async fn consume(&self, topic: &str, count: usize) -> Vec<Event> {
        self.consume_until(topic, |events| events.len() >= count).await
    }

    /// Reads a topic from its start until `is_done` accepts the committed records so far.
    pub(crate) async fn consume_until(
        &self,
        topic: &str,
        mut is_done: impl FnMut(&[Event]) -> bool,
    ) -> Vec<Event> {
        let (mut consumer, mut events) = (self.consumer(topic).await, Vec::<Event>::new());
        let start = Instant::now();
        while !is_done(&events) {
            if start.elapsed() > TIMEOUT {
                let (_, statuses) = self.rest("GET", "/connectors?expand=status", None).await;
                let last = events.last().map(|event| event.value.to_string());
                panic!(
                    "timed out reading {topic} after {} records; last: {last:?}; {statuses}",
                    events.len()
                );
            }
            let records = consumer.poll(Duration::from_millis(500)).await.unwrap();
            events.extend(records.into_iter().map(Event::from));
        }
        events
    }

    /// Every record of a topic that is committed now.
    pub(crate) async fn consume_all(&self, topic: &str) -> Vec<Event> {
        let (mut consumer, mut events) = (self.consumer(topic).await, Vec::new());
        let (ends, start) = (consumer.end_offsets().await.unwrap(), Instant::now());
        while ends
            .iter()
            .any(|(partition, end)| *end > 0 && consumer.position(partition) < Some(*end))
        {
            assert!(start.elapsed() < TIMEOUT, "timed out reading {topic} up to {ends:?}");
            let records = consumer.poll(Duration::from_millis(200)).await.unwrap();
            events.extend(records.into_iter().map(Event::from));
        }
        events
    }
}
