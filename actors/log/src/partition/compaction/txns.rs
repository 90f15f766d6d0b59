//! Tracks transactions during compaction: which batches are aborted, and which markers are still needed.
//!
//! A marker is needed while any batch of its transaction remains, or readers would see the transaction as open. It
//! therefore outlives the records by at least one pass.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{Offset, ProducerId};
use odeon_records::{BatchHeader, ControlRecord};

use crate::format::txn_index::AbortedTxn;

/// The state of the transactions at the current position of a pass.
#[derive(Debug, Clone, Default)]
pub(super) struct Transactions {
    /// The aborted transactions that begin later, with the next one last.
    ahead: Vec<AbortedTxn>,
    /// The aborted transactions that span the position, and whether a batch of each was seen.
    aborted: BTreeMap<ProducerId, (AbortedTxn, bool)>,
    /// The producers with committed batches whose marker has not been reached.
    committed: BTreeSet<ProducerId>,
}

/// Whether a marker is still needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// No batch of its transaction is left.
    Spent,
    /// It commits earlier batches, or is of an unknown type.
    Needed,
    /// It aborts earlier batches, and needs this entry in the transaction index.
    Aborts(AbortedTxn),
}

impl Transactions {
    /// Continues with another range of the log, which the `aborted` transactions overlap.
    pub(super) fn enter(&mut self, mut aborted: Vec<AbortedTxn>) {
        aborted.sort_unstable_by_key(|txn| std::cmp::Reverse(txn.first_offset));
        self.ahead = aborted;
    }

    fn reach(&mut self, offset: Offset) {
        while let Some(txn) = self.ahead.pop_if(|txn| txn.first_offset <= offset) {
            // A transaction that began in the previous range keeps its state.
            self.aborted.entry(txn.producer_id).or_insert((txn, false));
        }
    }

    /// Advances over a data batch. Returns whether it was aborted.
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

    /// Advances over a marker.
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
