//! The transactions that a cleaning comes past: which records count, and which markers are still needed.
//!
//! A marker is needed as long as a batch of its transaction is there: readers take what lies between for
//! undecided otherwise. So it outlives the records by one cleaning at least.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{Offset, ProducerId};
use odeon_records::{BatchHeader, ControlRecord};

use crate::format::txn_index::AbortedTxn;

/// Where a walk along the log is.
#[derive(Debug, Clone, Default)]
pub(super) struct Transactions {
    /// Aborted ones that begin ahead, the next one last.
    ahead: Vec<AbortedTxn>,
    /// Aborted ones that the walk is in, and whether it has seen a batch of them.
    aborted: BTreeMap<ProducerId, (AbortedTxn, bool)>,
    /// Producers whose committed batches it has seen without their marker.
    committed: BTreeSet<ProducerId>,
}

/// What a marker is good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// Nothing: no batch of its transaction is left.
    Spent,
    /// Batches before it are committed, or its meaning is not known here.
    Needed,
    /// Batches before it are aborted, and the index has to say so.
    Aborts(AbortedTxn),
}

impl Transactions {
    /// Goes on with another part of the log, in which these were aborted at least in part.
    pub(super) fn enter(&mut self, mut aborted: Vec<AbortedTxn>) {
        aborted.sort_unstable_by_key(|txn| std::cmp::Reverse(txn.first_offset));
        self.ahead = aborted;
    }

    fn reach(&mut self, offset: Offset) {
        while let Some(txn) = self.ahead.pop_if(|txn| txn.first_offset <= offset) {
            // One that the walk is in already, because it began in the part before.
            self.aborted.entry(txn.producer_id).or_insert((txn, false));
        }
    }

    /// Comes past a data batch. True if it was aborted.
    pub(super) fn pass(&mut self, header: &BatchHeader) -> bool {
        self.reach(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        let aborted = self.aborted.get_mut(&header.producer_id);
        if let Some((_, has_batches)) = aborted {
            *has_batches = true;
            return true;
        }
        self.committed.insert(header.producer_id);
        false
    }

    /// Comes past a marker.
    pub(super) fn pass_marker(&mut self, header: &BatchHeader, control: &ControlRecord) -> Marker {
        self.reach(header.last_offset());
        let id = header.producer_id;
        match control {
            ControlRecord::Abort { .. } => match self.aborted.remove(&id) {
                Some((txn, true)) => Marker::Aborts(txn),
                _ => Marker::Spent,
            },
            ControlRecord::Commit { .. } => match self.committed.remove(&id) {
                true => Marker::Needed,
                false => Marker::Spent,
            },
            ControlRecord::Other(_) => Marker::Needed,
        }
    }
}
