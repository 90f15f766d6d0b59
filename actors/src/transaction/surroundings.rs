//! The cluster around a coordinator.

use std::sync::Arc;

use odeon_model::{ErrorCode, LeaderEpoch, ProducerId};

use super::actor::{Pending, Surroundings};
use super::markers::MarkerWriter;
use super::message::{Ending, TransactionVersion};
use crate::controller::ControllerHandle;
use crate::producer_ids::ProducerIds;

/// The real one.
#[derive(Debug, Clone)]
pub struct ClusterSurroundings {
    /// The producer ids of this node.
    pub producer_ids: Arc<ProducerIds>,
    /// Who gives more of them.
    pub controller: ControllerHandle,
    /// The way to the partitions.
    pub markers: MarkerWriter,
}

impl Surroundings for ClusterSurroundings {
    fn version(&self) -> TransactionVersion {
        let image = self.markers.image.get();
        TransactionVersion::of_level(image.transaction_version())
    }

    fn min_producer_id(&self) -> ProducerId {
        self.controller.min_producer_id()
    }

    fn producer_id(&self) -> Pending<Result<ProducerId, ErrorCode>> {
        let Self {
            producer_ids,
            controller,
            ..
        } = self.clone();
        Box::pin(async move { producer_ids.next(&controller).await })
    }

    fn write_markers(&self, ending: Ending, coordinator_epoch: LeaderEpoch) -> Pending<()> {
        Box::pin(self.markers.clone().write_all(ending, coordinator_epoch))
    }
}
