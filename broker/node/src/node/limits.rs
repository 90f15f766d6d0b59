//! Keeps a node's limits in line with its settings, measures the state that is not charged where it changes, and logs
//! the limits that are nearly used up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::limits::LimitWarning;
use odeon_connect::Worker;
use odeon_gateway::GatewayState;
use odeon_kernel::watch;

/// The time between measurements while the metadata does not change.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a warning is repeated.
const REMINDER: Duration = Duration::from_secs(600);

/// Starts the task, which ends with `node_alive`.
pub(super) fn monitor(
    gateway: &Arc<GatewayState>,
    worker: Option<Worker>,
    mut node_alive: watch::Receiver<()>,
) {
    let node = gateway.node.clone();
    let registry = gateway.registry.clone();
    let monitor = async move {
        let limits = &node.limits;
        let mut images = node.image.clone();
        let mut replicas = limits.replicas.charge();
        let mut metadata = limits.metadata.charge();
        let mut schemas = limits.schemas.charge();
        let mut connectors = limits.connectors.charge();
        let mut log = WarningLog::default();
        loop {
            let image = images.get();
            limits.configure(&image, node.node_id, &node.properties);
            replicas.set(image.replica_count(node.node_id));
            metadata.set(image.estimated_bytes());
            schemas.set(registry.statistics().bytes as u64);
            connectors.set(worker.as_ref().map_or(0, Worker::connector_bytes));
            for warning in limits.warnings() {
                log.note(&warning, node.clock.monotonic());
            }
            tokio::select! {
                biased;
                changed = images.changed() => if changed.is_err() { return },
                () = node.clock.sleep(INTERVAL) => {}
            }
        }
    };
    odeon_kernel::spawn(async move {
        tokio::select! {
            biased;
            _ = node_alive.changed() => {}
            () = monitor => {}
        }
    });
}

/// When each warning was last logged, by its setting and by whether the limit was reached.
#[derive(Default)]
struct WarningLog(BTreeMap<(&'static str, bool), Duration>);

impl WarningLog {
    fn note(&mut self, warning: &LimitWarning, now: Duration) {
        let key = (warning.kind.setting, warning.is_reached);
        if self.0.get(&key).is_none_or(|at| now >= *at + REMINDER) {
            self.0.insert(key, now);
            let (text, advice) = (&warning.text, warning.kind.advice());
            tracing::warn!(setting = key.0, "this node is near or at a limit: {text}. {advice}");
        }
    }
}
