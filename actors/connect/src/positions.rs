//! The positions of sources, in a compacted topic in Kafka Connect's format.
//!
//! The key is `["CONNECTOR",{partition}]` and the value is the offset, both as JSON without a schema.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, Isolation, OffsetReset,
    OffsetSpec, ProducerConfig, Record, Start, TopicPartition,
};
use serde_json::{Value as Json, json};

use crate::api::{Offsets, Position};

/// A reader that was idle for this long starts over, because compaction may have removed tombstones that it missed.
const MAX_IDLE: Duration = Duration::from_secs(600);
const POLL_WAIT: Duration = Duration::from_millis(10);

/// The key of a tombstone that only marks the end of a partition. No connector has the empty name.
const BARRIER: &str = r#"["",{}]"#;
/// Short, so that the client soon looks for another leader if a deposed one cannot acknowledge the barrier.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);

/// How a reader finds the end of the topic.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    /// It asks the leaders. A deposed leader may report an earlier end.
    Reported,
    /// It writes to each partition, which only the real leader can acknowledge.
    Confirmed,
}

/// The last position of each partition. Partitions are compared as parsed JSON.
#[derive(Debug, Default)]
pub(crate) struct Positions(BTreeMap<String, Position>);

/// Serializes with sorted keys, also if another crate has enabled serde_json's `preserve_order`.
fn canonical(value: &Json) -> String {
    let mut sorted = value.clone();
    sorted.sort_all_objects();
    sorted.to_string()
}

impl Positions {
    pub(crate) fn extend(&mut self, positions: impl IntoIterator<Item = Position>) {
        self.0.extend(
            positions
                .into_iter()
                .map(|one| (canonical(&one.partition), one)),
        );
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Position> {
        self.0.values()
    }

    pub(crate) fn into_vec(self) -> Vec<Position> {
        self.0.into_values().collect()
    }
}

/// The record that stores a position, or deletes it if its offset is null.
pub(crate) fn record(topic: &str, connector: &str, position: &Position) -> Record {
    let record = Record::to(topic).key(canonical(&json!([connector, position.partition])));
    match &position.offset {
        Json::Null => record,
        offset => record.value(offset.to_string()),
    }
}

/// A position as it was read.
#[derive(Debug)]
struct Stored {
    position: Position,
    partition: i32,
    timestamp_ms: i64,
}

/// Reads one offsets topic on demand, and keeps what it has read for the next task that starts.
#[derive(Debug)]
pub(crate) struct PositionReader {
    client: Client,
    topic: String,
    consumer: Option<Consumer>,
    /// By connector and canonical partition. Deleted positions stay, with a null offset.
    connectors: BTreeMap<String, BTreeMap<String, Stored>>,
    last_read: Duration,
}

impl PositionReader {
    pub(crate) fn new(client: Client, topic: &str) -> Self {
        Self {
            client,
            topic: topic.to_owned(),
            consumer: None,
            connectors: BTreeMap::new(),
            last_read: Duration::ZERO,
        }
    }

    /// The committed positions of a connector. This waits for transactions that are open in the topic. Cancel safe.
    pub(crate) async fn read(
        &mut self,
        connector: &str,
        end: End,
    ) -> Result<Vec<Position>, ClientError> {
        let now = self.client.config().clock.monotonic();
        if now > std::mem::replace(&mut self.last_read, now) + MAX_IDLE {
            self.consumer = None;
        }
        if let Err(error) = self.catch_up(end).await {
            self.consumer = None;
            return Err(error);
        }
        let stored = self
            .connectors
            .get(connector)
            .into_iter()
            .flat_map(BTreeMap::values);
        let positions = stored.map(|stored| &stored.position);
        Ok(positions
            .filter(|position| !position.offset.is_null())
            .cloned()
            .collect())
    }

    async fn catch_up(&mut self, end: End) -> Result<(), ClientError> {
        let topic = self.client.topic(&self.topic, false).await?;
        let partitions = topic
            .partitions
            .iter()
            .map(|one| TopicPartition::new(topic.name.clone(), one.index));
        let partitions: Vec<_> = partitions.collect();
        let ends = Box::pin(ends(&self.client, &partitions, end)).await?;
        if self
            .consumer
            .as_ref()
            .is_none_or(|consumer| consumer.assignment() != partitions)
        {
            let mut consumer = self.client.consumer(ConsumerConfig {
                isolation: Isolation::ReadCommitted,
                reset: OffsetReset::Error,
                max_wait: POLL_WAIT,
                ..ConsumerConfig::default()
            });
            consumer.assign(
                partitions
                    .into_iter()
                    .map(|one| (one, Start::Find(OffsetSpec::Earliest))),
            );
            self.connectors.clear();
            self.consumer = Some(consumer);
        }
        while let Some(consumer) = &mut self.consumer
            && ends
                .iter()
                .any(|(one, end)| consumer.position(one) < Some(*end))
        {
            for record in consumer.poll(POLL_WAIT).await? {
                self.apply(&record);
            }
        }
        Ok(())
    }

    fn apply(&mut self, record: &ConsumedRecord) {
        let key =
            serde_json::from_slice::<(String, Json)>(record.key.as_deref().unwrap_or_default());
        let value = record
            .value
            .as_deref()
            .map_or(Ok(Json::Null), serde_json::from_slice);
        let (Ok((connector, partition)), Ok(offset)) = (key, value) else {
            let (partition, offset) = (&record.partition, record.offset);
            tracing::warn!(%partition, offset, "skipped a record in Connect's offsets topic that is not a position");
            return;
        };
        let (stored, key) = (
            self.connectors.entry(connector).or_default(),
            canonical(&partition),
        );
        // Kafka Connect may have ordered a key's fields differently, which puts it into another partition.
        let is_superseded = stored.get(&key).is_some_and(|known| {
            known.partition != record.partition.partition
                && known.timestamp_ms > record.timestamp_ms
        });
        if !is_superseded {
            let position = Stored {
                position: Position { partition, offset },
                partition: record.partition.partition,
                timestamp_ms: record.timestamp_ms,
            };
            stored.insert(key, position);
        }
    }
}

/// The high watermarks, not the last stable offsets: a committed position may follow another task's open transaction.
async fn ends(
    client: &Client,
    partitions: &[TopicPartition],
    end: End,
) -> Result<Offsets, ClientError> {
    if let End::Reported = end {
        let latest = partitions
            .iter()
            .map(|one| (one.clone(), OffsetSpec::Latest))
            .collect();
        let found = client
            .admin()
            .list_offsets(&latest, Isolation::ReadUncommitted)
            .await?;
        return Ok(found
            .into_iter()
            .filter_map(|(one, found)| Some((one, found?.offset)))
            .collect());
    }
    let producer = client.producer(ProducerConfig {
        // With idempotence, the response to a retry may lack the offset.
        idempotence: Some(false),
        linger: Duration::ZERO,
        request_timeout: BARRIER_TIMEOUT,
        ..ProducerConfig::default()
    })?;
    let mut deliveries = Vec::new();
    for one in partitions {
        deliveries.push(
            producer
                .enqueue(
                    Record::to(one.topic.clone())
                        .partition(one.partition)
                        .key(BARRIER),
                )
                .await?,
        );
    }
    let mut ends = Offsets::new();
    for mut delivery in deliveries {
        let offset = delivery.wait().await?.offset;
        ends.insert(delivery.partition().clone(), offset + 1);
    }
    Ok(ends)
}
