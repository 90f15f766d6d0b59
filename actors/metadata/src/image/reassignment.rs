//! The rules for a reassignment in progress, on which the controller and the partition's leader must agree.

use odeon_model::NodeId;

use super::PartitionImage;

/// The replicas that a reassignment adds and removes. An added replica that was in sync when the reassignment was
/// cancelled or replaced is in both lists.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaChanges {
    /// The replicas that the partition did not have before.
    pub adding: Vec<NodeId>,
    /// The replicas that it will not have afterwards.
    pub removing: Vec<NodeId>,
}

impl ReplicaChanges {
    /// Whether `isr` lets the reassignment of a partition with `replica_count` replicas complete: the added replicas
    /// are in sync, and the removal leaves no fewer in sync than the original ones, unless all that stay are.
    pub fn can_complete(&self, replica_count: usize, isr: &[NodeId]) -> bool {
        let stays = |id: &&NodeId| !self.removing.contains(id);
        let originals = isr.iter().filter(|id| !self.adding.contains(id)).count();
        let target = replica_count.saturating_sub(self.removing.len());
        !(self.adding.is_empty() && self.removing.is_empty())
            && self.adding.iter().filter(stays).all(|id| isr.contains(id))
            && isr.iter().filter(stays).count() >= originals.min(target).max(1)
    }
}

impl PartitionImage {
    /// The reassignment in progress. Both lists are empty without one.
    pub fn replica_changes(&self) -> ReplicaChanges {
        ReplicaChanges {
            adding: self.adding_replicas.clone(),
            removing: self.removing_replicas.clone(),
        }
    }

    /// The replicas that the partition had before the reassignment in progress, if any.
    pub fn original_replicas(&self) -> impl Iterator<Item = NodeId> {
        let all = self.replicas.iter().copied();
        all.filter(|id| !self.adding_replicas.contains(id))
    }

    /// The number of original replicas, which caps `min.insync.replicas`.
    pub fn replication_factor(&self) -> usize {
        self.original_replicas().count()
    }

    /// Whether a replica is being added, and is neither eligible to lead nor the last leader.
    pub fn is_unfinished_copy(&self, broker: NodeId) -> bool {
        self.adding_replicas.contains(&broker)
            && !self.is_eligible(broker)
            && !self.last_known_elr.contains(&broker)
    }

    /// Whether there are two or more replicas, not counting unfinished copies.
    pub fn is_replicated(&self) -> bool {
        self.replicas.iter().filter(|id| !self.is_unfinished_copy(**id)).count() > 1
    }
}
