//! The state of a share session with one broker: its partitions, locks and unsent acknowledgements. Does no I/O.
//!
//! - At most one request is in flight, and the first one is a fetch without acknowledgements.
//! - A broker fails all of a partition's acknowledgements if one is invalid, so an expired lock is never acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_model::{Offset, TopicPartition};

use super::{Outcome, PartitionKey};

/// The acknowledgement type of an offset without a record.
pub(super) const GAP: i8 = 0;
/// The acknowledgement type that restarts a lock (KIP-1222).
pub(super) const RENEW: i8 = 4;
/// Not a type of the protocol: a release with the tagged field that asks Odeon not to count the delivery.
pub(super) const GIVE_BACK: i8 = -1;
/// The session epoch that closes a session.
pub(super) const FINAL_EPOCH: i32 = -1;

pub(super) type Partitions = BTreeMap<PartitionKey, TopicPartition>;
pub(super) type Acks = BTreeMap<PartitionKey, Vec<AckRange>>;

/// Consecutive offsets with the same acknowledgement type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AckRange {
    pub(super) first: Offset,
    pub(super) last: Offset,
    pub(super) kind: i8,
}

/// A ShareFetch request, or a ShareAcknowledge request if `max_records` is 0.
#[derive(Debug, Default)]
pub(super) struct Request {
    /// Unique among the consumer's requests.
    pub(super) number: u64,
    pub(super) sent_at: Duration,
    pub(super) epoch: i32,
    pub(super) acks: Acks,
    /// The partitions whose acknowledgements include some from the application.
    pub(super) awaited: BTreeSet<PartitionKey>,
    pub(super) max_records: usize,
    pub(super) max_wait: Duration,
    pub(super) partitions: Partitions,
    pub(super) added: Vec<PartitionKey>,
    pub(super) forgotten: Vec<PartitionKey>,
}

impl Request {
    pub(super) fn renews(&self) -> bool {
        self.acks.values().flatten().any(|range| range.kind == RENEW)
    }
}

/// The lock of an acquired record.
#[derive(Debug)]
pub(super) struct Lock {
    pub(super) request: u64,
    pub(super) acquired_at: Duration,
    pub(super) renew_at: Duration,
    pub(super) expires_at: Duration,
    /// When the application received the record.
    pub(super) taken_at: Option<Duration>,
    pub(super) outcome: Option<Outcome>,
    /// Whether the outcome is a release that should not count as a delivery.
    pub(super) is_given_back: bool,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    /// The epoch of the next request.
    pub(super) epoch: i32,
    /// The partitions to fetch.
    pub(super) assigned: Partitions,
    /// The partitions in the broker's copy of the session.
    registered: BTreeSet<PartitionKey>,
    pub(super) locks: BTreeMap<(PartitionKey, Offset), Lock>,
    pub(super) lock_duration: Duration,
    /// Unsent acknowledgements of offsets that the application never sees.
    pub(super) skipped: Acks,
    pub(super) in_flight: Option<InFlight>,
    /// Whether the last fetch acquired anything.
    pub(super) has_backlog: bool,
    /// The number of the last fetch.
    pub(super) last_fetch: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct InFlight {
    pub(super) sent_at: Duration,
    pub(super) max_records: usize,
    pub(super) is_awaited: bool,
}

impl Session {
    /// The session that replaces this one after it was closed.
    pub(super) fn successor(self) -> Self {
        Self { assigned: self.assigned, ..Self::default() }
    }

    /// Forgets the locks for which `is_lost` holds. Returns the offset of one that had an unsent outcome.
    pub(super) fn drop_locks(
        &mut self,
        is_lost: impl Fn(PartitionKey, &Lock) -> bool,
    ) -> Option<Offset> {
        let mut unsent = None;
        self.locks.retain(|&(partition, offset), lock| {
            let is_lost = is_lost(partition, lock);
            if is_lost && lock.outcome.is_some() {
                unsent = Some(offset);
            }
            !is_lost
        });
        unsent
    }

    /// Starts a request with the renewals of the locks that are due and `is_in_use`, or else with the unsent outcomes.
    /// They are never mixed, because a group may forbid renewals.
    pub(super) fn acknowledgements(
        &mut self,
        now: Duration,
        is_in_use: impl Fn(&Lock) -> bool,
    ) -> Request {
        let is_due = |lock: &Lock, at: Duration| {
            lock.outcome.is_none() && lock.renew_at <= at && is_in_use(lock)
        };
        let renews = self.locks.values().any(|lock| is_due(lock, now));
        // Locks that are due soon share the request.
        let soon = now + self.lock_duration / 4;
        let mut acks = if renews { Acks::new() } else { std::mem::take(&mut self.skipped) };
        let mut awaited = BTreeSet::new();
        self.locks.retain(|&(partition, offset), lock| {
            let kind = match lock.outcome {
                Some(outcome) if !renews => {
                    awaited.insert(partition);
                    if lock.is_given_back { GIVE_BACK } else { outcome as i8 }
                }
                None if renews && is_due(lock, soon) => {
                    // A failed renewal is not repeated: it would fail other renewals again.
                    lock.renew_at = Duration::MAX;
                    RENEW
                }
                _ => return true,
            };
            let ranges = acks.entry(partition).or_default();
            match ranges.last_mut() {
                Some(range) if range.kind == kind && range.last == offset - 1 => {
                    range.last = offset
                }
                _ => ranges.push(AckRange { first: offset, last: offset, kind }),
            }
            kind == RENEW
        });
        for ranges in acks.values_mut() {
            ranges.sort_by_key(|range| range.first);
        }
        Request { sent_at: now, epoch: self.epoch, acks, awaited, ..Default::default() }
    }

    /// Makes `request` a fetch, if it can be one. A fetch cannot renew, and it reads each partition that it names.
    pub(super) fn add_fetch(&mut self, request: &mut Request, max_records: usize) {
        let is_assigned = request.acks.keys().all(|key| self.assigned.contains_key(key));
        if max_records == 0 || self.assigned.is_empty() || !is_assigned || request.renews() {
            return;
        }
        let assigned: BTreeSet<_> = self.assigned.keys().copied().collect();
        request.max_records = max_records;
        request.partitions = self.assigned.clone();
        request.added = assigned.difference(&self.registered).copied().collect();
        request.forgotten = self.registered.difference(&assigned).copied().collect();
        self.registered = assigned;
        self.last_fetch = request.number;
    }

    /// Gives back the records without an outcome.
    pub(super) fn give_back_all(&mut self) {
        for lock in self.locks.values_mut().filter(|lock| lock.outcome.is_none()) {
            lock.outcome = Some(Outcome::Release);
            lock.is_given_back = true;
        }
    }

    /// Releases the records that closing the session would leave locked, because it no longer has their partitions.
    pub(super) fn release_forgotten(&mut self) {
        for (&(partition, offset), lock) in &self.locks {
            if lock.outcome.is_none() && !self.registered.contains(&partition) {
                let range = AckRange { first: offset, last: offset, kind: Outcome::Release as i8 };
                self.skipped.entry(partition).or_default().push(range);
            }
        }
    }

    /// Restarts the locks that a confirmed request renewed.
    pub(super) fn renewed(&mut self, partition: PartitionKey, request: &Request, now: Duration) {
        let ranges = request.acks.get(&partition).into_iter().flatten();
        for range in ranges.filter(|range| range.kind == RENEW) {
            for (_, lock) in
                self.locks.range_mut((partition, range.first)..=(partition, range.last))
            {
                lock.renew_at = request.sent_at + self.lock_duration / 2;
                lock.expires_at = now + self.lock_duration;
            }
        }
    }
}
