//! Which objects a Kafka partition needs, and which offset is safe to commit. A pure state machine.
//!
//! The records of a partition that go to one directory form a *chain* of objects. Each object is named after its first
//! record, holds consecutive records of the chain, stores its last offset as metadata, and is never overwritten.
//!
//! Two rules put every record into exactly one object:
//!
//! 1. A task creates an object only at the chain's first record after the committed offset, or at the chain's next
//!    record after an object that it has created or found. If the object exists, its stored end counts, wherever the
//!    task itself would have ended it.
//! 2. A task commits an offset only if every record below it is in an object that ends below it.
//!
//! By rule 2 no object spans a committed offset, so by rule 1 all tasks, zombies included, try the same names in the
//! same order, and the store picks one writer for each. Nothing assumes that offsets are dense, so transaction markers
//! and filtered records need no care. It does assume that a replay sends the same records to the same directories.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The records of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) records: usize,
    /// A checksum of the first record, which distinguishes it from a record of another topic with the same offset.
    pub(crate) checksum: u32,
    /// The same of the last record, for a log that has lost its end. Older objects have none.
    pub(crate) last_checksum: Option<u32>,
}

/// What a chain needs next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Create this object unless one has its name, and pass the object that is there to [`Chain::stored`].
    Create(Extent),
    /// This many of the oldest records are in the object. Release them, then call [`Chain::finished`].
    Finish(Extent, usize),
}

/// Why an existing object cannot stand for the chain's records.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// It starts or ends with another record.
    OtherRecords,
    /// It has fewer records than the chain has in its range.
    MissingRecords,
}

/// The records of one directory that are not yet known to be in a finished object.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// The offset and the checksum of each record.
    records: VecDeque<(i64, u32)>,
    /// The object that starts with the oldest record.
    object: Option<Extent>,
}

impl Chain {
    /// Whether an object that exists has the record at `offset`.
    pub(crate) fn covers(&self, offset: i64) -> bool {
        self.object.is_some_and(|object| offset <= object.last)
    }

    pub(crate) fn push(&mut self, offset: i64, checksum: u32) {
        self.records.push_back((offset, checksum));
    }

    /// Returns `None` if the chain is empty, or waits for `position` to pass the end of an existing object.
    pub(crate) fn next(&self, position: i64) -> Result<Option<Step>, (Extent, Conflict)> {
        let (Some(&(first, checksum)), Some(&(last, last_checksum))) =
            (self.records.front(), self.records.back())
        else {
            return Ok(None);
        };
        let Some(object) = self.object else {
            let records = self.records.len();
            return Ok(Some(Step::Create(Extent {
                first,
                last,
                records,
                checksum,
                last_checksum: Some(last_checksum),
            })));
        };
        let covered = self.covered();
        if object.checksum != checksum || covered == 0 {
            Err((object, Conflict::OtherRecords))
        } else if covered > object.records {
            // Fewer records are fine: compaction may have removed some.
            Err((object, Conflict::MissingRecords))
        } else {
            Ok((position > object.last).then_some(Step::Finish(object, covered)))
        }
    }

    pub(crate) fn stored(&mut self, object: Extent) {
        self.object = Some(object);
    }

    pub(crate) fn finished(&mut self) {
        self.records.drain(..self.covered());
        self.object = None;
    }

    fn covered(&self) -> usize {
        self.records.partition_point(|(offset, _)| self.covers(*offset))
    }
}

/// The chains of one Kafka partition by directory, each with the caller's `T`.
///
/// To *rotate* the partition, take every chain through its steps and call [`rotated`](Self::rotated).
#[derive(Debug)]
pub(crate) struct Ledger<T> {
    pub(crate) chains: BTreeMap<Arc<str>, (Chain, T)>,
    /// Every record below this offset has been added, or belongs in no object.
    position: i64,
    /// The position when the ledger was last empty after a rotation.
    cut: Option<i64>,
    /// The last offset of the existing objects that chains wait for.
    awaited: Option<i64>,
}

impl<T> Ledger<T> {
    pub(crate) fn new() -> Self {
        Self { chains: BTreeMap::new(), position: 0, cut: None, awaited: None }
    }

    pub(crate) fn position(&self) -> i64 {
        self.position
    }

    pub(crate) fn advance(&mut self, position: i64) {
        self.position = self.position.max(position);
    }

    /// Whether the position has passed the existing objects, so that a rotation now leads to a commit.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.awaited.is_some_and(|last| self.position > last)
    }

    pub(crate) fn rotated(&mut self) {
        self.chains.retain(|_, (chain, _)| !chain.records.is_empty());
        let objects = self.chains.values().filter_map(|(chain, _)| chain.object);
        self.awaited = objects.map(|object| object.last).max();
        if self.chains.is_empty() {
            self.cut = Some(self.position);
        }
    }

    /// The offset that may be committed.
    pub(crate) fn safe(&self) -> Option<i64> {
        match self.chains.is_empty() {
            true => Some(self.position),
            false => self.cut,
        }
    }
}
