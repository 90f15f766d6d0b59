//! Decides when a log with `page-cache` durability is synced although no setting requires it. Pure.
//!
//! A disk that receives a whole segment in one sync serves nothing else for up to seconds. An append that needs a block
//! of file system metadata waits that long, and so does every partition of its thread. A steady load is therefore
//! synced in small steps. A burst is left to the page cache, which is faster than any disk. A trickle is synced before
//! it fills a step, because the partitions of a topic fill at the same rate, and their full steps would reach the disk
//! together.

use std::time::Duration;

use odeon_log::Backlog;

/// The size of a step, which a disk writes in a few milliseconds.
const STEP_BYTES: u64 = 8 << 20;
/// A load that does not fill a step in this time is a trickle.
const TRICKLE: Duration = Duration::from_secs(1);
/// A trickle is synced from this size on. Smaller syncs cost the disk more than they help.
const TRICKLE_BYTES: u64 = 2 << 20;
/// A load that lasts longer than this is steady, until it pauses for as long.
const BURST: Duration = Duration::from_secs(3);
/// The age at which any remainder is synced. It is below Kafka's default retention check interval, at which the replica
/// checks it.
const MAX_AGE: Duration = Duration::from_secs(240);

/// The write-behind state of one log. Times are monotonic.
#[derive(Debug)]
pub(super) struct WriteBehind {
    /// When a sync last began.
    synced_at: Duration,
    /// When the first write since then came.
    written_at: Option<Duration>,
    /// When the current burst or steady load filled its first step.
    busy_since: Option<Duration>,
}

impl WriteBehind {
    pub(super) fn new(now: Duration) -> Self {
        Self { synced_at: now, written_at: None, busy_since: None }
    }

    /// A sync begins, for whatever reason.
    pub(super) fn sync_begins(&mut self, now: Duration) {
        self.synced_at = now;
        self.written_at = None;
    }

    /// Whether the backlog needs a sync now. To be called after each write.
    pub(super) fn is_due(&mut self, backlog: Backlog, now: Duration) -> bool {
        let has_step = backlog.size_bytes >= STEP_BYTES;
        if !has_step && now >= self.synced_at + BURST {
            self.busy_since = None;
        }
        let is_steady = has_step && now >= *self.busy_since.get_or_insert(now) + BURST;
        let is_old = backlog.size_bytes > 0 && now >= *self.written_at.get_or_insert(now) + TRICKLE;
        let trickles = is_old && (TRICKLE_BYTES..STEP_BYTES).contains(&backlog.size_bytes);
        is_steady || trickles || backlog.has_closed
    }

    /// Whether even a small backlog is due.
    pub(super) fn is_overdue(&self, now: Duration) -> bool {
        now >= self.synced_at + MAX_AGE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds in which a sync begins. `written` has the number of 1 MiB writes in each second.
    fn synced_in(written: &[u64]) -> Vec<u64> {
        let mut behind = WriteBehind::new(Duration::ZERO);
        let mut backlog = Backlog::default();
        let mut seconds = Vec::new();
        for (second, mib) in (0..).zip(written) {
            let now = Duration::from_secs(second);
            for _ in 0..*mib {
                backlog.size_bytes += 1 << 20;
                if behind.is_due(backlog, now) {
                    behind.sync_begins(now);
                    backlog = Backlog::default();
                    seconds.push(second);
                }
            }
        }
        seconds
    }

    #[test]
    fn a_steady_load_is_synced_in_steps_and_a_burst_is_not() {
        let cases: [(&[u64], &[u64]); 4] = [
            (&[500, 500, 500], &[]),
            (&[16; 6], &[3, 3, 4, 4, 5, 5]),
            // Bursts do not pile up.
            (&[500, 0, 0, 0, 0, 1], &[5]),
            // After a pause, a steady load counts as a burst again.
            (&[8, 8, 8, 1, 0, 0, 0, 16, 16, 16, 1], &[3, 10]),
        ];
        for (written, seconds) in cases {
            assert_eq!(synced_in(written), seconds, "{written:?}");
        }
    }

    #[test]
    fn a_trickle_goes_to_disk_before_it_has_a_step_and_once_a_second_at_most() {
        assert_eq!(synced_in(&[1, 0, 0, 0, 1, 1, 1]), [4, 6]);
        assert_eq!(synced_in(&[5; 5]), [1, 2, 3, 4]);
        // An idle period does not turn a burst into a trickle.
        assert_eq!(synced_in(&[0, 0, 500, 500]), [0; 0]);
    }

    #[test]
    fn a_closed_segment_is_due_immediately_and_a_small_backlog_after_minutes() {
        let mut behind = WriteBehind::new(Duration::ZERO);
        let closed = Backlog { size_bytes: 1, has_closed: true };
        assert!(behind.is_due(closed, Duration::ZERO));
        behind.sync_begins(BURST);
        assert!(!behind.is_overdue(MAX_AGE));
        assert!(behind.is_overdue(BURST + MAX_AGE));
    }
}
