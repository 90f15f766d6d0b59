//! Tells a replayed record from a lost update, when offsets are versions. It does no I/O.
//!
//! The server skips a record whose document has a higher version. That loses nothing only if the partition has a later
//! record of the document, with that version as its offset. The skipped record stays uncommitted until that one is
//! written, so a restart finds a lost update again.

use std::collections::HashMap;

/// The most documents that one partition waits for. Further conflicts are only counted.
const MAX_AWAITED: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Skipped {
    pub(crate) offset: i64,
    /// The version of the record's document.
    pub(crate) version: i64,
}

/// The skipped records of one partition, by a hash of their index and id.
#[derive(Debug, Default)]
pub(crate) struct Replay(HashMap<u64, Skipped>);

impl Replay {
    pub(crate) fn skipped(&mut self, document: u64, skipped: Skipped) {
        if self.0.len() < MAX_AWAITED || self.0.contains_key(&document) {
            self.0.entry(document).or_insert(skipped).version = skipped.version;
        }
    }

    pub(crate) fn written(&mut self, document: u64) {
        self.0.remove(&document);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The offset to commit, given the offsets that are still to be delivered. The error is a lost update.
    pub(crate) fn safe(&self, undelivered: std::ops::Range<i64>) -> Result<i64, Skipped> {
        let lost = self
            .0
            .values()
            .filter(|one| !undelivered.contains(&one.version));
        match lost.min() {
            Some(lost) => Err(*lost),
            None => Ok(self
                .0
                .values()
                .min()
                .map_or(undelivered.start, |first| first.offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_record_is_committed_only_after_its_successor_is_written() {
        let (mut replay, skipped) = (
            Replay::default(),
            Skipped {
                offset: 2,
                version: 7,
            },
        );
        replay.skipped(1, skipped);
        replay.skipped(
            1,
            Skipped {
                offset: 3,
                ..skipped
            },
        );
        assert_eq!(replay.safe(4..8), Ok(2));
        assert_eq!(
            replay.safe(4..7),
            Err(skipped),
            "the log ends before the version"
        );
        assert_eq!(
            replay.safe(8..9),
            Err(skipped),
            "another document has that offset"
        );
        replay.written(1);
        assert_eq!(replay.safe(8..9), Ok(8));
    }
}
