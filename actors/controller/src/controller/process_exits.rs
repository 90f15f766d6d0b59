//! Reports the broker process exits that the mesh confirms to the active controller.
//!
//! Every controller-eligible node reports them, so that even a controller that is elected because of the exit learns of
//! it. If the active controller has exited, the quorum starts an election immediately.

use odeon_kernel::TaskGuard;
use odeon_mesh::{Incarnation, LinkEvent, incarnation_of};
use odeon_model::NodeId;

use super::actor::ControllerArguments;

/// Further exits are not reported. Those brokers are fenced when their sessions expire.
const MAX_CONCURRENT_REPORTS: usize = 64;

/// Starts the task that reports each confirmed exit.
pub(super) fn report(arguments: &ControllerArguments) -> TaskGuard<()> {
    let arguments = arguments.clone();
    TaskGuard::spawn(async move {
        let mut links = arguments.mesh.links();
        let mut reporting: Vec<TaskGuard<()>> = Vec::new();
        while let Some(event) = links.recv().await {
            let LinkEvent::Dead(id, incarnation) = event else {
                continue;
            };
            reporting.retain(|task| !task.is_finished());
            if reporting.len() < MAX_CONCURRENT_REPORTS {
                let arguments = arguments.clone();
                reporting.push(TaskGuard::spawn(async move {
                    let elected = arguments.quorum.node_died(id);
                    tokio::join!(elected, report_one(&arguments, id, incarnation));
                }));
            }
        }
    })
}

async fn report_one(arguments: &ControllerArguments, id: NodeId, incarnation: Incarnation) {
    let incarnation_id = {
        let image = arguments.image.get();
        image.broker(id).map(|broker| broker.incarnation_id)
    };
    let Some(incarnation_id) = incarnation_id.filter(|id| incarnation_of(*id) == incarnation)
    else {
        // The process that exited is not the broker's registered incarnation.
        return;
    };
    match arguments.controller.broker_died(id, incarnation_id).await {
        Ok(true) => tracing::warn!(
            broker = id,
            "a broker's process has exited unexpectedly; the controller has fenced it"
        ),
        Ok(false) => {
            tracing::info!(broker = id, "a broker's process has exited; it was already fenced")
        }
        Err(refusal) => {
            tracing::warn!(broker = id, %refusal, "failed to report a broker's exit to the controller");
        }
    }
}
