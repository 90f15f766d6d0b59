//! Decides which requests the copier sends within its byte budget, and summarizes its progress. Pure.
//!
//! Each source broker has at most one fetch in flight, and each target broker one append. A partition can have one
//! chunk in flight and one queued, so fetching overlaps with appending.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use odeon_client::ClientError;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::mirror::{self, MirrorProblem, MirrorStop};
use odeon_model::{ErrorCode, NodeId, Offset, TopicPartition};

use self::pace::{Pace, RateLimit};
use super::locate::{Location, Unlocated};
use super::partition::{Cause, Chunk, Partition, Phase, Response};
use super::{Assignments, Now, Schemas};
use crate::endpoint::{Fetch, Fetched, PerPartition};
use crate::progress::{Summary, request_problem};
use crate::target::{Append, partitions};
use crate::{MirrorConfig, Offsets, SCHEMAS, problem, remedy};

mod pace;
#[cfg(test)]
mod tests;

/// The bytes that a request needs for one partition, besides its batches.
const PARTITION_OVERHEAD: usize = 1024;
/// The size of a fetch response's entry for one partition, besides its batches.
const ENTRY_BYTES: usize = 64;
const SCHEMAS_RETRY: Duration = Duration::from_millis(500);
/// Several searches run concurrently, so that one that waits for a dead broker does not block the others.
const MAX_SEARCHES: usize = 4;
const PARTITIONS_PER_SEARCH: usize = 1000;
const MAX_FETCH_BYTES: usize = 8 * 1024 * 1024;
/// A source collects this much before it responds, so that a trickle of records costs few requests.
const MIN_FETCH_BYTES: usize = 64 * 1024;
/// How long a broker's next fetch waits for a queued chunk to leave. A fetch without that partition could keep it
/// waiting for the idle ones.
const LINGER: Duration = Duration::from_millis(100);
/// Shorter failures are normal while a leader moves.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// How long a partition with lag may make no progress.
const STALLED_AFTER: Duration = Duration::from_secs(20);

/// The result of an [`Effect`].
#[derive(Debug)]
pub(super) enum Event {
    Located(u64, PerPartition<Location>),
    Fetched(NodeId, Result<Fetched, ClientError>),
    Appended(NodeId, PerPartition<Offset>),
    SchemasEnd(Result<Offset, ClientError>),
}

#[derive(Debug)]
pub(super) enum Effect {
    /// The number identifies the attempt.
    Locate(u64, Unlocated),
    /// Once a broker's connection has closed, a fetch must fail before another connection is used.
    Fetch(NodeId, Fetch),
    Append(NodeId, Vec<Append>),
    FindSchemasEnd(Schemas),
    Stop(Arc<str>, Cause),
    Skipped(TopicPartition, Range<Offset>),
    /// A topic may have been created, deleted, sealed or promoted.
    CompareTopics,
}

/// A fetch in flight.
#[derive(Debug)]
struct Fetching {
    attempts: BTreeMap<TopicPartition, u64>,
    max_bytes: usize,
    requested_ms: i64,
    /// Whether the source is known to have records for it.
    expects_records: bool,
}

/// Holds records back until the copy of `_schemas` has reached an end that was read after they were fetched.
#[derive(Debug, Default)]
struct Gate {
    /// The last response whose records may be appended.
    passed: u64,
    /// The last response before the request for the end, while that is in flight.
    requested: Option<u64>,
    /// That response's number, and the end.
    awaited: Option<(u64, Offset)>,
    retry_at: Duration,
    /// Since when records have been waiting without progress.
    closed_since: Option<Duration>,
    error: Option<ClientError>,
}

#[derive(Debug)]
pub(super) struct Flow {
    buffer_bytes: usize,
    fetch_wait_ms: usize,
    rate: RateLimit,
    schemas: Schemas,
    max_request_bytes: usize,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The topics that were stopped since the last assignment.
    stopped: BTreeMap<Arc<str>, Cause>,
    attempts: u64,
    locating: usize,
    fetching: BTreeMap<NodeId, Fetching>,
    paces: BTreeMap<NodeId, Pace>,
    appending: BTreeMap<NodeId, Vec<(TopicPartition, u64, Chunk)>>,
    last_response: u64,
    /// The responses that chunks may still refer to.
    responses: Vec<Weak<Response>>,
    gate: Gate,
    /// The bytes that were appended since the last summary.
    copied_bytes: u64,
    effects: Vec<Effect>,
}

impl Flow {
    pub(super) fn new(config: &MirrorConfig) -> Self {
        Self {
            buffer_bytes: config.buffer_bytes,
            fetch_wait_ms: config.fetch_wait_ms,
            rate: RateLimit { bytes_per_second: config.bytes_per_second, paid_at: Duration::ZERO },
            schemas: Schemas::Required,
            max_request_bytes: 0,
            partitions: BTreeMap::new(),
            stopped: BTreeMap::new(),
            attempts: 0,
            locating: 0,
            fetching: BTreeMap::new(),
            paces: BTreeMap::new(),
            appending: BTreeMap::new(),
            last_response: 0,
            responses: Vec::new(),
            gate: Gate::default(),
            copied_bytes: 0,
            effects: Vec::new(),
        }
    }

    /// Replaces the topics. A partition continues if it is still the same copy of the same source.
    pub(super) fn assign(&mut self, assignments: &Assignments) {
        let mut earlier = std::mem::take(&mut self.partitions);
        for (name, topic) in &assignments.topics {
            for key in partitions(name, topic.partition_count) {
                let kept = earlier.remove(&key).filter(|one| one.topic.continues_as(topic));
                let mut partition = kept.unwrap_or_else(|| Partition::new(Arc::clone(topic)));
                partition.topic = Arc::clone(topic);
                self.partitions.insert(key, partition);
            }
        }
        self.stopped.clear();
        self.schemas = assignments.schemas;
        self.max_request_bytes = assignments.max_request_bytes;
        // The awaited end may be that of a deleted topic.
        self.gate.awaited = None;
    }

    /// Lets held partitions be copied up to these offsets, and those with positions only once no others are left.
    pub(super) fn raise_limits(&mut self, ends: &Offsets) {
        let mut waiting = ends.keys().filter_map(|key| self.partitions.get(key));
        let has_records = waiting.any(|one| !one.content.has_positions);
        for (key, end) in ends {
            if let Some(partition) = self.partitions.get_mut(key)
                && !(has_records && partition.content.has_positions)
            {
                partition.limit = partition.limit.max(*end);
            }
        }
    }

    /// Removes the offsets that have been reached. Fails if one never will be.
    pub(super) fn remove_reached(&self, ends: &mut Offsets) -> Result<(), Cause> {
        ends.retain(|key, end| !self.partitions.get(key).is_some_and(|one| one.has_reached(*end)));
        match ends.keys().find(|key| !self.partitions.contains_key(*key)) {
            None => Ok(()),
            Some(key) => Err(match self.stopped.get(&key.topic) {
                Some(cause) => format!("topic '{}' is stopped: {cause}", key.topic),
                None => format!("partition {key} is not being copied"),
            }),
        }
    }

    pub(super) fn handle(&mut self, event: Event, now: Now) {
        match event {
            Event::Located(attempt, results) => {
                self.locating -= 1;
                for (key, result) in results {
                    self.update(&key, attempt, result, now, Partition::located);
                }
            }
            Event::Fetched(broker, result) => self.fetched(broker, result, now),
            Event::Appended(broker, results) => self.appended(broker, results, now),
            Event::SchemasEnd(result) => {
                let response = self.gate.requested.take();
                self.gate.error = result.as_ref().err().cloned();
                match result {
                    Ok(end) => self.gate.awaited = response.map(|response| (response, end)),
                    Err(_) => self.gate.retry_at = now.monotonic + SCHEMAS_RETRY,
                }
                if self.schemas == Schemas::Absent && self.lacks_schemas() {
                    self.effects.push(Effect::CompareTopics);
                }
            }
        }
    }

    fn fetched(&mut self, broker: NodeId, result: Result<Fetched, ClientError>, now: Now) {
        let Some(fetch) = self.fetching.remove(&broker) else {
            return;
        };
        self.last_response += 1;
        let pace = self.paces.entry(broker).or_default();
        pace.last_response = self.last_response;
        let (mut results, throttle) = match result {
            Ok(fetched) => (fetched.partitions, fetched.throttle),
            Err(error) => {
                if fetch.expects_records && matches!(error, ClientError::Timeout { .. }) {
                    pace.shrink(fetch.max_bytes);
                }
                // The broker may come back with other data, so all its partitions are verified again.
                let led = |one: &&mut Partition| {
                    one.location().is_some_and(|at| at.source.broker == broker)
                };
                for partition in self.partitions.values_mut().filter(led) {
                    partition.fail(Some(error.clone()), now);
                }
                return;
            }
        };
        let batches = results.values().flatten().filter_map(|data| data.records.as_ref());
        let bytes: usize = batches.map(|bytes| bytes.len()).sum();
        self.rate.charge(bytes, now.monotonic);
        if !throttle.is_zero() {
            pace.throttled_until = Some(now.monotonic + throttle);
        }
        if bytes > 0 {
            pace.grow(now.monotonic);
        } else if results.is_empty() || fetch.expects_records && results.values().all(Result::is_ok)
        {
            pace.shrink(fetch.max_bytes);
        }
        let response = Arc::new(Response {
            number: self.last_response,
            requested_ms: fetch.requested_ms,
            received: now,
            size_bytes: bytes + results.len() * ENTRY_BYTES,
        });
        self.responses.push(Arc::downgrade(&response));
        let max_bytes = self.max_request_bytes.saturating_sub(2 * PARTITION_OVERHEAD);
        for (key, attempt) in fetch.attempts {
            let Some(result) = results.remove(&key) else {
                continue;
            };
            self.update(&key, attempt, result, now, |partition, data| {
                partition.fetched(data, &response, max_bytes)
            });
        }
    }

    fn appended(&mut self, broker: NodeId, mut results: PerPartition<Offset>, now: Now) {
        for (key, attempt, chunk) in self.appending.remove(&broker).unwrap_or_default() {
            let result = results.remove(&key);
            let result = result.unwrap_or_else(|| Err(ClientError::NoLeader(key.clone())));
            let code = result.as_ref().err().and_then(ClientError::code);
            if result.is_ok() {
                self.copied_bytes += chunk.batches.len() as u64;
                if !chunk.skipped.is_empty() {
                    self.effects.push(Effect::Skipped(key.clone(), chunk.skipped.clone()));
                }
            }
            match result {
                Err(_) if code == Some(mirror::WRONG_END) => {
                    self.update(&key, attempt, Ok(()), now, |partition, ()| {
                        partition.fail(None, now);
                        Ok(())
                    })
                }
                Err(error) if code.is_some_and(rejects_batches) => {
                    let cause = format!(
                        "the target rejects the batches from offset {}: {error}",
                        chunk.offsets.start
                    );
                    let remedy = match code {
                        Some(ErrorCode::CorruptMessage | ErrorCode::InvalidRecord) => {
                            remedy::CORRUPT_BATCH
                        }
                        _ => remedy::LARGE_BATCH,
                    };
                    let cause = MirrorStop::new(&cause, remedy).encode();
                    self.update(&key, attempt, Ok(()), now, |_, ()| Err(cause));
                }
                result => self.update(&key, attempt, result, now, |partition, _| {
                    partition.appended(&chunk);
                    Ok(())
                }),
            }
        }
    }

    /// Applies a request's result, unless the partition has started again since.
    fn update<T>(
        &mut self,
        key: &TopicPartition,
        attempt: u64,
        result: Result<T, ClientError>,
        now: Now,
        apply: impl FnOnce(&mut Partition, T) -> Result<(), Cause>,
    ) {
        let Some(partition) = self.partitions.get_mut(key).filter(|one| one.attempt == attempt)
        else {
            return;
        };
        match result.map(|value| apply(partition, value)) {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => {
                let cause = format!("partition {}: {cause}", key.partition);
                self.partitions.retain(|other, _| other.topic != key.topic);
                self.stopped.insert(Arc::clone(&key.topic), cause.clone());
                self.effects.push(Effect::Stop(Arc::clone(&key.topic), cause));
            }
            Err(error) => {
                let earlier =
                    partition.failure.as_ref().and_then(|failure| failure.error.as_ref()?.code());
                if error.code() != earlier && error.code().is_some_and(concerns_topic) {
                    self.effects.push(Effect::CompareTopics);
                }
                partition.fail(Some(error), now);
            }
        }
    }

    /// Returns everything that should be done now.
    pub(super) fn poll(&mut self, now: Now) -> Vec<Effect> {
        self.start_locating(now);
        self.move_gate(now);
        self.start_appends();
        self.start_fetches(now);
        std::mem::take(&mut self.effects)
    }

    fn move_gate(&mut self, now: Now) {
        let passed = self.gate.passed;
        if self.schemas == Schemas::Ignored || is_planted(Bug::RecordsBeforeSchemas) {
            self.gate.passed = self.last_response;
        } else if let Some((response, _)) = self.gate.awaited
            && !self.lacks_schemas()
        {
            self.gate.passed = passed.max(response);
            self.gate.awaited = None;
        }
        let is_closed = self
            .partitions
            .iter()
            .any(|(key, one)| one.queued.is_some() && !self.may_append(key, one));
        let gate = &mut self.gate;
        let since = gate.closed_since.filter(|_| gate.passed == passed);
        gate.closed_since = is_closed.then(|| since.unwrap_or(now.monotonic));
        if is_closed
            && gate.requested.is_none()
            && gate.awaited.is_none()
            && gate.retry_at <= now.monotonic
        {
            gate.requested = Some(self.last_response);
            self.effects.push(Effect::FindSchemasEnd(self.schemas));
        }
    }

    fn lacks_schemas(&self) -> bool {
        self.gate.awaited.is_some_and(|(_, end)| {
            let schemas = self.partitions.get(&TopicPartition::new(SCHEMAS, 0));
            end > 0 && !schemas.is_some_and(|schemas| schemas.has_reached(end))
        })
    }

    fn may_append(&self, key: &TopicPartition, partition: &Partition) -> bool {
        let chunk = partition.queued.as_ref();
        chunk.is_some_and(|chunk| {
            chunk.response.number <= self.gate.passed
                || chunk.offsets.is_empty()
                || &*key.topic == SCHEMAS
        })
    }

    fn start_locating(&mut self, now: Now) {
        while self.locating < MAX_SEARCHES {
            let attempt = self.attempts + 1;
            let due = self.partitions.iter_mut().filter_map(|(key, one)| match one.phase {
                Phase::Waiting(until) if until <= now.monotonic => Some((until, key, one)),
                _ => None,
            });
            let mut due: Vec<_> = due.collect();
            // Those that have waited longest come first, so that failing partitions cannot keep the others out.
            due.sort_by_key(|(until, ..)| *until);
            let mut unlocated = Unlocated::new();
            for (_, key, partition) in due.into_iter().take(PARTITIONS_PER_SEARCH) {
                partition.phase = Phase::Locating;
                partition.attempt = attempt;
                unlocated.insert(key.clone(), Arc::clone(&partition.topic));
            }
            if unlocated.is_empty() {
                return;
            }
            self.attempts = attempt;
            self.locating += 1;
            self.effects.push(Effect::Locate(attempt, unlocated));
        }
    }

    fn start_appends(&mut self) {
        let mut ready = BTreeMap::<NodeId, Vec<_>>::new();
        for (key, partition) in &self.partitions {
            if let Some(location) = partition.location()
                && self.may_append(key, partition)
                && !self.appending.contains_key(&location.target)
            {
                ready.entry(location.target).or_default().push((partition.served, key.clone()));
            }
        }
        for (broker, mut keys) in ready {
            keys.sort();
            let (mut sent, mut size) = (Vec::new(), PARTITION_OVERHEAD);
            for (_, key) in keys {
                let Some(partition) = self.partitions.get_mut(&key) else {
                    continue;
                };
                let taken = partition.queued.take_if(|chunk| {
                    size += chunk.batches.len() + PARTITION_OVERHEAD;
                    sent.is_empty() || size <= self.max_request_bytes
                });
                sent.extend(taken.map(|chunk| (key, partition.attempt, chunk)));
            }
            let appends = sent.iter().map(|(key, _, chunk)| Append {
                partition: key.clone(),
                tag: chunk.tag.clone(),
                batches: chunk.batches.clone(),
            });
            self.effects.push(Effect::Append(broker, appends.collect()));
            self.appending.insert(broker, sent);
        }
    }

    /// The bytes of the responses in memory, and those that the fetches in flight may return.
    fn used_bytes(&self) -> usize {
        let held =
            self.responses.iter().filter_map(Weak::upgrade).map(|response| response.size_bytes);
        held.chain(self.fetching.values().map(|fetch| fetch.max_bytes)).sum()
    }

    fn start_fetches(&mut self, now: Now) {
        self.responses.retain(|response| response.strong_count() > 0);
        if now.monotonic < self.rate.paid_at {
            return;
        }
        let (mut brokers, mut lanes) = (BTreeSet::new(), BTreeMap::<NodeId, Lane<'_>>::new());
        for (key, partition) in &self.partitions {
            let Some(broker) = partition.location().map(|location| location.source.broker) else {
                continue;
            };
            brokers.insert(broker);
            if self.fetching.contains_key(&broker) {
                continue;
            }
            let lane = lanes.entry(broker).or_default();
            if let Some(chunk) = &partition.queued {
                lane.lingers |= now.monotonic < chunk.response.received.monotonic + LINGER;
            } else if partition.fetch_offset().is_some() {
                lane.ready.push((key, partition));
            }
        }
        // Each broker can have one response being appended while it sends the next.
        let budget = self.buffer_bytes.min(self.rate.bytes_per_second.unwrap_or(usize::MAX));
        let share = (budget / (2 * brokers.len().max(1))).min(MAX_FETCH_BYTES);
        let mut lanes = Vec::from_iter(lanes);
        lanes.sort_by_key(|(broker, _)| self.paces.get(broker).map(|pace| pace.last_response));
        let (mut used, lacks_schemas) = (self.used_bytes(), self.lacks_schemas());
        for (broker, mut lane) in lanes {
            let pace = self.paces.get(&broker).copied().unwrap_or_default();
            let max_bytes = share.min(pace.max_bytes.unwrap_or(share));
            if lane.lingers || used + max_bytes > self.buffer_bytes {
                // The records that fill the buffer wait for the schemas, so those must not wait for room.
                lane.ready.retain(|(key, _)| lacks_schemas && &*key.topic == SCHEMAS);
            }
            if lane.ready.is_empty() || pace.throttled_until > Some(now.monotonic) {
                continue;
            }
            used += max_bytes;
            let expects_records = lane.ready.iter().any(|(_, one)| one.has_unfetched());
            let read_wait_ms = expects_records.then_some(self.fetch_wait_ms);
            let fetching = Fetching {
                attempts: lane
                    .ready
                    .iter()
                    .map(|(key, one)| ((*key).clone(), one.attempt))
                    .collect(),
                max_bytes,
                requested_ms: now.ms,
                expects_records,
            };
            self.fetching.insert(broker, fetching);
            self.effects.push(Effect::Fetch(
                broker,
                lane.into_fetch(max_bytes, lacks_schemas, read_wait_ms),
            ));
        }
    }

    /// Sums up the partitions, and the bytes that were copied since the last call.
    pub(super) fn summarize(&mut self, now: Now) -> Summary {
        let mut summary = Summary {
            partitions: self.partitions.len() as u64,
            copied_bytes: std::mem::take(&mut self.copied_bytes),
            problems: self.schemas_problem(now).into_iter().collect(),
            ..Summary::default()
        };
        for partition in self.partitions.values_mut() {
            partition.watch_lag(now);
        }
        let sizes: Vec<_> =
            self.partitions.values().filter_map(|one| one.bytes_per_offset).collect();
        let usual_size =
            (!sizes.is_empty()).then(|| sizes.iter().sum::<f64>() / sizes.len() as f64);
        let mut remaining = 0.0;
        for (key, partition) in &self.partitions {
            summary.lag += partition.lag();
            remaining +=
                partition.lag() as f64 * partition.bytes_per_offset.or(usual_size).unwrap_or(0.0);
            let complete = summary.complete_ms.entry(Arc::clone(&key.topic)).or_insert(i64::MAX);
            *complete = partition.complete_ms().min(*complete);
            if partition.is_in_first_copy() && summary.first_copy.last() != Some(&key.topic) {
                summary.first_copy.push(Arc::clone(&key.topic));
            }
            if partition.is_resumed != Some(false) {
                summary.resumed.insert(Arc::clone(&key.topic));
            }
            if partition.content.has_positions {
                summary.position_topics.insert(key.topic.to_string());
            }
            let last_topic = summary.problems.last().and_then(|last| last.topic.as_deref());
            if last_topic != Some(&*key.topic) {
                summary.problems.extend(self.partition_problem(key, partition, now));
            }
        }
        summary.remaining_bytes =
            (usual_size.is_some() || summary.lag == 0).then_some(remaining as u64);
        summary
    }

    fn partition_problem(
        &self,
        key: &TopicPartition,
        partition: &Partition,
        now: Now,
    ) -> Option<MirrorProblem> {
        if let Some(failure) = &partition.failure
            && let Some(error) = &failure.error
            && now.monotonic >= failure.since + REPORT_AFTER
        {
            return Some(request_problem(Some(&key.topic), "copy records", error));
        }
        let (offset, since) = partition.lags_at?;
        let waited = now.monotonic.saturating_sub(since);
        if waited < STALLED_AFTER || self.schemas_problem(now).is_some() {
            return None;
        }
        let location = partition.location();
        let pace = location.and_then(|at| self.paces.get(&at.source.broker));
        let pace = pace.copied().unwrap_or_default();
        let recently = Some(now.monotonic.saturating_sub(STALLED_AFTER));
        let (reason, remedy) = if location.is_none_or(|at| at.end > offset) {
            ("its requests do not finish", "check both clusters and the network")
        } else if pace.throttled_until > recently {
            ("the source throttles the copier", "raise the copier's quota at the source, or wait")
        } else if self.rate.paid_at > now.monotonic {
            ("the copier is at its rate limit", "raise max.bytes.per.second, or wait")
        } else if pace.served_at > recently {
            (
                "the source returns only other partitions' records",
                "wait for those to catch up; if they have, check that a consumer can read this offset",
            )
        } else {
            (
                "the source returns no records",
                "check that a consumer can read this offset; for tiered storage, raise the mirror's fetch.max.wait.ms",
            )
        };
        let seconds = waited.as_secs();
        let cause = format!(
            "{key} has lag, and has made no progress at offset {offset} for {seconds} s: {reason}"
        );
        Some(problem(Some(&key.topic), cause, remedy))
    }

    fn schemas_problem(&self, now: Now) -> Option<MirrorProblem> {
        self.gate.closed_since.filter(|since| now.monotonic >= *since + REPORT_AFTER)?;
        let cause = match &self.gate.error {
            Some(error) => {
                format!("all records wait, because the end of {SCHEMAS} is unknown: {error}")
            }
            None => format!("all records wait for schemas that the copy of {SCHEMAS} lacks"),
        };
        let remedy = "solve the problem of that topic, or add it to topics.exclude and move the schemas another way";
        Some(problem(Some(SCHEMAS), cause, remedy))
    }
}

fn rejects_batches(code: ErrorCode) -> bool {
    use ErrorCode::{CorruptMessage, InvalidRecord, MessageTooLarge, RecordListTooLarge};
    matches!(code, CorruptMessage | InvalidRecord | MessageTooLarge | RecordListTooLarge)
}

fn concerns_topic(code: ErrorCode) -> bool {
    use ErrorCode::{InconsistentTopicId, UnknownTopicId, UnknownTopicOrPartition};
    code == mirror::WRONG_STATE
        || matches!(code, InconsistentTopicId | UnknownTopicId | UnknownTopicOrPartition)
}

/// The partitions of one source broker that can be fetched.
#[derive(Default)]
struct Lane<'a> {
    ready: Vec<(&'a TopicPartition, &'a Partition)>,
    lingers: bool,
}

impl Lane<'_> {
    /// `read_wait_ms` is given if records exist. A broker then waits only for its remote storage.
    fn into_fetch(
        mut self,
        max_bytes: usize,
        lacks_schemas: bool,
        read_wait_ms: Option<usize>,
    ) -> Fetch {
        // A broker fills its response in this order, so the partition that was served last must come last.
        self.ready
            .sort_by_key(|(key, one)| (!(lacks_schemas && &*key.topic == SCHEMAS), one.served));
        let is_urgent = lacks_schemas || self.ready.iter().any(|(_, one)| one.is_urgent());
        let min_bytes = if is_urgent || read_wait_ms.is_some() {
            1
        } else {
            MIN_FETCH_BYTES.min(max_bytes / 2)
        };
        // Every request lists all partitions, so the more there are, the rarer an idle mirror's requests.
        let max_wait_ms = read_wait_ms.unwrap_or((100 + self.ready.len() / 5).min(1000));
        let partitions = self.ready.iter().filter_map(|(key, one)| {
            Some(((*key).clone(), one.location()?.source, one.fetch_offset()?))
        });
        let int = |value: usize| i32::try_from(value).unwrap_or(i32::MAX);
        Fetch {
            partitions: partitions.collect(),
            min_bytes: int(min_bytes),
            max_bytes: int(max_bytes),
            max_wait_ms: int(max_wait_ms),
        }
    }
}
