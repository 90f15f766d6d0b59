//! Who writes, and the producer ids that this node may hand out.

use odeon_model::{ErrorCode, ProducerEpoch, ProducerId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::controller::{ControllerHandle, ProducerIdBlock};

/// One incarnation of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch: a newer one fences it.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// No producer.
    pub const NONE: Self = Self { id: -1, epoch: -1 };

    /// A producer by its id and epoch.
    pub const fn new(id: ProducerId, epoch: ProducerEpoch) -> Self {
        Self { id, epoch }
    }
}

/// What is left of the block that the controller gave to this node. Blocks are never given twice,
/// so what a crash leaves unused stays unused.
#[derive(Debug, Default)]
pub struct ProducerIds {
    left: Mutex<Option<ProducerIdBlock>>,
}

impl ProducerIds {
    /// The next id, from a new block when the last one is used up. Cancel safe.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` if the controller gives none, whatever it says: producers ask again
    /// then, and take its own codes for the end.
    pub async fn next(&self, controller: &ControllerHandle) -> Result<ProducerId, ErrorCode> {
        let mut left = self.left.lock().await;
        let block = match left.take().filter(|block| block.len > 0) {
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
        *left = Some(ProducerIdBlock {
            first: block.first + 1,
            len: block.len - 1,
        });
        Ok(block.first)
    }
}
