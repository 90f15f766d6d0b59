//! The failure policy of every sink: what its next call gets, when it commits, and what follows a failure. It does no
//! I/O, and outlasts the task's restarts.
//!
//! - A failed call is repeated with half of its records, and then calls are committed one by one while they grow again.
//! - A rejected batch is bisected without a delay. Only a record that is rejected alone is a bad record.
//! - A function is called again. Any other sink may have lost a buffer, so it is opened again at its last commit.
//! - A partition that cannot be written is paused at its first unwritten record, and the others continue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use odeon_client::{ConsumedRecord, RetryHint, TopicPartition};
use odeon_connect_data::Misfit;
use odeon_kernel::Backoff;

use super::state::{FIRST_BACKOFF, Retries};
use crate::api::Offsets;
use crate::failure::{Cause, Failure};

#[cfg(test)]
mod tests;

/// The size of the first batch: the default of Kafka's `max.poll.records`.
const FIRST_RECORDS: usize = 500;
/// Retries that take longer in total pause the partition, whose records are then fetched again.
const MAX_WAIT: Duration = Duration::from_millis(500);
const SET_ASIDE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
/// A sink with a paused partition that commits nothing for this long has nothing left to write.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// With this many bad records, which only a sink that does not commit reaches, a rejection is an ordinary failure.
const MAX_BAD: usize = 100_000;
/// Up to this many outlast their commit, because a sink that stores its offsets may resume before it.
const KEPT_BAD: usize = 1_000;

/// The next `put`, which has the first `count` pending records.
pub(super) struct Batch {
    pub(super) count: usize,
    /// Whether a call has failed with these records. A commit must precede and follow the `put`.
    pub(super) is_suspect: bool,
    /// A record that does not fit this type should be delivered alone.
    pub(super) misfit: Option<Misfit>,
    /// Why the only record is bad. The sink does not get it.
    pub(super) rejection: Option<String>,
}

/// What follows a failed `put`, unless it ends the run.
pub(super) enum Retry {
    Wait(Duration),
    Pause(Duration, Failure),
}

/// The records of a partition's last failed `put`.
struct Suspects {
    offsets: Range<i64>,
    failure: Failure,
    failures: u32,
    since: Duration,
}

struct Blocked {
    /// The first record that is not written.
    offset: i64,
    failure: Failure,
    /// False for a function's failed call, which is retried even if it blocks every topic.
    is_set_aside: bool,
    backoff: Backoff,
    stalls_at: Duration,
    /// `None` during a retry.
    paused_until: Option<Duration>,
}

pub(super) struct Policy {
    retries: Retries,
    is_function: bool,
    /// How long a call may take before the task fails or loses its partitions.
    pub(super) timeout: Duration,
    /// The records that the sink has received since its last flush.
    pub(super) unflushed: usize,
    /// The most records that a `put` and a `flush` can handle in time.
    put_limit: usize,
    flush_limit: usize,
    /// The most records between two flushes, as failures have limited it.
    window: usize,
    /// Whether the last failure was a `RetryAfter`. Small batches waste a quota of requests, so they grow faster.
    is_throttled: bool,
    /// The end of that delay, which applies to all partitions.
    held_until: Option<Duration>,
    /// The failures that have ended a run since a flush last made progress.
    pub(super) failures: u32,
    /// The offsets that the last flush returned.
    safe: Offsets,
    /// Whether that flush left records in the sink's buffer, any of which may cause a `Reject`.
    holds_records: bool,
    suspects: BTreeMap<TopicPartition, Suspects>,
    bad: BTreeMap<(TopicPartition, i64, u32), String>,
    blocked: BTreeMap<TopicPartition, Blocked>,
}

impl Policy {
    pub(super) fn new(retries: Retries) -> Self {
        Self {
            retries,
            is_function: false,
            timeout: Duration::MAX,
            unflushed: 0,
            put_limit: FIRST_RECORDS,
            flush_limit: usize::MAX,
            window: usize::MAX,
            is_throttled: false,
            held_until: None,
            failures: 0,
            safe: Offsets::new(),
            holds_records: false,
            suspects: BTreeMap::new(),
            bad: BTreeMap::new(),
            blocked: BTreeMap::new(),
        }
    }

    /// The sink has opened at its last commit.
    pub(super) fn opened(&mut self, is_function: bool, timeout: Duration) {
        (self.is_function, self.timeout, self.unflushed) = (is_function, timeout, 0);
        self.holds_records = false;
        self.blocked.clear();
    }

    /// Whether to keep a copy of each batch for its retry. A sink that has never failed does not pay for that.
    pub(super) fn keeps_batches(&self) -> bool {
        self.is_function && self.window < usize::MAX
    }

    pub(super) fn records_until_flush(&self) -> usize {
        self.window.min(self.flush_limit).saturating_sub(self.unflushed)
    }

    /// `pending` has at least one record, and all are from one partition.
    pub(super) fn next_batch(&mut self, pending: &[ConsumedRecord]) -> Batch {
        let count = self.records_until_flush().clamp(1, self.put_limit.min(pending.len()));
        let mut batch = Batch { count, is_suspect: false, misfit: None, rejection: None };
        let before = |offset| pending.partition_point(|record| record.offset < offset);
        if let Some(Suspects { offsets, failure, .. }) = self.suspects.get(&pending[0].partition) {
            if offsets.contains(&pending[0].offset) {
                batch.count = count.min(before(offsets.end).div_ceil(2));
                (batch.is_suspect, batch.misfit) = (true, failure.misfit);
            } else if pending[0].offset < offsets.start {
                batch.count = count.min(before(offsets.start));
            }
        }
        let searched = &pending[..if self.bad.is_empty() { 0 } else { batch.count }];
        if let Some(index) = searched.iter().position(|record| self.bad.contains_key(&id(record))) {
            batch.count = index.max(1);
            batch.rejection = match self.is_function {
                // If the partition is set aside, its retry calls the function again.
                true => self.bad.remove(&id(&pending[0])),
                false => self.bad.get(&id(&pending[0])).cloned(),
            };
        }
        batch
    }

    /// Notes the duration of a `put`.
    pub(super) fn timed(&mut self, records: usize, elapsed: Duration, is_ok: bool) {
        self.put_limit = self.resized(self.put_limit, records, elapsed, is_ok);
    }

    /// A call should take a tenth of its timeout. Only one that exceeded it or failed late shrinks the limit, because
    /// smaller batches do not help a sink whose time is mostly a fixed latency.
    fn resized(&self, limit: usize, records: usize, elapsed: Duration, is_ok: bool) -> usize {
        let fitting = (records as f64 * (self.timeout / 10).div_duration_f64(elapsed)) as usize;
        if records > 0 && elapsed > self.timeout / if is_ok { 1 } else { 2 } {
            fitting.max(1)
        } else if is_ok && elapsed < self.timeout * 2 / 5 {
            limit.max(fitting.clamp((records * 2).min(FIRST_RECORDS), records * 4))
        } else {
            limit
        }
    }

    pub(super) fn delivered(&mut self, partition: &TopicPartition, next: i64, records: usize) {
        self.unflushed += records;
        if let Some(Suspects { offsets, failure, .. }) = self.suspects.get(partition)
            && next > if failure.is_rejection() { offsets.end - 1 } else { offsets.start }
        {
            self.suspects.remove(partition);
        }
    }

    /// A `put` of `count` records has failed, from `first` to the offset before `end`. An error ends the run.
    pub(super) fn put_failed(
        &mut self,
        first: &ConsumedRecord,
        (count, mut end): (usize, i64),
        mut failure: Failure,
        now: Duration,
    ) -> Result<Retry, Failure> {
        if !matches!(failure.cause, Cause::Connector | Cause::Timeout | Cause::Crash) {
            return Err(failure);
        }
        let known = self.suspects.remove(&first.partition);
        let known = known.filter(|known| known.offsets.contains(&first.offset));
        // Once for each series, or a short outage would leave batches of one record.
        if known.is_none() {
            self.shrink(count, &failure);
        }
        let is_in_batch = failure.misfit.is_some() || !self.holds_records;
        let is_search = failure.is_rejection() && is_in_batch && self.bad.len() < MAX_BAD;
        if is_search && count == 1 && (self.is_function || self.unflushed == 0) {
            self.bad.insert(id(first), failure.message.clone());
            // The type also shows the bad records among the other suspects.
            end = failure.misfit.and(known.as_ref()).map_or(end, |known| known.offsets.end);
        }
        let (earlier, since) = (known.filter(|known| known.failures > 0))
            .map_or((0, now), |known| (known.failures, known.since));
        let failures = if is_search { 0 } else { earlier.saturating_add(1) };
        let offsets = first.offset..end;
        let suspects = Suspects { offsets, failure: failure.clone(), failures, since };
        self.suspects.insert(first.partition.clone(), suspects);
        match (is_search, self.is_function && failure.cause == Cause::Connector) {
            (true, true) => return Ok(Retry::Wait(Duration::ZERO)),
            (true, false) => return Err(Failure { cause: Cause::Search, ..failure }),
            (false, false) => return Err(self.with_backoff(failure, failures)),
            (false, true) => self.retries.limit(&mut failure, now - since),
        }
        let delay = failure.delay().unwrap_or_else(|| self.retries.backoff.delay(failures));
        match delay.max(FIRST_BACKOFF) {
            _ if failure.cause == Cause::Fatal => Err(failure),
            delay if now + delay <= since + MAX_WAIT => Ok(Retry::Wait(delay)),
            delay => Ok(Retry::Pause(delay, failure)),
        }
    }

    /// Takes the result of a flush of `delivered`, and returns it with the delay of a failure's restart.
    pub(super) fn flushed(
        &mut self,
        result: Result<Offsets, Failure>,
        delivered: &Offsets,
        elapsed: Duration,
    ) -> Result<Offsets, Failure> {
        let records = self.unflushed;
        self.flush_limit = self.resized(self.flush_limit, records, elapsed, result.is_ok());
        match result {
            Ok(ref safe) => {
                let growth = if self.is_throttled { records * 2 } else { records.div_ceil(4) };
                self.window = self.window.max(records + growth);
                let last = std::mem::replace(&mut self.safe, safe.clone());
                let has_advanced = last.iter().any(|(at, offset)| safe.get(at) > Some(offset));
                self.holds_records = safe != delivered;
                if has_advanced || records > 0 && !self.holds_records {
                    self.failures = 0;
                }
            }
            Err(failure) if records > 0 && failure.cause != Cause::Infrastructure => {
                self.shrink(records, &failure);
                return Err(self.with_backoff(failure, 0));
            }
            _ => {}
        }
        result
    }

    fn shrink(&mut self, records: usize, failure: &Failure) {
        (self.window, self.is_throttled) = (records.div_ceil(2), failure.delay().is_some());
    }

    fn with_backoff(&mut self, failure: Failure, partition_failures: u32) -> Failure {
        self.failures = self.failures.saturating_add(1);
        let backoff = self.retries.backoff.delay(self.failures.max(partition_failures));
        Failure { hint: Some(RetryHint::After(failure.delay().unwrap_or(backoff))), ..failure }
    }

    /// Pauses a partition for the delay of a [`Retry`], or else sets it aside. Returns whether it was not blocked.
    pub(super) fn pause(
        &mut self,
        (partition, offset): (&TopicPartition, i64),
        failure: Failure,
        delay: Option<Duration>,
        now: Duration,
    ) -> bool {
        let is_set_aside = delay.is_none();
        self.held_until = self.held_until.max(failure.delay().map(|delay| now + delay));
        // Otherwise the function has failed several times already.
        let is_early = is_set_aside || failure.delay().is_some();
        let new = (SET_ASIDE_BACKOFF, if is_early { now + STALLED_AFTER } else { now });
        let (mut backoff, stalls_at) =
            self.blocked.get(partition).map_or(new, |known| (known.backoff, known.stalls_at));
        let paused_until = Some(now + delay.unwrap_or_else(|| backoff.next_delay()));
        let blocked = Blocked { offset, failure, is_set_aside, backoff, stalls_at, paused_until };
        self.blocked.insert(partition.clone(), blocked).is_none()
    }

    /// The offset at which a partition waits for its retry, or `i64::MAX`. Nothing from there on may be committed.
    pub(super) fn paused_at(&self, partition: &TopicPartition) -> i64 {
        let paused = self.blocked.get(partition).filter(|blocked| blocked.paused_until.is_some());
        paused.map_or(i64::MAX, |blocked| blocked.offset)
    }

    pub(super) fn is_paused(&self, partition: &TopicPartition) -> bool {
        self.held_until.is_some() || self.paused_at(partition) < i64::MAX
    }

    /// Ends the pauses that are over, and returns when the next one ends.
    pub(super) fn wake(&mut self, now: Duration) -> Option<Duration> {
        let pauses = self.blocked.values_mut().map(|blocked| &mut blocked.paused_until);
        let remaining = pauses.chain([&mut self.held_until]).filter_map(|until| {
            until.take_if(|until| *until <= now);
            *until
        });
        remaining.min()
    }

    /// A commit has advanced the group's offsets. It ends the problems that a retry has passed.
    pub(super) fn committed(&mut self, offsets: &Offsets, now: Duration) {
        self.blocked.retain(|partition, blocked| {
            blocked.stalls_at = now + STALLED_AFTER;
            blocked.paused_until.is_some() || offsets.get(partition) <= Some(&blocked.offset)
        });
        if self.bad.len() > KEPT_BAD {
            self.bad.retain(|(partition, offset, _), _| offsets.get(partition) <= Some(offset));
        }
    }

    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.blocked.remove(partition);
        self.suspects.remove(partition);
    }

    /// Fails if every assigned topic is set aside, preferably with an error that may pass. Otherwise it returns the
    /// error of a blocked partition if the others have been idle for too long.
    pub(super) fn check(
        &self,
        assigned: &[TopicPartition],
        now: Duration,
    ) -> Result<Option<String>, Failure> {
        let aside = self.blocked.iter().filter(|(_, blocked)| blocked.is_set_aside);
        let topics = BTreeSet::from_iter(aside.clone().map(|(partition, _)| &partition.topic));
        if assigned.iter().all(|partition| topics.contains(&partition.topic))
            && let Some((_, first)) = aside.min_by_key(|(_, at)| at.failure.cause == Cause::Fatal)
        {
            return Err(first.failure.clone());
        }
        let stalled = self.blocked.values().find(|blocked| now >= blocked.stalls_at);
        Ok(stalled.map(|blocked| blocked.failure.message.clone()))
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.blocked.iter().map(|(partition, Blocked { offset, failure, .. })| {
            format!("{partition} waits at offset {offset} and is retried: {}", failure.message)
        })
    }
}

/// Includes a checksum, because a recreated topic uses the offsets again.
fn id(record: &ConsumedRecord) -> (TopicPartition, i64, u32) {
    let mut checksum = crc32fast::Hasher::new();
    record.key.iter().chain(&record.value).for_each(|bytes| checksum.update(bytes));
    (record.partition.clone(), record.offset, checksum.finalize())
}
