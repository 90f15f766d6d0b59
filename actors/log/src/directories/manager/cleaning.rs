//! Which logs may have something to compact, and beginning with one.

use std::collections::BTreeSet;

use odeon_model::TopicPartition;

use super::LogManager;
use crate::error::Result;
use crate::partition::compaction::{Cleaning, CleaningLimits, Dirt};
use crate::partition::log::Log;

impl LogManager {
    /// The compacted logs that closed a segment, or got settings, since the last call.
    pub fn take_grown(&self) -> BTreeSet<TopicPartition> {
        let grown = self.directories().map(|dir| dir.take_grown());
        grown.flatten().collect()
    }

    /// Has the checkpoints say how far these logs are on disk, where a closed segment of a compacted one
    /// waits for that: what a recovery would read again is not cleaned, and the regular checkpoints are
    /// a minute apart.
    pub fn checkpoint_closed(&self, partitions: &[TopicPartition]) {
        let mut logs = partitions
            .iter()
            .filter_map(|partition| self.get(partition));
        if logs.any(|log| log.config().compact && log.is_ahead_of_checkpoint()) {
            self.checkpoint();
        }
    }

    /// Begins to clean what was found in a log.
    ///
    /// # Errors
    /// `Closed`, `Offline`.
    pub fn begin_cleaning(
        &self,
        log: &Log,
        dirt: &Dirt,
        limits: CleaningLimits,
    ) -> Result<Cleaning> {
        let (rng, clock) = (self.rng.clone(), self.clock.clone());
        Cleaning::begin(log.clone(), dirt.offsets.clone(), limits, rng, clock)
    }
}
