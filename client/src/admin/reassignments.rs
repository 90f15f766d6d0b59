//! Reassignments in progress, and leader elections.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_model::{ErrorCode, NodeId, TopicPartition};
use odeon_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use odeon_protocol::messages::elect_leaders_request::TopicPartitions;
use odeon_protocol::messages::{
    AlterPartitionReassignmentsRequest, DescribeClusterRequest, ElectLeadersRequest,
    ListPartitionReassignmentsRequest,
};

use super::Admin;
use crate::ClientError;
use crate::error::{check, check_complete};
use crate::metadata::by_topic;

/// A partition whose replicas are being moved.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reassignment {
    /// The partition.
    pub partition: TopicPartition,
    /// All current replicas, including those that are being added and removed.
    pub replicas: Vec<NodeId>,
    /// The replicas that are being added.
    pub adding: Vec<NodeId>,
    /// The replicas that are removed when the added ones are in sync.
    pub removing: Vec<NodeId>,
}

impl Reassignment {
    /// Returns the replicas from before the reassignment, which a cancellation restores.
    pub fn original(&self) -> Vec<NodeId> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|id| !self.adding.contains(id)).collect()
    }

    /// Returns the replicas after the reassignment, preferred leader first.
    pub fn target(&self) -> Vec<NodeId> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|id| !self.removing.contains(id)).collect()
    }
}

/// The type of a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ElectionType {
    /// Elects the first replica, if it is in sync.
    Preferred,
    /// Elects any live replica of a partition that has no leader. Records that it lacks are lost.
    Unclean,
}

/// The result for each partition: `Ok(true)` if its leader changed, and `Ok(false)` if it needed no election.
pub type ElectionResults = Vec<(TopicPartition, Result<bool, ClientError>)>;

impl Admin {
    /// Lists the reassignments in progress, sorted by partition.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn list_reassignments(&self) -> Result<Vec<Reassignment>, ClientError> {
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: None,
            ..Default::default()
        };
        let response = self
            .ask_controller::<ListPartitionReassignmentsRequest>(
                |_| request.clone(),
                |response| response.error_code,
            )
            .await?;
        let what = || "list reassignments".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let mut reassignments = Vec::new();
        for topic in response.topics {
            let name: Arc<str> = topic.name.into();
            reassignments.extend(topic.partitions.into_iter().map(|one| Reassignment {
                partition: TopicPartition::new(name.clone(), one.partition_index),
                replicas: one.replicas,
                adding: one.adding_replicas,
                removing: one.removing_replicas,
            }));
        }
        reassignments.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(reassignments)
    }

    /// Returns `None` to a user who may not list the reassignments, without causing a denial in the audit log.
    #[doc(hidden)]
    pub async fn reassignments_if_permitted(
        &self,
    ) -> Result<Option<Vec<Reassignment>>, ClientError> {
        /// The bit of Kafka's `AclOperation.DESCRIBE`.
        const DESCRIBE: i32 = 1 << 8;
        let request = |_| DescribeClusterRequest {
            endpoint_type: 1,
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let response = self.ask(request).await?;
        let what = || "describe the cluster".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        match response.cluster_authorized_operations & DESCRIBE {
            0 => Ok(None),
            _ => self.list_reassignments().await.map(Some),
        }
    }

    /// Cancels reassignments, which restores the original replicas. Returns the partitions whose reassignment was
    /// still in progress.
    ///
    /// # Errors
    /// The cluster rejects one of the cancellations or does not respond.
    pub async fn cancel_reassignments(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let cancellations = partitions.iter().map(|one| {
            let cancellation = ReassignablePartition {
                partition_index: one.partition,
                replicas: None,
                ..Default::default()
            };
            (one, cancellation)
        });
        let topics = by_topic(cancellations).into_iter();
        let topics = topics.map(|(name, partitions)| ReassignableTopic {
            name: name.to_string(),
            partitions,
            ..Default::default()
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: true,
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self
            .ask_controller::<AlterPartitionReassignmentsRequest>(
                |_| request.clone(),
                |response| response.error_code,
            )
            .await?;
        let what = || "cancel reassignments".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let mut missing: BTreeSet<_> = partitions.iter().cloned().collect();
        let mut cancelled = Vec::new();
        for topic in response.responses {
            for one in topic.partitions {
                let partition = TopicPartition::new(topic.name.as_str(), one.partition_index);
                missing.remove(&partition);
                if one.error_code == ErrorCode::NoReassignmentInProgress.code() {
                    continue;
                }
                let what = || format!("cancel the reassignment of {partition}");
                check(what, one.error_code, one.error_message.as_ref())?;
                cancelled.push(partition);
            }
        }
        check_complete(what, &missing)?;
        Ok(cancelled)
    }

    /// Elects leaders. Each partition has its own result.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: &[TopicPartition],
    ) -> Result<ElectionResults, ClientError> {
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let topics = by_topic(partitions.iter().map(|one| (one, one.partition))).into_iter();
        let topics = topics.map(|(topic, partitions)| TopicPartitions {
            topic: topic.to_string(),
            partitions,
            ..Default::default()
        });
        let request = ElectLeadersRequest {
            election_type: i8::from(election == ElectionType::Unclean),
            topic_partitions: Some(topics.collect()),
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self
            .ask_controller::<ElectLeadersRequest>(
                |_| request.clone(),
                |response| {
                    let topics = response.replica_election_results.iter();
                    let mut partitions = topics.flat_map(|topic| &topic.partition_result);
                    match response.error_code {
                        0 => partitions.next().map_or(0, |one| one.error_code),
                        code => code,
                    }
                },
            )
            .await?;
        check(|| "elect leaders".to_owned(), response.error_code, None)?;
        let mut missing: BTreeSet<_> = partitions.iter().cloned().collect();
        let mut results = Vec::new();
        for topic in response.replica_election_results {
            for one in topic.partition_result {
                let partition = TopicPartition::new(topic.topic.as_str(), one.partition_id);
                missing.remove(&partition);
                let what = || format!("elect a leader for {partition}");
                let result = match ErrorCode::from_code(one.error_code) {
                    ErrorCode::ElectionNotNeeded => Ok(false),
                    _ => check(what, one.error_code, one.error_message.as_ref()).map(|()| true),
                };
                results.push((partition, result));
            }
        }
        for partition in missing {
            let error = ClientError::no_result(format!("elect a leader for {partition}"));
            results.push((partition, Err(error)));
        }
        Ok(results)
    }
}
