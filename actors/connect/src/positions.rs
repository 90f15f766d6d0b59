//! The positions of sources, in a compacted topic in Kafka Connect's format.
//!
//! The key is `["CONNECTOR",{partition}]` and the value is the offset, both as JSON without a schema. An unreadable
//! value fails its connector until a later record replaces it. An unreadable key is skipped, as in Kafka Connect: no
//! connector has written it or would look it up.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_client::state_reader::{self, StateReader};
use odeon_client::{
    Client, ClientError, ConsumedRecord, Isolation, ProducerConfig, Record, TopicPartition,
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
    /// It queries the leaders. A deposed leader may report an earlier end.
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
        self.0.extend(positions.into_iter().map(|one| (canonical(&one.partition), one)));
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
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) position: Position,
    /// Why the record's value is unreadable. The position's offset is then null.
    error: Option<String>,
    partition: i32,
    timestamp_ms: i64,
}

impl Stored {
    /// The positions, or an error with the remedy if one of them is unreadable.
    pub(crate) fn readable(all: Vec<Self>) -> Result<Vec<Position>, String> {
        let position = |Self { position, error, .. }| match error {
            None => Ok(position),
            Some(error) => Err(format!(
                "{error}. Stop the connector, reset its offsets or set the one of this source partition with \
                 `odeon connector reset-offsets`, and resume it: {}",
                position.partition
            )),
        };
        all.into_iter().map(position).collect()
    }
}

/// Reads one offsets topic on demand, and keeps what it has read for the next task that starts.
#[derive(Debug)]
pub(crate) struct PositionReader {
    client: Client,
    topic: String,
    reader: Option<StateReader>,
    /// By connector and canonical partition. Deleted positions stay, with a null offset.
    connectors: BTreeMap<String, BTreeMap<String, Stored>>,
    last_read: Duration,
}

impl PositionReader {
    pub(crate) fn new(client: Client, topic: &str) -> Self {
        Self {
            client,
            topic: topic.to_owned(),
            reader: None,
            connectors: BTreeMap::new(),
            last_read: Duration::ZERO,
        }
    }

    /// The committed positions of a connector. This waits for transactions that are open in the topic. Cancel safe.
    pub(crate) async fn read(
        &mut self,
        connector: &str,
        end: End,
    ) -> Result<Vec<Stored>, ClientError> {
        let now = self.client.config().clock.monotonic();
        if now > std::mem::replace(&mut self.last_read, now) + MAX_IDLE {
            self.reader = None;
        }
        if let Err(error) = self.catch_up(end).await {
            self.reader.take_if(|_| !error.is_retriable());
            return Err(error);
        }
        let stored = self.connectors.get(connector).into_iter().flat_map(BTreeMap::values);
        let exists = |one: &&Stored| one.error.is_some() || !one.position.offset.is_null();
        Ok(stored.filter(exists).cloned().collect())
    }

    async fn catch_up(&mut self, end: End) -> Result<(), ClientError> {
        let topic = self.client.topic(&self.topic, false).await?;
        let partitions =
            topic.partitions.iter().map(|one| TopicPartition::new(topic.name.clone(), one.index));
        let partitions: Vec<_> = partitions.collect();
        let ends = Box::pin(ends(&self.client, &partitions, end)).await?;
        if !self.reader.as_mut().is_some_and(|reader| reader.extend_to(topic.id, &ends)) {
            self.connectors.clear();
            self.reader = Some(StateReader::new(
                &self.client,
                topic.id,
                ends,
                Isolation::ReadCommitted,
                POLL_WAIT,
            ));
        }
        let decode = |record: &ConsumedRecord| {
            let value = record.value.as_deref().map_or(Ok(Json::Null), serde_json::from_slice);
            value.map_err(|_| "the position is not JSON".to_owned())
        };
        while let Some(reader) = self.reader.as_mut().filter(|reader| !reader.is_at_end()) {
            for (record, offset) in reader.poll(decode).await? {
                self.apply(&record, offset);
            }
        }
        Ok(())
    }

    fn apply(&mut self, record: &ConsumedRecord, offset: Result<Json, String>) {
        let key = record.key.as_deref().unwrap_or_default();
        let Ok((connector, partition)) = serde_json::from_slice::<(String, Json)>(key) else {
            let (partition, offset) = (&record.partition, record.offset);
            tracing::warn!(%partition, offset, "skipped a record with an invalid key in Connect's offsets topic");
            return;
        };
        let (stored, key) = (self.connectors.entry(connector).or_default(), canonical(&partition));
        // Kafka Connect may have ordered a key's fields differently, which puts it into another partition.
        let is_superseded = stored.get(&key).is_some_and(|known| {
            known.partition != record.partition.partition
                && known.timestamp_ms > record.timestamp_ms
        });
        if !is_superseded {
            let position = Stored {
                error: offset.as_ref().err().cloned(),
                position: Position { partition, offset: offset.unwrap_or_default() },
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
        return state_reader::ends(client, partitions).await;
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
                .enqueue(Record::to(one.topic.clone()).partition(one.partition).key(BARRIER))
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
