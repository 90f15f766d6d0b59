//! Finds the group coordinators that run on this node.

use std::sync::Arc;

use odeon_kernel::supervisor::SupervisorHandle;
use odeon_kernel::{Rng, SharedClock, Watch};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, PartitionId};

use super::{GroupArguments, GroupConfig, GroupHandle};
use crate::coordinators::running::Running;
use crate::coordinators::{Marker, coordinator_for};
use crate::internal_topics::OFFSETS_TOPIC;
use crate::partition::Route;

/// The group coordinators that run on this node. Only the broker actor starts and stops them.
#[derive(Debug)]
pub struct GroupRouter {
    running: Running<GroupHandle>,
    config: GroupConfig,
    image: Watch<MetadataImage>,
    clock: SharedClock,
    rng: Arc<Rng>,
}

impl GroupRouter {
    /// Creates an empty router, whose coordinators will be children of `supervisor`.
    pub fn new(
        supervisor: SupervisorHandle,
        config: GroupConfig,
        image: Watch<MetadataImage>,
        clock: SharedClock,
        rng: Arc<Rng>,
    ) -> Self {
        Self {
            running: Running::new(super::KIND, supervisor, config.max_batch_bytes),
            config,
            image,
            clock,
            rng,
        }
    }

    /// The limit on the memory of this node's groups.
    pub fn limit(&self) -> &odeon_kernel::Limit {
        &self.config.limit
    }

    /// The coordinator of a group.
    ///
    /// # Errors
    /// `COORDINATOR_NOT_AVAILABLE` while there is no `__consumer_offsets`, `NOT_COORDINATOR` when
    /// another node leads the group's partition.
    pub fn coordinator(
        &self,
        image: &MetadataImage,
        group_id: &str,
    ) -> Result<GroupHandle, ErrorCode> {
        let topic = image.topic(OFFSETS_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let partition = coordinator_for(group_id, topic.partition_count());
        self.running.get(partition).ok_or(ErrorCode::NotCoordinator)
    }

    /// Ends a transaction with offsets in a partition of `__consumer_offsets`.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if the coordinator is on another node or is loading, or if the outcome is unknown;
    /// `TRANSACTION_COORDINATOR_FENCED`, `INVALID_PRODUCER_EPOCH`.
    pub(crate) async fn end_transaction(
        &self,
        partition: PartitionId,
        marker: &Marker,
    ) -> Result<(), ErrorCode> {
        let coordinator = self.running.get(partition);
        let coordinator = coordinator.ok_or(ErrorCode::NotLeaderOrFollower)?;
        let ended = coordinator.end_transaction(marker.clone()).await;
        ended.map_err(|code| match code {
            ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress => {
                ErrorCode::NotLeaderOrFollower
            }
            code => code,
        })
    }

    /// Notifies all coordinators of deleted topics, so that they delete the offsets.
    pub fn topics_deleted(&self, topics: &[String]) {
        for (_, coordinator) in self.all() {
            coordinator.topics_deleted(topics.to_vec());
        }
    }

    /// All coordinators that run here, by partition.
    pub fn all(&self) -> Vec<(PartitionId, GroupHandle)> {
        self.running.all()
    }

    pub(crate) fn running(&self) -> &Running<GroupHandle> {
        &self.running
    }

    /// Starts the coordinator of a partition that is led here now, in place of an older epoch's.
    pub(crate) async fn lead(&self, partition: PartitionId, route: Route) {
        let child = super::child(GroupArguments {
            partition,
            log: self.running.log(route),
            image: self.image.clone(),
            clock: self.clock.clone(),
            rng: self.rng.clone(),
            config: self.config.clone(),
        });
        self.running.start(partition, child).await;
    }
}
