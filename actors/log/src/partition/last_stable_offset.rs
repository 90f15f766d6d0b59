//! Tracks the last stable offset (LSO), up to which `read_committed` consumers may read.
//!
//! A transaction is *undecided* until its marker is below the high watermark, because the next leader might not have
//! the marker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};

use odeon_kernel::locks::lock;
use odeon_model::Offset;

use crate::format::txn_index::TxnStep;

/// The undecided transactions, by their first offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Undecided {
    open: BTreeSet<Offset>,
    /// The transactions whose markers are not below the high watermark, with the markers' offsets.
    unreplicated: BTreeMap<Offset, Offset>,
}

impl Undecided {
    pub(crate) fn new(open: impl Iterator<Item = Offset>) -> Self {
        Self { open: open.collect(), unreplicated: BTreeMap::new() }
    }

    pub(crate) fn apply(&mut self, step: TxnStep) {
        match step {
            TxnStep::Began(first_offset) => drop(self.open.insert(first_offset)),
            TxnStep::Ended { first_offset, last_offset, .. } => {
                self.open.remove(&first_offset);
                self.unreplicated.insert(first_offset, last_offset);
            }
        }
    }

    pub(crate) fn replicated(&mut self, high_watermark: Offset) {
        self.unreplicated.retain(|_, marker| *marker >= high_watermark);
    }

    fn first(&self) -> Option<Offset> {
        let (open, ended) = (self.open.first(), self.unreplicated.keys().next());
        open.into_iter().chain(ended).min().copied()
    }
}

/// Publishes the first undecided offset to readers. One writer at a time changes it.
#[derive(Debug)]
pub(crate) struct Unstable {
    undecided: Mutex<Undecided>,
    /// `i64::MAX` for none.
    first: AtomicI64,
}

impl Default for Unstable {
    fn default() -> Self {
        Self { undecided: Mutex::default(), first: AtomicI64::new(i64::MAX) }
    }
}

impl Unstable {
    /// The first offset that is undecided, `i64::MAX` for none.
    pub(crate) fn first_offset(&self) -> Offset {
        self.first.load(Ordering::Acquire)
    }

    fn change(&self, change: impl FnOnce(&mut Undecided)) {
        let mut undecided = lock(&self.undecided);
        change(&mut undecided);
        let first = undecided.first().unwrap_or(i64::MAX);
        self.first.store(first, Ordering::Release);
    }

    /// Applies a batch that has been written but is not yet visible to readers.
    pub(crate) fn apply(&self, step: TxnStep) {
        self.change(|undecided| undecided.apply(step));
    }

    /// Completes the transactions whose markers are below `high_watermark`.
    pub(crate) fn replicated(&self, high_watermark: Offset) {
        if self.first_offset() != i64::MAX {
            self.change(|undecided| undecided.replicated(high_watermark));
        }
    }

    /// Replaces the state with the one that was rebuilt after loading, or after a truncation at `end`. Keeps the
    /// unreplicated transactions before `end`, because the rebuilt state may lack them.
    pub(crate) fn reset(&self, mut found: Undecided, end: Offset) {
        self.change(|old| {
            let ended = std::mem::take(&mut old.unreplicated);
            let there = ended.into_iter().filter(|(_, marker)| *marker < end);
            found.unreplicated.extend(there);
            *old = found;
        });
    }

    /// Treats all offsets as unstable until the next reset.
    pub(crate) fn invalidate(&self) {
        self.first.store(0, Ordering::Release);
    }
}
