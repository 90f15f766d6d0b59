//! Which partitions go into which request, within the byte budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use odeon_model::{NodeId, TopicPartition};

use super::{Effect, Fetching, Flow, PARTITION_OVERHEAD};
use crate::SCHEMAS;
use crate::copier::Now;
use crate::copier::locate::Wanted;
use crate::copier::partition::{Partition, Phase};
use crate::endpoint::Fetch;
use crate::target::Append;

/// Several searches run concurrently, so that one that waits for a dead broker does not block the others.
const MAX_SEARCHES: usize = 4;
const PARTITIONS_PER_SEARCH: usize = 1000;
const MAX_FETCH_BYTES: usize = 8 * 1024 * 1024;
/// A source collects this much before it responds, so that a trickle of records costs few requests.
const MIN_FETCH_BYTES: usize = 64 * 1024;
/// How long a broker's next fetch waits for a queued chunk to leave. A fetch without that partition could keep it
/// waiting for the idle ones.
const LINGER: Duration = Duration::from_millis(100);

/// The partitions of one source broker that can be fetched.
#[derive(Default)]
struct Lane<'a> {
    ready: Vec<(&'a TopicPartition, &'a Partition)>,
    lingers: bool,
}

impl Flow {
    pub(super) fn start_locating(&mut self, now: Now) {
        while self.locating < MAX_SEARCHES {
            let attempt = self.attempts + 1;
            let due = self.partitions.iter_mut().filter_map(|(key, one)| match one.phase {
                Phase::Waiting(until) if until <= now.monotonic => Some((until, key, one)),
                _ => None,
            });
            let mut due: Vec<_> = due.collect();
            // Those that have waited longest come first, so that failing partitions cannot keep the others out.
            due.sort_by_key(|(until, ..)| *until);
            let mut wanted = Wanted::new();
            for (_, key, partition) in due.into_iter().take(PARTITIONS_PER_SEARCH) {
                partition.phase = Phase::Locating;
                partition.attempt = attempt;
                wanted.insert(key.clone(), Arc::clone(&partition.topic));
            }
            if wanted.is_empty() {
                return;
            }
            self.attempts = attempt;
            self.locating += 1;
            self.effects.push(Effect::Locate(attempt, wanted));
        }
    }

    pub(super) fn start_appends(&mut self) {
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
    pub(super) fn used_bytes(&self) -> usize {
        let held =
            self.responses.iter().filter_map(Weak::upgrade).map(|response| response.size_bytes);
        held.chain(self.fetching.values().map(|fetch| fetch.max_bytes)).sum()
    }

    pub(super) fn start_fetches(&mut self, now: Now) {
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
