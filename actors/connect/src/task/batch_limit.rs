//! Sizes a sink's calls by how long earlier ones took, so that a slow sink makes progress on a backlog.
//!
//! A call should take a tenth of its timeout. The limit shrinks only after a call that exceeded it or failed late,
//! because smaller batches do not help a sink whose time is mostly a fixed latency.

use std::time::Duration;

/// The size of the first batch: the default of Kafka's `max.poll.records`.
const FIRST_RECORDS: usize = 500;
/// By how much a batch may exceed the last one.
const MAX_GROWTH: usize = 4;

/// The most records that one call may cover. It is at least 1.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchLimit(pub(super) usize);

impl BatchLimit {
    pub(super) const FIRST_PUT: Self = Self(FIRST_RECORDS);
    /// Flushes follow `odeon.flush.interval.ms` until one is slow.
    pub(super) const FIRST_FLUSH: Self = Self(usize::MAX);

    /// Adapts to a call for `records` that ended after `elapsed`.
    pub(super) fn observe(
        &mut self,
        records: usize,
        elapsed: Duration,
        timeout: Duration,
        has_succeeded: bool,
    ) {
        let fitting = (records as f64 * (timeout / 10).div_duration_f64(elapsed)) as usize;
        let allowed = if has_succeeded { timeout } else { timeout / 2 };
        if elapsed > allowed && records > 0 {
            self.0 = fitting.max(1);
        } else if has_succeeded && elapsed < timeout * 2 / 5 {
            let recovered = (records * 2).min(FIRST_RECORDS);
            self.0 = self.0.max(fitting.clamp(recovered, records * MAX_GROWTH));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size of the 20th batch of a backlog, and how many calls timed out.
    fn settle(mut limit: BatchLimit, fixed_ms: usize, each_ms: usize) -> (usize, usize) {
        let (timeout, mut timeouts) = (Duration::from_secs(30), 0);
        for _ in 0..20 {
            let records = limit.0.min(10_000);
            let needed = Duration::from_millis((fixed_ms + each_ms * records) as u64);
            timeouts += usize::from(needed > timeout);
            limit.observe(records, needed.min(timeout), timeout, needed <= timeout);
        }
        (limit.0.min(10_000), timeouts)
    }

    #[test]
    fn batches_settle_at_a_size_that_meets_the_deadline() {
        assert_eq!(settle(BatchLimit::FIRST_PUT, 0, 0), (10_000, 0));
        assert_eq!(settle(BatchLimit::FIRST_PUT, 0, 5), (600, 0));
        assert_eq!(settle(BatchLimit::FIRST_PUT, 0, 1_000), (20, 2));
        assert_eq!(settle(BatchLimit::FIRST_PUT, 0, 20_000), (1, 3));
        assert_eq!(settle(BatchLimit::FIRST_FLUSH, 0, 5), (1_000, 1));
    }

    #[test]
    fn fixed_latency_does_not_keep_batches_small() {
        assert_eq!(settle(BatchLimit::FIRST_PUT, 20_000, 0), (500, 0));
        assert_eq!(settle(BatchLimit(1), 5_000, 0), (500, 0));
        assert_eq!(settle(BatchLimit(1), 1_000, 0), (10_000, 0));
    }
}
