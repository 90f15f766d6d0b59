//! What a typed consumer needs beyond the public API: limits on its fetches, and the metadata of its commits.

use odeon_model::{LeaderEpoch, Offset, TopicPartition};

use super::{Consumer, Start};
use crate::committed::Offsets;
use crate::{ClientError, CommittedOffset};

/// Limits that apply in addition to the [`ConsumerConfig`](super::ConsumerConfig). One batch may exceed each.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchLimits {
    pub(crate) response_bytes: usize,
    pub(crate) partition_bytes: usize,
    /// The memory of the records of one poll. The remaining batches are fetched again.
    pub(crate) decoded_bytes: usize,
}

impl FetchLimits {
    pub(super) const NONE: Self =
        Self { response_bytes: usize::MAX, partition_bytes: usize::MAX, decoded_bytes: usize::MAX };
}

impl Consumer {
    /// Limits the next fetches, and omits the partitions that are full. Unlike after a pause, polls still return what
    /// was prefetched, so that it keeps no response in memory.
    pub(crate) fn throttle(
        &mut self,
        limits: FetchLimits,
        is_full: impl Fn(&TopicPartition) -> bool,
    ) {
        self.limits = limits;
        for (partition, position) in &mut self.positions {
            position.is_throttled = is_full(partition);
        }
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.positions.len()
    }

    /// The leader epoch of a partition's last poll, or -1.
    pub(crate) fn polled_epoch(&self, partition: &TopicPartition) -> LeaderEpoch {
        self.positions.get(partition).map_or(-1, |position| position.epoch)
    }

    /// Moves a position back into its last poll. Unlike after a seek, a truncation of the log is still detected.
    pub(crate) fn unread(&mut self, partition: &TopicPartition, offset: Offset) {
        let epoch = self.polled_epoch(partition);
        self.seek(partition, Start::At(offset));
        if let Some(position) = self.positions.get_mut(partition) {
            position.epoch = epoch;
        }
    }

    /// The commit at which a partition started, if it has metadata and the position has not been moved since.
    pub(crate) fn resumed_from(&self, partition: &TopicPartition) -> Option<&CommittedOffset> {
        self.positions.get(partition)?.resumed_from.as_ref()
    }

    /// Moves a position as if the partition were assigned again after this commit.
    pub(crate) fn resume_from(&mut self, partition: &TopicPartition, commit: CommittedOffset) {
        // A seek forgets the leader epoch.
        if self.position(partition) != Some(commit.offset) {
            self.seek(partition, Start::At(commit.offset));
        }
        if let Some(position) = self.positions.get_mut(partition) {
            position.resumed_from = Some(commit);
        }
    }

    /// Like [`commit_at`](Self::commit_at), with each offset's metadata.
    pub(crate) async fn commit_with_metadata(
        &mut self,
        commits: &Offsets,
    ) -> Result<(), ClientError> {
        let mut offsets =
            self.to_commit(commits.iter().map(|(name, one)| (name.clone(), one.offset)));
        for (partition, offset) in &mut offsets {
            offset.metadata.clone_from(&commits[partition].metadata);
        }
        self.commit_offsets(offsets).await
    }
}
