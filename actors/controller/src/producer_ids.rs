//! Hands out producer ids from blocks that the controller allocates. No id is handed out twice, and none below the
//! cluster's own range once that exists.

use odeon_model::{ErrorCode, ProducerEpoch, ProducerId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::controller::{ControllerHandle, ProducerIdBlock};

/// One incarnation of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch. A higher epoch fences this incarnation.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The value that stands for no producer in Kafka's protocol.
    pub const NONE: Self = Self { id: -1, epoch: -1 };

    /// Combines an id and an epoch.
    pub const fn new(id: ProducerId, epoch: ProducerEpoch) -> Self {
        Self { id, epoch }
    }
}

/// The unused part of this node's block. It is lost on a restart.
#[derive(Debug, Default)]
pub struct ProducerIds {
    left: Mutex<Option<ProducerIdBlock>>,
}

impl ProducerIds {
    /// The next id, from a new block when the last one is used up. Cancel safe.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` for any error of the controller, because producers retry that code and
    /// treat the others as fatal.
    pub async fn next(&self, controller: &ControllerHandle) -> Result<ProducerId, ErrorCode> {
        let mut left = self.left.lock().await;
        let min_id = controller.min_producer_id();
        let block = match left.take().filter(|block| block.len > 0 && block.first >= min_id) {
            Some(block) => block,
            None => match controller.allocate_producer_ids().await {
                Ok(block) => block,
                Err(refusal) => {
                    tracing::warn!(
                        code = ?refusal.code,
                        "failed to allocate producer ids from the controller; the client will retry"
                    );
                    return Err(ErrorCode::CoordinatorLoadInProgress);
                }
            },
        };
        *left = Some(ProducerIdBlock { first: block.first + 1, len: block.len - 1 });
        Ok(block.first)
    }
}
