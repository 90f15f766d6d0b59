//! Chooses between the journal and direct syncs of segments, from the syncs of a log directory. Pure; times are
//! monotonic.
//!
//! The journal writes every byte twice, so it carries half of a disk's bandwidth. Direct syncs write it once, but take
//! an operation for each log. Both make an append equally durable, and each sync may use either, so a switch needs no
//! coordination.
//!
//! ```text
//! Journal --saturated for 0.5 s--> Direct --for 3 s, not saturated or at a rate that the journal carries--> Journal
//! ```

use std::time::Duration;

#[cfg(test)]
mod tests;

/// The minimum length of a measurement.
const WINDOW: Duration = Duration::from_millis(500);
/// A disk under group commit is always busy, so only a sync that takes this long is a sign of a queue.
const LONG_SYNC: Duration = Duration::from_millis(10);
/// A disk is saturated if long syncs are in flight for this share of a window.
const SATURATED_SHARE: f64 = 0.85;
/// It has spare capacity below this share.
const SPARE_SHARE: f64 = 0.25;
/// The journal is used again below this share of the disk's bandwidth, which leaves a margin to a half.
const JOURNAL_SHARE: f64 = 0.35;
/// How long a reason to use the journal again must last.
const HOLD: Duration = Duration::from_secs(3);
/// How long direct syncs are not tried again on a saturated disk if they were slower than the journal.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// A sync of more bytes bypasses the journal, because writing them twice takes more CPU time than another fsync.
const ENTRY_BYTES_MAX: u64 = 128 << 10;
/// The same limit on a saturated disk. A direct sync rewrites a page and an inode, so a smaller one saves no bandwidth.
const SATURATED_ENTRY_BYTES_MAX: u64 = 12 << 10;

/// The syncs that have ended since `began`.
#[derive(Debug, Default)]
struct Window {
    began: Duration,
    bytes: u64,
    /// The time for which a long sync was in flight, counted up to `queued_until`.
    queued: Duration,
    queued_until: Duration,
}

/// Rates are the bytes that reach the disk in a second.
#[derive(Debug, Clone, Copy, Default)]
enum Mode {
    #[default]
    Journal,
    /// `bandwidth` is the highest rate since the switch.
    Direct { bandwidth: f64 },
    /// The journal again. If the disk stays saturated, a limit of operations held direct syncs at `direct_rate`.
    Returned { direct_rate: f64, at: Duration },
}

/// The write path of one log directory.
#[derive(Debug, Default)]
pub(crate) struct WritePath {
    mode: Mode,
    window: Window,
    /// How long the reason to leave the mode has lasted.
    held: Duration,
    switches: u64,
}

impl WritePath {
    /// Records a commit of the journal or a sync of a log.
    pub(crate) fn note(&mut self, began: Duration, ended: Duration, bytes: u64) {
        let window = &mut self.window;
        window.bytes += bytes;
        if ended >= began + LONG_SYNC {
            // Syncs overlap. An earlier, shorter one must not hide the start of this one.
            let added = window.queued + ended.saturating_sub(began.max(window.queued_until));
            window.queued = added.max(ended.saturating_sub(began.max(window.began)));
            window.queued_until = window.queued_until.max(ended);
        }
        let length = ended.saturating_sub(window.began);
        if length >= WINDOW {
            let share = window.queued.div_duration_f64(length);
            let rate = window.bytes as f64 / length.as_secs_f64();
            *window = Window { began: ended, queued_until: ended, ..Window::default() };
            self.decide(share, rate, length, ended);
        }
    }

    fn decide(&mut self, share: f64, rate: f64, length: Duration, now: Duration) {
        let was_direct = self.is_direct();
        let is_saturated = share >= SATURATED_SHARE;
        self.mode = match self.mode {
            Mode::Journal if is_saturated => Mode::Direct { bandwidth: rate },
            Mode::Journal => Mode::Journal,
            Mode::Direct { bandwidth } => {
                match self.holds(share < SPARE_SHARE || rate < JOURNAL_SHARE * bandwidth, length) {
                    true if is_saturated => Mode::Returned { direct_rate: rate, at: now },
                    true => Mode::Journal,
                    false => Mode::Direct { bandwidth: bandwidth.max(rate) },
                }
            }
            Mode::Returned { direct_rate, at } => {
                let is_outdated = !is_saturated || rate / 2.0 < direct_rate;
                match self.holds(is_outdated || now >= at + RETRY_AFTER, length) {
                    true => Mode::Journal,
                    false => self.mode,
                }
            }
        };
        self.switches += u64::from(self.is_direct() != was_direct);
    }

    /// Returns true once `condition` has been true in consecutive windows for [`HOLD`], and then starts again.
    fn holds(&mut self, condition: bool, length: Duration) -> bool {
        let held = if condition { self.held + length } else { Duration::ZERO };
        self.held = if held < HOLD { held } else { Duration::ZERO };
        held >= HOLD
    }

    /// Returns whether all but the smallest appends bypass the journal.
    pub(crate) fn is_direct(&self) -> bool {
        matches!(self.mode, Mode::Direct { .. })
    }

    pub(crate) fn switches(&self) -> u64 {
        self.switches
    }
}

/// Returns the size of the largest sync that uses the journal.
pub(crate) fn entry_bytes_max(is_direct: bool) -> u64 {
    if is_direct { SATURATED_ENTRY_BYTES_MAX } else { ENTRY_BYTES_MAX }
}
