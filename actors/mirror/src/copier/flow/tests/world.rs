//! A model of two clusters that performs a flow's effects in a seeded order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::ClientError;
use odeon_kernel::Rng;
use odeon_model::mirror::{self, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, Offset, TopicId, TopicPartition};
use odeon_protocol::messages::fetch_response::PartitionData;
use odeon_records::{BatchBuilder, BatchHeader, split_batches};

use crate::copier::flow::{Effect, Event, Flow};
use crate::copier::locate::Location;
use crate::copier::tail::Tail;
use crate::copier::{Assignment, Assignments, Now, Schemas};
use crate::endpoint::{Fetch, Fetched, Leader, PerPartition, rejection};
use crate::target::Append;
use crate::{MirrorConfig, SCHEMAS};

pub(super) const BUFFER_BYTES: usize = 4096;
pub(super) const REQUEST_BYTES: usize = 8192;

pub(super) fn batch(offsets: Range<Offset>, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(offsets.start);
    for _ in offsets {
        builder.push(0, None, Some(value), &[]).unwrap();
    }
    builder.build().unwrap().into()
}

pub(super) fn header(batch: &Bytes) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Log {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) batches: Vec<Bytes>,
}

impl Log {
    pub(super) fn push(&mut self, batch: Bytes) {
        assert!(header(&batch).base_offset >= self.end);
        self.end = header(&batch).next_offset();
        self.batches.push(batch);
    }

    pub(super) fn delete_before(&mut self, start: Offset) {
        self.start = self.start.max(start);
        self.batches.retain(|batch| header(batch).next_offset() > start);
    }

    fn from(&self, offset: Offset) -> impl Iterator<Item = &Bytes> {
        self.batches.iter().filter(move |batch| header(batch).next_offset() > offset)
    }
}

pub(super) struct World {
    pub(super) flow: Flow,
    pub(super) config: MirrorConfig,
    /// Whether the source's storage is quick enough for a fetch.
    pub(super) serves: fn(&Fetch) -> bool,
    /// The throttle time of fetches, which then have no partitions.
    pub(super) throttle: Duration,
    /// Whether the target's disk has no room for batches.
    pub(super) is_full: bool,
    pub(super) fetches: usize,
    pub(super) rng: Rng,
    pub(super) now: Now,
    pub(super) sources: BTreeMap<TopicPartition, Log>,
    pub(super) copies: BTreeMap<TopicPartition, Log>,
    pub(super) assignments: Assignments,
    /// The percentage of requests that fail.
    pub(super) failures: u64,
    pub(super) stopped: BTreeMap<String, String>,
    pub(super) skipped: Vec<Range<Offset>>,
    requests: Vec<Effect>,
    responses: Vec<Event>,
}

impl World {
    /// Each topic has two partitions, on different brokers, except `_schemas`.
    pub(super) fn new(seed: u64, topics: &[&str], adjust: impl Fn(&mut Assignment)) -> Self {
        let mut assignments = Assignments {
            topics: BTreeMap::new(),
            schemas: if topics.contains(&SCHEMAS) { Schemas::Required } else { Schemas::Absent },
            max_request_bytes: REQUEST_BYTES,
        };
        let mut logs = BTreeMap::new();
        for name in topics {
            let mut topic = Assignment {
                partition_count: if *name == SCHEMAS { 1 } else { 2 },
                copy_id: TopicId::ONE,
                state: MirrorState::Copying,
                source: MirrorSource { cluster_id: "a".to_owned(), topic_id: TopicId::ONE },
                is_held: false,
                is_rewritten: false,
                keeps_records: false,
                delete_retention_ms: None,
                complete_ms: 0,
            };
            adjust(&mut topic);
            logs.extend(
                (0..topic.partition_count)
                    .map(|index| (TopicPartition::new(*name, index), Log::default())),
            );
            assignments.topics.insert((*name).to_owned(), Arc::new(topic));
        }
        let config = MirrorConfig { buffer_bytes: BUFFER_BYTES, ..MirrorConfig::default() };
        let mut world = Self {
            flow: Flow::new(&config),
            config,
            serves: |_| true,
            throttle: Duration::ZERO,
            is_full: false,
            fetches: 0,
            rng: Rng::from_seed(seed),
            now: Now::default(),
            sources: logs.clone(),
            copies: logs,
            assignments,
            failures: 0,
            stopped: BTreeMap::new(),
            skipped: Vec::new(),
            requests: Vec::new(),
            responses: Vec::new(),
        };
        world.restart();
        world
    }

    pub(super) fn restart(&mut self) {
        self.flow = Flow::new(&self.config);
        self.flow.assign(&self.assignments);
        self.requests.clear();
        self.responses.clear();
    }

    pub(super) fn source(&mut self, topic: &str) -> &mut Log {
        self.sources.get_mut(&TopicPartition::new(topic, 0)).unwrap()
    }

    pub(super) fn copy(&self, topic: &str) -> &Log {
        &self.copies[&TopicPartition::new(topic, 0)]
    }

    pub(super) fn settle(&mut self) {
        self.failures = 0;
        (0..1500).for_each(|_| self.step());
    }

    /// Performs one request, or delivers one response.
    pub(super) fn step(&mut self) {
        self.now.monotonic += Duration::from_millis(20);
        self.now.ms += 20;
        self.requests.extend(self.flow.poll(self.now));
        let count = self.requests.len() + self.responses.len();
        let index = self.rng.below(count.max(1) as u64) as usize;
        if index < self.requests.len() {
            let request = self.requests.swap_remove(index);
            let response = self.perform(request);
            self.responses.extend(response);
        } else if count > 0 {
            let response = self.responses.swap_remove(index - self.requests.len());
            self.flow.handle(response, self.now);
        }
    }

    /// Loses some responses, after their requests have taken effect.
    fn lossy<T>(&self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if self.rng.below(100) < self.failures { Err(ClientError::Closed) } else { result }
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Locate(attempt, unlocated) => {
                let found = unlocated
                    .iter()
                    .map(|(key, topic)| (key.clone(), self.lossy(Ok(self.locate(key, topic)))));
                return Some(Event::Located(attempt, found.collect()));
            }
            Effect::Fetch(broker, fetch) => {
                let (mut partitions, throttle) = (self.fetch(&fetch), self.throttle);
                partitions.retain(|_, _| throttle.is_zero());
                self.fetches += 1;
                let fetched = Fetched { partitions, throttle };
                return Some(Event::Fetched(broker, self.lossy(Ok(fetched))));
            }
            Effect::Append(broker, appends) => {
                assert!(appends.iter().map(|one| one.batches.len()).sum::<usize>() < REQUEST_BYTES);
                let mut results = PerPartition::new();
                for append in appends {
                    let result = self.append(&append);
                    results.insert(append.partition, self.lossy(result));
                }
                return Some(Event::Appended(broker, results));
            }
            Effect::FindSchemasEnd(_) => {
                let schemas = self.sources.get(&TopicPartition::new(SCHEMAS, 0));
                return Some(Event::SchemasEnd(self.lossy(Ok(schemas.map_or(0, |log| log.end)))));
            }
            Effect::Stop(topic, cause) => drop(self.stopped.insert(topic.to_string(), cause)),
            Effect::Skipped(_, offsets) => self.skipped.push(offsets),
            Effect::CompareTopics => {}
        }
        None
    }

    fn locate(&self, key: &TopicPartition, topic: &Assignment) -> Location {
        let (source, copy) = (&self.sources[key], &self.copies[key]);
        let last = copy.from(copy.end - 1).next();
        Location {
            source: Leader { broker: key.partition, ..Leader::default() },
            source_start: source.start,
            source_end: source.end,
            target: key.topic.len() as i32 % 2,
            end: copy.end,
            tail: last.and_then(|last| {
                Tail::first_of(last, topic.is_rewritten.then_some(Offset::MAX)).unwrap()
            }),
            differs_at: None,
            open: Vec::new(),
        }
    }

    /// As in Kafka, the first batch is always whole, and the last one may be cut off.
    fn fetch(&self, fetch: &Fetch) -> PerPartition<PartitionData> {
        let (mut results, mut size) = (PerPartition::new(), 0);
        for (key, _, offset) in &fetch.partitions {
            let log = &self.sources[key];
            if !(log.start..=log.end).contains(offset) {
                results.insert(
                    key.clone(),
                    Err(rejection(String::new(), ErrorCode::OffsetOutOfRange, None)),
                );
                continue;
            }
            let first = log.from(*offset).next().filter(|_| size == 0).map_or(0, Bytes::len);
            let room = (fetch.max_bytes as usize).saturating_sub(size).max(first);
            let bytes: Vec<u8> = log.from(*offset).flatten().take(room).copied().collect();
            size += bytes.len();
            let data = PartitionData {
                high_watermark: log.end,
                records: (self.serves)(fetch).then(|| bytes.into()),
                ..PartitionData::default()
            };
            results.insert(key.clone(), Ok(data));
        }
        results
    }

    fn append(&mut self, append: &Append) -> Result<Offset, ClientError> {
        let copy = self.copies.get_mut(&append.partition).unwrap();
        if append.tag.expected_end != Some(copy.end) {
            return Err(rejection(String::new(), mirror::WRONG_END, None));
        }
        if self.is_full && !append.batches.is_empty() {
            return Err(rejection(String::new(), ErrorCode::KafkaStorageError, None));
        }
        split_batches(append.batches.clone()).for_each(|batch| copy.push(batch.unwrap().1));
        copy.end = copy.end.max(append.tag.advance_to);
        copy.delete_before(append.tag.log_start);
        Ok(copy.end)
    }
}
