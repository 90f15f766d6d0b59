//! When a source broker gets its next fetch, and how large that may be. Pure.

use std::time::Duration;

/// Fetches do not shrink below this. A broker returns at least one batch anyway.
const MIN_BYTES: usize = 16 * 1024;

/// What the responses of one source broker have shown.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pace {
    /// The number of its last response.
    pub(super) last_response: u64,
    /// When it last returned batches.
    pub(super) served_at: Option<Duration>,
    /// When its last throttle time ends.
    pub(super) throttled_until: Option<Duration>,
    /// The largest fetch, since it failed to serve a larger one.
    pub(super) max_bytes: Option<usize>,
}

impl Pace {
    /// Notes a response with batches.
    pub(super) fn grow(&mut self, now: Duration) {
        self.served_at = Some(now);
        self.max_bytes = self.max_bytes.and_then(|bytes| bytes.checked_add(bytes / 4));
    }

    /// Notes an empty response although records exist. Kafka drops a whole read that exceeds a quota, or that its
    /// remote storage does not finish in time, so a smaller one may succeed.
    pub(super) fn shrink(&mut self, requested_bytes: usize) {
        self.max_bytes = Some((requested_bytes / 2).max(MIN_BYTES));
    }
}

/// The limit `max.bytes.per.second`, for all brokers together.
#[derive(Debug)]
pub(super) struct RateLimit {
    pub(super) bytes_per_second: Option<usize>,
    /// No fetch starts before this time.
    pub(super) paid_at: Duration,
}

impl RateLimit {
    /// Charges a response. Up to a second of unused time counts, so that the requests' latency does not lower the rate.
    pub(super) fn charge(&mut self, bytes: usize, now: Duration) {
        if let Some(rate) = self.bytes_per_second {
            let start = self.paid_at.max(now.saturating_sub(Duration::from_secs(1)));
            self.paid_at = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
        }
    }
}
