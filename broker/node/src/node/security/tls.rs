//! Loads the listeners' TLS stores when a node starts, and supervises their reloading.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use odeon_gateway::GatewayState;
use odeon_gateway::audit::AuditLog;
use odeon_gateway::tls::{TlsListeners, reload_listeners};
use odeon_kernel::supervisor::{Backoff, ChildSpec};
use odeon_kernel::{Blocking, SharedClock};
use odeon_model::config::{BrokerConfig, SecurityInUse};

use crate::node::NodeError;

/// Loads the stores that the node's own properties name.
pub(in crate::node) async fn load(
    config: &BrokerConfig,
    clock: &SharedClock,
    audit: &Arc<AuditLog>,
    blocking: Blocking,
) -> Result<Arc<TlsListeners>, NodeError> {
    let uses_tls =
        SecurityInUse::of(config.layers()).listeners().any(|(_, protocol)| protocol.uses_tls())
            || config.properties.contains_key("odeon.http.ssl.keystore.location");
    let (config, clock, audit) = (config.clone(), clock.clone(), audit.clone());
    let load = move || TlsListeners::load(&config, &clock, audit);
    let loaded = if uses_tls { blocking.run(load).await } else { load() };
    loaded.map(Arc::new).map_err(NodeError::Unsupported)
}

/// Applies the TLS settings that were changed at run time, which a node knows only once it has the metadata.
pub(in crate::node) async fn apply_stored(gateway: &GatewayState) -> Result<(), NodeError> {
    let applied = gateway.tls.refresh(&gateway.node).await;
    applied.map_err(|error| {
        NodeError::Unsupported(format!("{error} (with the settings that were changed at run time)"))
    })
}

/// Returns the actor that reloads the stores, if a listener uses TLS.
pub(in crate::node) fn reloader(gateway: &Arc<GatewayState>) -> Option<ChildSpec> {
    if gateway.tls.is_empty() {
        return None;
    }
    let gateway = gateway.clone();
    let spec = ChildSpec::task("TlsReloader", move || reload_listeners(gateway.clone()).map(Ok));
    Some(spec.backoff(Backoff::new(Duration::from_millis(100), Duration::from_secs(5))))
}
