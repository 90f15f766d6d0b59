//! AlterPartition: a leader's request to change its ISR or to resign.
//!
//! A request applies only to the leader epoch and partition epoch that it names, and always raises the latter.

use odeon_kernel::sim::{Bug, is_planted};
use odeon_metadata::{LeaderRecoveryState, MetadataImage, NO_LEADER, PartitionImage};
use odeon_model::{ErrorCode, NodeId};
use odeon_schema::metadata::PartitionChangeRecord;

use super::partitions::{PartitionChange, SAME_LEADER};
use super::{Decisions, Draft};
use crate::controller::message::{AlterPartition, AlteredPartition, PartitionAlteration, Refusal};
use crate::impaired_disks::substitute;
use crate::restrictions::has_failed_directory;

impl Decisions {
    /// AlterPartition. Kafka: `ReplicationControlManager.alterPartition`.
    pub(in crate::controller) fn alter_partition(
        &self,
        draft: &mut Draft,
        request: &AlterPartition,
    ) -> Result<Vec<Result<AlteredPartition, ErrorCode>>, Refusal> {
        self.check_broker_epoch(&draft.image, request.broker_id, request.broker_epoch)?;
        Ok(request
            .partitions
            .iter()
            .map(|alteration| self.alter_one(draft, request.broker_id, alteration))
            .collect())
    }

    fn alter_one(
        &self,
        draft: &mut Draft,
        leader: NodeId,
        alteration: &PartitionAlteration,
    ) -> Result<AlteredPartition, ErrorCode> {
        let image = &draft.image;
        let topic = image.topic_by_id(alteration.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let current =
            topic.partition(alteration.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        check_alteration(image, current, leader, alteration)?;
        let recovery = if alteration.recovering {
            LeaderRecoveryState::Recovering
        } else {
            LeaderRecoveryState::Recovered
        };
        let change = PartitionChange {
            target_isr: alteration.new_isr.iter().map(|(id, _)| *id).collect(),
            recovery: Some(recovery),
            lost: &alteration.lost,
            awaits_leader: false,
            defers_completion: alteration.defers_completion,
            ..self.change_of(image, topic, alteration.partition, current)
        };
        let (epoch, min_isr) = (current.leader_epoch, change.elr_min_isr);
        // The partition epoch rises even without a change, which invalidates this leader's requests in flight.
        let mut record = change.build().unwrap_or_else(|| unchanged(alteration));
        if alteration.resigns && record.isr.as_ref().unwrap_or(&current.isr).contains(&leader) {
            let next = substitute(image, &topic.name, current, leader, &self.drained(image));
            record.leader = next.filter(|_| record.isr.is_none()).unwrap_or(leader);
        }
        draft.push(record);
        let after = draft
            .image
            .partition_by_id(alteration.topic_id, alteration.partition)
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if after.leader_epoch != epoch {
            // The leader resigned or completed a reassignment.
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(AlteredPartition {
            leader_id: after.leader,
            leader_epoch: after.leader_epoch,
            isr: after.isr.clone(),
            partition_epoch: after.partition_epoch,
            recovering: after.leader_recovery_state == LeaderRecoveryState::Recovering,
            min_isr: min_isr.map(|min| min.min(after.replication_factor())),
        })
    }
}

/// A record that only raises the partition epoch.
fn unchanged(alteration: &PartitionAlteration) -> PartitionChangeRecord {
    PartitionChangeRecord {
        topic_id: alteration.topic_id,
        partition_id: alteration.partition,
        leader: SAME_LEADER,
        ..Default::default()
    }
}

/// Rejects a request that is stale or asks for an invalid ISR.
fn check_alteration(
    image: &MetadataImage,
    current: &PartitionImage,
    leader: NodeId,
    alteration: &PartitionAlteration,
) -> Result<(), ErrorCode> {
    if is_planted(Bug::UncheckedEpochs) {
        return Ok(());
    }
    if alteration.leader_epoch > current.leader_epoch
        || alteration.partition_epoch > current.partition_epoch
    {
        // The leader has newer metadata, so this controller is no longer the active one.
        return Err(ErrorCode::NotController);
    }
    if alteration.leader_epoch < current.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if leader != current.leader {
        return Err(ErrorCode::InvalidRequest);
    }
    if alteration.partition_epoch < current.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    let isr = &alteration.new_isr;
    let is_set = isr.iter().enumerate().all(|(n, (id, _))| !isr[..n].iter().any(|(i, _)| i == id));
    let steps_down = alteration.resigns || alteration.lost.contains(&leader);
    let resigns = steps_down && !isr.is_empty();
    let has_leader = leader == NO_LEADER || resigns || isr.iter().any(|(id, _)| *id == leader);
    let in_replicas = isr.iter().all(|(id, _)| current.replicas.contains(id));
    if !is_set || !has_leader || !in_replicas {
        return Err(ErrorCode::InvalidRequest);
    }
    if alteration.recovering && isr.len() > 1 {
        return Err(ErrorCode::InvalidRequest);
    }
    let was_recovering = current.leader_recovery_state == LeaderRecoveryState::Recovering;
    if alteration.recovering && !was_recovering {
        return Err(ErrorCode::InvalidRequest);
    }
    let ineligible = |(id, epoch): &(NodeId, i64)| {
        let Some(broker) = image.broker(*id) else {
            return true;
        };
        // Only a broker that joins the ISR has to be active.
        let joins = !current.isr.contains(id);
        joins && (!broker.is_active() || has_failed_directory(image, current, *id))
            || *epoch != -1 && *epoch != broker.epoch
    };
    if isr.iter().any(ineligible) {
        return Err(ErrorCode::IneligibleReplica);
    }
    Ok(())
}
