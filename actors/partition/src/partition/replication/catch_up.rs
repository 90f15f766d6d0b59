//! Paces a follower that catches up, on its leader's disk and on its own. Pure.
//!
//! The leader loads its records in the background, so that the other partitions of its session do not wait. Those loads
//! and the follower's syncs yield to writes, unless the follower would never finish.

use std::ops::Range;

use odeon_log::LoadPriority;
use odeon_model::Offset;

/// Fewer unsynced bytes cost the disk no more than an ordinary write.
const BACKLOG_BYTES: u64 = 128 << 10;

/// Measures whether a follower gains on its leader. A round ends at the offset where the leader's log ended when the
/// round began, or when the lag has doubled.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    round: Option<Range<Offset>>,
    is_losing: bool,
}

impl Rounds {
    /// Records the offsets that the follower lacks. Without any, it has caught up.
    pub(crate) fn note(&mut self, missing: Range<Offset>) {
        let lag = missing.end - missing.start;
        let is_over =
            |round: &Range<Offset>| missing.start >= round.end || lag / 2 > round.end - round.start;
        if missing.is_empty() {
            *self = Self::default();
        } else if self.round.as_ref().is_none_or(is_over) {
            let last = self.round.replace(missing);
            // This lasts, or the follower would lose in one round what it gained in the previous one.
            self.is_losing |= last.is_some_and(|last| lag > (last.end - last.start) / 4 * 3);
        }
    }

    /// Returns whether the follower's unsynced bytes are a backlog that yields to writes.
    pub(crate) fn yields(&self, unsynced_bytes: u64) -> bool {
        self.round.is_some() && !self.is_losing && unsynced_bytes > BACKLOG_BYTES
    }
}

/// The loads for one follower.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    is_loading: bool,
    /// Where the last load began.
    loaded_from: Option<Offset>,
    rounds: Rounds,
}

/// How a follower's next records are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Not yet, because they are being loaded.
    Later,
    /// Only if they are in the page cache.
    UnlessCold,
    /// Also from the disk.
    Now,
}

impl CatchUp {
    /// Decides how to read for a follower whose log ends at `log_end`.
    pub(super) fn reading(&mut self, log_end: Offset, high_watermark: Offset) -> Reading {
        if log_end >= high_watermark {
            // Writes may be waiting for this follower.
            self.rounds = Rounds::default();
            Reading::Now
        } else if self.is_loading {
            Reading::Later
        } else if self.loaded_from == Some(log_end) {
            // The file system may not say what is cached.
            Reading::Now
        } else {
            Reading::UnlessCold
        }
    }

    /// Records the start of a load for a follower that lacks the offsets `missing`, and returns its priority.
    pub(super) fn begin_load(
        &mut self,
        missing: Range<Offset>,
        is_throttled: bool,
    ) -> LoadPriority {
        (self.is_loading, self.loaded_from) = (true, Some(missing.start));
        self.rounds.note(missing);
        match self.rounds.is_losing && !is_throttled {
            true => LoadPriority::Urgent,
            false => LoadPriority::Background,
        }
    }

    pub(super) fn end_load(&mut self) {
        self.is_loading = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_waits_for_one_load_of_an_offset_unless_it_is_in_sync() {
        let mut follower = CatchUp::default();
        assert_eq!(follower.reading(5, 90), Reading::UnlessCold);
        follower.begin_load(5..100, false);
        assert_eq!([5, 90].map(|at| follower.reading(at, 90)), [Reading::Later, Reading::Now]);
        follower.end_load();
        assert_eq!([5, 6].map(|at| follower.reading(at, 90)), [Reading::Now, Reading::UnlessCold]);
    }

    #[test]
    fn a_follower_finishes_at_any_write_rate_and_delays_writes_only_if_it_must() {
        let mut follower = CatchUp::default();
        // The disk transfers 100 records in a step, and the page cache has the last 1,000.
        for written in (0..100).rev() {
            let (mut missing, mut was_urgent) = (0..10_000, false);
            while missing.end - missing.start > 1_000 {
                let is_urgent = follower.begin_load(missing.clone(), false) == LoadPriority::Urgent;
                assert_eq!(follower.begin_load(missing.clone(), true), LoadPriority::Background);
                assert_eq!(follower.rounds.yields(1 << 20), !is_urgent);
                assert!(!follower.rounds.yields(BACKLOG_BYTES));
                let written = if is_urgent { written.min(40) } else { written };
                missing = missing.start + 100 - written..missing.end + written;
                was_urgent |= is_urgent;
                assert!(missing.end < 100_000, "it does not finish");
            }
            assert_eq!(was_urgent, written > 42, "{written}");
            follower.reading(missing.end, missing.end);
            assert!(!follower.rounds.yields(1 << 20));
        }
    }
}
