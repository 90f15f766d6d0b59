//! What a consumer counts.

use odeon_model::TopicPartition;

use super::Consumer;

/// A consumer's counters since it was created. The names in parentheses are the matching Java client metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ConsumerMetrics {
    /// Records that polls returned (`records-consumed-total`).
    pub records: u64,
    /// Bytes fetched, before decompression (`bytes-consumed-total`).
    pub size_bytes: u64,
    /// Fetch responses received (`fetch-total`).
    pub fetches: u64,
    /// Assignments received from the group (`rebalance-total`).
    pub rebalances: u64,
}

impl Consumer {
    /// Returns the consumer's current counters.
    pub fn metrics(&self) -> ConsumerMetrics {
        self.metrics
    }

    /// Returns a partition's lag as of its last fetch (`records-lag`). Returns `None` before the first fetch, or
    /// if the partition is not assigned.
    pub fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        let position = self.positions.get(partition)?;
        let lag = position.high_watermark? - position.next?;
        Some(u64::try_from(lag).unwrap_or(0))
    }
}
