//! The reader of the compacted topics in which Connect, Streams and singletons keep their state. Not a supported API.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::retry::Deadline;
use crate::{
    Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, ErrorCode, Isolation, Offset,
    OffsetReset, OffsetSpec, Start, TopicId, TopicPartition,
};

/// The wait of a poll before the end, because a poll does not return early for transaction markers.
const CATCH_UP_WAIT: Duration = Duration::from_millis(10);

/// The offset up to which each partition must be read.
pub type Ends = BTreeMap<TopicPartition, Offset>;

/// A record and its decoded form, or else a message that says where the record is and why it is unreadable.
pub type Decoded<T> = (ConsumedRecord, Result<T, String>);

/// Replays partitions of one topic from their beginning, and then follows them.
#[derive(Debug)]
pub struct StateReader {
    client: Client,
    consumer: Consumer,
    topic_id: TopicId,
    ends: Ends,
    max_wait: Duration,
    /// When a reader that is before its end and gets no records fails.
    deadline: Option<Deadline>,
}

/// The high watermarks, which include open transactions. A deposed leader may report an earlier one.
pub async fn ends(client: &Client, partitions: &[TopicPartition]) -> Result<Ends, ClientError> {
    let latest = partitions.iter().map(|one| (one.clone(), OffsetSpec::Latest)).collect();
    let found = client.admin().list_offsets(&latest, Isolation::ReadUncommitted).await?;
    let end = |one: &TopicPartition| match found.get(one) {
        Some(Some(end)) => Ok((one.clone(), end.offset)),
        _ => Err(ClientError::NoLeader(one.clone())),
    };
    partitions.iter().map(end).collect()
}

impl StateReader {
    /// A reader of the partitions in `ends`. At the end, a poll waits for up to `max_wait`.
    pub fn new(
        client: &Client,
        topic_id: TopicId,
        ends: Ends,
        isolation: Isolation,
        max_wait: Duration,
    ) -> Self {
        let mut consumer = client.consumer(ConsumerConfig {
            isolation,
            max_wait,
            // A truncated or recreated topic invalidates everything that was read.
            reset: OffsetReset::Error,
            // A record that the caller keeps holds its whole response in memory.
            max_bytes: 4 << 20,
            ..ConsumerConfig::default()
        });
        consumer.assign(ends.keys().map(|one| (one.clone(), Start::Find(OffsetSpec::Earliest))));
        Self { client: client.clone(), consumer, topic_id, ends, max_wait, deadline: None }
    }

    /// A reader of the topic's first partition up to its high watermark, with uncommitted records.
    pub async fn open(
        client: &Client,
        topic: &str,
        max_wait: Duration,
    ) -> Result<Self, ClientError> {
        let id = client.topic(topic, false).await?.id;
        let ends = ends(client, &[TopicPartition::new(topic, 0)]).await?;
        Ok(Self::new(client, id, ends, Isolation::ReadUncommitted, max_wait))
    }

    /// Moves the ends forward. Returns `false` if they cannot belong to the same logs, so that a new reader is needed.
    pub fn extend_to(&mut self, topic_id: TopicId, ends: &Ends) -> bool {
        let known = std::mem::replace(&mut self.ends, ends.clone());
        let has_grown = |(one, end)| known.get(one).is_some_and(|known| known <= end);
        self.deadline = None;
        topic_id == self.topic_id && ends.iter().all(has_grown)
    }

    /// The offset of the next record of a partition.
    pub fn position(&self, partition: &TopicPartition) -> Offset {
        self.consumer.position(partition).unwrap_or(0)
    }

    /// Whether polls have returned every record before the ends.
    pub fn is_at_end(&self) -> bool {
        self.ends.iter().all(|(one, end)| self.position(one) >= *end)
    }

    /// The next records. None is skipped: the caller decides about each that `decode` rejects. Cancel safe.
    ///
    /// # Errors
    /// The topic was deleted or truncated, or nothing arrived before the end for the client's `api_timeout`. The
    /// reader can continue only after a retriable error.
    pub async fn poll<T>(
        &mut self,
        decode: impl Fn(&ConsumedRecord) -> Result<T, String>,
    ) -> Result<Vec<Decoded<T>>, ClientError> {
        let decoded = |record: ConsumedRecord| {
            let (partition, offset) = (&record.partition, record.offset);
            let unreadable = |reason| {
                format!("the record at offset {offset} of {partition} is unreadable: {reason}")
            };
            let result = decode(&record).map_err(unreadable);
            (record, result)
        };
        let records = Box::pin(self.fetch()).await?;
        Ok(records.into_iter().map(decoded).collect())
    }

    async fn fetch(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        let topic = &self.ends.keys().next().ok_or(ClientError::Closed)?.topic;
        let deleted = || ClientError::Refused {
            what: format!("read {topic}"),
            code: ErrorCode::OffsetOutOfRange,
            message: Some("the topic was deleted".to_owned()),
        };
        // The consumer itself would wait for a deleted topic indefinitely. The metadata is usually cached.
        match self.client.topic(topic, false).await {
            Ok(found) if found.id != self.topic_id => return Err(deleted()),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Err(deleted());
            }
            _ => {}
        }
        let wait = self.is_at_end().then_some(self.max_wait);
        let records = self.consumer.poll(wait.unwrap_or(CATCH_UP_WAIT)).await?;
        let is_other = |id| id != self.topic_id;
        let is_replaced = |one| self.consumer.topic_id(one).is_some_and(is_other);
        if self.ends.keys().any(is_replaced) {
            return Err(deleted());
        }
        let timeout = self.client.config().api_timeout;
        if !records.is_empty() || self.is_at_end() {
            self.deadline = None;
        } else if self.deadline.take_if(|one| one.is_over()).is_some() {
            return Err(ClientError::timeout(format!("the end of {topic}"), timeout));
        } else if self.deadline.is_none() {
            self.deadline = Some(Deadline::after(self.client.clock(), timeout));
        }
        Ok(records)
    }
}
