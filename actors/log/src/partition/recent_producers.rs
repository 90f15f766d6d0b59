//! The producers that have recently written to any log of this node.

use std::sync::atomic::{AtomicI64, Ordering};

use odeon_model::ProducerId;

const SLOTS: u64 = 8_192;

/// A cache of fixed size. Producer ids are consecutive, so they rarely displace one another.
#[derive(Debug)]
pub(crate) struct RecentProducers(Vec<AtomicI64>);

impl Default for RecentProducers {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicI64::new(-1)).collect())
    }
}

impl RecentProducers {
    pub(crate) fn insert(&self, id: ProducerId) {
        // A store for each batch would move the cache line between the cores.
        if !self.contains(id) {
            self.slot(id).store(id, Ordering::Relaxed);
        }
    }

    pub(crate) fn contains(&self, id: ProducerId) -> bool {
        self.slot(id).load(Ordering::Relaxed) == id
    }

    fn slot(&self, id: ProducerId) -> &AtomicI64 {
        &self.0[(id.unsigned_abs() % SLOTS) as usize]
    }
}
