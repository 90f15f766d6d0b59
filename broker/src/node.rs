//! A whole node: opens the directories, binds the sockets, builds the supervision tree.
//!
//! ```text
//! Node                        rest_for_one
//! |- Ground                   one_for_one
//! |  |- Mesh                  connects nodes; its end is the node's end; absent in a lone node
//! |  |- Storage               upkeep of the log directories
//! |  `- Quorum                watches the Raft engine; its end is the node's end
//! |- Roles                    one_for_one
//! |  |- ClusterController
//! |  |- Replicas              a PartitionLeader per partition led here
//! |  |- Coordinators          a GroupCoordinator per led partition of __consumer_offsets
//! |  `- BrokerActor
//! `- Edge                     one_for_one with back-off
//!    |- Gateway LISTENER ...
//!    |- Console
//!    `- Connect               the Connect worker: see `odeon-connect`
//! ```
//!
//! Two runtimes: `system`, one thread, for the quorum, the controller and the heartbeats, so that
//! nothing else can stall them; and the caller's for everything else.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::broker::BrokerStatus;
use odeon_actors::node::NodeHandle;
use odeon_actors::partition::RoutingTable;
use odeon_gateway::{AllowAll, Authorizer, GatewayState, Listening};
use odeon_kernel::supervisor::{RootExit, RootSupervisor, SupervisorHandle};
use odeon_kernel::{MemoryDisk, Rng, Seams, SharedDisk, Watch, watch};
use odeon_log::LogError;
use odeon_model::Uuid;
use odeon_model::config::{BrokerConfig, ConfigError};
use odeon_quorum::{StartError, bootstrap};

mod adopt;
mod builder;
mod connect;
mod find;
mod local;
mod mesh;
mod open;
mod ready;
mod runtime;
mod stop;
mod tree;

pub use adopt::{AdoptError, AdoptedTopic, TopicAdoption};
pub use builder::NodeBuilder;
pub(crate) use connect::ConnectOptions;
pub use mesh::MeshSource;
use runtime::SystemRuntime;

/// Longer than any node runs.
const NEVER: Duration = Duration::from_secs(365 * 86_400);

/// What a node is started with, for those to whom [`NodeBuilder`] leaves too little choice.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use odeon::{BrokerConfig, HostPort, Node, NodeOptions, default_properties};
///
/// # let folder = tempfile::tempdir()?;
/// # let data = folder.path().to_str().unwrap();
/// let listen = HostPort { host: "127.0.0.1".to_owned(), port: 0 };
/// // Or what a `server.properties` says.
/// let properties = default_properties(&listen, data);
/// let (config, unknown_keys) = BrokerConfig::from_properties(&properties)?;
/// let node = Node::start(NodeOptions::new(config)).await?;
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The settings, from a `server.properties` or the defaults.
    pub config: BrokerConfig,
    /// Keeps all data in memory, at most so many bytes, instead of in the log directories.
    pub memory_bytes: Option<u64>,
    /// Whether clients are served; without, no socket is opened.
    pub serves: bool,
    /// Where the console listens; `None` for no console.
    pub console: Option<(String, u16)>,
    /// Whether every request is logged, for finding out what a client asks.
    pub request_log: bool,
    /// Who may do what.
    pub authorizer: Arc<dyn Authorizer>,
    /// How it reaches the cluster's other nodes.
    pub mesh: MeshSource,
}

impl NodeOptions {
    /// A node by itself, without a console, without a request log, where everybody may do
    /// everything.
    pub fn new(config: BrokerConfig) -> Self {
        Self {
            config,
            memory_bytes: None,
            serves: true,
            console: None,
            request_log: false,
            authorizer: Arc::new(AllowAll),
            mesh: MeshSource::Alone,
        }
    }
}

/// Why a node does not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// An address cannot be listened on.
    #[error("cannot listen on {address} ({listener}): {source}")]
    Listen {
        /// Host and port.
        address: String,
        /// The listener's name.
        listener: String,
        /// The system's answer.
        source: std::io::Error,
    },
    /// A setting is not valid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A setting asks for something this node does not do.
    #[error("{0}")]
    Unsupported(String),
    /// A log directory cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The metadata quorum cannot start.
    #[error("the metadata quorum cannot start: {0}")]
    Quorum(#[from] StartError),
    /// The system runtime cannot start.
    #[error("a thread cannot start: {0}")]
    Runtime(std::io::Error),
    /// The actors cannot start, or ended.
    #[error("the node failed: {0}")]
    Failed(String),
    /// The node did not become ready in time.
    #[error("the node was not ready within {} s", .0.as_secs())]
    NotReady(Duration),
}

/// A running node. Dropping it stops it without order; [`Node::stop`] is the right way.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let data = folder.path().join("orders");
/// let node = odeon::Node::builder().data(data).start().await?;
/// println!("any Kafka client connects to {}", node.bootstrap());
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Node {
    handle: NodeHandle,
    gateway: Arc<GatewayState>,
    root: RootSupervisor,
    listeners: Vec<(String, SocketAddr)>,
    console: Option<SocketAddr>,
    connect: Option<connect::NodeWorker>,
    data_dirs: Vec<PathBuf>,
    status: Watch<BrokerStatus>,
    stopping: Arc<watch::Sender<bool>>,
    /// Its end is that of the clients in this process.
    life: watch::Sender<()>,
    membership: mesh::Membership,
    disk: SharedDisk,
    rng: Arc<Rng>,
    system: SystemRuntime,
}

impl Node {
    /// Makes a node that lives in this process.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// Starts a node and returns once it serves: registered, unfenced, every listener open.
    ///
    /// Not cancel safe: a node that is starting is dropped without order.
    ///
    /// # Errors
    /// See [`NodeError`]; nothing keeps running then.
    pub async fn start(options: NodeOptions) -> Result<Self, NodeError> {
        Self::start_with(options, ConnectOptions::default()).await
    }

    pub(crate) async fn start_with(
        options: NodeOptions,
        connect: ConnectOptions,
    ) -> Result<Self, NodeError> {
        odeon_kernel::system::raise_descriptor_limit();
        open::check_supported(&options.config, &options.mesh)?;
        let bound = if options.serves {
            open::bind(&options.config).await?
        } else {
            Vec::new()
        };
        let console = match &options.console {
            Some((host, port)) => Some(open::bind_one("console", host, *port).await?),
            None => None,
        };
        let connect = connect::prepare(&options, connect).await?;
        let mut seams = Seams::real();
        if let Some(capacity_bytes) = options.memory_bytes {
            seams.disk = Arc::new(MemoryDisk::new(seams.clock.clone(), capacity_bytes));
        }
        Self::start_bound(options, seams, bound, console, connect).await
    }

    /// Starts a node that listens nowhere, on the disk, the clock and the runtime given; clients
    /// come through [`Node::serve`]. For a simulation, or a service that accepts by itself. It runs no
    /// Connect worker.
    ///
    /// # Errors
    /// See [`NodeError`]; nothing keeps running then.
    pub async fn start_on(seams: Seams, options: NodeOptions) -> Result<Self, NodeError> {
        open::check_supported(&options.config, &options.mesh)?;
        Self::start_bound(options, seams, Vec::new(), None, None).await
    }

    async fn start_bound(
        options: NodeOptions,
        seams: Seams,
        mut bound: Vec<open::Bound>,
        console: Option<Listening>,
        connect: Option<connect::Prepared>,
    ) -> Result<Self, NodeError> {
        let Seams {
            disk,
            clock,
            rng,
            blocking,
            system,
        } = seams;
        let started = clock.monotonic();
        let mut config = options.config;
        if find::must_ask(&config) {
            let (disk, dir) = (disk.clone(), open::metadata_log(&config));
            let has_log = blocking.run(move || bootstrap::has_log(&disk, &dir));
            let has_log = has_log.await.map_err(StartError::from)?;
            let knows = config.roles.controller && has_log;
            config.quorum.voters = find::voters(&config, &clock, knows).await;
        }
        let config = Arc::new(config);
        let system = SystemRuntime::start(system)?;
        // The process's life in the cluster and in the mesh are one.
        let incarnation_id = Uuid::from_random(rng.bytes16());
        let entry = mesh::Entry {
            config: &config,
            incarnation_id,
            clock: &clock,
            disk: &disk,
            system: &system.handle,
            bound: &mut bound,
        };
        let mesh::Joined { mesh, cluster } = mesh::join(options.mesh.clone(), entry).await?;
        let membership = mesh::Membership::new(&mesh);
        let data_dirs: Vec<PathBuf> = config.log_dirs.iter().map(PathBuf::from).collect();
        let logs = {
            let (config, clock, rng) = (config.clone(), clock.clone(), rng.clone());
            let disk = disk.clone();
            blocking
                .run(move || open::logs(blocking, &config, &disk, clock, rng))
                .await?
        };
        let parts = open::QuorumParts {
            config: config.clone(),
            disk: disk.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            blocking,
            logs: logs.clone(),
            mesh: mesh.clone(),
        };
        let open::Opened {
            cluster_id,
            quorum,
            image,
        } = open::quorum_on(&system.handle, parts).await?;
        open::check_lone(&options.mesh, &quorum, config.node_id)?;
        if let Some(cluster) = &cluster {
            cluster.set_cluster_id(&cluster_id);
        }
        let routing = Arc::new(RoutingTable::default());
        let tree = tree::TreeArguments {
            config: config.clone(),
            cluster_id: cluster_id.clone(),
            incarnation_id,
            clock: clock.clone(),
            rng: rng.clone(),
            blocking,
            logs,
            image,
            quorum,
            mesh: mesh.clone(),
            cluster,
            routing,
            bound,
            console,
            request_log: options.request_log,
            authorizer: options.authorizer,
            system: system.handle.clone(),
        };
        let life = watch::Sender::new(());
        let grown = tree::start_tree(tree, connect, life.subscribe()).await?;
        let node = Self {
            handle: grown.handle,
            gateway: grown.gateway,
            root: grown.root,
            listeners: grown.listeners,
            console: grown.console,
            data_dirs,
            status: grown.status,
            stopping: grown.stopping,
            connect: grown.connect,
            life,
            membership,
            disk,
            rng,
            system,
        };
        if let Err(error) = node.until_ready(&clock).await {
            // In order: what was closed cleanly before is so again.
            Box::pin(node.abandon()).await;
            return Err(error);
        }
        tracing::info!(
            node_id = config.node_id,
            cluster_id = &*cluster_id,
            elapsed_ms = (clock.monotonic() - started).as_millis(),
            "node is ready"
        );
        Ok(node)
    }

    /// The listeners by name, with the ports really bound.
    pub fn listeners(&self) -> Vec<(String, SocketAddr)> {
        self.listeners.clone()
    }

    /// Where clients on this machine connect, as `HOST:PORT`: the first listener for them. Empty if the
    /// node serves none.
    pub fn bootstrap(&self) -> String {
        let first = open::client_listeners(&self.handle.config).next();
        let mut listeners = self.listeners.iter();
        let bound = listeners.find(|(name, _)| first.is_some_and(|first| first.name == *name));
        let Some((_, mut address)) = bound.cloned() else {
            return String::new();
        };
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        address.to_string()
    }

    /// Where the console listens.
    pub fn console(&self) -> Option<SocketAddr> {
        self.console
    }

    /// The log directories.
    pub fn data_dirs(&self) -> Vec<PathBuf> {
        self.data_dirs.clone()
    }

    /// The node's views and handles.
    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    /// What the connections share: the authorizer, the request counters.
    pub fn gateway(&self) -> &Arc<GatewayState> {
        &self.gateway
    }

    /// The top of the supervision tree.
    pub fn supervisor(&self) -> &SupervisorHandle {
        self.root.handle()
    }

    /// Waits until the node ended by itself. Cancel safe.
    ///
    /// # Errors
    /// [`NodeError::Failed`] with the reason, always unless it was stopped.
    pub async fn ended(&mut self) -> Result<(), NodeError> {
        match self.root.ended().await {
            RootExit::Stopped => Ok(()),
            RootExit::Failed(reason) => Err(NodeError::Failed(reason)),
        }
    }

    /// Stops in order: what this broker leads is handed over to others, and so is the lead of the
    /// quorum; then end edge, roles, then the log directories are closed cleanly, then the quorum.
    /// Returns how many log directories were left clean.
    ///
    /// Not cancel safe: what is left of the node is dropped without order.
    pub async fn stop(self) -> usize {
        self.stop_connect().await;
        stop::hand_over(&self.handle, &self.stopping, &self.status).await;
        self.handle.quorum.resign().await;
        self.abandon().await
    }

    /// As [`Node::stop`], but without handing anything over: for a node that nobody can reach, or the last ones
    /// of a cluster that is to end.
    pub async fn abandon(self) -> usize {
        self.stop_connect().await;
        let Self {
            handle,
            root,
            status,
            life,
            membership,
            system,
            ..
        } = self;
        drop(life);
        let exit = root.shutdown().await;
        tracing::debug!(?exit, "the tree has stopped");
        let logs = handle.logs.clone();
        let broker_epoch = match status.get().broker_epoch {
            // It took no part, so what counted before still does.
            -1 => logs.previous_broker_epoch(),
            epoch => epoch,
        };
        let clean = handle
            .blocking
            .run(move || logs.shutdown(broker_epoch))
            .await;
        handle.quorum.shutdown().await;
        drop(membership);
        drop(system);
        tracing::info!(clean_directories = clean, "node has stopped");
        clean
    }
}
