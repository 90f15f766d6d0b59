//! Connects a transaction coordinator to the cluster's metadata, producer id allocation and marker writer.

use std::sync::Arc;

use odeon_model::{ErrorCode, LeaderEpoch, ProducerId};

use super::actor::{ClusterServices, Pending};
use super::markers::MarkerWriter;
use super::message::{Ending, TransactionVersion};
use crate::controller::ControllerHandle;
use crate::producer_ids::ProducerIds;

/// The implementation of [`ClusterServices`] for a running node.
#[derive(Debug, Clone)]
pub struct ClusterHandles {
    /// This node's block of producer ids.
    pub producer_ids: Arc<ProducerIds>,
    /// Allocates further blocks.
    pub controller: ControllerHandle,
    /// Writes markers to the partitions' leaders.
    pub markers: MarkerWriter,
}

impl ClusterServices for ClusterHandles {
    fn version(&self) -> TransactionVersion {
        let image = self.markers.image.get();
        TransactionVersion::of_level(image.transaction_version())
    }

    fn min_producer_id(&self) -> ProducerId {
        self.controller.min_producer_id()
    }

    fn producer_id(&self) -> Pending<Result<ProducerId, ErrorCode>> {
        let Self { producer_ids, controller, .. } = self.clone();
        Box::pin(async move { producer_ids.next(&controller).await })
    }

    fn write_markers(&self, ending: Ending, coordinator_epoch: LeaderEpoch) -> Pending<()> {
        Box::pin(self.markers.clone().write_all(ending, coordinator_epoch))
    }
}
