//! A topic with the types of its keys and values.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::output::{Placement, key_hash};
use crate::engine::program::Flow;
use crate::engine::task::TaskState;
use crate::{BoxError, Format, Key, RecordHeader, TopicId};

type TimeFunction<V> = Arc<dyn Fn(Timing<'_, V>) -> i64 + Send + Sync>;
type Partitioner<K, V> = Arc<dyn Fn(Option<&K>, Option<&V>) -> u32 + Send + Sync>;

/// The declared partitioner of an input topic, as queries use it.
pub(crate) type KeyPartitioner<K> = Box<dyn Fn(&K) -> u32 + Send + Sync>;

/// The hash with which librdkafka places a key.
pub(crate) fn crc32<K: Key>(key: &K) -> u32 {
    crc32fast::hash(K::partition_bytes(&crate::key::encoded(key)))
}

/// The name of a topic, the type of its keys, and the type and format of its values.
pub struct Topic<K, V> {
    pub(crate) name: String,
    pub(crate) format: Arc<dyn Format<V>>,
    pub(crate) time: Option<TimeFunction<V>>,
    pub(crate) partitioner: Option<Partitioner<K, V>>,
    /// For the commands of durable actors: the number of partitions with which the topic is created.
    pub(crate) actor_partitions: Option<u32>,
}

/// What the function of [`Topic::timed_with`] knows of a record.
#[derive(Debug)]
#[non_exhaustive]
pub struct Timing<'a, V> {
    /// The value. `None` for a null that the format does not read.
    pub value: Option<&'a V>,
    /// The record's timestamp, or -1.
    pub timestamp: i64,
    /// The highest time of the partition so far, or -1.
    pub partition_time: i64,
}

impl<K, V> Clone for Topic<K, V> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            format: Arc::clone(&self.format),
            time: self.time.clone(),
            partitioner: self.partitioner.clone(),
            actor_partitions: self.actor_partitions,
        }
    }
}

impl<K, V> fmt::Debug for Topic<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.name).finish()
    }
}

impl<K: Key, V: 'static> Topic<K, V> {
    /// Describes a topic. It does not create it.
    pub fn new(name: impl Into<String>, format: impl Format<V>) -> Self {
        Self {
            name: name.into(),
            format: Arc::new(format),
            time: None,
            partitioner: None,
            actor_partitions: None,
        }
    }

    /// The topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Takes a record's event time from its value instead of its timestamp, in milliseconds since the Unix
    /// epoch. A negative time drops the record. A tombstone keeps its timestamp.
    #[must_use]
    pub fn timed_by(self, time: impl Fn(&V) -> i64 + Send + Sync + 'static) -> Self {
        self.timed_with(move |record| record.value.map_or(record.timestamp, &time))
    }

    /// Like [`Topic::timed_by`], for a function that needs more than the value (`TimestampExtractor`).
    #[must_use]
    pub fn timed_with(
        mut self,
        time: impl Fn(Timing<'_, V>) -> i64 + Send + Sync + 'static,
    ) -> Self {
        self.time = Some(Arc::new(time));
        self
    }

    /// Writes each record to the partition that the function returns, modulo the number of partitions
    /// (`StreamPartitioner`). By default a key is placed by murmur2, as Java's producer places it, and a
    /// record without a key goes to the partition with the task's number.
    ///
    /// On an input topic, this declares how its producers place keys. Queries then call it without a value.
    #[must_use]
    pub fn partitioned_by(
        mut self,
        choose: impl Fn(Option<&K>, Option<&V>) -> u32 + Send + Sync + 'static,
    ) -> Self {
        self.partitioner = Some(Arc::new(choose));
        self
    }

    /// Places keys by CRC32, as librdkafka and the clients built on it do by default. See [`Topic::partitioned_by`].
    #[must_use]
    pub fn partitioned_by_crc32(self) -> Self {
        self.partitioned_by(|key, _| key.map_or(0, crc32))
    }

    /// Appends a record's key.
    #[inline]
    pub(crate) fn place(
        &self,
        key: Option<&K>,
        value: Option<&V>,
        data: &mut Vec<u8>,
    ) -> Placement {
        let start = data.len();
        key.inspect(|key| key.encode(data));
        let hash = match &self.partitioner {
            Some(choose) => Some(choose(key, value)),
            None => key.map(|_| key_hash(K::partition_bytes(&data[start..]))),
        };
        Placement { has_key: key.is_some(), hash }
    }

    /// Appends a record's value, and returns whether it has one.
    #[inline]
    pub(crate) fn encode(&self, value: Option<&V>, data: &mut Vec<u8>) -> Result<bool, BoxError> {
        match value.filter(|value| !self.format.is_null(value)) {
            Some(value) => self.format.encode(value, data).map(|()| true),
            None => Ok(false),
        }
    }

    #[inline]
    pub(crate) fn decode(
        &self,
        value: Option<&Bytes>,
        headers: &[RecordHeader],
    ) -> Result<Option<V>, BoxError> {
        value.map_or_else(
            || Ok(self.format.null()),
            |bytes| self.format.decode_with_headers(bytes, headers).map(Some),
        )
    }

    #[inline]
    pub(crate) fn write(
        &self,
        to: (TopicId, i64),
        key: Option<&K>,
        value: Option<&V>,
        task: &mut TaskState,
    ) -> Flow {
        task.write(to, |data| self.place(key, value, data), |data| self.encode(value, data))?;
        if task.origin.schema_ids.is_some() {
            task.remove_stale_schema_ids(self.format.is_raw());
        }
        Ok(())
    }
}
