//! Makes the quorum's voters known to the feature gate. A voter that is also a broker registers as a broker.

use std::time::Duration;

use odeon_kernel::TaskGuard;
use odeon_metadata::{MetadataImage, supported_features};
use odeon_model::NodeId;

use super::actor::ControllerArguments;

/// The time between attempts. They fail while this node has no vote, or the active controller runs an older release.
const BACKOFF: Duration = Duration::from_secs(1);

/// On a node without a broker, registers its feature levels and its limit whenever the metadata lacks them.
pub(super) fn register(arguments: &ControllerArguments) -> Option<TaskGuard<()>> {
    if arguments.config.roles.broker {
        return None;
    }
    let controller = arguments.controller.with_retry_timeout(Duration::ZERO);
    let (mut image, clock) = (arguments.image.clone(), arguments.clock.clone());
    let id = arguments.mesh.node_id();
    let mut features = supported_features();
    features.push(crate::limits::METADATA.feature(&arguments.config.properties));
    features.extend(crate::balancer_mode::feature(&arguments.config.properties));
    Some(TaskGuard::spawn(async move {
        let is_missing = |image: &MetadataImage| {
            !image.controllers().any(|one| one.id == id && one.features == features)
        };
        while image.wait_for(is_missing).await.is_ok() {
            if let Err(refusal) = controller.register_controller(features.clone()).await {
                tracing::debug!(%refusal, "failed to register this controller's feature levels; retrying");
            }
            clock.sleep(BACKOFF).await;
        }
    }))
}

/// Looks up the quorum's voters, for the few decisions that need them.
#[derive(Clone, Copy)]
pub(super) struct Voters<'a>(pub(super) &'a ControllerArguments);

impl Voters<'_> {
    pub(super) fn all(self) -> Vec<NodeId> {
        let voters = self.0.quorum.status().voters;
        voters.iter().map(|voter| voter.node_id).collect()
    }

    /// Returns the voters other than this node.
    pub(super) fn others(self) -> Vec<NodeId> {
        let ids = self.all().into_iter();
        ids.filter(|id| *id != self.0.mesh.node_id()).collect()
    }
}
