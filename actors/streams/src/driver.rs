//! Runs a topology in a test, without a broker.
//!
//! The driver calls durable actors with the records that a real caller writes and reads.

mod cluster;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::RecordHeader;
use serde::de::DeserializeOwned;

use self::cluster::Cluster;
use crate::durable::call::{Output, Service};
use crate::durable::wire::{REPLY_TO, REQUEST_ID, STRICT, decode_reply, text_header};
use crate::engine::output::key_hash;
use crate::engine::{Counters, EngineConfig, Input};
use crate::time::millis;
use crate::{
    AskError, Attempt, BoxError, Call, Durable, DurableActor, Error, Key, Record, Stored, Topic,
    TopicId, TopicKind, Topology, Windowed,
};

/// A record as bytes, to send what a format would not write, or to read headers and dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RawRecord {
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The timestamp in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The headers.
    pub headers: Vec<RecordHeader>,
    /// The partition. If it is `None` when sending, the key chooses it, and without a key it is 0.
    pub partition: Option<i32>,
}

impl RawRecord {
    /// Creates a record without headers.
    pub fn new(key: Option<&[u8]>, value: Option<&[u8]>, timestamp: i64) -> Self {
        let (key, value) = (key.map(Bytes::copy_from_slice), value.map(Bytes::copy_from_slice));
        Self { key, value, timestamp, ..Self::default() }
    }

    /// The value of the last header with a name, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        text_header(&self.headers, name)
    }
}

/// Runs a topology on the calling thread, with topics in memory and a clock of its own (Kafka Streams:
/// `TopologyTestDriver`). It uses the same engine as a real application.
///
/// Each `send` processes the record through all internal topics and commits. The settings differ from an
/// application's in two ways: there is no cache, so that tables pass on every update, and no limit on future
/// timestamps. After a method has returned an error of the topology, only [`Driver::crash`] continues.
pub struct Driver {
    topology: Topology,
    config: EngineConfig,
    default_partitions: u32,
    partitions: BTreeMap<String, u32>,
    /// Created by the first call that needs it, when the settings are final.
    cluster: Option<Cluster>,
    now: i64,
    paused: bool,
    /// The error that stopped a task.
    failed: Option<Error>,
    /// How many records of each topic the test has read.
    read: BTreeMap<TopicId, usize>,
    /// How many commands have been asked of durable actors.
    asks: u64,
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver")
            .field("application", &self.topology.application())
            .finish_non_exhaustive()
    }
}

/// Settings. They have no effect after the first record is sent.
impl Driver {
    /// Creates a driver whose topics have one partition, with the wall clock at 0.
    pub fn new(topology: Topology) -> Self {
        Self {
            topology,
            config: EngineConfig { cache_bytes: 0, max_future: None, ..EngineConfig::default() },
            default_partitions: 1,
            partitions: BTreeMap::new(),
            cluster: None,
            now: 0,
            paused: false,
            failed: None,
            read: BTreeMap::new(),
            asks: 0,
        }
    }

    /// Sets the number of partitions of the input and output topics.
    #[must_use]
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.default_partitions = partitions.max(1);
        self
    }

    /// Sets the number of partitions of one topic.
    #[must_use]
    pub fn topic_partitions(mut self, topic: &str, partitions: u32) -> Self {
        self.partitions.insert(topic.to_owned(), partitions.max(1));
        self
    }

    /// Changes the settings of the tasks, such as `cache_bytes` or `advance_when_idle`.
    #[must_use]
    pub fn configure(mut self, change: impl FnOnce(&mut EngineConfig)) -> Self {
        change(&mut self.config);
        self
    }
}

/// Input, time and faults. Each method returns the error that stops a task, or [`Error::Usage`] for a topic that
/// the topology does not read.
impl Driver {
    fn cluster(&mut self) -> Result<&mut Cluster, Error> {
        let cluster = match self.cluster.take() {
            Some(cluster) => cluster,
            None => {
                let plan = self.topology.description();
                self.partitions.keys().try_for_each(|name| self.topic(name).map(drop))?;
                let external = |name: &str| {
                    plan.topic(name).is_some_and(|id| plan.topics[id].kind == TopicKind::External)
                };
                let existing = |name: &str| {
                    self.partitions
                        .get(name)
                        .copied()
                        .or(external(name).then_some(self.default_partitions))
                };
                Cluster::new(
                    self.topology.clone(),
                    self.topology.partition_counts(&existing)?,
                    self.config.clone(),
                )
            }
        };
        Ok(self.cluster.insert(cluster))
    }

    fn topic(&self, name: &str) -> Result<TopicId, Error> {
        let plan = self.topology.description();
        plan.topic(name).filter(|id| plan.topics[*id].kind != TopicKind::Changelog).ok_or_else(
            || {
                let external = plan.topics.iter().filter(|topic| topic.kind == TopicKind::External);
                let known: Vec<&str> = external.map(|topic| &*topic.name).collect();
                Error::Usage(format!(
                    "the topology does not read or write topic {name:?}; its topics are: {}",
                    known.join(", ")
                ))
            },
        )
    }

    fn run(
        &mut self,
        run: impl FnOnce(&mut Cluster, i64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.failed.clone().map_or(Ok(()), Err)?;
        let now = self.now;
        run(self.cluster()?, now).inspect_err(|error| self.failed = Some(error.clone()))
    }

    fn settle(&mut self) -> Result<(), Error> {
        if self.paused { Ok(()) } else { self.run(|cluster, now| cluster.run(now, true)) }
    }

    /// Sends a record with the wall clock as its timestamp.
    pub fn send<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
        key: K,
        value: V,
    ) -> Result<(), Error> {
        self.send_at(topic, key, value, self.now)
    }

    /// Sends a record with a timestamp.
    pub fn send_at<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
        key: K,
        value: V,
        timestamp: i64,
    ) -> Result<(), Error> {
        self.send_record(topic, Record::new(key, value, timestamp))
    }

    /// Sends a record, which may have no key.
    pub fn send_record<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
        record: Record<K, V>,
    ) -> Result<(), Error> {
        self.send_typed(topic, record.key.as_ref(), Some(&record.value), record.timestamp)
    }

    /// Sends a tombstone with the wall clock as its timestamp.
    pub fn delete<K: Key, V: 'static>(&mut self, topic: &Topic<K, V>, key: K) -> Result<(), Error> {
        self.send_typed(topic, Some(&key), None, self.now)
    }

    fn send_typed<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
        key: Option<&K>,
        value: Option<&V>,
        timestamp: i64,
    ) -> Result<(), Error> {
        let record = self.encode(topic, key, value, timestamp)?;
        self.send_raw(&topic.name, record)
    }

    fn encode<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
        key: Option<&K>,
        value: Option<&V>,
        timestamp: i64,
    ) -> Result<RawRecord, Error> {
        let (mut key_bytes, mut bytes) = (Vec::new(), Vec::new());
        let hash = topic.place(key, value, &mut key_bytes).hash.unwrap_or(0);
        let has_value = topic.encode(value, &mut bytes);
        let has_value = has_value
            .map_err(|error| Error::Usage(format!("the value does not encode: {error}")))?;
        let mut record =
            RawRecord::new(key.map(|_| &key_bytes[..]), has_value.then_some(&bytes), timestamp);
        let id = self.topic(&topic.name)?;
        record.partition = Some((hash % self.cluster()?.partitions.of_topic(id)).cast_signed());
        Ok(record)
    }

    /// Sends a record as bytes.
    pub fn send_raw(&mut self, topic: &str, record: RawRecord) -> Result<(), Error> {
        let (id, plan) = (self.topic(topic)?, self.topology.description());
        let global = plan.stores.iter().any(|store| store.topic == id);
        if !global && !plan.sub_topologies.iter().any(|sub| sub.sources.contains(&id)) {
            return Err(Error::Usage(format!(
                "the topology writes topic {topic}, but does not read it"
            )));
        }
        // Processors start before the first record exists, as they do in an application.
        if self.cluster.is_none() {
            self.settle()?;
        }
        let (RawRecord { key, value, timestamp, headers, partition }, cluster) =
            (record, self.cluster()?);
        let count = cluster.partitions.of_topic(id);
        let partition = partition
            .map_or_else(|| key.as_deref().map_or(0, key_hash) % count, i32::cast_unsigned);
        if partition >= count {
            return Err(Error::Usage(format!(
                "topic {topic} has no partition {}",
                partition.cast_signed()
            )));
        }
        cluster.append(id, partition as usize, Input { offset: 0, timestamp, key, value, headers });
        self.settle()
    }

    /// Advances the wall clock, which fires punctuations and times calls out.
    pub fn advance_wall_clock(&mut self, by: Duration) -> Result<(), Error> {
        self.settle()?;
        self.now = (self.now + millis(by)).min(crate::time::MAX_TIME);
        self.settle()
    }

    /// Advances the time of every task and operator to `time`, as if each had seen a record of that time. It
    /// closes windows and releases what is held back.
    pub fn advance_stream_time(&mut self, time: i64) -> Result<(), Error> {
        self.run(|cluster, now| cluster.advance(time, now))
    }

    /// Stops processing, so that the records sent from now on pile up in their topics.
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// Processes what has piled up. Tasks choose among their inputs by time, and a cache combines updates.
    pub fn resume(&mut self) -> Result<(), Error> {
        self.paused = false;
        self.run(Cluster::catch_up)
    }

    /// Kills and restarts all tasks. Their state comes back from the changelogs, and their processors start
    /// again. While paused, the tasks first process what has piled up, and die before they commit it.
    pub fn crash(&mut self) -> Result<(), Error> {
        if self.paused && self.failed.is_none() {
            self.run(|cluster, now| cluster.run(now, false))?;
        }
        self.failed = None;
        self.cluster()?.restart();
        self.settle()
    }

    /// Waits until all calls of `map_async` have ended, and processes their results. Calls that are ready
    /// immediately do not need this. It does not advance the driver's clock, so no call times out.
    pub async fn finish_calls(&mut self) -> Result<(), Error> {
        while self.cluster()?.has_calls() {
            let cluster = self.cluster()?;
            std::future::poll_fn(|context| cluster.poll_calls(context)).await;
            self.run(|cluster, now| cluster.run(now, true))?;
        }
        Ok(())
    }
}

/// Output and state. Reading a topic returns the committed records that were not read before, in the order in
/// which they were written. Each method returns [`Error::Usage`] for an unknown name or the wrong types.
impl Driver {
    /// Reads a topic as bytes.
    pub fn read_raw(&mut self, topic: &str) -> Result<Vec<RawRecord>, Error> {
        let id = self.topic(topic)?;
        let written = self.cluster()?.order[id].len();
        let from = self.read.insert(id, written).unwrap_or(0);
        let cluster = self.cluster()?;
        let raw = |at: &(usize, usize)| {
            let Input { key, value, timestamp, headers, .. } = cluster.record(id, *at).clone();
            RawRecord { key, value, timestamp, headers, partition: Some(at.0 as i32) }
        };
        Ok(cluster.order[id][from..].iter().map(raw).collect())
    }

    /// Reads a topic's records. The value of a tombstone is `None`.
    pub fn changes<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
    ) -> Result<Vec<Record<K, Option<V>>>, Error> {
        let decode = |raw: RawRecord| {
            let key = raw.key.as_deref().map(K::decode).transpose()?;
            Ok(Record {
                key,
                value: topic.decode(raw.value.as_ref(), &raw.headers)?,
                timestamp: raw.timestamp,
            })
        };
        let records: Result<_, crate::BoxError> =
            self.read_raw(&topic.name)?.into_iter().map(decode).collect();
        records.map_err(|error| {
            Error::Usage(format!("a record of topic {} does not decode: {error}", topic.name))
        })
    }

    /// Reads a topic's records, without tombstones.
    pub fn records<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
    ) -> Result<Vec<Record<K, V>>, Error> {
        let changes = self.changes(topic)?.into_iter();
        Ok(changes
            .filter_map(|Record { key, value, timestamp }| {
                Some(Record { key, value: value?, timestamp })
            })
            .collect())
    }

    /// Reads a topic's values, without tombstones.
    pub fn values<K: Key, V: 'static>(&mut self, topic: &Topic<K, V>) -> Result<Vec<V>, Error> {
        Ok(self.records(topic)?.into_iter().map(|record| record.value).collect())
    }

    /// Returns the value of a key in a key-value store.
    pub fn get<K: Key, V: Stored>(&mut self, store: &str, key: &K) -> Result<Option<V>, Error> {
        let query = self.topology.key_value_store(store)?;
        let mut values = self.cluster()?.views(query.store()).map(|stores| query.get(&stores, key));
        values.find_map(Result::transpose).transpose()
    }

    /// Returns all rows of a key-value store, in the order of their encoded keys.
    pub fn rows<K: Key, V: Stored>(&mut self, store: &str) -> Result<Vec<(K, V)>, Error> {
        let (query, mut rows) = (self.topology.key_value_store(store)?, Vec::new());
        for stores in self.cluster()?.views(query.store()) {
            rows.extend(query.range(&stores, .., usize::MAX)?);
        }
        rows.sort_by_cached_key(|(key, _)| crate::key::encoded(key));
        Ok(rows)
    }

    /// Returns a key's windows in the store of a windowed aggregation, in the order of their ends.
    pub fn windows<K: Key, V: Stored>(
        &mut self,
        store: &str,
        key: &K,
    ) -> Result<Vec<(Windowed<K>, V)>, Error> {
        let (query, mut rows) = (self.topology.window_store(store)?, Vec::new());
        for stores in self.cluster()?.views(query.store()) {
            rows.extend(query.fetch(&stores, key, ..)?);
        }
        Ok(rows)
    }

    /// The committed counts of all tasks, such as those of dropped records.
    pub fn counters(&self) -> Counters {
        self.cluster.as_ref().map(|cluster| cluster.counters.clone()).unwrap_or_default()
    }
}

impl Driver {
    /// Sends a command to a durable actor and returns its reply. Commands that the actor sends are handled too.
    ///
    /// # Errors
    /// As [`Caller::ask`](crate::Caller::ask). The outcome is unknown if the driver is paused, a task has stopped, or
    /// the actor replies later.
    pub fn ask<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        self.request(actors, None, key.into(), command)
    }

    /// Like [`ask`](Self::ask), with a request id. Repeat it to get a reply that the actor gives later.
    ///
    /// # Errors
    /// As `ask`.
    pub fn ask_with_id<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        id: impl crate::RequestId,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        self.request(actors, Some(id.as_request_id()), key.into(), command)
    }

    fn request<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        id: Option<&str>,
        key: A::Key,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        self.asks += 1;
        let address = format!("0:driver-{}", self.asks);
        let mut headers =
            vec![RecordHeader::new(REPLY_TO, address.clone()), RecordHeader::new(STRICT, "")];
        headers.extend(id.map(|id| RecordHeader::new(REQUEST_ID, id.to_owned())));
        let topic = actors.commands();
        let record = self.encode(&topic, Some(&key), Some(&command), self.now);
        let record =
            RawRecord { headers, ..record.map_err(|error| AskError::NotSent(error.to_string()))? };
        let replies =
            self.send_raw(&topic.name, record).and_then(|()| self.read_raw(&actors.replies()));
        let reply = replies
            .map_err(|error| AskError::OutcomeUnknown(error.to_string()))?
            .into_iter()
            .find(|reply| reply.key.as_deref() == Some(address.as_bytes()));
        let reply = reply.and_then(|reply| reply.value).filter(|_| !self.paused);
        let reason =
            if self.paused { "the driver is paused" } else { "the actor has not replied yet" };
        decode_reply(&reply.ok_or_else(|| AskError::OutcomeUnknown(reason.to_owned()))?)
    }

    /// Gives each running attempt of a call the result of `run`, in place of its service, and handles the commands that
    /// follow. Returns the number of attempts. After an error, the next attempt starts when
    /// [`advance_wall_clock`](Self::advance_wall_clock) passes its backoff. No attempt times out.
    ///
    /// # Errors
    /// The call is not declared, or a task has stopped.
    pub fn complete_calls<A: DurableActor, In: DeserializeOwned + 'static, Out: Send + 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        mut run: impl FnMut(In, Attempt) -> Result<Out, BoxError>,
    ) -> Result<usize, Error> {
        let service =
            Service::find::<In, Out>(&self.topology.services, call.name).map_err(Error::Usage)?;
        let count = self.cluster()?.end_attempts(service, &mut |started| {
            let argument = serde_json::from_str(&started.argument).map_err(BoxError::from);
            let result = argument.and_then(|argument| run(argument, started.attempt.clone()));
            (started, result.map(|output| Box::new(output) as Output))
        });
        self.settle().map(|()| count)
    }
}
