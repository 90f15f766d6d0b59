//! Reading and writing the control topic.

use std::time::Duration;

use odeon_client::state_reader::{self, StateReader};
use odeon_client::{
    Client, ClientError, ConsumedRecord, Producer, ProducerConfig, Record, TopicPartition,
};

use super::Entry;

/// How long a write may take before it is reported as failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the broker holds a fetch when nothing is written.
const FETCH_WAIT: Duration = Duration::from_secs(2);

/// A worker's connection to the control topic.
#[derive(Debug)]
pub(crate) struct ControlLog {
    client: Client,
    partition: TopicPartition,
    producer: Producer,
}

impl ControlLog {
    /// Returns the log and a reader from its first record.
    pub(crate) async fn open(
        client: Client,
        topic: &str,
    ) -> Result<(Self, StateReader), ClientError> {
        client.disable_auto_create(topic);
        let reader = StateReader::open(&client, topic, FETCH_WAIT).await?;
        let producer = client.producer(ProducerConfig {
            linger: Duration::ZERO,
            request_timeout: client.config().request_timeout,
            delivery_timeout: WRITE_TIMEOUT,
            max_block: WRITE_TIMEOUT,
            ..ProducerConfig::default()
        })?;
        let partition = TopicPartition::new(topic, 0);
        Ok((Self { client, partition, producer }, reader))
    }

    /// Appends the entries in order, and returns the offset after the last one.
    pub(crate) async fn append(&self, entries: &[Entry]) -> Result<i64, ClientError> {
        let mut deliveries = Vec::with_capacity(entries.len());
        for entry in entries {
            let (key, value) = entry.encode();
            let record = Record::to(self.partition.topic.clone()).partition(0).key(key);
            deliveries.push(self.producer.enqueue(Record { value, ..record }).await?);
        }
        let mut last = 0;
        for mut delivery in deliveries {
            last = delivery.wait().await?.offset;
        }
        match last {
            // The broker discarded a retry as a duplicate and did not report the offset.
            -1 => Box::pin(self.append(&[Entry::Barrier])).await,
            last => Ok(last + 1),
        }
    }

    /// The offset after the last committed record. A deposed leader may report an earlier one.
    pub(crate) async fn end(&self) -> Result<i64, ClientError> {
        let ends = state_reader::ends(&self.client, std::slice::from_ref(&self.partition)).await?;
        Ok(ends[&self.partition])
    }

    /// Waits for records, for a few seconds at most.
    pub(crate) async fn read(&self, reader: &mut StateReader) -> Result<Read, ClientError> {
        let key = |record: &ConsumedRecord| record.key.clone().unwrap_or_default();
        let decode = |record: &ConsumedRecord| Entry::decode(&key(record), record.value.as_deref());
        let mut entries = Vec::new();
        for (record, entry) in reader.poll(decode).await? {
            let entry = entry.unwrap_or_else(|error| {
                tracing::warn!(error, "Connect worker cannot use a record of its control topic");
                Entry::in_place_of(&key(&record), &error)
            });
            entries.extend(entry.map(|entry| (record.offset, entry)));
        }
        let position = reader.position(&self.partition);
        Ok(Read { entries, position })
    }
}

/// Records that were read, each with its offset.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) entries: Vec<(i64, Entry)>,
    /// The offset of the next record.
    pub(crate) position: i64,
}
