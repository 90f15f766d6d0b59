//! The schema registry inside a node: its actors and its port.
//!
//! The default port opens only when the node is ready, because only then does the node know whether another registry
//! uses the cluster and may need that port.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use odeon_actors::schemas_topic;
use odeon_console::RegistryRest;
use odeon_gateway::http::{Caller, HttpAccess, HttpSettings};
use odeon_gateway::{GatewayState, Listening};
use odeon_kernel::Slot;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart, Supervisor, SupervisorHandle};
use odeon_registry::Transport;

use super::open::bind_one;
use super::{Node, NodeError, NodeOptions, acls};
use crate::connect::Rest;

/// The port of Confluent's registry.
pub const DEFAULT_PORT: u16 = 8081;
/// What errors call the listener.
pub const LISTENER: &str = "schema registry";
pub(super) const LISTENER_KEY: &str = "odeon.registry.listener";
const HOST: &str = "127.0.0.1";

/// The registry's port, before the node starts.
pub(super) enum Port {
    Off,
    Requested(Listening),
    /// This port of the loopback address, or any free one.
    Default(u16),
}

pub(super) async fn prepare(node: &NodeOptions, rest: &Rest) -> Result<Port, NodeError> {
    let configured = node.config.properties.get(LISTENER_KEY).map(|text| text.trim());
    let address = match (rest, configured) {
        _ if !node.serves => return Ok(Port::Off),
        (Rest::At(address), _) => address.clone(),
        (Rest::Off, _) | (_, Some("off")) => return Ok(Port::Off),
        (_, Some(text)) => {
            let address = odeon_client::parse_address(text).ok();
            let address = address
                .filter(|one| text.ends_with(&format!(":{}", one.port)) && !text.contains('/'));
            address.ok_or_else(|| {
                NodeError::Unsupported(format!("{LISTENER_KEY} must be HOST:PORT or off"))
            })?
        }
        (Rest::Default(port), None) if node.config.roles.broker => {
            return Ok(Port::Default(*port));
        }
        (Rest::AnyPort, None) if node.config.roles.broker => return Ok(Port::Default(0)),
        (_, None) => return Ok(Port::Off),
    };
    let listening = bind_one(LISTENER, &address.host, address.port).await?;
    if HttpSettings::read(&node.config).lacks_tls(listening.address().ip()) {
        return Err(NodeError::Unsupported(format!(
            "the schema registry at {address} requires a login, which needs TLS there; see odeon.http.tls and \
             odeon.http.ssl.keystore.location"
        )));
    }
    Ok(Port::Requested(listening))
}

/// The supervisor `Registry`.
#[derive(Debug, Clone)]
pub(super) struct NodeRegistry {
    gateway: Arc<GatewayState>,
    supervisor: SupervisorHandle,
    socket: Arc<OnceLock<Listening>>,
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5))
}

impl NodeRegistry {
    pub(super) fn new(gateway: &Arc<GatewayState>) -> Self {
        Self {
            gateway: gateway.clone(),
            supervisor: SupervisorHandle::new(gateway.node.clock.clone()),
            socket: Arc::default(),
        }
    }

    pub(super) fn child_spec(&self) -> ChildSpec {
        let (node, this) = (&self.gateway.node, self.clone());
        let options = node.supervisor_options("Registry");
        let children = move || [this.reader()].into_iter().chain(this.rest()).collect();
        Supervisor::child(&self.supervisor, options, Restart::Permanent, children)
            .backoff(backoff())
    }

    fn reader(&self) -> ChildSpec {
        let registry = self.gateway.registry.clone();
        ChildSpec::task("Reader", move || registry.clone().run_reader().map(Ok)).backoff(backoff())
    }

    fn rest(&self) -> Option<ChildSpec> {
        let (slot, listening) = (Slot::new(self.gateway.node.clock.clone()), self.socket.get()?);
        let arguments = (listening.socket(), HttpAccess::new(&self.gateway, listening.address()));
        let create = move || (RegistryRest, arguments.clone());
        Some(ChildSpec::actor("Rest", Restart::Permanent, &slot, create).backoff(backoff()))
    }

    async fn serve(&self, port: Port) -> Result<(), NodeError> {
        let is_foreign = self.gateway.registry.has_foreign_topic()
            && !schemas_topic::is_mirrored(&self.gateway.node.image.get());
        let listening = match port {
            Port::Off => return Ok(()),
            Port::Requested(listening) => listening,
            Port::Default(_) if is_foreign => {
                tracing::info!(
                    "the schema registry's port stays closed, because another registry owns _schemas"
                );
                return Ok(());
            }
            Port::Default(port) => match Listening::bind(HOST, port).await {
                Ok(listening) => listening,
                Err(_) => bind_one(LISTENER, HOST, 0).await?,
            },
        };
        self.socket.get_or_init(|| listening);
        if let Some(rest) = self.rest() {
            let started = self.supervisor.add_child(rest).await;
            started.map_err(|error| {
                NodeError::Failed(format!("cannot serve the schema registry: {error}"))
            })?;
        }
        Ok(())
    }
}

impl Node {
    pub(super) async fn serve_registry(self, port: Port) -> Result<Self, NodeError> {
        if let Err(error) = self.registry.serve(port).await {
            Box::pin(self.abandon()).await;
            return Err(error);
        }
        Ok(self)
    }

    /// Where the schema registry's REST API listens, if it does.
    pub fn registry_rest(&self) -> Option<SocketAddr> {
        self.registry.socket.get().map(Listening::address)
    }

    /// The node's schema registry, without a socket and with the rights of [`Node::client`]. Its requests block, so
    /// make them outside the threads of the node's runtime.
    pub fn registry(&self) -> Arc<dyn Transport> {
        let caller =
            Caller::new(acls::local_principal(&self.handle.config).to_owned(), HOST.to_owned());
        self.gateway.registry.transport(self.gateway.registry_rights(vec![caller]))
    }
}
