//! Builds embedded nodes. They start from the same settings, and through the same code, as `odeon start`.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::try_join_all;
use odeon_client::{parse_address, parse_addresses};
use odeon_connect::Plugin;
use odeon_gateway::Authorizer;
use odeon_gateway::login::PasswordCheck;
use odeon_kernel::{SystemClock, TaskGuard};
use odeon_mesh::LocalNetwork;
use odeon_model::config::{ConfigMap, HostPort};

use super::application::{ActorSpec, Definition};
use super::mesh::names_other_nodes;
use super::{ConnectOptions, MeshSource, Node, NodeError, NodeOptions};
use crate::connect::Rest;
use crate::defaults::{
    MEMORY_BYTES, apply_overrides, cluster_properties, default_properties, ephemeral_properties,
    make_additional_broker, replica_properties,
};

/// The address of an embedded node unless `listeners` is set.
const HOST: &str = "127.0.0.1";

/// Builds a node that runs inside this process.
///
/// By default, the node keeps its data in memory and listens on a free port of 127.0.0.1:
///
/// ```
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let node = odeon_node::Node::builder().start().await?;
///     let client = odeon_client::Client::connect(&node.bootstrap()).await?;
///     let producer = client.producer(Default::default())?;
///     producer.send(odeon_client::Record::to("orders").value("paid")).await?;
///     node.stop().await;
///     Ok(())
/// }
/// ```
///
/// The node requires a multi-threaded tokio runtime with I/O and timers enabled. It also starts one thread of
/// its own for work that must never be blocked. A process can run any number of standalone nodes.
#[derive(Clone)]
#[must_use = "a builder does nothing until it is started"]
pub struct NodeBuilder {
    storage: Storage,
    member: Option<Member>,
    port: u16,
    console_port: Option<u16>,
    properties: ConfigMap,
    authorizer: Option<Arc<dyn Authorizer>>,
    actors: Vec<Definition>,
    connect: ConnectOptions,
    password_check: Option<PasswordCheck>,
}

#[derive(Debug, Clone)]
enum Storage {
    Memory { capacity_bytes: u64 },
    Directory(PathBuf),
}

/// The arguments of [`NodeBuilder::cluster`] or [`NodeBuilder::join`].
#[derive(Debug, Clone)]
struct Member {
    nodes: String,
    node: u32,
    /// The address of an additional broker.
    listen: Option<String>,
}

impl Member {
    fn properties(&self, data: &str) -> Result<ConfigMap, String> {
        let nodes = parse_addresses(&self.nodes).map_err(|error| error.to_string())?;
        let (node, count) = (self.node as usize, nodes.len());
        let position = if self.listen.is_some() { 1 } else { node };
        let mut properties = cluster_properties(&nodes, position, data).ok_or_else(|| {
            format!("node {node} is not one of the {count} listed nodes, or a port is not from 1 to 65534")
        })?;
        if let Some(listen) = &self.listen {
            if node <= count {
                return Err(format!("a node that joins needs a number higher than {count}"));
            }
            let listen = parse_address(listen).map_err(|error| error.to_string())?;
            make_additional_broker(&mut properties, self.node, &listen);
        }
        Ok(properties)
    }
}

impl std::fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeBuilder")
            .field("storage", &self.storage)
            .field("port", &self.port)
            .field("properties", &odeon_model::config::Redacted(&self.properties))
            .finish_non_exhaustive()
    }
}

impl Default for NodeBuilder {
    fn default() -> Self {
        Self {
            storage: Storage::Memory { capacity_bytes: MEMORY_BYTES },
            member: None,
            port: 0,
            console_port: None,
            properties: ConfigMap::new(),
            authorizer: None,
            actors: Vec::new(),
            connect: ConnectOptions::default(),
            password_check: None,
        }
    }
}

impl NodeBuilder {
    /// Stores the data in a directory (`log.dirs`), which is created if needed. With [`Self::start_cluster`], each
    /// node uses a subdirectory. Default: the data is kept in memory.
    pub fn data(mut self, directory: impl Into<PathBuf>) -> Self {
        self.storage = Storage::Directory(directory.into());
        self
    }

    /// Keeps up to `capacity_bytes` of data in memory. Beyond that, writes are rejected as on a full disk.
    /// Default: 1 GiB.
    pub fn memory(mut self, capacity_bytes: u64) -> Self {
        self.storage = Storage::Memory { capacity_bytes };
        self
    }

    /// Listens for clients on this port of 127.0.0.1 (`listeners`). For other addresses, use
    /// `set("listeners", "PLAINTEXT://:9092")`. Default: 0, which selects a free port.
    pub fn port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Runs as node number `node` (from 1) of a cluster of processes, like `odeon --cluster NODES --node N`. `nodes`
    /// lists their client addresses, separated by commas. Each node also uses the next higher port.
    ///
    /// The node needs [`data`](Self::data), and `odeon.cluster.secret` unless it listens only on loopback addresses.
    /// A process can start such a node only once.
    pub fn cluster(mut self, nodes: &str, node: u32) -> Self {
        let (nodes, listen) = (nodes.to_owned(), None);
        self.member = Some(Member { nodes, node, listen });
        self
    }

    /// Runs as an additional broker of a [`cluster`](Self::cluster), like
    /// `odeon --join NODES --node N --listen HOST:PORT`. `node` is an unused number beyond the end of the list.
    pub fn join(mut self, nodes: &str, node: u32, listen: &str) -> Self {
        let (nodes, listen) = (nodes.to_owned(), Some(listen.to_owned()));
        self.member = Some(Member { nodes, node, listen });
        self
    }

    /// Serves the HTTP console (health, metrics and the actor tree) on this port of 127.0.0.1; 0 selects a free
    /// port. Default: no console.
    pub fn console(mut self, port: u16) -> Self {
        self.console_port = Some(port);
        self
    }

    /// Adds a ractor or actix actor to the node's supervision tree. It starts in the background when the broker is
    /// ready, and [`Node::actor`] reaches it.
    pub fn actor<Address>(mut self, spec: ActorSpec<Address>) -> Self {
        self.actors.push(spec.definition);
        self
    }

    /// Adds a connector, converter, transform or predicate to the node's Connect worker: see [`Node::connect`].
    pub fn plugin(mut self, plugin: Plugin) -> Self {
        self.connect.plugins.push(plugin);
        self
    }

    /// Serves Kafka Connect's REST API at this port of 127.0.0.1; 0 for any free one. Default: no port, unless
    /// `odeon.connect.listeners` is set.
    pub fn connect_rest(mut self, port: u16) -> Self {
        self.connect.rest = Rest::local(port);
        self
    }

    /// Serves the schema registry's REST API at this port of 127.0.0.1; 0 for any free one. Default: no port, unless
    /// `odeon.registry.listener` is set.
    pub fn registry_rest(self, port: u16) -> Self {
        self.set(super::registry::LISTENER_KEY, format!("{HOST}:{port}"))
    }

    /// Sets a Kafka or Odeon broker property, such as `set("num.partitions", "12")`. A property that is unknown
    /// or has no effect is logged. An invalid value, or a security setting without effect, makes the start fail.
    pub fn set(mut self, key: &str, value: impl Into<String>) -> Self {
        self.properties.insert(key.to_owned(), value.into());
        self
    }

    /// Sets the authorizer, like Kafka's `authorizer.class.name`. Default: every request is allowed.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::sync::Arc;
    /// use odeon_node::{Authorizer, Node, Operation, Requester, Resource};
    ///
    /// #[derive(Debug)]
    /// struct ReadOnly;
    ///
    /// impl Authorizer for ReadOnly {
    ///     fn allows(&self, _: Requester<'_>, operation: Operation, _: Resource<'_>) -> bool {
    ///         matches!(operation, Operation::Read | Operation::Describe)
    ///     }
    /// }
    ///
    /// let node = Node::builder().authorizer(Arc::new(ReadOnly)).start().await?;
    /// # node.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn authorizer(mut self, authorizer: Arc<dyn Authorizer>) -> Self {
        self.authorizer = Some(authorizer);
        self
    }

    /// Checks the passwords of SASL/PLAIN logins, like Kafka's `sasl.server.callback.handler.class`. `check` gets
    /// the user's name and password, and returns whether they are valid. It is not called for users whom the
    /// listener's JAAS text defines. It must not block, and should compare secrets in constant time.
    ///
    /// ```
    /// # async fn ask_the_directory(_: &str, _: &str) -> bool { false }
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = odeon_node::Node::builder()
    ///     .set("listeners", "CLIENT://127.0.0.1:0")
    ///     .set("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
    ///     .set("inter.broker.listener.name", "CLIENT")
    ///     .set("sasl.enabled.mechanisms", "PLAIN")
    ///     .set("sasl.mechanism.inter.broker.protocol", "PLAIN")
    ///     .password_check(|user, password| async move { ask_the_directory(&user, &password).await })
    ///     .start()
    ///     .await?;
    /// # node.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn password_check<F, T>(mut self, check: F) -> Self
    where
        F: Fn(String, String) -> T + Send + Sync + 'static,
        T: Future<Output = bool> + Send + 'static,
    {
        self.password_check =
            Some(PasswordCheck(Arc::new(move |user, password| Box::pin(check(user, password)))));
        self
    }

    /// Starts the node and returns when it is ready. A new cluster needs all its controllers for that, and later starts
    /// need a majority.
    ///
    /// Not cancel safe: cancelling shuts the node down uncleanly.
    ///
    /// # Errors
    /// See [`NodeError`]. Nothing is left running after an error.
    pub async fn start(self) -> Result<Node, NodeError> {
        let mut options = self.options(ConfigMap::new(), "", MeshSource::Alone)?;
        if options.memory_bytes.is_none() {
            options.mesh = MeshSource::of_embedded(&options.config);
        } else if self.member.is_some() || names_other_nodes(&options.config) {
            // After a restart, the node would have forgotten its votes and the writes that it acknowledged.
            return Err(NodeError::Unsupported(
                "a node in a cluster of processes cannot keep its data in memory; call NodeBuilder::data".to_owned(),
            ));
        }
        Node::start_with_check(options, self.connect, self.password_check, self.actors).await
    }

    /// Starts a cluster of `nodes` nodes, numbered from 1, each of which is both broker and controller. The
    /// nodes communicate within this process. Each has its own client port; the first uses the configured one.
    /// Topics have up to three replicas.
    ///
    /// Not cancel safe: cancelling shuts the nodes down uncleanly.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut nodes = odeon_node::Node::builder().start_cluster(3).await?;
    /// let producer = nodes[1].client().await?.producer(Default::default())?;
    /// producer.send(odeon_client::Record::to("orders").value("one")).await?;
    /// nodes.remove(0).stop().await; // the other nodes keep running
    /// producer.send(odeon_client::Record::to("orders").value("two")).await?;
    /// # for node in nodes {
    /// #     node.abandon().await;
    /// # }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`NodeError`]. Nothing is left running after an error.
    pub async fn start_cluster(self, nodes: u16) -> Result<Vec<Node>, NodeError> {
        let network = LocalNetwork::new(Arc::new(SystemClock::new()));
        let voters: Vec<String> = (1..=nodes).map(|id| format!("{id}@{HOST}:{id}")).collect();
        let mut starting = Vec::new();
        for id in 1..=nodes {
            let mut properties = replica_properties(usize::from(nodes));
            properties.insert("node.id".to_owned(), id.to_string());
            properties.insert("controller.quorum.voters".to_owned(), voters.join(","));
            if let Storage::Memory { .. } = self.storage {
                // Elections can be short, because no vote waits for a disk or a network.
                let key = "controller.quorum.election.timeout.ms";
                properties.insert(key.to_owned(), "150".to_owned());
            }
            let mut one = self.clone();
            if id > 1 {
                (one.port, one.console_port) = (0, self.console_port.map(|_| 0));
                if one.connect.rest != Rest::default()
                    || one.properties.contains_key("odeon.connect.listeners")
                {
                    one.connect.rest = Rest::local(0);
                }
                let registry = one.properties.get(super::registry::LISTENER_KEY);
                if registry.is_some_and(|address| address != "off") {
                    one = one.registry_rest(0);
                }
            }
            let mesh = MeshSource::Local(network.clone());
            let options = one.options(properties, &format!("node-{id}"), mesh)?;
            starting.push(TaskGuard::spawn(Node::start_with_check(
                options,
                one.connect,
                one.password_check,
                one.actors,
            )));
        }
        // Concurrently, so that a failure is reported while the other nodes wait for the failed one.
        try_join_all(starting.iter_mut().map(|node| async move {
            let ended = || NodeError::Failed("a node stopped during startup".to_owned());
            node.join().await.ok_or_else(ended)?
        }))
        .await
    }

    /// Returns a node's options. `properties` override the defaults, and the user's settings override both.
    fn options(
        &self,
        properties: ConfigMap,
        folder: &str,
        mesh: MeshSource,
    ) -> Result<NodeOptions, NodeError> {
        let is_in_process = matches!(mesh, MeshSource::Local(_));
        if self.member.is_some() && (self.port != 0 || is_in_process) {
            return Err(NodeError::Unsupported(
                "NodeBuilder::cluster and join cannot be combined with port or start_cluster"
                    .to_owned(),
            ));
        }
        let listen = HostPort { host: HOST.to_owned(), port: self.port };
        let (mut all, memory_bytes) = match &self.storage {
            Storage::Memory { capacity_bytes } => {
                (ephemeral_properties(&listen), Some(*capacity_bytes))
            }
            Storage::Directory(directory) => {
                let directory = directory.join(folder);
                let text = directory.to_string_lossy();
                match &self.member {
                    Some(member) => {
                        (member.properties(&text).map_err(NodeError::Unsupported)?, None)
                    }
                    None => (default_properties(&listen, &text), None),
                }
            }
        };
        all.extend(properties);
        apply_overrides(&mut all, self.properties.clone());
        let (mut config, _) = crate::resolve_config(&all)?;
        if self.member.is_none() && !is_in_process && names_other_nodes(&config) {
            // As with a configuration file, Kafka's defaults apply instead of a standalone node's single replicas.
            let standalone = replica_properties(1);
            all.retain(|key, _| !standalone.contains_key(key) || self.properties.contains_key(key));
            (config, _) = crate::resolve_config(&all)?;
        }
        let defaults = NodeOptions::new(config);
        Ok(NodeOptions {
            console: self.console_port.map(|port| (HOST.to_owned(), port)),
            authorizer: self.authorizer.clone().unwrap_or(defaults.authorizer),
            memory_bytes,
            mesh,
            ..defaults
        })
    }
}
