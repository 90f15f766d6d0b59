//! The delivery state of a partition's records, as a pure state machine. Kafka: `SharePartition`.
//!
//! ```text
//! Available --acquire--> Locked --accept--------------------------------> finished
//!     ^                   |  `---reject, last release--> Archiving ----------^
//!     |            release, expiry
//!     `---- Waiting <-----'
//! ```
//!
//! Invariants:
//! - Only unfinished records are kept, as ascending, disjoint spans. Any other offset before `end` is finished.
//! - A finished record never becomes unfinished.
//! - Acquiring never raises the number of unfinished records above [`MAX_UNFINISHED`].
//!
//! The waits between a record's deliveries are not stored, so a new leader offers waiting records immediately.

use std::ops::Range;

use odeon_model::config::GroupConfig;
use odeon_model::{ErrorCode, Offset};

use crate::controller::Refusal;
use crate::group::share::{DeliveryState, MAX_STATE_RANGES, ShareState, StateRange};

mod acquire;
#[cfg(test)]
mod tests;

pub use acquire::{Acquired, Delivery, Demand, Scan};

/// The highest allowed `share.partition.max.record.locks`. A larger record batch is delivered in parts.
const MAX_UNFINISHED: i64 = 10_000;
// A finished range may follow each unfinished record.
const _: () = assert!(2 * MAX_UNFINISHED as usize <= MAX_STATE_RANGES);
/// Deadlines are rounded up to a multiple of this, so that neighbouring spans merge.
const GRANULARITY_MS: i64 = 100;

/// Identifies the member that holds a lock.
pub(super) type Owner = u64;

/// What a member does with records that it has locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The records were processed, or their offsets hold no records.
    Accept,
    /// The records may be delivered again.
    Release,
    /// The records cannot be processed.
    Reject,
    /// The lock's duration starts again (KIP-1222).
    Renew,
    /// A release that does not count as a delivery. It is Odeon's own.
    GiveBack,
}

/// Consecutive offsets that are acknowledged in the same way.
pub type Acknowledgement = (Range<Offset>, AcknowledgeType);

/// A record that waits to be written to the dead letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeadLetter {
    pub(super) offset: Offset,
    pub(super) deliveries: i16,
    /// False if the record reached the delivery limit.
    pub(super) is_rejected: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Available,
    Locked {
        owner: Owner,
        until_ms: i64,
    },
    /// In the backoff after a failed delivery.
    Waiting {
        until_ms: i64,
    },
    Archiving {
        is_rejected: bool,
    },
    /// Only until [`Deliveries::compact`] runs.
    Finished,
}

/// Consecutive offsets in the same state.
#[derive(Debug, Clone, Copy)]
struct Span {
    start: Offset,
    end: Offset,
    status: Status,
    deliveries: i16,
    /// The first offset of the records that were first acquired together (Kafka's in-flight batch).
    batch: Offset,
    /// The number of those records.
    batch_len: i64,
}

impl Span {
    fn new(start: Offset, end: Offset) -> Self {
        Self {
            start,
            end,
            status: Status::Available,
            deliveries: 0,
            batch: start,
            batch_len: end - start,
        }
    }

    fn len(&self) -> i64 {
        self.end - self.start
    }

    /// The part of the span that lies in `offsets`.
    fn clip(&self, offsets: &Range<Offset>) -> Option<Self> {
        let (start, end) = (self.start.max(offsets.start), self.end.min(offsets.end));
        (start < end).then_some(Self { start, end, ..*self })
    }

    fn lock(&self) -> Option<(Owner, i64)> {
        match self.status {
            Status::Locked { owner, until_ms } => Some((owner, until_ms)),
            _ => None,
        }
    }

    /// Ends a delivery that did not succeed.
    fn fail(
        &mut self,
        is_rejected: bool,
        now_ms: i64,
        config: &GroupConfig,
        dropped: &mut Dropped,
    ) {
        self.status =
            if !is_rejected && i64::from(self.deliveries) < config.share_delivery_count_limit {
                after_failure(self.deliveries, now_ms, config)
            } else if config.dead_letter_topic.is_some() {
                Status::Archiving { is_rejected }
            } else {
                if !is_rejected {
                    dropped.get_or_insert((self.start, 0)).1 += self.len();
                }
                Status::Finished
            };
    }
}

/// The first offset and the number of records that used up their deliveries without a dead letter topic.
type Dropped = Option<(Offset, i64)>;

/// The delivery state of one group in one partition. Times are monotonic.
#[derive(Debug)]
pub(super) struct Deliveries {
    spans: Vec<Span>,
    /// No offset from here on has been delivered.
    end: Offset,
    /// Whether [`Self::snapshot`] has changed since the caller cleared this.
    pub(super) is_dirty: bool,
    /// Since the caller cleared this.
    pub(super) dropped: Dropped,
}

impl Deliveries {
    /// Forgets the offsets from `log_end` on, which new records will get. Returns whether there were any.
    pub(super) fn truncate(&mut self, log_end: Offset) -> bool {
        if self.end <= log_end {
            return false;
        }
        let kept = self.split_at(log_end);
        self.spans.truncate(kept);
        (self.end, self.is_dirty) = (log_end, true);
        true
    }

    /// Applies all of a member's disjoint acknowledgements, or none. Offsets before the start offset are ignored.
    pub(super) fn acknowledge(
        &mut self,
        owner: Owner,
        acknowledgements: &[Acknowledgement],
        now_ms: i64,
        config: &GroupConfig,
    ) -> Result<(), Refusal> {
        for (offsets, kind) in acknowledgements {
            let offsets = offsets.start.max(self.start())..offsets.end;
            let owned = self
                .within(&offsets)
                .filter(|span| span.lock().is_some_and(|lock| lock.0 == owner));
            if owned.map(|span| span.len()).sum::<i64>() < offsets.end - offsets.start {
                return Err(not_locked());
            }
            if *kind == AcknowledgeType::Renew && !config.share_renew_acknowledge_enable {
                let message = "The group does not allow renewing locks: share.renew.acknowledge.enable is false.";
                return Err(Refusal::new(ErrorCode::InvalidRecordState, message));
            }
        }
        let until_ms = now_ms + config.share_record_lock_duration_ms;
        let mut dropped = self.dropped;
        for (offsets, kind) in acknowledgements {
            for span in self.isolate(offsets) {
                match kind {
                    AcknowledgeType::Accept => span.status = Status::Finished,
                    AcknowledgeType::Release => span.fail(false, now_ms, config, &mut dropped),
                    AcknowledgeType::Reject => span.fail(true, now_ms, config, &mut dropped),
                    AcknowledgeType::Renew => span.status = Status::Locked { owner, until_ms },
                    AcknowledgeType::GiveBack => {
                        span.status = Status::Available;
                        span.deliveries -= 1;
                    }
                }
            }
            self.is_dirty |= *kind != AcknowledgeType::Renew;
            self.dropped = dropped;
        }
        self.compact();
        Ok(())
    }

    /// Releases the locks for whose owner and expiry time `selects` is true. Returns the number of records.
    pub(super) fn release(
        &mut self,
        selects: impl Fn(Owner, i64) -> bool,
        now_ms: i64,
        config: &GroupConfig,
    ) -> i64 {
        let mut released = 0;
        for span in &mut self.spans {
            if span.lock().is_some_and(|(owner, until_ms)| selects(owner, until_ms)) {
                span.fail(false, now_ms, config, &mut self.dropped);
                released += span.len();
            }
        }
        if released > 0 {
            self.is_dirty = true;
            self.compact();
        }
        released
    }

    /// The records that wait for the dead letter topic, in order.
    pub(super) fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let spans = self.spans.iter().filter_map(|span| match span.status {
            Status::Archiving { is_rejected } => {
                Some((span.start..span.end, span.deliveries, is_rejected))
            }
            _ => None,
        });
        spans.flat_map(|(offsets, deliveries, is_rejected)| {
            offsets.map(move |offset| DeadLetter { offset, deliveries, is_rejected })
        })
    }

    /// Finishes dead letters that have been written.
    pub(super) fn archive(&mut self, letters: &[DeadLetter]) {
        for letter in letters {
            let is_rejected = letter.is_rejected;
            self.finish(letter.offset..letter.offset + 1, Status::Archiving { is_rejected });
        }
        self.compact();
    }

    /// When the next lock or wait ends.
    pub(super) fn next_expiry_ms(&self) -> Option<i64> {
        self.spans
            .iter()
            .filter_map(|span| match span.status {
                Status::Locked { until_ms, .. } | Status::Waiting { until_ms } => Some(until_ms),
                _ => None,
            })
            .min()
    }

    pub(super) fn locked(&self) -> i64 {
        self.count(|span| span.lock().is_some())
    }

    pub(super) fn archiving(&self) -> i64 {
        self.count(|span| matches!(span.status, Status::Archiving { .. }))
    }

    pub(super) fn unfinished(&self) -> i64 {
        self.count(|_| true)
    }

    /// The number of offsets before `log_start` that the next acquisition skips although they are unfinished.
    pub(super) fn deleted(&self, log_start: Offset) -> i64 {
        let offsets = 0..log_start;
        let available = self.within(&offsets).filter(|span| span.status == Status::Available);
        available.map(|span| span.len()).sum::<i64>() + (log_start - self.end).max(0)
    }

    fn count(&self, selects: impl Fn(&Span) -> bool) -> i64 {
        self.spans.iter().filter(|span| selects(span)).map(Span::len).sum()
    }

    /// The first unfinished offset.
    pub(super) fn start(&self) -> Offset {
        self.spans.first().map_or(self.end, |span| span.start)
    }

    /// The parts of the spans that lie in `offsets`.
    fn within(&self, offsets: &Range<Offset>) -> impl Iterator<Item = Span> {
        let first = self.spans.partition_point(|span| span.end <= offsets.start);
        self.spans[first..].iter().map_while(move |span| span.clip(offsets))
    }

    /// Splits the span that contains `offset`, and returns the number of spans before that offset.
    fn split_at(&mut self, offset: Offset) -> usize {
        let index = self.spans.partition_point(|span| span.end <= offset);
        let Some(span) = self.spans.get_mut(index).filter(|span| span.start < offset) else {
            return index;
        };
        let rest = Span { start: offset, ..*span };
        span.end = offset;
        self.spans.insert(index + 1, rest);
        index + 1
    }

    /// Splits spans at both ends of `offsets`, and returns those in between.
    fn isolate(&mut self, offsets: &Range<Offset>) -> &mut [Span] {
        if offsets.is_empty() {
            return &mut [];
        }
        let indexes = self.split_at(offsets.start)..self.split_at(offsets.end);
        &mut self.spans[indexes]
    }

    /// Finishes those of `offsets` that have `status`.
    fn finish(&mut self, offsets: Range<Offset>, status: Status) {
        let mut has_changed = false;
        for span in self.isolate(&offsets).iter_mut().filter(|span| span.status == status) {
            (span.status, has_changed) = (Status::Finished, true);
        }
        self.is_dirty |= has_changed;
    }

    /// Removes finished spans and merges equal neighbours.
    fn compact(&mut self) {
        self.spans.retain(|span| span.status != Status::Finished);
        let state = |span: &Span| (span.status, span.deliveries, span.batch);
        self.spans.dedup_by(|next, span| {
            let merges = span.end == next.start && state(span) == state(next);
            if merges {
                span.end = next.end;
            }
            merges
        });
    }

    /// Ends the waits that are over, and shortens those that are longer than the settings now allow.
    pub(super) fn end_waits(&mut self, now_ms: i64, config: &GroupConfig) {
        let mut has_ended = false;
        for span in &mut self.spans {
            let Status::Waiting { until_ms } = &mut span.status else {
                continue;
            };
            match after_failure(span.deliveries, now_ms, config) {
                Status::Waiting { until_ms: latest } if now_ms < *until_ms => {
                    *until_ms = latest.min(*until_ms)
                }
                _ => (span.status, has_ended) = (Status::Available, true),
            }
        }
        if has_ended {
            self.compact();
        }
    }

    pub(super) fn waiting(&self) -> i64 {
        self.count(|span| matches!(span.status, Status::Waiting { .. }))
    }

    /// Whether records that are retried with a backoff leave no capacity for new ones.
    pub(super) fn is_full_of_retries(&self, config: &GroupConfig) -> bool {
        config.share_retry_backoff_ms > 0
            && self.count(|span| match span.status {
                Status::Available | Status::Waiting { .. } => span.deliveries > 0,
                Status::Locked { .. } => span.deliveries > 1,
                Status::Archiving { .. } | Status::Finished => false,
            }) >= config.share_partition_max_record_locks
    }

    /// Restores a stored state.
    pub(super) fn restore(start: Offset, ranges: &[StateRange], config: &GroupConfig) -> Self {
        let mut state = Self { spans: Vec::new(), end: start, is_dirty: false, dropped: None };
        for range in ranges {
            if state.end < range.first {
                state.spans.push(Span::new(state.end, range.first));
            }
            state.end = range.last + 1;
            let deliveries = range.delivery_count;
            let status = match range.state {
                DeliveryState::Available => Status::Available,
                // The cause is not stored.
                DeliveryState::Archiving => Status::Archiving {
                    is_rejected: i64::from(deliveries) < config.share_delivery_count_limit,
                },
                DeliveryState::Acknowledged | DeliveryState::Archived => continue,
            };
            state.spans.push(Span { status, deliveries, ..Span::new(range.first, state.end) });
        }
        state
    }

    /// The state to store. A delivery in progress is not counted, so that failovers cannot exhaust a record.
    pub(super) fn snapshot(&self) -> ShareState {
        let mut ranges = Vec::new();
        let mut push = |first, end: Offset, state, delivery_count| {
            if first < end && (state, delivery_count) != (DeliveryState::Available, 0) {
                ranges.push(StateRange { first, last: end - 1, state, delivery_count });
            }
        };
        let mut next = self.start();
        for span in &self.spans {
            let state = match span.status {
                Status::Archiving { .. } => DeliveryState::Archiving,
                _ => DeliveryState::Available,
            };
            push(next, span.start, DeliveryState::Archived, 0);
            push(span.start, span.end, state, span.deliveries - i16::from(span.lock().is_some()));
            next = span.end;
        }
        push(next, self.end, DeliveryState::Archived, 0);
        ShareState { start_offset: Some(self.start()), ranges }
    }
}

/// The error for acknowledging a record without its lock.
pub(super) fn not_locked() -> Refusal {
    let message = "The member does not hold a record's lock. It may have expired, or the leader may have changed.";
    Refusal::new(ErrorCode::InvalidRecordState, message)
}

/// The status of a record whose delivery with this number fails now, and is not its last.
fn after_failure(deliveries: i16, now_ms: i64, config: &GroupConfig) -> Status {
    match config.share_retry_wait_ms(deliveries.into()) {
        0 => Status::Available,
        wait_ms => Status::Waiting {
            until_ms: now_ms.saturating_add(wait_ms + GRANULARITY_MS) / GRANULARITY_MS
                * GRANULARITY_MS,
        },
    }
}
