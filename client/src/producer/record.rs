//! Records to produce, and their results. The records of a batch share one result, which is set once.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use odeon_model::{Offset, PartitionId, TopicPartition};
use odeon_records::{BatchBuilder, Codec, RecordHeader};
use tokio::sync::Notify;

use crate::ClientError;

/// A record to produce.
///
/// ```
/// use odeon_client::Record;
///
/// let paid = Record::to("orders").key("42").value("paid").header("by", "card");
/// let deleted = Record::to("orders").key("42"); // a tombstone
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition. If `None`, the partitioner chooses it.
    pub partition: Option<PartitionId>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone, which deletes the key from a compacted topic.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<RecordHeader>,
    /// The timestamp in milliseconds since the Unix epoch. If `None`, the producer uses the current time.
    pub timestamp_ms: Option<i64>,
}

impl Record {
    /// Creates a record for a topic, without a key or value.
    pub fn to(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp_ms: None,
        }
    }

    /// Sets the key. For a borrowed key, use [`key_from`](Self::key_from).
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value. For a borrowed value, use [`value_from`](Self::value_from).
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Sets the key to a copy of borrowed bytes, such as a `&str` or a `&String`.
    #[must_use]
    pub fn key_from(self, key: impl AsRef<[u8]>) -> Self {
        self.key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// Sets the value to a copy of borrowed bytes.
    #[must_use]
    pub fn value_from(self, value: impl AsRef<[u8]>) -> Self {
        self.value(Bytes::copy_from_slice(value.as_ref()))
    }

    /// Sets the partition.
    #[must_use]
    pub fn partition(mut self, partition: PartitionId) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.headers.push(RecordHeader::new(key, value));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Returns an upper bound of the size of an uncompressed batch that holds only this record, in bytes. The
    /// producer rejects the record if this exceeds `max_request_bytes`.
    pub fn batch_size_bytes(&self) -> usize {
        self.size_bytes() + odeon_records::HEADER_BYTES
    }

    /// The exact size that a topic's `max.message.bytes` must allow, or `None` if no batch can hold the record.
    #[doc(hidden)]
    pub fn encoded_size_bytes(&self, codec: Codec) -> Option<usize> {
        let mut batch = BatchBuilder::new().codec(codec);
        batch.push(0, self.key.as_deref(), self.value.as_deref(), &self.headers).ok()?;
        Some(batch.build().ok()?.len())
    }

    /// An upper bound of what the record adds to a batch, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        self.borrowed(0).size_bytes()
    }

    pub(super) fn borrowed(&self, timestamp_ms: i64) -> RecordRef<'_> {
        RecordRef::new(self.key.as_deref(), self.value.as_deref(), timestamp_ms)
            .headers(&self.headers)
    }
}

/// A record that borrows its bytes, for [`Producer::enqueue_all`](crate::Producer::enqueue_all).
#[derive(Debug, Clone, Copy)]
pub struct RecordRef<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a [RecordHeader],
    pub(super) timestamp_ms: i64,
}

impl<'a> RecordRef<'a> {
    /// Creates a record without headers. The timestamp is in milliseconds since the Unix epoch.
    #[inline]
    pub fn new(key: Option<&'a [u8]>, value: Option<&'a [u8]>, timestamp_ms: i64) -> Self {
        Self { key, value, headers: &[], timestamp_ms }
    }

    /// Sets the headers.
    #[inline]
    #[must_use]
    pub fn headers(self, headers: &'a [RecordHeader]) -> Self {
        Self { headers, ..self }
    }

    /// An upper bound of what the record adds to a batch, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len) + 5;
        let headers = self.headers.iter();
        let headers: usize =
            headers.map(|header| length(Some(&header.key)) + length(header.value.as_deref())).sum();
        // Length, attributes, timestamp, offset, header count: at most 5 + 1 + 10 + 5 + 5.
        length(self.key) + length(self.value) + headers + 26
    }
}

/// The topic, partition and offset of a record that was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The offset, or -1 if the broker does not report it, as with `acks=0` or after a duplicate.
    pub offset: Offset,
    /// The broker's append time in milliseconds since the Unix epoch, if the topic has
    /// `message.timestamp.type=LogAppendTime`.
    pub append_time_ms: Option<i64>,
}

/// The broker's acknowledgement of a batch.
#[derive(Debug, Clone)]
pub(super) struct BatchWritten {
    pub(super) base_offset: Offset,
    pub(super) append_time_ms: Option<i64>,
}

impl BatchWritten {
    /// Takes the values of a produce response, in which -1 means that a value is absent.
    pub(super) fn at(base_offset: Offset, append_time_ms: i64) -> Self {
        Self { base_offset, append_time_ms: Some(append_time_ms).filter(|time| *time >= 0) }
    }
}

#[derive(Debug)]
pub(super) enum Outcome {
    /// The batch was written, or has failed permanently.
    Over(Result<BatchWritten, ClientError>),
    /// The batch was split. Lists each part with the index of its first record; never empty.
    Parts(Vec<(i32, Arc<Completion>)>),
}

/// The pending outcome of a batch, shared by the deliveries of its records.
#[derive(Debug)]
pub(super) struct Completion {
    partition: TopicPartition,
    outcome: OnceLock<Outcome>,
    known: Notify,
}

impl Completion {
    pub(super) fn new(partition: TopicPartition) -> Self {
        Self { partition, outcome: OnceLock::new(), known: Notify::new() }
    }

    /// Sets the outcome and wakes the waiters. Later calls have no effect.
    pub(super) fn settle(&self, outcome: Outcome) {
        if self.outcome.set(outcome).is_ok() {
            self.known.notify_waiters();
        }
    }

    /// Waits for the outcome. Cancel safe.
    pub(super) async fn settled(&self) -> &Outcome {
        loop {
            // Created before the check, so that it receives any later notification, even before its first poll.
            let known = self.known.notified();
            if let Some(outcome) = self.outcome.get() {
                return outcome;
            }
            known.await;
        }
    }

    /// Derives the result of the record at `index` from that of its batch.
    fn written(
        &self,
        index: i32,
        outcome: &Result<BatchWritten, ClientError>,
    ) -> Result<RecordMetadata, ClientError> {
        let batch = outcome.as_ref().map_err(Clone::clone)?;
        let known = batch.base_offset >= 0;
        Ok(RecordMetadata {
            topic: Arc::clone(&self.partition.topic),
            partition: self.partition.partition,
            offset: if known { batch.base_offset + i64::from(index) } else { -1 },
            append_time_ms: batch.append_time_ms,
        })
    }
}

/// The pending result of an enqueued record: see [`Producer`](crate::Producer). Dropping it does not cancel the
/// record. Awaiting it is the same as [`wait`](Self::wait).
#[derive(Debug)]
pub struct Delivery {
    pub(super) batch: Arc<Completion>,
    /// The record's index in the batch.
    pub(super) index: i32,
}

impl IntoFuture for Delivery {
    type Output = Result<RecordMetadata, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move { self.wait().await })
    }
}

impl Delivery {
    /// Returns the record's partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.batch.partition
    }

    /// Returns the result if it is already available, without waiting.
    pub fn now(&self) -> Option<Result<RecordMetadata, ClientError>> {
        let (batch, index) = self.place();
        match batch.outcome.get()? {
            Outcome::Over(outcome) => Some(batch.written(index, outcome)),
            Outcome::Parts(_) => None,
        }
    }

    /// Waits until the record is acknowledged or has failed.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// The broker rejected the record, the delivery timeout expired, or the producer was dropped.
    pub async fn wait(&mut self) -> Result<RecordMetadata, ClientError> {
        loop {
            let (batch, index) = self.place();
            if let Outcome::Over(outcome) = batch.settled().await {
                return batch.written(index, outcome);
            }
        }
    }

    /// Follows splits to the batch that now holds the record, and returns it with the record's index in it.
    fn place(&self) -> (&Completion, i32) {
        let (mut batch, mut index) = (&*self.batch, self.index);
        while let Some(Outcome::Parts(parts)) = batch.outcome.get() {
            let part = parts.iter().rfind(|(first, _)| *first <= index);
            let (first, part) = part.expect("the first part has the first record");
            batch = part;
            index -= first;
        }
        (batch, index)
    }
}
