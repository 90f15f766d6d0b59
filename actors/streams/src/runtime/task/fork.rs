//! Finds where durable actors resume in a topic that has lost handled commands, and may have new ones at their offsets.
//!
//! Each commit leaves a *mark* in a changelog: the offset and the time of its last command. If the topic has that
//! command, it and all before it were handled. Times are only tested for equality, so clocks need not agree.

use std::collections::VecDeque;
use std::ops::Range;

/// Of more marks, those after the committed offset are kept.
const MAX_MARKS: usize = 1 << 16;

/// Where the commands start that are not known to have been handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fork {
    pub(super) first_new: i64,
    /// The last mark that the topic has.
    pub(super) last: Option<(i64, i64)>,
}

/// Takes the marks, and then the commands, each in the order of its log.
pub(super) struct ForkSearch {
    commands: Range<i64>,
    committed: i64,
    marks: VecDeque<(i64, i64)>,
    last: Option<(i64, i64)>,
}

impl ForkSearch {
    pub(super) fn new(commands: Range<i64>, committed: i64) -> Self {
        Self { commands, committed, marks: VecDeque::new(), last: None }
    }

    pub(super) fn add_mark(&mut self, offset: i64, time: i64) {
        // Offsets repeat after an earlier fork.
        self.marks.truncate(self.marks.partition_point(|(other, _)| *other < offset));
        if self.marks.len() == MAX_MARKS && self.marks[1].0 < self.committed {
            self.marks.pop_front();
        }
        if offset >= self.commands.start && self.marks.len() < MAX_MARKS {
            self.marks.push_back((offset, time));
        }
    }

    pub(super) fn add_command(&mut self, offset: i64, time: i64) {
        if self.marks.binary_search(&(offset, time)).is_ok() {
            self.last = Some((offset, time));
        }
    }

    pub(super) fn finish(self) -> Fork {
        let Range { start, end } = self.commands;
        // Compaction removes marks. The committed offset then counts, unless the topic contradicts it.
        let is_valid = (start..=end).contains(&self.committed)
            && self.marks.front().is_none_or(|(offset, _)| *offset >= self.committed);
        let first_new = match self.last {
            Some((offset, _)) => offset + 1,
            None if is_valid => self.committed,
            None => start,
        };
        Fork { first_new, last: self.last }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn with_any_clock_no_new_command_is_skipped_and_less_than_a_commit_is_repeated(
            copied in 0..40_i64,
            new in 0..60_i64,
            commits in 0..=10_i64,
            skew in -60..60_i64,
        ) {
            let mut search = ForkSearch::new(0..copied + new, 4 * commits);
            search.add_mark(30, -1000);
            (3..40).step_by(4).for_each(|offset| search.add_mark(offset, 2 * offset));
            (0..copied).for_each(|offset| search.add_command(offset, 2 * offset));
            (copied..copied + new).for_each(|offset| search.add_command(offset, 2 * (offset + skew) + 1));
            prop_assert_eq!(search.finish().first_new, copied / 4 * 4);
        }
    }

    #[test]
    fn after_compaction_the_committed_offset_counts_if_the_topic_has_it() {
        for (committed, first_new) in [(7, 7), (15, 2)] {
            let mut search = ForkSearch::new(2..10, committed);
            search.add_mark(20, 0);
            assert_eq!(search.finish(), Fork { first_new, last: None });
        }
    }

    #[test]
    fn of_too_many_marks_those_from_the_last_commit_on_are_kept() {
        let mut search = ForkSearch::new(0..100, 100);
        (0..70_000).for_each(|offset| search.add_mark(offset, 0));
        assert_eq!((search.marks.len(), search.marks[0]), (MAX_MARKS, (99, 0)));
    }
}
