//! Waits until a starting node serves, or reports why it will not.

use std::time::Duration;

use odeon_actors::broker::BrokerStatus;
use odeon_actors::node::NodeHandle;
use odeon_kernel::Watch;
use odeon_kernel::supervisor::RootExit;
use odeon_metadata::MetadataImage;

use super::health::Health;
use super::{NEVER, Node, NodeError};

/// Completes when waiting cannot help, or after `limit`. The time starts again while the metadata log is waiting for
/// disk space.
async fn give_up(
    node: &NodeHandle,
    health: &Health,
    status: &Watch<BrokerStatus>,
    limit: Duration,
) -> NodeError {
    let mut left = limit;
    while !left.is_zero() {
        let step = left.min(Duration::from_secs(1));
        node.clock.sleep(step).await;
        if let Some(error) = health.fatal(&status.get(), &node.image.get()) {
            return error;
        }
        left = if node.quorum.is_out_of_space() { limit } else { left - step };
    }
    health.timed_out(&status.get(), limit)
}

impl Node {
    pub(super) async fn until_ready(&mut self, health: &Health) -> Result<(), NodeError> {
        let (mut status, mut image) = (self.status.clone(), self.handle.image.clone());
        let own = self.handle.node_id;
        let is_broker = self.handle.config.roles.broker;
        let limit_ms = self.handle.config.initial_broker_registration_timeout_ms;
        let limit = match u64::try_from(limit_ms) {
            Ok(limit_ms) if is_broker => Duration::from_millis(limit_ms),
            // A controller waits indefinitely, because the other voters may be started by hand.
            _ => NEVER,
        };
        let ready = async {
            if !is_broker {
                // A controller is ready once it has applied a metadata entry, as leader or follower.
                return image.wait_for(|image| image.position().index > 0).await.map(drop);
            }
            let epoch = status.wait_for(|status| status.unfenced).await?.broker_epoch;
            // The controller may be on another node, so this node's image can show the unfencing later.
            let shown = |image: &MetadataImage| {
                let broker = image.broker(own);
                broker.is_some_and(|broker| broker.epoch >= epoch && !broker.fenced)
            };
            image.wait_for(shown).await.map(drop)
        };
        let mut failure = self.handle.quorum.failed();
        let failed = async { failure.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            Some(reason) = failed => Err(NodeError::Failed(reason)),
            exit = self.root.ended() => Err(NodeError::Failed(match exit {
                RootExit::Failed(reason) => reason,
                RootExit::Stopped => "the supervision tree was stopped".to_owned(),
            })),
            // The views close only when the quorum or the tree ends, and those report the reason.
            Ok(()) = ready => Ok(()),
            error = give_up(&self.handle, health, &self.status, limit) => Err(error),
        }
    }
}
