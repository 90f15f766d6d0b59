//! A whole node: opens the directories, binds the sockets, builds the supervision tree.
//!
//! `node/start.rs` has the phases of a start, and `ARCHITECTURE.md` shows the tree. The quorum, the controller and the
//! heartbeats run on the `system` runtime, whose one thread nothing else can stall. Connectors and the user's actors
//! have threads of their own. Everything else runs on the caller's runtime.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_actors::broker::BrokerStatus;
use odeon_actors::node::NodeHandle;
use odeon_gateway::login::PasswordCheck;
use odeon_gateway::{AllowAll, Authorizer, GatewayState};
use odeon_kernel::supervisor::{RootExit, RootSupervisor, SupervisorHandle};
use odeon_kernel::{Blocking, MemoryDisk, Rng, Seams, SharedDisk, TaskGuard, Watch, watch};
use odeon_model::config::BrokerConfig;

mod address;
mod adopt;
mod application;
mod builder;
mod connect;
mod directories;
mod disk_watchdog;
mod error;
mod find;
mod health;
mod limits;
mod local;
mod locate;
mod mesh;
mod metrics;
mod open;
mod probes;
pub mod registry;
mod runtime;
mod security;
mod start;
mod stop;
mod supported;
pub mod tiering;
mod tree;

pub use adopt::{AdoptError, AdoptedTopic, TopicAdoption};
pub use adopt::{SHARE_STATE_TOPIC, SourceCluster, TopicSettings};
pub use application::{ActorContext, ActorSpec, AskError, NamedRef};
pub use builder::NodeBuilder;
pub use connect::ConnectOptions;
pub use directories::Contents;
pub use directories::recovery::Survivor;
pub use error::NodeError;
pub use mesh::MeshSource;
use runtime::SystemRuntime;
pub use security::sasl::FIRST_USERS;
use security::{acls, http, links, permissions, sasl, tls};

/// Longer than any node runs.
const NEVER: Duration = Duration::from_secs(365 * 86_400);

/// The full set of options for starting a node, for cases that [`NodeBuilder`] does not cover.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use odeon_node::{BrokerConfig, HostPort, Node, NodeOptions, default_properties};
///
/// # let folder = tempfile::tempdir()?;
/// # let data = folder.path().to_str().unwrap();
/// let listen = HostPort { host: "127.0.0.1".to_owned(), port: 0 };
/// // Or use the properties of a `server.properties` file.
/// let properties = default_properties(&listen, data);
/// let (config, unknown_keys) = BrokerConfig::from_properties(&properties)?;
/// let node = Node::start(NodeOptions::new(config)).await?;
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The broker configuration, from a `server.properties` file or the defaults.
    pub config: BrokerConfig,
    /// Keeps all data in memory, up to this many bytes, instead of in `log.dirs`. Default: `None`.
    pub memory_bytes: Option<u64>,
    /// Whether the node opens its client listeners. Default: `true`.
    pub serves: bool,
    /// The host and port of the HTTP console. Default: `None`, for no console.
    pub console: Option<(String, u16)>,
    /// Whether to log every request. Default: `false`.
    pub request_log: bool,
    /// Authorizes requests, like Kafka's `authorizer.class.name`. Default: allows everything.
    pub authorizer: Arc<dyn Authorizer>,
    /// How the node reaches the other nodes of its cluster. Default: [`MeshSource::Alone`].
    pub mesh: MeshSource,
}

impl NodeOptions {
    /// Returns the options for a standalone node without a console or request log, which allows every request.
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

/// A running node. Use [`Node::stop`] for a clean shutdown; dropping the node is an unclean shutdown.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let data = folder.path().join("orders");
/// let node = odeon_node::Node::builder().data(data).start().await?;
/// println!("any Kafka client connects to {}", node.bootstrap());
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Node {
    handle: NodeHandle,
    gateway: Arc<GatewayState>,
    metrics: odeon_console::Metrics,
    application: application::Application,
    root: RootSupervisor,
    listeners: Vec<(String, SocketAddr)>,
    console: Option<SocketAddr>,
    connect: Option<connect::NodeWorker>,
    registry: registry::NodeRegistry,
    data_dirs: Vec<PathBuf>,
    status: Watch<BrokerStatus>,
    stopping: Arc<watch::Sender<bool>>,
    /// Dropping it ends the sessions of clients in this process, and the tasks that watch it.
    node_alive: watch::Sender<()>,
    membership: mesh::Membership,
    /// The tasks that report problems and look for nodes that have moved.
    monitors: Vec<TaskGuard<()>>,
    disk: SharedDisk,
    rng: Arc<Rng>,
    system: SystemRuntime,
}

impl Node {
    /// Returns a builder for a node that runs in this process.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// Starts a node and returns when it is ready: registered, unfenced and listening.
    ///
    /// Not cancel safe: cancelling shuts the node down uncleanly.
    ///
    /// # Errors
    /// See [`NodeError`]. Nothing is left running after an error.
    pub async fn start(options: NodeOptions) -> Result<Self, NodeError> {
        Self::start_with(options, ConnectOptions::default()).await
    }

    /// Like [`Node::start`], with the options that only the command line sets.
    #[doc(hidden)]
    pub async fn start_with(
        options: NodeOptions,
        connect: ConnectOptions,
    ) -> Result<Self, NodeError> {
        Self::start_with_check(options, connect, None, Vec::new()).await
    }

    /// Boxed, so that a program that embeds a node does not compile its start again.
    fn start_with_check(
        options: NodeOptions,
        connect: ConnectOptions,
        password_check: Option<PasswordCheck>,
        actors: Vec<application::Definition>,
    ) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::bind_and_start(options, connect, password_check, actors))
    }

    async fn bind_and_start(
        options: NodeOptions,
        connect: ConnectOptions,
        password_check: Option<PasswordCheck>,
        actors: Vec<application::Definition>,
    ) -> Result<Self, NodeError> {
        odeon_kernel::system::raise_descriptor_limit();
        supported::check_supported(&options.config, &options.mesh)?;
        application::check(&actors, &options)?;
        let sasl = sasl::prepare(&options.config, password_check, Blocking::Pool).await?;
        let bound = if options.serves { open::bind(&options.config).await? } else { Vec::new() };
        let console = match &options.console {
            Some((host, port)) => Some(open::bind_one("console", host, *port).await?),
            None => None,
        };
        if let Some(console) = &console {
            http::warn_of_closed_console(&options.config, console.address());
        }
        let registry = registry::prepare(&options, &connect.registry).await?;
        let awaits_failback = connect.awaits_failback;
        let connect = (connect::prepare(&options, connect).await?, awaits_failback);
        let mut seams = Seams::real();
        if let Some(capacity_bytes) = options.memory_bytes {
            seams.disk = Arc::new(MemoryDisk::new(seams.clock.clone(), capacity_bytes));
        }
        let seams = (seams, None);
        start::run(options, seams, bound, (console, registry), connect, sasl, actors).await
    }

    /// Starts a node without listeners, on the given disk, clock and runtime. Clients connect through
    /// [`Node::serve`]. Use it in a simulation, or in a service that accepts connections itself. It runs no
    /// Connect worker. The fields of [`Seams`] and [`Seams::real`] stay compatible, although their crate is internal.
    ///
    /// # Errors
    /// See [`NodeError`]. Nothing is left running after an error.
    pub async fn start_on(seams: Seams, options: NodeOptions) -> Result<Self, NodeError> {
        Self::start_on_with_store(seams, options, None).await
    }

    /// Returns each listener's name and bound address.
    pub fn listeners(&self) -> Vec<(String, SocketAddr)> {
        self.listeners.clone()
    }

    /// Returns the `HOST:PORT` at which local clients connect (`bootstrap.servers`). It is that of the first
    /// client listener, or empty if there is none.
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

    /// Returns the console's address, if the console is enabled.
    pub fn console(&self) -> Option<SocketAddr> {
        self.console
    }

    /// Returns the log directories (`log.dirs`).
    pub fn data_dirs(&self) -> Vec<PathBuf> {
        self.data_dirs.clone()
    }

    /// Returns the handles of the node's actors and their published state. Every field remains in later versions, but
    /// only the types of the ids, `config`, `properties` and `clock` stay compatible.
    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    /// Returns the state that connections share. Only its fields `node` and `authorizer` stay compatible.
    pub fn gateway(&self) -> &Arc<GatewayState> {
        &self.gateway
    }

    /// Returns the root of the supervision tree. Add your own actors with [`NodeBuilder::actor`] instead: a child of
    /// this supervisor runs on the broker's threads, and stops the node if it crashes repeatedly. Only
    /// `which_children`, `add_child` and `remove_child` stay compatible.
    pub fn supervisor(&self) -> &SupervisorHandle {
        self.root.handle()
    }

    /// Waits until the node stops. Cancel safe.
    ///
    /// # Errors
    /// [`NodeError::Failed`] with the reason, unless the node was asked to stop.
    pub async fn ended(&mut self) -> Result<(), NodeError> {
        match self.root.ended().await {
            RootExit::Stopped => Ok(()),
            RootExit::Failed(reason) => Err(NodeError::Failed(reason)),
        }
    }
}
