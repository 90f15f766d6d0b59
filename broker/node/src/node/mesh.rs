//! Connects a node to the mesh.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_gateway::tls::TlsListeners;
use odeon_kernel::rng::unpredictable;
use odeon_kernel::{SharedClock, SharedDisk, Watch};
use odeon_mesh::{ClusterMesh, ClusterOptions, LocalNetwork, Mesh, Secret, incarnation_of};
use odeon_metadata::MetadataImage;
use odeon_model::Uuid;
use odeon_model::config::{BrokerConfig, Listener};

use super::NodeError;
use super::links::{Links, SECRET, SECRET_FILE};
use super::open::Bound;

/// How a node reaches the other nodes of its cluster.
#[derive(Debug, Clone, Default)]
pub enum MeshSource {
    /// The node is the only one.
    #[default]
    Alone,
    /// The other nodes run in this process.
    Local(LocalNetwork),
    /// The other nodes are separate processes at the configured addresses. A process can try to start such a
    /// node only once, even if that attempt fails.
    Cluster,
}

impl MeshSource {
    /// Chooses the source for a node that has its own process: [`Cluster`](Self::Cluster) if the configuration
    /// names other nodes or a cluster secret.
    pub fn of_process(config: &BrokerConfig) -> Self {
        let others = names_other_nodes(config) || !config.roles.broker;
        let secret = [SECRET, SECRET_FILE];
        if others || secret.iter().any(|key| config.properties.contains_key(*key)) {
            Self::Cluster
        } else {
            Self::Alone
        }
    }

    /// Like [`Self::of_process`], for a process that may run many nodes but has only one mesh. A node that names no
    /// others gets that mesh only if it is unused and others can find the node at a fixed port.
    pub(super) fn of_embedded(config: &BrokerConfig) -> Self {
        static IS_TAKEN: AtomicBool = AtomicBool::new(false);
        let network = &config.network;
        let is_fixed =
            |one: &Listener| one.port != 0 && network.controller_listener_names.contains(&one.name);
        let is_required = names_other_nodes(config);
        let is_joinable = matches!(Self::of_process(config), Self::Cluster)
            && network.listeners.iter().any(is_fixed);
        if !is_required && !is_joinable {
            return Self::Alone;
        }
        if IS_TAKEN.swap(true, Ordering::SeqCst) && !is_required {
            tracing::warn!(
                "other nodes cannot join this node, because this process has already started a cluster node"
            );
            return Self::Alone;
        }
        Self::Cluster
    }
}

/// Whether the node cannot run without other processes.
pub(super) fn names_other_nodes(config: &BrokerConfig) -> bool {
    let quorum = &config.quorum;
    quorum.voters.iter().any(|voter| voter.id != config.node_id)
        || quorum.bootstrap_servers.len() > 1
        || super::address::has_other_bootstrap_server(config)
        || !config.roles.controller
}

/// Leaves the mesh when it is dropped, also after a failed start. The node's services would keep the node alive.
#[derive(Debug)]
pub(super) struct Membership(Arc<dyn Mesh>);

impl Membership {
    pub(super) fn new(mesh: &Arc<dyn Mesh>) -> Self {
        Self(Arc::clone(mesh))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// A node's handles of the mesh that it has joined.
pub(super) struct Joined {
    pub(super) mesh: Arc<dyn Mesh>,
    /// The same mesh, if it connects separate processes.
    pub(super) cluster: Option<ClusterMesh>,
}

/// The arguments for joining the mesh.
pub(super) struct Entry<'a> {
    pub(super) config: &'a BrokerConfig,
    pub(super) incarnation_id: Uuid,
    pub(super) clock: &'a SharedClock,
    pub(super) stalls: &'a odeon_kernel::Stalls,
    pub(super) disk: &'a SharedDisk,
    pub(super) system: &'a tokio::runtime::Handle,
    pub(super) tls: &'a Arc<TlsListeners>,
    pub(super) bound: &'a mut [Bound],
}

/// Enters the mesh as this incarnation of the node.
pub(super) async fn join(source: MeshSource, entry: Entry<'_>) -> Result<Joined, NodeError> {
    let incarnation = incarnation_of(entry.incarnation_id);
    let (node, clock) = (entry.config.node_id, entry.clock.clone());
    let network = match source {
        MeshSource::Alone => LocalNetwork::new(clock),
        MeshSource::Local(network) => network,
        MeshSource::Cluster => {
            let links = Arc::new(Links::new(&entry)?);
            // Every channel brings its own keys, so nothing is ever proved with this secret.
            let mut options =
                ClusterOptions::new(node, incarnation, Secret::new(&unpredictable::<32>()));
            options.security = Some(links.clone());
            options.stalls = Some(entry.stalls.clone());
            let started = entry.system.spawn(ClusterMesh::start(clock, options)).await;
            let started = started.map_err(|error| NodeError::Failed(error.to_string()))?;
            let mesh = started.map_err(|error| NodeError::Failed(error.to_string()))?;
            links.share(&mesh, entry.bound)?;
            return Ok(Joined { mesh: Arc::new(mesh.clone()), cluster: Some(mesh) });
        }
    };
    Ok(Joined { mesh: Arc::new(network.node_as(node, incarnation)), cluster: None })
}

/// Stops the node if the mesh stops, and passes the brokers' addresses to the mesh.
#[derive(Debug, Clone)]
pub(super) struct MeshGuard {
    pub(super) mesh: ClusterMesh,
    pub(super) config: Arc<BrokerConfig>,
    pub(super) image: Watch<MetadataImage>,
    pub(super) quorum: odeon_quorum::Quorum,
}

impl MeshGuard {
    pub(super) async fn run(self) -> Result<(), String> {
        let mesh = self.mesh.clone();
        let exit = tokio::select! {
            biased;
            exit = mesh.ended() => exit,
            () = teach(self) => mesh.ended().await,
        };
        Err(format!("the network between nodes (mesh) stopped: {exit:?}"))
    }
}

/// Passes on what brokers register. Voters are reached at their controller listeners.
async fn teach(guard: MeshGuard) {
    let MeshGuard { mesh, config, mut image, quorum } = guard;
    let voters = &config.quorum.voters;
    loop {
        let now = image.get();
        let in_quorum = quorum.status().voters;
        for broker in now.brokers() {
            let endpoint = broker.endpoint(&config.network.inter_broker_listener_name);
            if let Some(endpoint) = endpoint
                && !voters.iter().any(|voter| voter.id == broker.id)
                && !in_quorum.iter().any(|voter| voter.node_id == broker.id)
            {
                mesh.learn_broker(broker.id, &format!("{}:{}", endpoint.host, endpoint.port));
            }
        }
        if image.changed().await.is_err() {
            return;
        }
    }
}
