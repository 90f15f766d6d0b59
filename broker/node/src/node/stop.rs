//! A clean shutdown. Connectors and the user's actors stop first, and then leadership moves to other nodes.

use std::time::Duration;

use odeon_actors::broker::BrokerStatus;
use odeon_actors::node::NodeHandle;
use odeon_kernel::clock::timeout;
use odeon_kernel::{Watch, watch};

use super::Node;
use super::health::reaches_majority;

/// How long the controller may take to move this broker's leaderships.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(10);

/// How often a stopping node checks its links to the voters, and after how many checks in a row without a majority
/// it gives up the hand-over.
const QUORUM_CHECKS: (Duration, u32) = (Duration::from_millis(100), 5);

impl Node {
    /// Shuts the node down cleanly. It hands over partition and quorum leadership, stops the listeners and the
    /// broker and controller roles, closes the log directories, and stops the quorum. Returns the number of log
    /// directories that were closed cleanly.
    ///
    /// Not cancel safe: cancelling makes the shutdown unclean.
    pub async fn stop(self) -> usize {
        self.stop_connect().await;
        self.application.stop().await;
        hand_over(&self.handle, &self.stopping, &self.status).await;
        self.handle.quorum.resign().await;
        self.abandon().await
    }

    /// Like [`Node::stop`], but without handing over leadership. Use it for a node that is cut off, or when the
    /// whole cluster is shutting down.
    pub async fn abandon(self) -> usize {
        self.stop_connect().await;
        self.application.stop().await;
        let Self { handle, root, status, node_alive, membership, monitors, system, .. } = self;
        drop(monitors);
        drop(node_alive);
        let exit = root.shutdown().await;
        tracing::debug!(?exit, "supervision tree stopped");
        let logs = handle.logs.clone();
        let broker_epoch = match status.get().broker_epoch {
            // The broker never registered, so its previous epoch is still the valid one.
            -1 => logs.previous_broker_epoch(),
            epoch => epoch,
        };
        let clean = handle.blocking.run(move || logs.shutdown(broker_epoch)).await;
        handle.quorum.shutdown().await;
        drop(membership);
        drop(system);
        tracing::info!(clean_directories = clean, "node has stopped");
        clean
    }
}

/// Lets the controller move the partitions that this broker leads, if there is another broker that
/// could take one, and `controlled.shutdown.enable` is on.
async fn hand_over(
    node: &NodeHandle,
    stopping: &watch::Sender<bool>,
    status: &Watch<BrokerStatus>,
) {
    let image = node.image.get();
    let mut others = image.brokers().filter(|broker| broker.id != node.node_id);
    let wanted = node.broker_text("controlled.shutdown.enable");
    if wanted.is_some_and(|text| text == "false") || !others.any(|broker| broker.is_active()) {
        return;
    }
    stopping.send_replace(true);
    let mut status = status.clone();
    let may_stop = status.wait_for(|status| status.may_stop);
    let outcome = tokio::select! {
        biased;
        outcome = timeout(&*node.clock, HAND_OVER_LIMIT, may_stop) => outcome,
        () = quorum_gone(node) => {
            return tracing::info!(
                "stopping without handing over partition leadership: a majority of the voters is down or unreachable"
            );
        }
    };
    match outcome {
        Ok(Ok(_)) => tracing::info!("handed over partition leadership to other brokers"),
        _ => {
            tracing::warn!("stopping before partition leadership was handed over to other brokers")
        }
    }
}

/// Completes when no controller can decide anything, as when the whole cluster is being stopped.
async fn quorum_gone(node: &NodeHandle) {
    let (interval, limit) = QUORUM_CHECKS;
    let mut failed = 0;
    while failed < limit {
        node.clock.sleep(interval).await;
        failed = match reaches_majority(&node.quorum, &*node.mesh) {
            true => 0,
            false => failed + 1,
        };
    }
}
