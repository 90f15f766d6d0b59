//! Chooses between the journal and direct syncs of segments, from the syncs of a log directory. Pure; times are
//! monotonic.
//!
//! The journal writes every byte twice, so it carries half of a disk's bandwidth. Direct syncs write it once, but take
//! an operation for each log. Both make an append equally durable, and each sync may use either, so a switch needs no
//! coordination.
//!
//! ```text
//! journal --saturated--> direct --at a rate that the journal carries, or with spare capacity--> journal
//! ```

use std::time::Duration;

#[cfg(test)]
mod tests;

/// The minimum length of a measurement.
const WINDOW: Duration = Duration::from_secs(1);
/// A disk under group commit is always busy, so only a sync that takes this long is a sign of a queue.
const LONG_SYNC: Duration = Duration::from_millis(10);
/// A disk is saturated if long syncs are in flight for this share of a window.
const SATURATED_SHARE: f64 = 0.45;
/// It has spare capacity below this share.
const SPARE_SHARE: f64 = 0.2;
/// The journal is used again below this share of the disk's bandwidth, which leaves a margin to a half.
const JOURNAL_SHARE: f64 = 0.4;
/// How long a reason to use the journal again must last, and the first backoff.
const HOLD: Duration = Duration::from_secs(3);
/// A saturation this soon after a return to the journal quadruples the backoff.
const RELAPSE: Duration = Duration::from_secs(30);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// A sync of more bytes bypasses the journal, because writing them twice takes more CPU time than another fsync.
const ENTRY_BYTES_MAX: u64 = 128 << 10;
/// The same limit on a saturated disk. Smaller direct syncs would use up a volume's operations before its bandwidth.
const SATURATED_ENTRY_BYTES_MAX: u64 = 30 << 10;
/// A log with more unsynced bytes waits for its early sync before it leaves the journal. If all logs wrote theirs at
/// the switch, they would stall the disk.
const SWITCH_BYTES_MAX: u64 = 384 << 10;

/// The syncs and cold reads that have ended since `began`.
#[derive(Debug, Default)]
struct Window {
    began: Duration,
    bytes: u64,
    /// The time for which a long sync was in flight, counted up to `queued_until`.
    queued: Duration,
    queued_until: Duration,
}

/// What has been measured since the switch to direct syncs.
#[derive(Debug, Default)]
struct Direct {
    /// A moving average of the bytes a second that the disk reads or writes.
    rate: f64,
    /// The highest `rate`.
    bandwidth: f64,
    low_rate_for: Duration,
    spare_for: Duration,
}

/// The write path of one log directory.
#[derive(Debug, Default)]
pub(crate) struct WritePath {
    direct: Option<Direct>,
    window: Window,
    /// The time before the other path is tried without evidence that it is better.
    backoff: Duration,
    /// When direct syncs may be used again.
    retry_at: Duration,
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
        if ended >= window.began + WINDOW {
            self.decide(ended);
        }
    }

    /// Ends the window.
    fn decide(&mut self, now: Duration) {
        let next = Window { began: now, queued_until: now, ..Window::default() };
        let window = std::mem::replace(&mut self.window, next);
        let length = now - window.began;
        let share = window.queued.div_duration_f64(length);
        let rate = window.bytes as f64 / length.as_secs_f64();
        let is_saturated = share >= SATURATED_SHARE;
        let Some(direct) = &mut self.direct else {
            if !is_saturated {
                self.retry_at = self.retry_at.min(now);
            } else if now >= self.retry_at {
                let factor = if now < self.retry_at + RELAPSE { 4 } else { 0 };
                self.backoff = (self.backoff * factor).clamp(HOLD, MAX_BACKOFF);
                self.direct = Some(Direct { rate, bandwidth: rate, ..Direct::default() });
                self.switches += 1;
            }
            return;
        };
        let lasting = |holds, so_far| if holds { so_far + length } else { Duration::ZERO };
        direct.rate = f64::midpoint(direct.rate, rate);
        direct.bandwidth = direct.bandwidth.max(direct.rate);
        direct.low_rate_for = lasting(rate < JOURNAL_SHARE * direct.bandwidth, direct.low_rate_for);
        direct.spare_for = lasting(share < SPARE_SHARE, direct.spare_for);
        if direct.low_rate_for >= HOLD || direct.spare_for >= self.backoff {
            // A disk that is saturated at a low rate lacks operations, of which the journal needs fewer.
            self.retry_at = if is_saturated { now + self.backoff } else { now };
            self.direct = None;
            self.switches += 1;
        }
    }

    /// Returns whether all but small appends bypass the journal.
    pub(crate) fn is_direct(&self) -> bool {
        self.direct.is_some()
    }

    pub(crate) fn switches(&self) -> u64 {
        self.switches
    }
}

/// Returns the size of the largest sync that uses the journal, for a log whose segments have `dirty_bytes` unsynced.
pub(crate) fn entry_bytes_max(is_direct: bool, dirty_bytes: u64) -> u64 {
    match is_direct && dirty_bytes <= SWITCH_BYTES_MAX {
        true => SATURATED_ENTRY_BYTES_MAX,
        false => ENTRY_BYTES_MAX,
    }
}
