//! Reports the offsets that a consumer has passed because the log no longer had them. Not a supported API.

use std::ops::Range;

use odeon_model::{Offset, TopicPartition};

use super::{Consumer, Start};

impl Consumer {
    /// Leaves it to the caller to commit a start that skips records: after an offset out of range, or in a partition of
    /// `read_before` that has lost its committed offset.
    #[doc(hidden)]
    pub fn commit_only_first_starts(&mut self, read_before: Vec<TopicPartition>) {
        self.read_before = Some(read_before.into_iter().collect());
    }

    /// Returns the offsets that the reset policy has skipped, each range once. A range is available no later than the
    /// records after it, and a seek discards it.
    #[doc(hidden)]
    pub fn take_expired(&mut self) -> Vec<(TopicPartition, Range<Offset>)> {
        let mut expired = Vec::new();
        for (partition, position) in &mut self.positions {
            if let (Some(Start::At(to)), Some(_)) = (position.start, position.high_watermark)
                && let Some(from) = position.reset_from.take()
                && from < to
            {
                expired.push((partition.clone(), from..to));
            }
        }
        expired
    }

    /// Returns where each partition has first passed records that compaction removed, since the last call: the
    /// position, and the timestamp in milliseconds of the batch that had them or follows them.
    #[doc(hidden)]
    pub fn take_compacted(&mut self) -> Vec<(TopicPartition, Offset, i64)> {
        let compacted = self.positions.iter_mut().filter_map(|(partition, position)| {
            let (offset, timestamp_ms) = position.compacted.take()?;
            Some((partition.clone(), offset, timestamp_ms))
        });
        compacted.collect()
    }
}
