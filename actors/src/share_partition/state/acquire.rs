//! Chooses and locks the records for a fetch.
//!
//! An offset is skipped only if a [`Scan`] shows that it holds nothing to deliver. A scan may be stale: the state alone
//! decides which of its records are available.
//!
//! Records that were first acquired together form an in-flight batch, as in Kafka. In `batch_optimized` mode, a fetch
//! continues to the end of such a batch. After half the delivery limit, each delivery has half as many of its records,
//! and the last has one. These deliveries never share a response with other records, even of other partitions.

use std::ops::Range;

use odeon_model::Offset;
use odeon_model::config::GroupConfig;

use super::{Deliveries, MAX_UNFINISHED, Owner, Span, Status};

/// What a read of the log has found.
#[derive(Debug, Clone)]
pub struct Scan {
    /// The log start offset.
    pub log_start: Offset,
    /// The offsets that the read covers. Empty if it returned nothing.
    pub offsets: Range<Offset>,
    /// The offsets of each batch with records to deliver, in order.
    pub batches: Vec<Range<Offset>>,
}

/// How many records a fetch wants.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// The number of records for the whole fetch.
    pub max_records: i64,
    /// The number that the fetch has acquired so far.
    pub acquired: i64,
    /// The preferred number of records in a [`Delivery`], unless `is_record_limit`.
    pub batch_size: i64,
    /// Whether `max_records` is exact (KIP-1206). Otherwise the fetch continues to the end of a batch.
    pub is_record_limit: bool,
}

/// Consecutive records that a fetch has locked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// How often they have been delivered, including this time.
    pub count: i16,
}

/// The result of acquiring records.
#[derive(Debug)]
pub struct Acquired {
    /// The locked records, in order.
    pub deliveries: Vec<Delivery>,
    /// The demand after these records. It is satisfied early by records that must be delivered without others.
    pub demand: Demand,
}

impl Demand {
    /// The number of records that the fetch still wants.
    pub fn remaining(&self) -> i64 {
        (self.max_records - self.acquired).max(0)
    }
}

/// The records chosen so far.
struct Selection {
    acquired: Acquired,
    /// The number of records that may still have their first delivery.
    capacity: i64,
}

impl Selection {
    /// Takes up to `max` records from the start of a span, and returns their number.
    fn take(&mut self, span: &Span, max: i64) -> i64 {
        let Acquired { deliveries, demand } = &mut self.acquired;
        let is_new = span.deliveries == 0;
        let len = span.len().min(max).min(match (demand.is_record_limit, is_new) {
            (true, true) => demand.remaining().min(self.capacity),
            (true, false) => demand.remaining(),
            (false, _) => MAX_UNFINISHED,
        });
        if len > 0 {
            let count = span.deliveries.saturating_add(1);
            deliveries.push(Delivery { offsets: span.start..span.start + len, count });
            demand.acquired += len;
            self.capacity -= if is_new { len } else { 0 };
        }
        len
    }

    /// Takes the available spans of one in-flight batch. Returns whether later batches may follow.
    ///
    /// After half the delivery limit, each delivery has half as many records, and the last has one. A record that
    /// crashes its consumer therefore exhausts no other.
    fn take_batch(&mut self, spans: &[Span], delivery_limit: i64) -> bool {
        let halves_from = ((delivery_limit + 1) / 2).max(2);
        let is_suspect = spans.iter().any(|span| i64::from(span.deliveries) >= halves_from);
        let demand = self.acquired.demand;
        if demand.remaining() == 0 || is_suspect && demand.acquired > 0 {
            return false;
        }
        let (mut taken, mut max, mut is_halved) = (0, i64::MAX, false);
        for span in spans {
            let deliveries = i64::from(span.deliveries);
            if delivery_limit > 2 && deliveries + 1 >= delivery_limit {
                max = taken.max(1);
            } else if deliveries >= halves_from && !is_halved {
                is_halved = true;
                let half = (span.batch_len >> (deliveries - halves_from + 1).min(62)).max(1);
                if half > taken {
                    max = max.min(half);
                }
            }
            taken += self.take(span, max - taken);
        }
        if is_suspect {
            self.acquired.demand.max_records = taken;
        }
        !is_suspect
    }
}

impl Deliveries {
    /// The first offset that a fetch can acquire, or `None` until an unfinished record changes.
    pub(in crate::share_partition) fn next_offset(&self, config: &GroupConfig) -> Option<Offset> {
        let capacity = self.capacity(config);
        match self.spans.iter().find(|span| is_acquirable(span, capacity)) {
            Some(span) => Some(span.start),
            None => (capacity > 0 && self.unfinished() < MAX_UNFINISHED).then_some(self.end),
        }
    }

    /// Locks available records of a scan for `owner`.
    pub(in crate::share_partition) fn acquire(
        &mut self,
        owner: Owner,
        scan: &Scan,
        demand: Demand,
        now_ms: i64,
        config: &GroupConfig,
    ) -> Acquired {
        self.skip_missing(scan);
        let capacity = self.capacity(config);
        let mut selection =
            Selection { acquired: Acquired { deliveries: Vec::new(), demand }, capacity };
        let available: Vec<Span> =
            self.within(&scan.offsets).filter(|span| is_acquirable(span, capacity)).collect();
        let mut batches = available.chunk_by(|a, b| a.batch == b.batch);
        let wants_more =
            batches.all(|spans| selection.take_batch(spans, config.share_delivery_count_limit));
        if wants_more && scan.offsets.contains(&self.end) {
            let wanted = selection.acquired.demand.remaining().min(selection.capacity);
            let batch_size = if demand.is_record_limit { i64::MAX } else { demand.batch_size };
            for span in self.extend(scan, wanted, batch_size) {
                selection.take(span, i64::MAX);
            }
        }
        let until_ms = now_ms + config.share_record_lock_duration_ms;
        for delivery in &selection.acquired.deliveries {
            for span in self.isolate(&delivery.offsets) {
                (span.status, span.deliveries) =
                    (Status::Locked { owner, until_ms }, delivery.count);
            }
        }
        selection.acquired
    }

    fn capacity(&self, config: &GroupConfig) -> i64 {
        (config.share_partition_max_record_locks - self.count(|span| span.deliveries > 0)).max(0)
    }

    /// Finishes the available records that were deleted or compacted. Locked ones can still be acknowledged.
    fn skip_missing(&mut self, scan: &Scan) {
        self.finish(0..scan.log_start, Status::Available);
        self.skip_to(scan.log_start);
        let mut next = scan.offsets.start;
        for batch in &scan.batches {
            self.finish(next..batch.start, Status::Available);
            next = batch.end;
        }
        self.finish(next..scan.offsets.end, Status::Available);
        self.compact();
    }

    fn skip_to(&mut self, offset: Offset) {
        if offset > self.end {
            (self.end, self.is_dirty) = (offset, true);
        }
    }

    /// Adds whole batches after `end` until they have `wanted` records, and returns the new spans.
    fn extend(&mut self, scan: &Scan, wanted: i64, batch_size: i64) -> &[Span] {
        let (first, max) = (self.spans.len(), MAX_UNFINISHED - self.unfinished());
        let (mut added, mut next) = (0, scan.offsets.end);
        for offsets in &scan.batches[scan.batches.partition_point(|batch| batch.end <= self.end)..]
        {
            self.skip_to(offsets.start);
            if added < wanted.min(max) {
                let mut span = Span::new(self.end, offsets.end.min(self.end + max - added));
                (self.end, added) = (span.end, added + span.len());
                match self.spans[first..]
                    .last_mut()
                    .filter(|last| span.start - last.batch < batch_size)
                {
                    Some(last) if last.end == span.start => last.end = span.end,
                    last => {
                        span.batch = last.map_or(span.start, |last| last.batch);
                        self.spans.push(span);
                    }
                }
            }
            if self.end < offsets.end {
                next = self.end;
                break;
            }
        }
        self.skip_to(next);
        for spans in self.spans[first..].chunk_by_mut(|a, b| a.batch == b.batch) {
            let len: i64 = spans.iter().map(Span::len).sum();
            spans.iter_mut().for_each(|span| span.batch_len = len);
        }
        &self.spans[first..]
    }
}

/// A redelivery needs no capacity, because its records already count against the limit.
fn is_acquirable(span: &Span, capacity: i64) -> bool {
    span.status == Status::Available && (span.deliveries > 0 || capacity > 0)
}
