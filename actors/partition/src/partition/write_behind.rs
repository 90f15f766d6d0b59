//! When a log that settles for the page cache goes to disk, though nobody asks for it. Pure.
//!
//! A disk that is given a whole segment at once answers nothing else for up to seconds, and an append that needs
//! one block of the file system's own waits that long, with every partition of its thread. So a flow goes to disk
//! in small steps. A burst is left to the page cache, which is faster than any disk. A trickle is no
//! burst: the partitions of a topic fill alike, and their whole steps would all come to the disk at once.

use std::time::Duration;

use odeon_log::Backlog;

/// A disk takes some milliseconds for this.
const STEP_BYTES: u64 = 8 << 20;
/// What gathers no step in this time is a trickle,
const TRICKLE: Duration = Duration::from_secs(1);
/// and goes to disk from this size on: smaller syncs keep a disk busier than they help.
const TRICKLE_BYTES: u64 = 2 << 20;
/// What lasts longer is a flow; it ends with a pause as long.
const BURST: Duration = Duration::from_secs(3);
/// How long the rest waits: less than Kafka's interval of retention checks, with which its owner looks at it.
const LAZY: Duration = Duration::from_secs(240);

/// Of one log. Times are monotonic.
#[derive(Debug)]
pub(super) struct WriteBehind {
    /// When a sync last began.
    synced_at: Duration,
    /// When the first write since then came.
    written_at: Option<Duration>,
    /// When the first step of this burst or flow had gathered.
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

    /// Whether what has gathered is worth a sync now; to be asked behind each write.
    pub(super) fn is_due(&mut self, backlog: Backlog, now: Duration) -> bool {
        let has_step = backlog.size_bytes >= STEP_BYTES;
        if !has_step && now >= self.synced_at + BURST {
            self.busy_since = None;
        }
        let flows = has_step && now >= *self.busy_since.get_or_insert(now) + BURST;
        let is_old = backlog.size_bytes > 0 && now >= *self.written_at.get_or_insert(now) + TRICKLE;
        let trickles = is_old && (TRICKLE_BYTES..STEP_BYTES).contains(&backlog.size_bytes);
        flows || trickles || backlog.has_closed
    }

    /// Whether even a little has waited long enough.
    pub(super) fn is_overdue(&self, now: Duration) -> bool {
        now >= self.synced_at + LAZY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which a sync begins, where so many MiB are written in each, one by one.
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
    fn a_flow_goes_to_disk_step_by_step_and_a_burst_does_not() {
        let cases: [(&[u64], &[u64]); 4] = [
            (&[500, 500, 500], &[]),
            (&[16; 6], &[3, 3, 4, 4, 5, 5]),
            // Bursts do not pile up.
            (&[500, 0, 0, 0, 0, 1], &[5]),
            // Behind a pause a flow begins as a burst again.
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
        // Having been idle does not make a burst one.
        assert_eq!(synced_in(&[0, 0, 500, 500]), [0; 0]);
    }

    #[test]
    fn a_closed_segment_is_due_at_once_and_a_little_after_minutes() {
        let mut behind = WriteBehind::new(Duration::ZERO);
        let closed = Backlog { size_bytes: 1, has_closed: true };
        assert!(behind.is_due(closed, Duration::ZERO));
        behind.sync_begins(BURST);
        assert!(!behind.is_overdue(LAZY));
        assert!(behind.is_overdue(BURST + LAZY));
    }
}
