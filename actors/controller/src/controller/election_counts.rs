//! Counts the partition leaders that a node's controller elects.

use std::sync::atomic::{AtomicU64, Ordering};

use odeon_metadata::{LeaderRecoveryState, MetadataImage, MetadataRecord};

/// The elections that this node has decided while it was the active controller.
#[derive(Debug, Default)]
pub struct ElectionCounts {
    all: AtomicU64,
    unclean: AtomicU64,
}

impl ElectionCounts {
    /// Changes of a partition's leader to a broker.
    pub fn all(&self) -> u64 {
        self.all.load(Ordering::Relaxed)
    }

    /// Those that chose a replica which may lack committed records.
    pub fn unclean(&self) -> u64 {
        self.unclean.load(Ordering::Relaxed)
    }

    /// Counts the elections among records that are about to be applied to `image`, and logs the unclean ones.
    pub(super) fn count(&self, records: &[MetadataRecord], image: &MetadataImage) {
        for record in records {
            let MetadataRecord::PartitionChange(change) = record else {
                continue;
            };
            let before = image.partition_by_id(change.topic_id, change.partition_id);
            if change.leader < 0 || before.is_none_or(|before| before.leader == change.leader) {
                continue;
            }
            self.all.fetch_add(1, Ordering::Relaxed);
            if change.leader_recovery_state == LeaderRecoveryState::Recovering.code() {
                self.unclean.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    topic = image.topic_by_id(change.topic_id).map(|topic| &*topic.name),
                    partition = change.partition_id,
                    leader = change.leader,
                    "unclean leader election: committed records may be lost"
                );
            }
        }
    }
}
