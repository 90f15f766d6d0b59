//! Tracks a follower whose records come from the leader's disk. Pure.
//!
//! Its records are loaded in the background, so that the other partitions of its session do not wait. The loads yield
//! to writes unless the follower would never finish. That shows in rounds, each of which ends at the offset where the
//! leader's log ended when the round began, or when the lag has doubled.

use std::ops::Range;

use odeon_log::LoadPriority;
use odeon_model::Offset;

/// The loads for one follower.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    is_loading: bool,
    /// Where the last load began.
    loaded_from: Option<Offset>,
    round: Option<Range<Offset>>,
    is_losing: bool,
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
            self.round = None;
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
    pub(super) fn begin_load(&mut self, missing: Range<Offset>) -> LoadPriority {
        (self.is_loading, self.loaded_from) = (true, Some(missing.start));
        let lag = missing.end - missing.start;
        let is_over =
            |round: &Range<Offset>| missing.start >= round.end || lag / 2 > round.end - round.start;
        if self.round.as_ref().is_none_or(is_over) {
            let last = self.round.replace(missing);
            // It stays urgent, or it would lose in one round what it gained in the previous one.
            self.is_losing =
                last.is_some_and(|last| self.is_losing || lag > (last.end - last.start) / 4 * 3);
        }
        if self.is_losing { LoadPriority::Urgent } else { LoadPriority::Background }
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
        follower.begin_load(5..100);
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
                let is_urgent = follower.begin_load(missing.clone()) == LoadPriority::Urgent;
                let written = if is_urgent { written.min(40) } else { written };
                missing = missing.start + 100 - written..missing.end + written;
                was_urgent |= is_urgent;
                assert!(missing.end < 100_000, "it does not finish");
            }
            assert_eq!(was_urgent, written > 42, "{written}");
            follower.reading(missing.end, missing.end);
        }
    }
}
