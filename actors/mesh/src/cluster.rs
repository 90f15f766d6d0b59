//! The mesh between nodes that run in separate processes, built on `ractor_cluster`.
//!
//! ```text
//! cluster.rs     the mesh: calls, services and link events
//! channel.rs     a plain or encrypted connection, and the keys that are valid on it
//! handshake.rs   authenticates the other end of a connection
//! peer.rs        a LinkSupervisor per node: dials, picks the link, detects failures;  peer/state.rs decides
//! link.rs        one connection's shared state;  stream.rs  its byte stream;  heartbeats.rs  when it is monitored
//! data.rs        the link's data connections;  data/connection.rs  their frames
//! options.rs     settings and errors
//! gate.rs        the only actor that other nodes address
//! server.rs      ractor_cluster's node server and its events
//! ```
//!
//! The node server carries bytes between actors, but has no backoff, back-pressure or idle detection. This module
//! therefore makes the connections, picks one per node and hands that one to the server. It also enforces budgets,
//! deadlines and size limits before a message reaches the server. The server's own listener, on a loopback port, closes
//! every connection.
//!
//! Everything but the data connections runs on the runtime on which [`ClusterMesh::start`] is awaited. The actor
//! library's registries are process-wide, so a process can start only one mesh in its lifetime.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{
    Backoff, ChildSpec, Restart, RootExit, Supervisor, SupervisorHandle, SupervisorOptions,
};
use odeon_kernel::{SharedClock, Slot, watch};
use odeon_model::NodeId;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};

use crate::services::{self, Services};
use crate::{
    CallFuture, DataService, Handler, Incarnation, LinkEvent, LinkEvents, Mesh, MeshError,
};

mod accept;
mod call;
pub(crate) mod channel;
mod data;
mod gate;
mod handshake;
mod heartbeats;
mod identity;
pub(crate) mod lineage;
mod link;
mod options;
mod peer;
mod server;
mod stream;
#[cfg(test)]
mod tests;

use channel::Opening;
pub use handshake::PREAMBLE;
pub use identity::{IdentifyError, Identity};
use link::Link;
pub use options::{ClusterError, ClusterOptions, LinkStatus, Secret};
use peer::PeerMessage;

/// A node's endpoint in a mesh between processes. Clones share it, and dropping the last one stops the mesh.
#[derive(Clone)]
pub struct ClusterMesh {
    inner: Arc<Inner>,
    _stops: Arc<Stops>,
}

/// Stops the mesh when the last handle is dropped.
struct Stops(SupervisorHandle);

impl Drop for Stops {
    fn drop(&mut self) {
        self.0.stop();
    }
}

pub(crate) struct Inner {
    options: ClusterOptions,
    clock: SharedClock,
    /// `None` until the node has inspected its directories, and empty while it has no cluster.
    cluster: Mutex<Option<String>>,
    /// The last hello that was accepted from each node.
    admitted: Mutex<BTreeMap<NodeId, handshake::Hello>>,
    services: Services,
    /// The links that are up.
    links: Mutex<BTreeMap<NodeId, Arc<Link>>>,
    /// All links that may carry messages, by connection number.
    numbers: Mutex<HashMap<u64, Arc<Link>>>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// The addresses that are inter-broker listeners. Any other address is assumed to be a controller listener.
    brokers: Mutex<BTreeMap<NodeId, String>>,
    listeners: Mutex<Vec<mpsc::UnboundedSender<LinkEvent>>>,
    handshakes: Arc<Semaphore>,
    /// When a failed handshake was last logged, by its subject.
    warned: Mutex<BTreeMap<String, Duration>>,
    /// The nodes from which a test has partitioned this one.
    cut: watch::Sender<Vec<NodeId>>,
    server: Slot<ractor_cluster::NodeServerMessage>,
    supervisor: SupervisorHandle,
    runtime: tokio::runtime::Handle,
    over: watch::Sender<Option<RootExit>>,
}

struct Peer {
    actor: Slot<PeerMessage>,
    /// Its address. A supervisor that starts or restarts later still receives it.
    address: watch::Sender<Option<String>>,
}

static STARTED: AtomicBool = AtomicBool::new(false);

impl ClusterMesh {
    /// Starts this process's mesh on the current runtime. It makes no connections until it [learns](Mesh::learn)
    /// another node's address, and receives none until they are passed to [`accept`](Self::accept).
    ///
    /// # Errors
    /// [`ClusterError::OneNodeOnly`] on every call after the first.
    pub async fn start(clock: SharedClock, options: ClusterOptions) -> Result<Self, ClusterError> {
        if STARTED.swap(true, Ordering::SeqCst) {
            return Err(ClusterError::OneNodeOnly);
        }
        let supervisor = SupervisorHandle::new(clock.clone());
        let inner = Arc::new(Inner {
            cluster: Mutex::default(),
            admitted: Mutex::default(),
            services: Services::default(),
            links: Mutex::default(),
            numbers: Mutex::default(),
            peers: Mutex::default(),
            brokers: Mutex::default(),
            warned: Mutex::default(),
            listeners: Mutex::default(),
            handshakes: Arc::new(Semaphore::new(options.max_handshakes)),
            cut: watch::Sender::new(Vec::new()),
            server: Slot::new(clock.clone()),
            supervisor: supervisor.clone(),
            runtime: tokio::runtime::Handle::current(),
            over: watch::Sender::new(None),
            options,
            clock: clock.clone(),
        });
        // If the node server stops, the whole mesh stops: a restarted server would reuse session numbers.
        let gate = {
            let inner = Arc::clone(&inner);
            let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
            ChildSpec::actor("Gate", Restart::Permanent, &Slot::new(clock.clone()), move || {
                (gate::Gate, Arc::clone(&inner))
            })
            .backoff(backoff)
        };
        let children = vec![gate, server::spec(&inner)];
        let mesh = SupervisorOptions::new("Mesh", clock).intensity(0, Duration::from_secs(60));
        let mut root = Supervisor::start_root_as(supervisor.clone(), mesh, children)
            .await
            .map_err(|error| ClusterError::Failed(error.to_string()))?;
        server::subscribe(&inner)?;
        let here = Arc::clone(&inner);
        odeon_kernel::spawn(async move {
            let exit = root.ended().await;
            here.over.send_replace(Some(exit));
        });
        let _stops = Arc::new(Stops(supervisor));
        Ok(Self { inner, _stops })
    }

    /// Sets this node's cluster, so that nodes of other clusters are rejected and their links closed. An empty id
    /// declares that the node has no metadata log yet.
    pub fn set_cluster_id(&self, cluster_id: &str) {
        *lock(&self.inner.cluster) = Some(cluster_id.to_owned());
    }

    /// Accepts a connection from another node. `open` turns it into a channel from which the [`PREAMBLE`] has been
    /// read. Returns immediately.
    pub fn accept(
        &self,
        stream: TcpStream,
        open: impl FnOnce(TcpStream) -> Opening + Send + 'static,
    ) {
        accept::accept(&self.inner, stream, Box::new(open));
    }

    /// Like [`Mesh::learn`], for the address of an inter-broker listener.
    pub fn learn_broker(&self, node: NodeId, address: &str) {
        lock(&self.inner.brokers).insert(node, address.to_owned());
        self.learn(node, address);
    }

    /// Accepts connections that begin with the preamble from `listener`, and never returns. For a node that has no
    /// other listener.
    pub async fn serve(&self, listener: TcpListener) {
        accept::serve(&self.inner, listener).await;
    }

    /// Finds out which node listens at `address`, without making a link.
    ///
    /// # Errors
    /// See [`IdentifyError`].
    pub async fn identify(&self, address: &str) -> Result<Identity, IdentifyError> {
        peer::identify(&self.inner, address).await
    }

    /// Waits until the mesh has stopped. The node must then stop too. Cancel safe.
    pub async fn ended(&self) -> RootExit {
        let mut over = self.inner.over.subscribe();
        let exit = over.wait_for(Option::is_some).await.ok().and_then(|exit| exit.clone());
        exit.unwrap_or(RootExit::Stopped)
    }

    /// The links that are up, by node.
    pub fn status(&self) -> Vec<LinkStatus> {
        let links = lock(&self.inner.links);
        let status = |link: &Arc<Link>| {
            let (read_bytes, written_bytes) = link.traffic();
            LinkStatus {
                node: link.peer,
                incarnation: link.incarnation,
                seen: link.seen.load(Ordering::Relaxed),
                read_bytes,
                written_bytes,
            }
        };
        links.values().map(status).collect()
    }

    /// The supervisor of the mesh's actors.
    pub fn supervisor(&self) -> &SupervisorHandle {
        &self.inner.supervisor
    }

    /// For tests: simulates a network partition that silently blocks all traffic between this node and `nodes`. An
    /// empty list heals it. Call this on both sides.
    pub fn cut_off(&self, nodes: &[NodeId]) {
        self.inner.cut.send_replace(nodes.to_vec());
        for link in lock(&self.inner.numbers).values() {
            link.stall(nodes.contains(&link.peer));
        }
    }
}

impl fmt::Debug for ClusterMesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterMesh")
            .field("node", &self.inner.options.node)
            .field("incarnation", &self.inner.options.incarnation)
            .finish_non_exhaustive()
    }
}

impl Mesh for ClusterMesh {
    fn node_id(&self) -> NodeId {
        self.inner.options.node
    }

    fn incarnation(&self) -> Incarnation {
        self.inner.options.incarnation
    }

    fn call(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            let clock = Arc::clone(&inner.clock);
            let answer = call::call(&inner, to, service, request, deadline);
            let answer = timeout(clock.as_ref(), deadline, answer).await;
            answer.unwrap_or(Err(MeshError::DeadlineExceeded))
        })
    }

    fn call_data(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { data::call(&inner, to, service, request, deadline).await })
    }

    fn transfer(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { call::transfer(&inner, to, service, request, deadline).await })
    }

    fn register_data(&self, name: &'static str, service: DataService) {
        let max_bytes = self.inner.options.max_message_bytes;
        self.inner.services.register_data(name, service, max_bytes);
    }

    fn register(&self, service: &'static str, handler: Handler) {
        self.inner.services.register(service, handler);
    }

    fn unregister(&self, service: &'static str) {
        self.inner.services.unregister(service);
    }

    fn leave(&self) {
        self.inner.services.clear();
    }

    fn links(&self) -> LinkEvents {
        let (sender, receiver) = mpsc::unbounded_channel();
        // Lock the listeners before the links, as `publish` does, so that no event is missed or duplicated.
        let mut listeners = lock(&self.inner.listeners);
        for link in lock(&self.inner.links).values() {
            let _ = sender.send(LinkEvent::Up(link.peer, link.incarnation));
        }
        listeners.retain(|listener| !listener.is_closed());
        listeners.push(sender);
        receiver
    }

    fn learn(&self, node: NodeId, address: &str) {
        if node == self.inner.options.node {
            return;
        }
        let replace = |known: &mut Option<String>| {
            known.replace(address.to_owned()).as_deref() != Some(address)
        };
        self.inner.peer(node).address.send_if_modified(replace);
    }
}

impl Inner {
    fn link_to(&self, node: NodeId) -> Option<Arc<Link>> {
        lock(&self.links).get(&node).cloned()
    }

    fn link_by_number(&self, number: u64) -> Option<Arc<Link>> {
        lock(&self.numbers).get(&number).cloned()
    }

    /// Whether the link to `node` connects two controllers. An election must not find it broken, so it is always
    /// monitored.
    fn links_controllers(&self, node: NodeId) -> bool {
        let brokers = lock(&self.brokers);
        !brokers.contains_key(&node) && !brokers.contains_key(&self.options.node)
    }

    fn is_cut_off(&self, node: NodeId) -> bool {
        self.cut.borrow().contains(&node)
    }

    /// Returns the supervisor of the link to a node, and starts it on first use.
    fn peer(self: &Arc<Self>, node: NodeId) -> Peer {
        let mut peers = lock(&self.peers);
        let new = || {
            let peer =
                Peer { actor: Slot::new(self.clock.clone()), address: watch::Sender::new(None) };
            let spec = peer::spec(self, node, &peer);
            let supervisor = self.supervisor.clone();
            // An actor runs on the runtime that starts it, so start this one on the mesh's runtime.
            self.runtime.spawn(async move {
                if let Err(error) = supervisor.add_child(spec).await {
                    tracing::warn!(node, %error, "failed to start the supervisor for the link to a node");
                }
            });
            peer
        };
        let peer = peers.entry(node).or_insert_with(new);
        Peer { actor: peer.actor.clone(), address: peer.address.clone() }
    }

    /// Applies a link event to the table of links, logs it and sends it to the subscribers.
    fn publish(&self, event: LinkEvent, link: Option<&Arc<Link>>) {
        let mut listeners = lock(&self.listeners);
        match (event, link) {
            (LinkEvent::Up(node, _), Some(link)) => {
                lock(&self.links).insert(node, Arc::clone(link));
            }
            (LinkEvent::Down(node, _), _) => {
                lock(&self.links).remove(&node);
            }
            _ => {}
        }
        match event {
            LinkEvent::Up(node, _) => tracing::info!(node, "connected to a cluster node"),
            LinkEvent::Down(node, _) => {
                tracing::info!(node, "lost the connection to a cluster node")
            }
            LinkEvent::Dead(node, _) => {
                tracing::warn!(node, "a cluster node is down: its process has exited")
            }
        }
        listeners.retain(|listener| listener.send(event).is_ok());
    }

    /// Runs a service of this node.
    async fn handle(
        &self,
        from: NodeId,
        service: &str,
        request: Bytes,
    ) -> Result<Bytes, MeshError> {
        let handler = self.services.get(service);
        let call = handler.map(|handler| async move { handler(from, request).await });
        let reply = services::run(service, call).await?;
        self.check_size(&reply)?;
        Ok(reply)
    }

    fn check_size(&self, message: &Bytes) -> Result<(), MeshError> {
        crate::check_size(message.len(), self.options.max_message_bytes)
    }
}
