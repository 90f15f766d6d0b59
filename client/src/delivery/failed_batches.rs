//! Remembers the partitions on which actors failed, across their restarts.
//!
//! A restarted actor would get the same batch first and fail again, which starves its other partitions. A partition
//! that fails repeatedly is therefore delayed. No record is skipped.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::locks;
use odeon_kernel::supervisor::Backoff;
use odeon_model::TopicPartition;

/// The number of consecutive failures, by group and partition.
#[derive(Debug, Default)]
pub(crate) struct FailedBatches(Mutex<BTreeMap<(String, TopicPartition), u32>>);

impl FailedBatches {
    pub(super) fn note_failure(&self, group: &str, partition: &TopicPartition) {
        *locks::lock(&self.0).entry((group.to_owned(), partition.clone())).or_default() += 1;
    }

    pub(super) fn note_success(&self, group: &str, partition: &TopicPartition) {
        locks::lock(&self.0).remove(&(group.to_owned(), partition.clone()));
    }

    /// How long a new subscription delays the partition. The first retry is immediate.
    pub(super) fn delay(&self, group: &str, partition: &TopicPartition) -> Option<Duration> {
        let failures = *locks::lock(&self.0).get(&(group.to_owned(), partition.clone()))?;
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        (failures > 1).then(|| backoff.delay(failures - 1))
    }
}
