//! Finds the logs that may need compaction, and starts passes. Only segments below the checkpointed recovery point are
//! compacted, so that recovery never scans a compacted segment.

use std::collections::BTreeSet;

use odeon_model::TopicPartition;

use super::LogManager;
use crate::error::Result;
use crate::partition::compaction::{Cleaning, CleaningLimits, Dirt};
use crate::partition::log::Log;

impl LogManager {
    /// Returns the compacted logs that have closed a segment or received settings since the last call.
    pub fn take_grown(&self) -> BTreeSet<TopicPartition> {
        let grown = self.directories().map(|dir| dir.take_grown());
        grown.flatten().collect()
    }

    /// Writes the checkpoints now if that makes a closed segment of one of these logs eligible for compaction. It would
    /// otherwise wait for the next periodic checkpoint.
    pub fn checkpoint_closed(&self, partitions: &[TopicPartition]) {
        let mut logs = partitions.iter().filter_map(|partition| self.get(partition));
        if logs.any(|log| log.config().compact && log.is_ahead_of_checkpoint()) {
            self.checkpoint();
        }
    }

    /// Starts a compaction pass over the offsets that [`Log::dirt`] found.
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
