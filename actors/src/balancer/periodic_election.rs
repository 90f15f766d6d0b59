//! Returns leadership to preferred replicas with a hand-over, while this node is the active controller.
//!
//! Kafka: `maybeBalancePartitionLeaders`.

use odeon_metadata::OPERATIONS_VERSION_FEATURE;
use odeon_model::ErrorCode;

use crate::broker::transfer;
use crate::controller::{ControllerSettings, Election, due_for_election};
use crate::node::NodeHandle;

/// The maximum number of partitions that are handed over together.
const BATCH: usize = 1_000;

/// Runs every `leader.imbalance.check.interval.seconds`, unless `auto.leader.rebalance.enable` is false.
pub(super) async fn run(node: NodeHandle) {
    let interval = ControllerSettings::new(node.properties.clone()).leader_balance_interval;
    let Some(interval) = interval else {
        return;
    };
    loop {
        node.clock.sleep(interval).await;
        let is_active = node.quorum.role().borrow().ready;
        if is_active {
            elect(&node).await;
        }
    }
}

async fn elect(node: &NodeHandle) {
    let due = due_for_election(&node.image.get(), &node.properties);
    // Below this level, a failed election could not end its hold.
    let hands_over = node.image.get().feature(OPERATIONS_VERSION_FEATURE) >= 1;
    let mut moved = 0;
    for some in due.chunks(BATCH) {
        let names = Some(some.to_vec());
        let outcome = if hands_over {
            Box::pin(transfer::elect_preferred(&node.controller, &*node.mesh, &node.image, names))
                .await
        } else {
            node.controller.elect_leaders(Election::Preferred, names).await
        };
        match outcome {
            Ok(results) => {
                moved += results.iter().filter(|one| one.error == ErrorCode::None).count()
            }
            Err(refusal) => {
                tracing::warn!(%refusal, "the periodic election of preferred replicas failed; will retry");
                break;
            }
        }
    }
    if moved > 0 {
        tracing::info!(moved, "moved partition leadership back to preferred replicas");
    }
}
