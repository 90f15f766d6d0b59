//! Reassigns replicas (KIP-455): the new ones are added first, and the old ones are removed once all new ones are in
//! sync. Kafka: `PartitionReassignmentReplicas`, `PartitionReassignmentRevert`.
//!
//! The Balancer's requests become ordinary reassignments. One is rejected if its partition has changed since the
//! Balancer planned it, so it never replaces an operator's reassignment.

use odeon_metadata::{MetadataImage, PartitionImage, ReplicaChanges, TopicImage};
use odeon_model::{ErrorCode, NodeId, Uuid};

use super::assignment::{check_assignment, default_directory};
use super::goals::target;
use super::partitions::ElectionScope;
use super::{Decisions, Draft};
use crate::balancer_moves::{self, BalancerRequest, Move, Step};
use crate::controller::message::{Election, Reassignment, Refusal};
use crate::goals::{self, Terms};

/// A partition's replicas, including those that are being added or removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    /// All replicas with their directories: first the target replicas, then those being removed.
    pub(super) replicas: Vec<(NodeId, Uuid)>,
    pub(super) changes: ReplicaChanges,
}

impl Assignment {
    /// Returns a partition's current assignment.
    pub(super) fn of(partition: &PartitionImage) -> Self {
        let ids = partition.replicas.iter().copied();
        Self {
            replicas: ids.zip(partition.directories.iter().copied()).collect(),
            changes: partition.replica_changes(),
        }
    }

    /// The assignment during a move to `target`. Unfinished copies that it does not name are removed immediately.
    fn towards(image: &MetadataImage, partition: &PartitionImage, target: &[NodeId]) -> Self {
        let current = Self::of(partition);
        let directory = |id: NodeId| {
            let known = partition.directory(id);
            known.unwrap_or_else(|| default_directory(image, id))
        };
        let mut replicas: Vec<(NodeId, Uuid)> =
            target.iter().map(|id| (*id, directory(*id))).collect();
        let leaving = current
            .replicas
            .iter()
            .filter(|(id, _)| !target.contains(id) && !partition.is_unfinished_copy(*id));
        let leaving: Vec<(NodeId, Uuid)> = leaving.copied().collect();
        let removing = leaving.iter().map(|(id, _)| *id).collect();
        replicas.extend(leaving);
        let is_added = |id: &NodeId| !partition.original_replicas().any(|original| original == *id);
        let adding = replicas.iter().map(|(id, _)| *id).filter(is_added).collect();
        Self { replicas, changes: ReplicaChanges { adding, removing } }
    }

    /// The ids of the replicas.
    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().map(|(id, _)| *id)
    }

    pub(super) fn contains(&self, id: NodeId) -> bool {
        self.ids().any(|replica| replica == id)
    }

    /// Completes the reassignment if `isr` allows it.
    pub(super) fn complete(&mut self, isr: &mut Vec<NodeId>) {
        if self.changes.can_complete(self.replicas.len(), isr) {
            let removed = std::mem::take(&mut self.changes).removing;
            isr.retain(|id| !removed.contains(id));
            self.replicas.retain(|(id, _)| !removed.contains(id));
        }
    }
}

impl Decisions {
    /// AlterPartitionReassignments: one outcome for each, in the order of the request.
    pub(in crate::controller) fn alter_reassignments(
        &self,
        draft: &mut Draft,
        requests: &[Reassignment],
        allow_replication_factor_change: bool,
    ) -> Vec<Result<(), Refusal>> {
        let pending = goals::list(&draft.image).pending;
        requests
            .iter()
            .map(|request| -> Result<(), Refusal> {
                let old = target(&draft.image, request);
                self.reassign(draft, request, allow_replication_factor_change)?;
                draft.override_goals(&pending, &old, request);
                Ok(())
            })
            .collect()
    }

    pub(super) fn reassign(
        &self,
        draft: &mut Draft,
        request: &Reassignment,
        allow_replication_factor_change: bool,
    ) -> Result<(), Refusal> {
        let image = &draft.image;
        let (name, index) = (&*request.topic, request.partition);
        let unknown = |message: String| Refusal::new(ErrorCode::UnknownTopicOrPartition, message);
        let topic =
            image.topic(name).ok_or_else(|| unknown(format!("Topic {name} does not exist.")))?;
        let current = topic
            .partition(index)
            .ok_or_else(|| unknown(format!("Partition {name}-{index} does not exist.")))?;
        let mut change = self.change_of(image, topic, index, current);
        match &request.replicas {
            Some(target) => {
                check_assignment(image, target, None)?;
                self.check_targets(
                    image,
                    target.iter().filter(|id| !current.replicas.contains(id)),
                )?;
                if !allow_replication_factor_change {
                    check_factor(current, target)?;
                }
                change.assignment = Assignment::towards(image, current, target);
            }
            None => {
                let originals = self.revert(image, topic, current)?;
                change.assignment = Assignment::towards(image, current, &originals);
            }
        }
        let key = (topic.id, index);
        let is_repeated = change.assignment.ids().eq(current.replicas.iter().copied());
        // A client repeats a request whose response was lost.
        let may_be_reordered = (!is_repeated || balancer_moves::is_reordered(image, key))
            && balancer_moves::in_progress(image, key).is_some();
        if let Some(record) = change.build() {
            draft.within_limits(|draft| {
                draft.push(record);
                Ok(())
            })?;
        }
        // A request takes the Balancer's move over, unless it only changes the order of the replicas, as a drain does.
        if may_be_reordered && let Some(running) = balancer_moves::in_progress(&draft.image, key) {
            draft.push(balancer_moves::reordered_record(key, running));
        } else if balancer_moves::record_of(&draft.image, key).is_some() {
            draft.push(balancer_moves::record(key, None));
        }
        Ok(())
    }

    /// Returns the target of a cancellation. Like any other, it is reached only when one of its replicas is in sync.
    fn revert(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        current: &PartitionImage,
    ) -> Result<Vec<NodeId>, Refusal> {
        if !current.is_reassigning() {
            return Err(ErrorCode::NoReassignmentInProgress.into());
        }
        let invalid = |message: &str| Refusal::new(ErrorCode::InvalidReplicaAssignment, message);
        let originals: Vec<NodeId> = current.original_replicas().collect();
        if originals.is_empty() {
            return Err(invalid(
                "Cancelling the reassignment would leave the partition without replicas.",
            ));
        }
        let has_eligible = |ids: &[NodeId]| ids.iter().any(|id| current.is_eligible(*id));
        let needs_added = has_eligible(&current.adding_replicas) && !has_eligible(&originals);
        if needs_added && self.election_scope(image, &topic.name) != ElectionScope::Unclean {
            return Err(invalid(
                "None of the original replicas is in sync: cancelling the reassignment would \
                     require an unclean leader election.",
            ));
        }
        Ok(originals)
    }

    pub(in crate::controller) fn balancer_step(
        &self,
        draft: &mut Draft,
        request: &BalancerRequest,
    ) -> Result<(), Refusal> {
        let (key, image) = (request.key, draft.image.clone());
        let running = balancer_moves::in_progress(&image, key);
        if request.step == Step::End && running.is_none() {
            draft.push(balancer_moves::record(key, None));
            return Ok(());
        }
        let stale = || Refusal::from(ErrorCode::InvalidUpdateVersion);
        let topic = image.topic_by_id(key.0).ok_or_else(stale)?;
        let current = topic.partition(key.1).ok_or_else(stale)?;
        if current.partition_epoch != request.partition_epoch || !current.has_leader() {
            return Err(stale());
        }
        let mut replicas = current.replicas.clone();
        match (&request.step, running) {
            (Step::Assign(goal, target), _) => return self.assign_for(draft, goal, key, target),
            (Step::Revert, None) if Terms::of(&image, key).goal.is_some() => {
                return self.reassign_key(draft, key, None);
            }
            (Step::Elect, _) => {
                let partitions = vec![(topic.name.to_string(), key.1)];
                self.elect_leaders(draft, Election::Preferred, Some(partitions));
                return Ok(());
            }
            (Step::End, Some(Move { from, to, .. })) => {
                replicas.retain(|id| *id != from);
                replace(&mut replicas, to, from);
            }
            (Step::Start(one), None) if !current.is_reassigning() => {
                replace(&mut replicas, one.from, one.to)
            }
            (Step::Prefer(node), None) if !current.is_reassigning() => {
                replicas.sort_by_key(|id| id != node)
            }
            _ => return Err(stale()),
        }
        // A target cannot name an unregistered broker. A plain cancellation can, but may change the order.
        let is_plain = running.is_some() && replicas.iter().any(|id| image.broker(*id).is_none());
        let reassignment = Reassignment {
            topic: topic.name.to_string(),
            partition: key.1,
            replicas: (!is_plain).then_some(replicas),
        };
        self.reassign(draft, &reassignment, false)?;
        match request.step {
            Step::Start(one) => draft.push(balancer_moves::record(key, Some(one))),
            Step::Prefer(_) if self.settings.leader_balance_interval.is_some() => {
                let partitions = vec![(reassignment.topic, key.1)];
                self.elect_leaders(draft, Election::Preferred, Some(partitions));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Rejects a target that changes the replication factor.
fn check_factor(current: &PartitionImage, target: &[NodeId]) -> Result<(), Refusal> {
    let replicas = current.replicas.iter();
    let stay = replicas.filter(|id| !current.removing_replicas.contains(id));
    let factor = stay.count();
    if target.len() == factor {
        return Ok(());
    }
    let message = format!(
        "The replication factor is {factor} and the reassignment has {} replica(s), but the \
             request does not allow changing the replication factor.",
        target.len()
    );
    Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message))
}

fn replace(replicas: &mut [NodeId], old: NodeId, new: NodeId) {
    for replica in replicas.iter_mut().filter(|id| **id == old) {
        *replica = new;
    }
}
