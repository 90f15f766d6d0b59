//! Validates manual replica assignments, and builds the initial state of new partitions.
//!
//! The partitions of a valid assignment have equal numbers of distinct, registered replicas. A new partition always has
//! a leader.

use std::collections::{BTreeMap, HashSet};

use odeon_metadata::{LeaderRecoveryState, MetadataImage, PartitionImage, directory};
use odeon_model::{ErrorCode, NodeId, PartitionId, Uuid};

use crate::controller::message::{NewTopic, Refusal};

/// Validates a topic's manual assignment, and returns the replicas in partition order.
pub(super) fn manual(image: &MetadataImage, topic: &NewTopic) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let counted = |what| {
        let message = format!("With a manual replica assignment, {what} must be -1.");
        Err(Refusal::new(ErrorCode::InvalidRequest, message))
    };
    if topic.replication_factor != -1 {
        return counted("replication factor");
    }
    if topic.num_partitions != -1 {
        return counted("numPartitions");
    }
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidReplicaAssignment, message);
    let mut by_index: BTreeMap<PartitionId, &Vec<NodeId>> = BTreeMap::new();
    let mut factor = None;
    for (index, replicas) in &topic.assignments {
        if by_index.insert(*index, replicas).is_some() {
            return Err(invalid(format!("Replicas are assigned twice to partition {index}")));
        }
        check_assignment(image, replicas, factor)?;
        factor = Some(replicas.len());
    }
    if !by_index.keys().copied().eq((0..).take(by_index.len())) {
        return Err(invalid(
            "The assigned partitions must be numbered from 0 without a gap".into(),
        ));
    }
    Ok(by_index.into_values().cloned().collect())
}

pub(super) fn check_assignment(
    image: &MetadataImage,
    replicas: &[NodeId],
    factor: Option<usize>,
) -> Result<(), Refusal> {
    let invalid = |what: String| {
        let message = format!("The replica assignment has {what}");
        Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
    };
    if replicas.is_empty() {
        return invalid("no replica for a partition.".to_owned());
    }
    let mut seen = HashSet::new();
    for id in replicas {
        if image.broker(*id).is_none() {
            return invalid(format!("broker {id}, which is not registered."));
        }
        if !seen.insert(*id) {
            return invalid(format!("broker {id} twice for a partition."));
        }
    }
    match factor {
        Some(factor) if factor != replicas.len() => invalid(format!(
            "{} replica(s) for a partition, but the others have {factor}.",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// Builds new partitions. The replicas on active brokers form the ISR, and the first of them leads.
pub(super) fn new_partitions(
    image: &MetadataImage,
    assignments: &[Vec<NodeId>],
) -> Result<Vec<PartitionImage>, Refusal> {
    let new = |(index, replicas): (usize, &Vec<NodeId>)| {
        let isr: Vec<NodeId> = replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
        let Some(leader) = isr.first().copied() else {
            let message =
                format!("All brokers assigned to partition {index} are fenced or shutting down.");
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
        };
        Ok(PartitionImage {
            replicas: replicas.clone(),
            directories: replicas.iter().map(|id| default_directory(image, *id)).collect(),
            isr,
            leader,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            unclean_epoch: None,
            leader_epoch: 0,
            partition_epoch: 0,
            ..PartitionImage::default()
        })
    };
    assignments.iter().enumerate().map(new).collect()
}

/// Returns the broker's only log directory, or `UNASSIGNED` if the broker has to choose one.
pub(super) fn default_directory(image: &MetadataImage, id: NodeId) -> Uuid {
    match image.broker(id).map(|broker| &broker.log_dirs[..]) {
        Some([only]) => *only,
        _ => directory::UNASSIGNED,
    }
}
