//! Connects a node to the collector of its metrics.

use std::sync::Arc;

use odeon_actors::broker::BrokerStatus;
use odeon_console::{Metrics, Readiness};
use odeon_gateway::GatewayState;
use odeon_kernel::{SupervisorHandle, Watch};

use super::Node;
use super::connect::NodeWorker;
use super::health::Health;

/// Returns the collector, and serves what the collectors of other nodes need from this one.
pub(super) fn start(
    gateway: &Arc<GatewayState>,
    connect: Option<&NodeWorker>,
    edge: &SupervisorHandle,
    health: &Arc<Health>,
    status: &Watch<BrokerStatus>,
) -> Metrics {
    odeon_actors::lag::serve(&*gateway.node.mesh, Arc::clone(&gateway.node.routing));
    let (health, status) = (Arc::clone(health), status.clone());
    let readiness = move || Readiness {
        is_ready: health.problem(&status.get()).is_none(),
        has_quorum_leader: health.has_leader(),
    };
    let worker = connect.map(|connect| connect.worker.clone());
    Metrics::new(Arc::clone(gateway), worker, edge.clone(), readiness)
}

impl Node {
    /// Returns what `/metrics` serves, in Prometheus' text format. It also works without the console, so that a
    /// service can add the node's metrics to its own. Cancel safe.
    pub fn metrics(&self) -> impl Future<Output = String> + Send + use<> {
        self.metrics.clone().scrape()
    }
}
