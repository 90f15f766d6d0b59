//! Several nodes in this process, with a local mesh and in-memory disks, in real or simulated time.
//!
//! ```ignore
//! let cluster = TestCluster::start(3).await;
//! let orders = cluster.create_topic("orders", 1, 3).await;
//! let offset = orders.produce(0, "a").await;
//! cluster.kill(orders.leader(0).await);
//! assert_eq!(orders.fetch(0, offset).await, ["a"]);
//! ```
//!
//! | Module | Contents |
//! |---|---|
//! | `machine` | A node's disk, clock and incarnations |
//! | `client` | Sends real frames to any node over in-memory streams |
//! | `ops` | Single attempts of client operations on topics, records and offsets |
//! | `topic` | A topic whose operations retry, for short tests |
//! | `transactional` | A transactional producer and a `read_committed` reader |
//! | `bank` | A workload that checks the atomicity of transactions under faults |

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::tiering::{MemoryStore, SharedStore};
use odeon_kernel::sim::{DiskSpeed, Pace, SimClock, SimDisk};
use odeon_kernel::{Blocking, Rng, Seams, SharedClock, SharedDisk, SystemClock, TaskGuard, spawn};
use odeon_mesh::{Cut, LinkFault, LocalNetwork, LocalOptions};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_model::config::BrokerConfig;
use odeon_node::{MeshSource, Node, NodeOptions};
use tokio::io::DuplexStream;

mod bank;
mod client;
mod history;
mod machine;
pub mod ops;
mod topic;
mod transactional;

pub use bank::{Bank, Clerk};
pub use client::{ClusterClient, Lost};
pub use history::History;
pub use machine::NodeClock;
pub use topic::TestTopic;
pub use transactional::{Protocol, TransactionalProducer, committed_records, read_committed};

use machine::Machine;

/// How long a node may take to start, and a cluster to reach the state that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How a cluster is started.
#[derive(Clone)]
pub struct ClusterBuilder {
    nodes: NodeId,
    /// The nodes up to this one vote; the others are only brokers.
    voters: NodeId,
    /// The voters up to this one are not brokers.
    separate_controllers: NodeId,
    properties: BTreeMap<String, String>,
    node_properties: BTreeMap<NodeId, BTreeMap<String, String>>,
    clock: SharedClock,
    rng: Arc<Rng>,
    simulated: bool,
    latency_max: Duration,
    history: Option<History>,
    /// Each node's client of the bucket.
    stores: BTreeMap<NodeId, MemoryStore>,
    wrap_store: WrapStore,
}

/// Returns the store that a node uses, given its client of the bucket.
pub type WrapStore = Arc<dyn Fn(SharedStore) -> SharedStore + Send + Sync>;

impl ClusterBuilder {
    /// A cluster of `nodes` nodes, numbered from 1, each broker and voter, on real time.
    pub fn new(nodes: NodeId) -> Self {
        let replicas = nodes.min(3).to_string();
        let properties = [
            ("controller.listener.names", "CONTROLLER"),
            ("log.dirs", "/data"),
            ("offsets.topic.num.partitions", "3"),
            ("offsets.topic.replication.factor", &replicas),
            ("transaction.state.log.num.partitions", "3"),
            ("transaction.state.log.replication.factor", &replicas),
            ("transaction.state.log.min.isr", "1"),
            ("group.initial.rebalance.delay.ms", "0"),
            // Votes need no real disk or network, so elections can be fast.
            ("controller.quorum.election.timeout.ms", "150"),
        ];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Self {
            nodes,
            voters: nodes,
            separate_controllers: 0,
            properties: properties.into(),
            node_properties: BTreeMap::new(),
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(Rng::from_entropy()),
            simulated: false,
            latency_max: Duration::ZERO,
            history: None,
            stores: BTreeMap::new(),
            wrap_store: Arc::new(|store| store),
        }
    }

    /// Runs everything on this thread in simulated time. Start the cluster inside [`run`](odeon_kernel::sim::run).
    #[must_use]
    pub fn simulated(mut self, clock: &SimClock, rng: &Arc<Rng>) -> Self {
        self.clock = Arc::new(clock.clone());
        self.rng = rng.clone();
        self.simulated = true;
        self
    }

    /// Makes only the first `voters` nodes controllers. The others are only brokers.
    #[must_use]
    pub fn voters(mut self, voters: NodeId) -> Self {
        self.voters = voters;
        self
    }

    /// Gives the first `count` voters only the controller role.
    #[must_use]
    pub fn separate_controllers(mut self, count: NodeId) -> Self {
        self.separate_controllers = count;
        self
    }

    /// Delays every message between nodes by up to `latency_max`.
    #[must_use]
    pub fn latency(mut self, latency_max: Duration) -> Self {
        self.latency_max = latency_max;
        self
    }

    /// Records client requests, their responses and disk operations in `history`.
    #[must_use]
    pub fn watched(mut self, history: History) -> Self {
        self.history = Some(history);
        self
    }

    /// Enables tiered storage on a new bucket in memory. Call it after [`ClusterBuilder::simulated`].
    #[must_use]
    pub fn tiered(self) -> Self {
        let bucket = MemoryStore::new(self.clock.clone(), self.rng.next_u64());
        self.tiered_on(&bucket)
    }

    /// Enables tiered storage on an existing bucket.
    #[must_use]
    pub fn tiered_on(mut self, bucket: &MemoryStore) -> Self {
        self.stores = (1..=self.nodes).map(|id| (id, bucket.client())).collect();
        self.set("remote.log.storage.system.enable", "true")
    }

    /// Wraps each node's store, so that a test can check its requests.
    #[must_use]
    pub fn wrap_stores(mut self, wrap: WrapStore) -> Self {
        self.wrap_store = wrap;
        self
    }

    /// Sets a property of every node.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.properties.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Sets a property of one node.
    #[must_use]
    pub fn set_on(mut self, id: NodeId, key: &str, value: &str) -> Self {
        let properties = self.node_properties.entry(id).or_default();
        properties.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Starts all nodes.
    ///
    /// # Panics
    /// One does not start.
    pub async fn start(self) -> TestCluster {
        let cluster = self.build();
        let boots: Vec<_> = cluster.ids().map(|id| spawn(cluster.clone().boot(id))).collect();
        for boot in boots {
            boot.await.expect("a boot does not panic").expect("the node starts");
        }
        cluster
    }

    /// Creates the machines without starting their nodes.
    pub fn build(self) -> TestCluster {
        let options = LocalOptions {
            seed: self.rng.next_u64(),
            latency_max: self.latency_max,
            ..LocalOptions::default()
        };
        let network = LocalNetwork::with_options(self.clock.clone(), options);
        let machines = (1..=self.nodes).map(|id| (id, Machine::new(&self.clock)));
        let machines: BTreeMap<NodeId, Machine> = machines.collect();
        if let Some(history) = self.history.clone().filter(History::is_kept) {
            for (id, machine) in &machines {
                machine.watch(*id, history.clone());
            }
        }
        let cluster = TestCluster { inner: Arc::new(Inner { builder: self, network, machines }) };
        for id in cluster.ids() {
            cluster.slow_disk(id, None);
            cluster.throttle_disk(id, None);
            cluster.hang_disk(id, None);
        }
        cluster
    }
}

impl fmt::Debug for ClusterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterBuilder")
            .field("nodes", &self.nodes)
            .field("simulated", &self.simulated)
            .finish_non_exhaustive()
    }
}

/// The nodes and what they run on. Clones are the same cluster.
#[derive(Clone)]
pub struct TestCluster {
    inner: Arc<Inner>,
}

struct Inner {
    builder: ClusterBuilder,
    network: LocalNetwork,
    machines: BTreeMap<NodeId, Machine>,
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster").field("running", &self.running()).finish_non_exhaustive()
    }
}

impl TestCluster {
    /// A cluster of `nodes` nodes with the usual settings, on real time.
    pub async fn start(nodes: NodeId) -> Self {
        ClusterBuilder::new(nodes).start().await
    }

    /// All node ids.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        1..=self.inner.builder.nodes
    }

    /// The nodes that have started and were not killed.
    pub fn running(&self) -> Vec<NodeId> {
        let machines = self.inner.machines.iter();
        let running = machines.filter(|(_, machine)| machine.is_running());
        running.map(|(id, _)| *id).collect()
    }

    /// Adds a line to the history, if one is kept.
    pub fn note(&self, what: impl FnOnce() -> String) {
        if let Some(history) = &self.inner.builder.history {
            history.note(what);
        }
    }

    /// Whether a node is also a controller.
    pub fn is_voter(&self, id: NodeId) -> bool {
        id <= self.inner.builder.voters
    }

    /// Whether a node runs or starts.
    pub fn is_on(&self, id: NodeId) -> bool {
        self.machine(id).is_on()
    }

    /// Whether a node is on but not running, as during a graceful shutdown.
    pub fn is_stopping(&self, id: NodeId) -> bool {
        self.is_on(id) && !self.machine(id).is_running()
    }

    /// The cluster's clock.
    pub fn clock(&self) -> SharedClock {
        self.inner.builder.clock.clone()
    }

    /// The network, for faults that this type has no method for.
    pub fn network(&self) -> &LocalNetwork {
        &self.inner.network
    }

    /// A node's client of the bucket, in a tiered cluster. Its faults outlast a restart.
    pub fn store(&self, id: NodeId) -> &MemoryStore {
        &self.inner.builder.stores[&id]
    }

    /// A node's disk.
    pub fn disk(&self, id: NodeId) -> &SimDisk {
        self.machine(id).disk()
    }

    /// Makes a directory report a file system of its own, of which other files take `foreign_percent`.
    pub fn set_volume(
        &self,
        id: NodeId,
        directory: &'static str,
        bytes: u64,
        foreign_percent: u64,
    ) {
        self.machine(id).set_volume(directory, bytes, foreign_percent);
    }

    /// A node's clock, whose wall time a test can shift.
    pub fn node_clock(&self, id: NodeId) -> &NodeClock {
        self.machine(id).clock()
    }

    /// Delays a node's syncs and other blocking work by up to twice `delay_max`. `None` restores the usual speed.
    /// Simulated clusters only.
    pub fn slow_disk(&self, id: NodeId, delay_max: Option<Duration>) {
        pace(id).set(delay_max);
    }

    /// Limits the speed of a node's syncs in one directory, until this is called with `None`. Simulated clusters only.
    pub fn throttle_disk(&self, id: NodeId, limit: Option<(&str, DiskSpeed)>) {
        pace(id).throttle(limit.map(|(directory, speed)| (std::path::Path::new(directory), speed)));
    }

    /// Makes a node's blocking work in `directory` hang, until this is called with `None`. Simulated clusters only.
    pub fn hang_disk(&self, id: NodeId, directory: Option<&str>) {
        pace(id).hang(directory.map(std::path::Path::new));
    }

    fn machine(&self, id: NodeId) -> &Machine {
        self.inner.machines.get(&id).expect("there is such a node")
    }

    /// Calls `inspect` with a node, if it is running.
    pub fn with_node<T>(&self, id: NodeId, inspect: impl FnOnce(&Node) -> T) -> Option<T> {
        self.machine(id).with_node(inspect)
    }

    /// A running node's metadata.
    pub fn image(&self, id: NodeId) -> Option<Arc<MetadataImage>> {
        self.with_node(id, |node| node.handle().image.get())
    }

    /// The newest metadata of any running node.
    pub fn newest_image(&self) -> Option<Arc<MetadataImage>> {
        let images = self.ids().filter_map(|id| self.image(id));
        images.max_by_key(|image| image.position().index)
    }

    /// A running node's log of a partition.
    pub fn log(&self, id: NodeId, topic: &str, partition: i32) -> Option<odeon_log::Log> {
        let name = odeon_model::TopicPartition::new(topic, partition);
        self.with_node(id, |node| node.handle().logs.get(&name))?
    }

    /// Starts a node that is off from the data on its disk.
    ///
    /// # Errors
    /// The node is on already, fails to start, or is killed while it starts.
    pub async fn boot(self, id: NodeId) -> Result<(), String> {
        let builder = &self.inner.builder;
        let machine = self.machine(id);
        let Some(incarnation) = machine.begin() else {
            return Err("it is on already".to_owned());
        };
        let simulated = builder.simulated;
        let seams = Seams {
            disk: incarnation.disk(),
            clock: Arc::new(machine.clock().clone()),
            rng: match simulated {
                true => builder.rng.clone(),
                false => Arc::new(Rng::from_entropy()),
            },
            blocking: match simulated {
                true => Blocking::Delayed(pace(id)),
                false => Blocking::Pool,
            },
            system: simulated.then(tokio::runtime::Handle::current),
        };
        let options = NodeOptions {
            mesh: MeshSource::Local(self.inner.network.clone()),
            ..NodeOptions::new(self.config(id))
        };
        let store =
            builder.stores.get(&id).map(|store| (builder.wrap_store)(Arc::new(store.clone())));
        // The start has its own task, which continues if the node is killed meanwhile.
        let start = spawn(Box::pin(Node::start_on_with_store(seams, options, store)));
        let started = incarnation.or_end(start).await;
        match started {
            None => Err("killed while it started".to_owned()),
            Some(Ok(Ok(node))) => {
                machine.set_started(&incarnation, node);
                Ok(())
            }
            Some(Ok(Err(error))) => {
                self.fail(id, &incarnation);
                Err(error.to_string())
            }
            Some(Err(error)) => {
                self.fail(id, &incarnation);
                Err(error.to_string())
            }
        }
    }

    /// Ends an incarnation like a process that exits, unless another has replaced it.
    fn fail(&self, id: NodeId, incarnation: &machine::Incarnation) {
        if self.machine(id).is_current(incarnation) {
            self.kill(id);
        }
    }

    fn config(&self, id: NodeId) -> BrokerConfig {
        let mut properties = self.inner.builder.properties.clone();
        let own = self.inner.builder.node_properties.get(&id);
        properties.extend(own.cloned().unwrap_or_default());
        let voters = (1..=self.inner.builder.voters).map(|id| format!("{id}@node{id}:9093"));
        let voters: Vec<String> = voters.collect();
        let client = format!("PLAINTEXT://node{id}:9092");
        let (roles, listeners) = match self.is_voter(id) {
            true if !self.is_broker(id) => ("controller", format!("CONTROLLER://node{id}:9093")),
            true => ("broker,controller", format!("{client},CONTROLLER://node{id}:9093")),
            false => ("broker", client),
        };
        for (key, value) in [
            ("node.id", id.to_string()),
            ("process.roles", roles.to_owned()),
            ("controller.quorum.voters", voters.join(",")),
            ("listeners", listeners),
        ] {
            properties.insert(key.to_owned(), value);
        }
        let properties = properties.into_iter().collect();
        let (config, unknown) = BrokerConfig::from_properties(&properties).expect("a valid config");
        assert!(unknown.is_empty(), "unknown properties: {unknown:?}");
        config
    }

    /// Ends a node as `kill -9` does.
    pub fn kill(&self, id: NodeId) {
        self.end_incarnation(id);
        self.disk(id).kill_process();
    }

    /// Simulates a power loss that discards a random part of the node's unsynced writes.
    pub fn power_cut(&self, id: NodeId) {
        self.end_incarnation(id);
        self.disk(id).power_cut(self.inner.builder.rng.next_u64());
    }

    /// Simulates a power loss that discards all of the node's unsynced writes.
    pub fn power_cut_losing_all(&self, id: NodeId) {
        self.end_incarnation(id);
        self.disk(id).power_cut_losing_all();
    }

    fn end_incarnation(&self, id: NodeId) {
        let node = self.machine(id).end();
        self.inner.network.crash(id);
        if let Some(node) = node {
            // The node has lost its disk, network and clients. This only frees its actors.
            spawn(Box::pin(node.abandon()));
        }
    }

    /// Stops a node gracefully, and returns the number of log directories that it closed cleanly.
    pub async fn stop(&self, id: NodeId) -> usize {
        let Some(node) = self.machine(id).release() else {
            return 0;
        };
        let incarnation = self.machine(id).incarnation();
        let clean = Box::pin(node.stop()).await;
        // The node may have been killed and started again meanwhile.
        if let Some(incarnation) = incarnation {
            self.fail(id, &incarnation);
        }
        clean
    }

    /// Starts a node again.
    ///
    /// # Panics
    /// It does not start.
    pub async fn restart(&self, id: NodeId) {
        let started = self.clone().boot(id).await;
        started.unwrap_or_else(|error| panic!("node {id}: {error}"));
    }

    /// Runs `odeon cluster recover --execute` on a node that is off, and returns the id of the new cluster.
    ///
    /// # Errors
    /// The node's directories cannot be recovered.
    pub fn recover(&self, id: NodeId, into: Option<&str>) -> std::io::Result<String> {
        let disk: SharedDisk = Arc::new(self.disk(id).clone());
        let now_ms = odeon_kernel::Clock::now_ms(self.node_clock(id));
        Node::recover_at(&self.config(id), &disk, into, &self.inner.builder.rng, now_ms)
    }

    /// Partitions a node from all others. Neither side is notified.
    pub fn isolate(&self, id: NodeId) {
        for other in self.ids().filter(|other| *other != id) {
            self.cut(id, other);
        }
    }

    /// Partitions two nodes from each other. Neither is notified.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.inner.network.cut(a, b, Cut::Silent);
    }

    /// Injects a fault into one direction of a link.
    pub fn set_fault(&self, from: NodeId, to: NodeId, fault: LinkFault) {
        self.inner.network.set_fault(from, to, fault);
    }

    /// Repairs all links.
    pub fn heal(&self) {
        self.inner.network.heal_all();
    }

    /// Whether a node has the broker role.
    pub fn is_broker(&self, id: NodeId) -> bool {
        !(1..=self.inner.builder.separate_controllers).contains(&id)
    }

    /// The brokers that are running.
    pub fn running_brokers(&self) -> Vec<NodeId> {
        self.running().into_iter().filter(|id| self.is_broker(*id)).collect()
    }

    /// Opens a client connection to a running broker.
    pub(crate) fn connect(&self, id: NodeId, name: &str) -> Option<DuplexStream> {
        let machine = self.is_broker(id).then(|| self.machine(id))?;
        let (near, far) = tokio::io::duplex(256 << 10);
        let serving = machine.with_node(|node| node.serve(far, name))?;
        machine.keep(TaskGuard::spawn(serving));
        Some(near)
    }

    /// A client that talks to any node.
    pub fn client(&self, name: &str) -> ClusterClient {
        ClusterClient::new(self.clone(), name)
    }

    /// Waits until the metadata of any running node satisfies `condition`.
    ///
    /// # Panics
    /// It takes too long.
    pub async fn until(&self, what: &str, mut condition: impl FnMut(&MetadataImage) -> bool) {
        let holds = || self.ids().any(|id| self.image(id).is_some_and(|image| condition(&image)));
        let held = crate::poll_every(&self.clock(), Duration::from_millis(5), TIMEOUT, holds).await;
        assert!(held, "in vain: {what}");
    }

    /// The leader of the metadata quorum, according to the running node with the highest term.
    pub fn controller(&self) -> Option<NodeId> {
        let roles = self
            .running()
            .into_iter()
            .filter_map(|id| self.with_node(id, |node| *node.handle().quorum.role().borrow()));
        roles.max_by_key(|role| role.term).and_then(|role| role.leader)
    }

    /// The leader of a partition and its epoch, by the newest image.
    pub fn leader_of(&self, topic: &str, partition: i32) -> Option<(NodeId, i32)> {
        let newest = self.newest_image()?;
        let found = newest.partition(topic, partition)?;
        Some((found.leader, found.leader_epoch))
    }

    /// Creates a topic and waits until every partition's leader serves it. Outside a simulation, it also waits until
    /// every running node has the topic's metadata, and a log for each replica assigned to it.
    ///
    /// # Panics
    /// It takes too long, for example because a node is isolated.
    pub async fn create_topic(&self, name: &str, partitions: i32, replicas: i16) -> TestTopic {
        TestTopic::create(self, name, partitions, replicas, &[]).await
    }

    /// Stops all nodes gracefully, one after the other.
    pub async fn shutdown(self) {
        // Nodes that are only brokers stop first, because their controlled shutdown needs a controller.
        for id in self.running().into_iter().rev() {
            self.stop(id).await;
        }
    }
}

/// The delays of a node's blocking work.
fn pace(id: NodeId) -> Pace {
    Pace::of(id.unsigned_abs())
}
