//! Reading and writing the control topic.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, Consumer, ConsumerConfig, ErrorCode, Isolation, OffsetReset, OffsetSpec,
    Producer, ProducerConfig, Record, Start, Topic, TopicPartition,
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
    /// The topic as it was when this worker joined.
    joined: Arc<Topic>,
}

impl ControlLog {
    pub(crate) async fn open(client: Client, topic: &str) -> Result<Self, ClientError> {
        client.disable_auto_create(topic);
        let joined = client.topic(topic, false).await?;
        let producer = client.producer(ProducerConfig {
            linger: Duration::ZERO,
            request_timeout: client.config().request_timeout,
            delivery_timeout: WRITE_TIMEOUT,
            max_block: WRITE_TIMEOUT,
            ..ProducerConfig::default()
        })?;
        Ok(Self {
            partition: TopicPartition::new(Arc::<str>::from(topic), 0),
            client,
            producer,
            joined,
        })
    }

    /// Appends the entries in order, and returns the offset after the last one.
    pub(crate) async fn append(&self, entries: &[Entry]) -> Result<i64, ClientError> {
        let mut deliveries = Vec::with_capacity(entries.len());
        for entry in entries {
            let (key, value) = entry.encode();
            let record = Record::to(self.partition.topic.clone())
                .partition(0)
                .key(key);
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
        let wanted = [(self.partition.clone(), OffsetSpec::Latest)].into();
        let admin = self.client.admin();
        let found = admin
            .list_offsets(&wanted, Isolation::ReadUncommitted)
            .await?;
        let end = found.into_values().flatten().next();
        let no_leader = || ClientError::NoLeader(self.partition.clone());
        end.map(|end| end.offset).ok_or_else(no_leader)
    }

    /// Whether the topic is known to have been deleted, whether or not it was created again. Sends no request while
    /// the cached metadata is valid.
    pub(crate) async fn is_deleted(&self) -> bool {
        let name = &self.joined.name;
        match self.client.topic(name, false).await {
            Ok(topic) => topic.id != self.joined.id,
            Err(error) => error.code() == Some(ErrorCode::UnknownTopicOrPartition),
        }
    }

    /// A reader from the first record.
    pub(crate) fn reader(&self) -> Reader {
        let mut consumer = self.client.consumer(ConsumerConfig {
            max_wait: FETCH_WAIT,
            // A truncated or recreated topic invalidates everything that was read.
            reset: OffsetReset::Error,
            ..ConsumerConfig::default()
        });
        consumer.assign([(self.partition.clone(), Start::Find(OffsetSpec::Earliest))]);
        Reader {
            consumer,
            partition: self.partition.clone(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Reader {
    consumer: Consumer,
    partition: TopicPartition,
}

/// Records that were read, each with its offset.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) entries: Vec<(i64, Entry)>,
    /// The offset of the next record.
    pub(crate) position: i64,
}

impl Reader {
    /// Waits for records, for a few seconds at most. Records that do not parse are logged and skipped.
    pub(crate) async fn next(&mut self) -> Result<Read, ClientError> {
        let mut entries = Vec::new();
        for record in self.consumer.poll(FETCH_WAIT * 2).await? {
            let key = record.key.unwrap_or_default();
            match Entry::decode(&key, record.value.as_deref()) {
                Ok(entry) => entries.extend(entry.map(|entry| (record.offset, entry))),
                Err(reason) => tracing::warn!(
                    topic = &*self.partition.topic,
                    offset = record.offset,
                    reason,
                    "skipped an invalid record in Connect's control topic"
                ),
            }
        }
        let position = self.consumer.position(&self.partition).unwrap_or(0);
        Ok(Read { entries, position })
    }
}
