//! Distinguishes a replayed record from a lost update, when offsets are versions. It does no I/O.
//!
//! The server skips a record whose document has a higher version. That loses nothing only if the partition has a later
//! record of the document, with that version as its offset. The skipped record stays uncommitted until that one is
//! written, so a restart finds a lost update again. Records beyond the limit stay uncommitted too, and are checked in
//! another pass.

use std::collections::HashMap;

/// The most documents that one task waits for.
pub(crate) const MAX_AWAITED: usize = 800_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Skipped {
    pub(crate) offset: i64,
    /// The version of the record's document.
    pub(crate) version: i64,
}

/// The skipped records of one partition.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// By a hash of their index and id.
    awaited: HashMap<u64, Skipped>,
    /// The offset of the first record beyond the limit.
    unchecked: Option<i64>,
}

impl Replay {
    /// `is_full` says that the task has reached [`MAX_AWAITED`].
    pub(crate) fn skipped(&mut self, document: u64, skipped: Skipped, is_full: bool) {
        if let Some(first) = self.awaited.get_mut(&document) {
            first.version = skipped.version;
        } else if is_full || self.unchecked.is_some() {
            self.unchecked = Some(skipped.offset.min(self.unchecked.unwrap_or(i64::MAX)));
        } else {
            self.awaited.insert(document, skipped);
        }
    }

    pub(crate) fn written(&mut self, document: u64) {
        self.awaited.remove(&document);
        if self.awaited.len() < self.awaited.capacity() / 4 {
            self.awaited.shrink_to_fit();
        }
    }

    pub(crate) fn awaited(&self) -> usize {
        self.awaited.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.awaited.is_empty() && self.unchecked.is_none()
    }

    /// The offset to commit, given the offsets that are still to be delivered. The error is a lost update.
    pub(crate) fn safe(&self, undelivered: std::ops::Range<i64>) -> Result<i64, Skipped> {
        let lost = self.awaited.values().filter(|one| !undelivered.contains(&one.version));
        if let Some(lost) = lost.min() {
            return Err(*lost);
        }
        Ok(self.first().unwrap_or(undelivered.start))
    }

    /// The offset of the first skipped record.
    pub(crate) fn first(&self) -> Option<i64> {
        self.awaited.values().map(|one| one.offset).chain(self.unchecked).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_record_is_committed_only_after_its_successor_is_written() {
        let (mut replay, skipped) = (Replay::default(), Skipped { offset: 2, version: 7 });
        replay.skipped(1, skipped, false);
        replay.skipped(1, Skipped { offset: 3, ..skipped }, false);
        assert_eq!(replay.safe(4..8), Ok(2));
        assert_eq!(replay.safe(4..7), Err(skipped), "the log ends before the version");
        assert_eq!(replay.safe(8..9), Err(skipped), "another document has that offset");
        replay.written(1);
        assert_eq!(replay.safe(8..9), Ok(8));
    }

    #[test]
    fn passes_over_a_replay_beyond_the_limit_end_or_find_the_lost_update() {
        // Ten documents are written twice. A foreign document has a version that no record replaces.
        let pass = |start: i64, foreign: i64| {
            let mut replay = Replay::default();
            for offset in start..20 {
                let document = offset % 10;
                let version = if document == foreign { 99 } else { document + 10 };
                if offset < version {
                    let is_full = replay.awaited() >= 4;
                    replay.skipped(document.unsigned_abs(), Skipped { offset, version }, is_full);
                } else {
                    replay.written(document.unsigned_abs());
                }
            }
            let safe = replay.safe(20..20).map_err(|lost| lost.offset);
            assert_eq!(replay.is_empty(), safe == Ok(20));
            safe
        };
        assert_eq!([0, 4, 8].map(|start| pass(start, -1)), [Ok(4), Ok(8), Ok(20)]);
        assert_eq!([0, 4, 8].map(|start| pass(start, 9)), [Ok(4), Ok(8), Err(9)]);
    }
}
