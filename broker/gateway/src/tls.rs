//! TLS on listeners.
//!
//! | module | what |
//! |---|---|
//! | `stores` | the key store and trust store of one listener, and their replacement |
//! | `reloader` | the actor that notices changed files and settings |
//! | `alter` | checks a change of the settings before the controller stores it |
//! | `accept` | the handshake of a client connection |
//! | `link` | the handshakes of a link between nodes |
//! | `failures` | counts, audits and logs failed handshakes |

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_actors::node::NodeHandle;
use odeon_actors::settings::dynamic_layers;
use odeon_kernel::{SharedClock, TaskGuard};
use odeon_model::config::{BrokerConfig, BrokerLayers, ConfigMap, SecurityInUse, SecurityProtocol};
use tokio::runtime::{Builder, Runtime};

use crate::audit::AuditLog;
use crate::context::Peer;
use crate::http::{OWN_STORE, has_own_store};

mod accept;
mod alter;
mod failures;
mod link;
mod reloader;
mod stores;

pub(crate) use accept::accept;
pub(crate) use alter::check_alteration;
use failures::FailureLog;
pub(crate) use link::LINK_PROTOCOL;
pub use link::TlsLink;
pub(crate) use reloader::keep_reloading;
pub use reloader::reload_listeners;
pub use stores::{ListenerTls, LoadedTls};

/// The TLS state of all listeners of a node.
#[derive(Debug)]
pub struct TlsListeners {
    listeners: BTreeMap<String, Arc<ListenerTls>>,
    /// Runs handshakes, so that a flood of them cannot occupy the threads that serve partitions. `None` without TLS.
    handshakes: Option<Runtime>,
    failures: FailureLog,
}

impl TlsListeners {
    /// Loads the stores of every TLS listener that the node opens or connects to. Blocks if there is one.
    ///
    /// # Errors
    /// A store cannot be loaded or a setting cannot be honoured. The text names the listener, key and file.
    pub fn load(
        config: &BrokerConfig,
        clock: &SharedClock,
        audit: Arc<AuditLog>,
    ) -> Result<Self, String> {
        let mut listeners = BTreeMap::new();
        let (network, security) = (&config.network, SecurityInUse::of(config.layers()));
        let own = network.listeners.iter().map(|listener| &listener.name);
        let others = network.controller_listener_names.first().into_iter();
        for name in own.chain(others).chain([&network.inter_broker_listener_name]) {
            let Some(protocol) = security.protocol_of(name).filter(|protocol| protocol.uses_tls())
            else {
                continue;
            };
            if !listeners.contains_key(name) {
                listeners.insert(
                    name.clone(),
                    Arc::new(ListenerTls::load(config, name, protocol, clock)?),
                );
            }
        }
        if has_own_store(config) {
            let stores = ListenerTls::load(config, OWN_STORE, SecurityProtocol::Ssl, clock)?;
            listeners.insert(OWN_STORE.to_owned(), Arc::new(stores));
        }
        Self::new(listeners, clock, audit)
    }

    pub(crate) fn new(
        listeners: BTreeMap<String, Arc<ListenerTls>>,
        clock: &SharedClock,
        audit: Arc<AuditLog>,
    ) -> Result<Self, String> {
        let start = || {
            let cores = odeon_kernel::system::usable_cores();
            Builder::new_multi_thread()
                .worker_threads(cores.div_ceil(4))
                .thread_name("odeon-tls")
                .build()
        };
        let handshakes = (!listeners.is_empty()).then(start).transpose();
        Ok(Self {
            listeners,
            handshakes: handshakes
                .map_err(|error| format!("failed to start the threads for TLS: {error}"))?,
            failures: FailureLog::new(clock.clone(), audit),
        })
    }

    /// Returns the TLS state of a listener, or `None` if it does not use TLS.
    pub fn listener(&self, name: &str) -> Option<&Arc<ListenerTls>> {
        self.listeners.get(name)
    }

    /// Returns whether no listener uses TLS.
    pub fn is_empty(&self) -> bool {
        self.listeners.is_empty()
    }

    /// Runs a handshake on the threads for handshakes. Dropping the future cancels it.
    ///
    /// # Errors
    /// The handshake's own, or the node is stopping.
    pub async fn handshake<T: Send + 'static>(
        &self,
        handshake: impl Future<Output = std::io::Result<T>> + Send + 'static,
    ) -> std::io::Result<T> {
        let mut task = {
            let _on_those_threads = self.handshakes.as_ref().map(Runtime::enter);
            TaskGuard::spawn(handshake)
        };
        task.join().await.ok_or(std::io::ErrorKind::Interrupted)?
    }

    /// Reloads the listeners whose settings or files have changed. A listener that fails keeps its previous stores.
    ///
    /// # Errors
    /// The first listener whose current settings are not in effect, and why.
    pub async fn refresh(&self, node: &NodeHandle) -> Result<(), String> {
        let mut outcome = Ok(());
        for listener in self.listeners.values() {
            let (listener, handle) = (listener.clone(), node.clone());
            let refresh = move || listener.refresh(|| current_properties(&handle));
            outcome = outcome.and(node.blocking.run(refresh).await);
        }
        outcome
    }

    /// Counts and audits a failed handshake, and logs its cause, at most once a minute for `host`.
    pub fn report_failure(&self, listener: &str, host: &str, cause: &str) {
        self.failures.report(listener, host, cause);
    }

    /// Reports a client that speaks TLS to a plaintext listener, if the frame size that it `announced` is the start of
    /// a TLS handshake.
    pub fn report_tls_on_plaintext(&self, peer: &Peer, announced: i32) {
        if matches!(announced.to_be_bytes(), [0x16, 0x03, ..]) {
            let cause = "the client sent TLS to a plaintext port; its security.protocol must match the listener's";
            self.report_failure(&peer.listener, &peer.host, cause);
        }
    }

    /// Returns the TLS metrics in the Prometheus text format.
    pub fn prometheus(&self) -> String {
        let mut out = String::new();
        let mut family =
            |name: &str, kind: &str, help: &str, value: fn(&ListenerTls) -> Option<i64>| {
                out.push_str(&crate::metrics::header(name, kind, help));
                for (listener, tls) in &self.listeners {
                    if let Some(value) = value(tls) {
                        let _ = writeln!(out, "{name}{{listener={listener:?}}} {value}");
                    }
                }
            };
        family(
            "odeon_tls_certificate_expiry_timestamp_seconds",
            "gauge",
            "When the certificate of a listener expires, in seconds since the Unix epoch.",
            |tls| Some(tls.current().context.key_store()?.certificate().not_after),
        );
        family(
            "odeon_tls_reload_failed",
            "gauge",
            "1 while a listener keeps its previous stores because the current ones cannot be loaded.",
            |tls| Some(tls.is_stale().into()),
        );
        let name = "odeon_tls_handshake_failures_total";
        let help = "TLS handshakes that failed because of a certificate or a protocol mismatch.";
        let count = self.failures.count.load(Ordering::Relaxed);
        out.push_str(&crate::metrics::single(name, "counter", help, &count));
        out
    }
}

impl Drop for TlsListeners {
    fn drop(&mut self) {
        // A runtime must not be waited for inside another one.
        if let Some(runtime) = self.handshakes.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns the node's properties with the changes that were made at run time.
fn current_properties(node: &NodeHandle) -> ConfigMap {
    let (own, defaults) = dynamic_layers(&node.image.get(), node.node_id);
    merge(node, &own, &defaults)
}

fn merge(node: &NodeHandle, dynamic_broker: &ConfigMap, dynamic_default: &ConfigMap) -> ConfigMap {
    let layers = BrokerLayers { dynamic_broker, dynamic_default, statics: &node.properties };
    layers.merged()
}
