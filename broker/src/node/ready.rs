//! When a node that has just started serves.

use std::time::Duration;

use odeon_kernel::SharedClock;
use odeon_metadata::MetadataImage;

use super::{NEVER, Node, NodeError};

impl Node {
    /// Completes after `limit`. The time starts again while the metadata log is waiting for disk space.
    async fn registration_timeout(&self, clock: &SharedClock, limit: Duration) {
        let mut left = limit;
        while !left.is_zero() {
            let step = left.min(Duration::from_secs(1));
            clock.sleep(step).await;
            left = if self.handle.quorum.is_out_of_space() {
                limit
            } else {
                left - step
            };
        }
    }

    pub(super) async fn until_ready(&self, clock: &SharedClock) -> Result<(), NodeError> {
        let (mut status, mut image) = (self.status.clone(), self.handle.image.clone());
        let own = self.handle.node_id;
        let is_broker = self.handle.config.roles.broker;
        let limit_ms = self.handle.config.initial_broker_registration_timeout_ms;
        let limit = match u64::try_from(limit_ms) {
            Ok(limit_ms) if is_broker => Duration::from_millis(limit_ms),
            // The others of a controller's quorum may be started by hand.
            _ => NEVER,
        };
        let ready = async {
            if !is_broker {
                // A controller serves as soon as it has heard from the leader, or leads.
                return image
                    .wait_for(|image| image.position().index > 0)
                    .await
                    .map(drop);
            }
            let epoch = status
                .wait_for(|status| status.unfenced)
                .await?
                .broker_epoch;
            // Others may have decided it, and this node learns of it later.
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
            ready = ready => {
                ready.map_err(|_| NodeError::Failed("the broker actor stopped".to_owned()))
            }
            () = self.registration_timeout(clock, limit) => Err(NodeError::NotReady(limit)),
        }
    }
}
