//! The waits between a record's deliveries. They are not stored, so a new leader offers waiting records immediately.

use odeon_model::config::GroupConfig;

use super::{Deliveries, Status};

/// Deadlines are rounded up to a multiple of this, so that neighbouring spans merge.
const GRANULARITY_MS: i64 = 100;

/// The status of a record whose delivery with this number fails now, and is not its last.
pub(super) fn after_failure(deliveries: i16, now_ms: i64, config: &GroupConfig) -> Status {
    match config.share_retry_wait_ms(deliveries.into()) {
        0 => Status::Available,
        wait_ms => Status::Waiting {
            until_ms: now_ms.saturating_add(wait_ms + GRANULARITY_MS) / GRANULARITY_MS
                * GRANULARITY_MS,
        },
    }
}

impl Deliveries {
    /// Ends the waits that are over, and shortens those that are longer than the settings now allow.
    pub(in crate::share_partition) fn end_waits(&mut self, now_ms: i64, config: &GroupConfig) {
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

    pub(in crate::share_partition) fn waiting(&self) -> i64 {
        self.count(|span| matches!(span.status, Status::Waiting { .. }))
    }

    /// Whether records that are retried with a backoff leave no capacity for new ones.
    pub(in crate::share_partition) fn is_full_of_retries(&self, config: &GroupConfig) -> bool {
        config.share_retry_backoff_ms > 0
            && self.count(|span| match span.status {
                Status::Available | Status::Waiting { .. } => span.deliveries > 0,
                Status::Locked { .. } => span.deliveries > 1,
                Status::Archiving { .. } | Status::Finished => false,
            }) >= config.share_partition_max_record_locks
    }
}
