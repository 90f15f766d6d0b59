//! The Connect worker inside a node.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use odeon_client::{ClientConfig, ReloadingStores};
use odeon_connect::{
    Authorization, Host, NODE_KEY_PREFIX, Plugin, Properties, User, Worker, WorkerConfig,
};
use odeon_console::PortSecurity;
use odeon_gateway::http::{Caller, HttpAccess, HttpSettings};
use odeon_gateway::{GatewayState, Listening};
use odeon_kernel::supervisor::{ChildSpec, SupervisorOptions};
use odeon_kernel::watch;
use odeon_mesh::{Incarnation, LinkEvent, incarnation_of};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use tokio::runtime::Handle;

use super::{Node, NodeError, NodeOptions, acls, local};
use crate::connect::{self, Rest};

mod authorization;
mod offsets_acl;
mod security;

use authorization::NodeAuthorization;

/// What a node's worker is started with, beside the node's `odeon.connect.*` keys.
#[derive(Debug, Clone, Default)]
pub struct ConnectOptions {
    /// The user's own plugins.
    pub plugins: Vec<Plugin>,
    /// Where the worker's REST API listens.
    pub rest: Rest,
    /// Where the schema registry listens.
    pub registry: Rest,
    /// Whether the worker and the cleanup of logs are idle until a failback.
    pub awaits_failback: bool,
}

/// A worker's validated configuration and its open socket, before the node starts.
pub(super) struct Prepared {
    config: WorkerConfig,
    plugins: Vec<Plugin>,
    rest: Option<Listening>,
    /// The TLS and SASL settings with which the worker reaches other nodes.
    client: ClientConfig,
}

/// `None` for a node that runs no worker: one that serves no clients, or has `odeon.connect.enable=false`.
pub(super) async fn prepare(
    node: &NodeOptions,
    options: ConnectOptions,
) -> Result<Option<Prepared>, NodeError> {
    let no_worker = || {
        if let Rest::At(address) = &options.rest {
            tracing::warn!(%address, "Connect's REST API is not served, because this node runs no worker");
        }
        Ok(None)
    };
    if !node.serves || !node.config.roles.broker {
        return no_worker();
    }
    let own = node
        .config
        .properties
        .iter()
        .filter(|(key, _)| key.starts_with(NODE_KEY_PREFIX) && !security::is_client_key(key));
    let properties: Properties = own.map(|(key, value)| (key.clone(), value.clone())).collect();
    let metadata_dir = node.config.properties.get("metadata.log.dir");
    let data_dirs: Vec<_> =
        node.config.log_dirs.iter().chain(metadata_dir).map(PathBuf::from).collect();
    let config = connect::worker_config(&properties, &data_dirs)?;
    if !config.is_enabled() {
        return no_worker();
    }
    let mut keys = properties.keys();
    if let Some(key) = keys.find(|key| key[NODE_KEY_PREFIX.len()..].starts_with("bootstrap.")) {
        return Err(NodeError::Unsupported(format!(
            "{key} cannot be honoured: a node's worker always uses its own node; run `odeon connect` instead"
        )));
    }
    if config.https().is_some() {
        return Err(NodeError::Unsupported(format!(
            "{NODE_KEY_PREFIX}listeners cannot be https: on a node, odeon.http.tls and odeon.http.ssl.* configure TLS"
        )));
    }
    let Some(client) = security::client(node, &options).await? else {
        return Ok(None);
    };
    let http = HttpSettings::read(&node.config);
    let rest = options.rest.bind(&config, http.requires_login()).await?;
    if let Some(rest) = &rest {
        security::check_rest(&http, &config, &options.rest, rest.address())?;
    }
    let plugins = crate::connectors::with_bundled(options.plugins);
    Ok(Some(Prepared { config, plugins, rest, client }))
}

/// A node's worker.
#[derive(Debug, Clone)]
pub(super) struct NodeWorker {
    pub(super) worker: Worker,
    rest: Option<(Listening, PortSecurity)>,
}

impl NodeWorker {
    /// `node_alive` ends with the node.
    pub(super) fn new(
        prepared: Prepared,
        gateway: &Arc<GatewayState>,
        node_alive: watch::Receiver<()>,
    ) -> Self {
        offsets_acl::maintain(gateway, &prepared.config, node_alive.clone());
        let node = &gateway.node;
        let address = prepared.rest.as_ref().map(Listening::address);
        let replicas = node.broker_number("offsets.topic.replication.factor");
        let host = NodeHost {
            node_id: node.node_id,
            incarnation: incarnation_of(node.incarnation_id),
            name: address.map_or_else(|| format!("node-{}", node.node_id), connect::worker_name),
            replication_factor: replicas.and_then(|replicas| replicas.try_into().ok()),
            gateway: Arc::downgrade(gateway),
            client: prepared.client,
            stores: security::stores(&node.config),
            authorization: NodeAuthorization::of(gateway),
            node_alive,
            runtime: Handle::current(),
        };
        if let Some(address) = address {
            let uses_tls = HttpSettings::read(&node.config).uses_tls(address.ip());
            let scheme = if uses_tls { "https" } else { "http" };
            gateway.connect_url.get_or_init(|| format!("{scheme}://{address}"));
        }
        Self {
            worker: Worker::new(
                prepared.config,
                prepared.plugins,
                Arc::new(host),
                node.clock.clone(),
            ),
            rest: (prepared.rest)
                .zip(address.map(|address| PortSecurity::Node(HttpAccess::new(gateway, address)))),
        }
    }

    pub(super) fn child_spec(&self, options: &SupervisorOptions) -> ChildSpec {
        connect::child_spec(&self.worker, self.rest.clone(), options)
    }
}

impl Node {
    /// As [`Node::start`], with more plugins for the node's Connect worker.
    ///
    /// # Errors
    /// See [`NodeError`]; nothing keeps running then.
    pub async fn start_with_plugins(
        options: NodeOptions,
        plugins: Vec<Plugin>,
    ) -> Result<Self, NodeError> {
        let connect = ConnectOptions { plugins, ..ConnectOptions::default() };
        Box::pin(Self::start_with(options, connect)).await
    }

    /// The node's Connect worker, which manages connectors through [`Worker::request`]. `None` if the node is only a
    /// controller, serves no clients, or has `odeon.connect.enable=false`.
    pub fn connect(&self) -> Option<&Worker> {
        self.connect.as_ref().map(|connect| &connect.worker)
    }

    /// Where Connect's REST API listens, if it does.
    pub fn connect_rest(&self) -> Option<SocketAddr> {
        let (listening, _) = self.connect.as_ref()?.rest.as_ref()?;
        Some(listening.address())
    }

    /// Stops the node's tasks in order. They need the node's broker for their last commits.
    pub(super) async fn stop_connect(&self) {
        if let Some(worker) = self.connect() {
            worker.stop().await;
        }
    }
}

/// Holds the node only weakly, so that a clone of the worker does not keep a stopped node's files open.
struct NodeHost {
    node_id: NodeId,
    incarnation: Incarnation,
    name: String,
    replication_factor: Option<i16>,
    gateway: Weak<GatewayState>,
    client: ClientConfig,
    stores: ReloadingStores,
    authorization: Option<Arc<dyn Authorization>>,
    node_alive: watch::Receiver<()>,
    runtime: Handle,
}

/// A worker's id follows from its node's incarnation, which is what the mesh reports when a node dies.
fn worker_id(node_id: NodeId, incarnation: Incarnation) -> String {
    format!("node-{node_id}-{incarnation:016x}")
}

impl Host for NodeHost {
    fn worker_id(&self) -> String {
        worker_id(self.node_id, self.incarnation)
    }

    fn stalls(&self) -> Option<odeon_kernel::Stalls> {
        Some(self.gateway.upgrade()?.node.stalls.clone())
    }

    fn worker_name(&self) -> String {
        self.name.clone()
    }

    fn client_config(&self) -> ClientConfig {
        match self.gateway.upgrade() {
            Some(gateway) => {
                let principal = acls::worker_principal(&gateway.node.config);
                let (node_alive, runtime) = (self.node_alive.clone(), self.runtime.clone());
                let listener = security::listener(&gateway.node.config);
                self.stores.apply(ClientConfig {
                    tls: self.client.tls.clone(),
                    sasl: self.client.sasl.clone(),
                    ..local::client_config(&gateway, listener, principal, node_alive, runtime)
                })
            }
            None => ClientConfig::new(Vec::new()),
        }
    }

    fn authorization(&self) -> Option<Arc<dyn Authorization>> {
        self.authorization.clone()
    }

    fn schema_registry(&self, users: &[User]) -> Option<Arc<dyn odeon_registry::Transport>> {
        let gateway = self.gateway.upgrade()?;
        let callers =
            users.iter().map(|user| Caller::new(user.principal.clone(), user.host.clone()));
        Some(gateway.registry.transport(gateway.registry_rights(callers.collect())))
    }

    fn node_id(&self) -> Option<i32> {
        Some(self.node_id)
    }

    fn replication_factor(&self) -> Option<i16> {
        self.replication_factor
    }

    fn max_connector_bytes(&self) -> Option<u64> {
        Some(self.gateway.upgrade()?.node.limits.connectors.max())
    }

    fn should_join(&self, control_topic: &str) -> BoxFuture<'static, ()> {
        let (topic, node_id) = (Arc::<str>::from(control_topic), self.node_id);
        let node = self
            .gateway
            .upgrade()
            .map(|gateway| (gateway.node.image.clone(), gateway.node.incarnation_id));
        Box::pin(async move {
            if let Some((mut image, incarnation_id)) = node {
                let is_ready = |image: &MetadataImage| {
                    let own =
                        image.broker(node_id).filter(|own| own.incarnation_id == incarnation_id);
                    own.is_some_and(|own| own.is_active())
                        && image.topic(&topic).is_some()
                        && !image.is_mirror_copy(&topic)
                };
                if image.wait_for(is_ready).await.is_ok() {
                    return;
                }
            }
            std::future::pending().await
        })
    }

    fn awaits_failback(&self) -> bool {
        self.gateway.upgrade().is_some_and(|gateway| gateway.node.failback.is_waiting())
    }

    fn exited_workers(&self) -> BoxStream<'static, String> {
        let links = self.gateway.upgrade().map(|gateway| gateway.node.mesh.links());
        Box::pin(stream::unfold(links, |mut links| async move {
            loop {
                if let LinkEvent::Dead(node_id, incarnation) = links.as_mut()?.recv().await? {
                    return Some((worker_id(node_id, incarnation), links));
                }
            }
        }))
    }
}

impl fmt::Debug for NodeHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeHost").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}
