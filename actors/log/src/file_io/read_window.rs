//! Decides how many bytes of backlog a log directory reads at a time. Pure; times are monotonic.
//!
//! A sync waits several times in the disk's queue. While the directory is being written, the window therefore shrinks
//! until reads are quick. Writes have no such limit, so they take the bandwidth that they need, and reads get the rest.

use std::time::Duration;

/// Smaller reads would use up a cloud volume's operations before its bandwidth.
pub(crate) const WINDOW_BYTES_MIN: u64 = 256 << 10;
pub(crate) const WINDOW_BYTES_MAX: u64 = 4 << 20;
/// A read that takes longer shows a queue, unless the disk always takes half as long.
const QUICK_READ: Duration = Duration::from_millis(5);
/// A directory without an append for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The window of one log directory.
#[derive(Debug, Default)]
pub(crate) struct ReadWindow {
    bytes: u64,
    /// The time of the quickest recent read. It rises only in the smallest window, which adds no queue.
    quickest: Option<Duration>,
    appended_bytes: u64,
    idle_at: Duration,
}

impl ReadWindow {
    /// The bytes that may be in flight, which are a multiple of [`WINDOW_BYTES_MIN`].
    pub(crate) fn bytes(&self) -> u64 {
        (self.bytes - self.bytes % WINDOW_BYTES_MIN).max(WINDOW_BYTES_MIN)
    }

    /// Records a read from the disk. `appended_bytes` is the directory's running total.
    pub(crate) fn note(&mut self, began: Duration, ended: Duration, appended_bytes: u64) {
        if std::mem::replace(&mut self.appended_bytes, appended_bytes) != appended_bytes {
            self.idle_at = ended + IDLE_AFTER;
        }
        let took = ended.saturating_sub(began);
        let is_smallest = self.bytes() == WINDOW_BYTES_MIN;
        let quickest = self.quickest.get_or_insert(took);
        *quickest = took.min(if is_smallest { *quickest + *quickest / 100 } else { *quickest });
        let is_queued = took > QUICK_READ.max(*quickest * 2);
        let bytes = match (ended < self.idle_at, is_queued) {
            (true, true) => self.bytes / 2,
            // A few quick reads between two syncs do not show that the disk has capacity to spare.
            (true, false) => self.bytes + WINDOW_BYTES_MIN / 16,
            (false, _) => self.bytes + WINDOW_BYTES_MIN,
        };
        self.bytes = bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    #[test]
    fn the_window_keeps_reads_quick_beside_writes_and_opens_on_an_idle_disk() {
        for seed in 0..100 {
            let rng = Rng::from_seed(seed);
            let (mb_s, latency_us) = (20 + rng.below(2_000), rng.below(10_000));
            let (mut window, mut now, mut appended) = (ReadWindow::default(), Duration::ZERO, 0);
            let mut run = |written: u64| {
                let end = now + 10 * IDLE_AFTER;
                while now < end {
                    let began = now;
                    now += Duration::from_micros(latency_us + window.bytes() / mb_s);
                    appended += written;
                    window.note(began, now, appended);
                }
                window.bytes()
            };
            let quick_us = 5_000.max(2 * (latency_us + WINDOW_BYTES_MIN / mb_s)) + 1;
            let quick_bytes = ((quick_us - latency_us) * mb_s).min(WINDOW_BYTES_MAX);
            for _ in 0..2 {
                let least = (quick_bytes / 2).saturating_sub(WINDOW_BYTES_MIN);
                let expected = least..=quick_bytes + WINDOW_BYTES_MIN;
                assert!(expected.contains(&run(1)), "seed {seed}");
                assert_eq!(run(0), WINDOW_BYTES_MAX, "seed {seed}");
            }
        }
    }
}
