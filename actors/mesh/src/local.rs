//! A mesh between the nodes of one process, with fault injection.
//!
//! Messages are passed as bytes and in separate tasks, so that code cannot work here by accident and then fail between
//! processes. Faults are set per direction: a request uses the link from caller to callee, and its reply uses the
//! reverse link. Data calls use a second pair of links, which has the same faults but its own budget and size limit.
//! As between processes, the data call after a failed one uses the first pair.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::{ByteBudget, Rng, SharedClock, locks, watch};
use odeon_model::NodeId;
use tokio::sync::{Semaphore, mpsc};

use crate::services::Services;
use crate::{Incarnation, LinkEvent, LinkEvents, MAX_MESSAGE_BYTES};

mod node;
#[cfg(test)]
mod tests;

pub use node::LocalMesh;

/// The settings of a [`LocalNetwork`].
#[derive(Debug, Clone)]
pub struct LocalOptions {
    /// The largest request or reply.
    pub max_message_bytes: usize,
    /// The most bytes in flight on a link, per direction. A larger message is sent alone.
    pub link_budget_bytes: u64,
    /// The most calls in flight from one node to another. Further calls wait.
    pub max_calls_per_link: usize,
    /// The maximum latency of a message on a healthy link.
    pub latency_max: Duration,
    /// The seed for random drops and delays.
    pub seed: u64,
}

impl Default for LocalOptions {
    fn default() -> Self {
        Self {
            max_message_bytes: MAX_MESSAGE_BYTES,
            link_budget_bytes: 1 << 20,
            max_calls_per_link: 4096,
            latency_max: Duration::ZERO,
            seed: 0,
        }
    }
}

/// The kind of a network partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Both ends notice it: calls fail immediately, including those in flight.
    Known,
    /// Messages are dropped silently, so callers wait until their deadline.
    Silent,
}

/// The faults in one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct LinkFault {
    /// The partition that blocks all messages, if any.
    pub cut: Option<Cut>,
    /// Every message takes at least this long.
    pub delay: Duration,
    /// The maximum random extra delay, which reorders messages.
    pub jitter: Duration,
    /// The fraction of messages that are dropped, from 0 to 1.
    pub drop_probability: f64,
}

/// A network for any number of nodes in this process. Clones share the same network.
#[derive(Clone)]
pub struct LocalNetwork {
    inner: Arc<Inner>,
}

struct Inner {
    clock: SharedClock,
    options: LocalOptions,
    rng: Rng,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    nodes: HashMap<NodeId, Arc<Node>>,
    links: HashMap<(NodeId, NodeId, Path), Arc<Link>>,
    last_incarnation: Incarnation,
    observations: Observations,
}

/// One incarnation of a node.
struct Node {
    id: NodeId,
    incarnation: Incarnation,
    services: Services,
    /// Becomes true when this incarnation ends.
    down: watch::Sender<bool>,
    /// The peers and services whose last call on a data connection has failed or is still running.
    unconnected: Mutex<HashSet<(NodeId, &'static str)>>,
    /// The subscribers to link events.
    listeners: Mutex<Vec<mpsc::UnboundedSender<LinkEvent>>>,
}

/// Which of two nodes' connections a call uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Path {
    Control,
    Data,
}

/// One direction of a path between two nodes.
struct Link {
    fault: Mutex<LinkFault>,
    /// Counts `Cut::Known` partitions. Each increment fails the calls in flight on this link.
    breaks: watch::Sender<u64>,
    bytes: ByteBudget,
    calls: Arc<Semaphore>,
    bandwidth: Mutex<Option<Bandwidth>>,
}

/// The speed of a slow link, which sends its messages one after the other.
struct Bandwidth {
    bytes_per_second: u64,
    /// When the last queued message will have been sent, in monotonic time.
    busy_until: Duration,
}

/// Whether, and when, a message arrives.
enum Passage {
    After(Duration),
    Lost,
    Refused,
}

impl LocalNetwork {
    /// A network with the default settings.
    pub fn new(clock: SharedClock) -> Self {
        Self::with_options(clock, LocalOptions::default())
    }

    /// A network with these settings.
    pub fn with_options(clock: SharedClock, options: LocalOptions) -> Self {
        let rng = Rng::from_seed(options.seed);
        let state = Mutex::default();
        Self { inner: Arc::new(Inner { clock, options, rng, state }) }
    }

    /// Starts a new incarnation of a node, without services. Any earlier incarnation with the same id ends.
    pub fn node(&self, id: NodeId) -> LocalMesh {
        let incarnation = {
            let mut state = self.inner.lock();
            state.last_incarnation += 1;
            state.last_incarnation
        };
        self.node_as(id, incarnation)
    }

    /// As [`LocalNetwork::node`], with an incarnation that the caller knows to be new.
    pub fn node_as(&self, id: NodeId, incarnation: Incarnation) -> LocalMesh {
        let node = Arc::new(Node {
            id,
            incarnation,
            services: Services::default(),
            down: watch::Sender::new(false),
            unconnected: Mutex::default(),
            listeners: Mutex::default(),
        });
        let earlier = self.inner.lock().nodes.insert(id, Arc::clone(&node));
        if let Some(earlier) = earlier {
            earlier.end();
        }
        self.inner.publish_changes();
        LocalMesh::new(Arc::clone(&self.inner), node)
    }

    /// Kills a node as `kill -9` would: its handlers are cancelled, and calls from and to it fail.
    pub fn crash(&self, id: NodeId) {
        let node = self.inner.lock().nodes.get(&id).cloned();
        if let Some(node) = node {
            self.inner.leave(&node);
        }
    }

    /// Sets the faults in the direction `from` → `to`.
    pub fn set_fault(&self, from: NodeId, to: NodeId, fault: LinkFault) {
        self.inner.link(from, to, Path::Control).set_fault(fault);
        self.set_data_fault(from, to, fault);
        self.inner.publish_changes();
    }

    /// Sets the faults of only the data connections in the direction `from` → `to`. This causes no link event.
    pub fn set_data_fault(&self, from: NodeId, to: NodeId, fault: LinkFault) {
        self.inner.link(from, to, Path::Data).set_fault(fault);
    }

    /// Limits the speed of the link, and of the data connections, in the direction `from` → `to`.
    pub fn set_bandwidth(&self, from: NodeId, to: NodeId, bytes_per_second: Option<u64>) {
        for path in [Path::Control, Path::Data] {
            let bandwidth = bytes_per_second.map(|rate| Bandwidth {
                bytes_per_second: rate.max(1),
                busy_until: Duration::ZERO,
            });
            *locks::lock(&self.inner.link(from, to, path).bandwidth) = bandwidth;
        }
    }

    /// Partitions two nodes from each other, in both directions.
    pub fn cut(&self, a: NodeId, b: NodeId, cut: Cut) {
        let fault = LinkFault { cut: Some(cut), ..LinkFault::default() };
        self.set_fault(a, b, fault);
        self.set_fault(b, a, fault);
    }

    /// Partitions a node from all other nodes that are currently running.
    pub fn isolate(&self, id: NodeId, cut: Cut) {
        for other in self.nodes().into_iter().filter(|other| *other != id) {
            self.cut(id, other, cut);
        }
    }

    /// Removes all faults between two nodes, in both directions.
    pub fn heal(&self, a: NodeId, b: NodeId) {
        self.set_fault(a, b, LinkFault::default());
        self.set_fault(b, a, LinkFault::default());
    }

    /// Removes all link faults and bandwidth limits. Crashed nodes stay down.
    pub fn heal_all(&self) {
        let links: Vec<_> = self.inner.lock().links.values().cloned().collect();
        for link in links {
            *locks::lock(&link.fault) = LinkFault::default();
            *locks::lock(&link.bandwidth) = None;
        }
        self.inner.publish_changes();
    }

    /// The ids of the running nodes, sorted.
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self.inner.lock().nodes.keys().copied().collect();
        nodes.sort_unstable();
        nodes
    }
}

impl fmt::Debug for LocalNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalNetwork").field("nodes", &self.nodes()).finish_non_exhaustive()
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, State> {
        locks::lock(&self.state)
    }

    fn running(&self, id: NodeId) -> Option<Arc<Node>> {
        self.lock().nodes.get(&id).cloned()
    }

    fn link(&self, from: NodeId, to: NodeId, path: Path) -> Arc<Link> {
        let new = || {
            Arc::new(Link {
                fault: Mutex::default(),
                breaks: watch::Sender::new(0),
                bytes: ByteBudget::new(self.options.link_budget_bytes),
                calls: Arc::new(Semaphore::new(self.options.max_calls_per_link)),
                bandwidth: Mutex::default(),
            })
        };
        Arc::clone(self.lock().links.entry((from, to, path)).or_insert_with(new))
    }

    /// Decides whether a message that is sent now arrives, and after what delay.
    fn passage(&self, link: &Link) -> Passage {
        let fault = *locks::lock(&link.fault);
        match fault.cut {
            Some(Cut::Known) => return Passage::Refused,
            Some(Cut::Silent) => return Passage::Lost,
            None => {}
        }
        if fault.drop_probability > 0.0 && self.chance() < fault.drop_probability {
            return Passage::Lost;
        }
        let jitter = match fault.jitter.max(self.options.latency_max) {
            Duration::ZERO => Duration::ZERO,
            jitter => jitter.mul_f64(self.chance()),
        };
        Passage::After(fault.delay + jitter)
    }

    fn chance(&self) -> f64 {
        self.rng.below(1 << 32) as f64 / (1u64 << 32) as f64
    }
}

impl Inner {
    /// Ends an incarnation, and removes the node unless a later incarnation has replaced it.
    fn leave(&self, node: &Arc<Node>) {
        let mut state = self.lock();
        let current = state.nodes.get(&node.id);
        if current.is_some_and(|current| Arc::ptr_eq(current, node)) {
            state.nodes.remove(&node.id);
        }
        drop(state);
        node.end();
        self.publish_changes();
    }
}

impl Node {
    fn end(&self) {
        self.down.send_replace(true);
        self.services.clear();
    }

    fn is_down(&self) -> bool {
        *self.down.borrow()
    }

    /// Completes when this incarnation ends.
    async fn ended(&self) {
        // This cannot fail, because `self` owns the sender.
        drop(self.down.subscribe().wait_for(|down| *down).await);
    }
}

impl Link {
    /// Queues a message, and returns the time until its last byte is sent.
    fn transmit(&self, size_bytes: u64, now: Duration) -> Duration {
        let Some(bandwidth) = &mut *locks::lock(&self.bandwidth) else {
            return Duration::ZERO;
        };
        let own = Duration::from_micros(size_bytes * 1_000_000 / bandwidth.bytes_per_second);
        bandwidth.busy_until = bandwidth.busy_until.max(now) + own;
        bandwidth.busy_until - now
    }

    fn set_fault(&self, fault: LinkFault) {
        *locks::lock(&self.fault) = fault;
        if fault.cut == Some(Cut::Known) {
            self.breaks.send_modify(|breaks| *breaks += 1);
        }
    }

    /// Completes at the first `Cut::Known` partition after this call.
    fn broken(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut breaks = self.breaks.subscribe();
        async move {
            let _ = breaks.changed().await;
        }
    }
}

// The link events of a local network. It reports immediately what a real network discovers by redialling.

/// For each observer and peer: the peer's last known incarnation, and whether the link to it was up.
type Observations = BTreeMap<(NodeId, NodeId), (Incarnation, bool)>;

impl Inner {
    /// Sends every node the link events for the changes that it can observe.
    fn publish_changes(&self) {
        let mut state = self.lock();
        let mut ids: Vec<NodeId> = state.nodes.keys().copied().collect();
        ids.extend(state.observations.keys().map(|(_, peer)| *peer));
        ids.sort_unstable();
        ids.dedup();
        for &observer in &ids {
            for &peer in ids.iter().filter(|peer| **peer != observer) {
                observe(&mut state, observer, peer);
            }
        }
    }

    /// Subscribes to a node's link events, beginning with an `Up` for each link that is up.
    fn listen(&self, node: &Node) -> LinkEvents {
        let (sender, receiver) = mpsc::unbounded_channel();
        let state = self.lock();
        let own = state.observations.range((node.id, NodeId::MIN)..=(node.id, NodeId::MAX));
        for ((_, peer), (incarnation, _)) in own.filter(|(_, (_, up))| *up) {
            let _ = sender.send(LinkEvent::Up(*peer, *incarnation));
        }
        let mut listeners = locks::lock(&node.listeners);
        listeners.retain(|listener| !listener.is_closed());
        listeners.push(sender);
        receiver
    }
}

fn observe(state: &mut State, observer: NodeId, peer: NodeId) {
    let Some(node) = state.nodes.get(&observer).cloned() else {
        state.observations.remove(&(observer, peer));
        return;
    };
    let seen = state.observations.get(&(observer, peer)).copied();
    match worst_cut(state, observer, peer) {
        Some(Cut::Silent) => return,
        Some(Cut::Known) => {
            if let Some((incarnation, true)) = seen {
                state.observations.insert((observer, peer), (incarnation, false));
                node.publish(LinkEvent::Down(peer, incarnation));
            }
            return;
        }
        None => {}
    }
    let current = state.nodes.get(&peer).map(|peer| peer.incarnation);
    if let Some((incarnation, up)) = seen
        && current != Some(incarnation)
    {
        state.observations.remove(&(observer, peer));
        if up {
            node.publish(LinkEvent::Down(peer, incarnation));
        }
        node.publish(LinkEvent::Dead(peer, incarnation));
    }
    if let Some(incarnation) = current
        && seen != Some((incarnation, true))
    {
        state.observations.insert((observer, peer), (incarnation, true));
        node.publish(LinkEvent::Up(peer, incarnation));
    }
}

fn worst_cut(state: &State, a: NodeId, b: NodeId) -> Option<Cut> {
    let cut = |from, to| {
        let link = state.links.get(&(from, to, Path::Control))?;
        locks::lock(&link.fault).cut
    };
    match (cut(a, b), cut(b, a)) {
        (None, None) => None,
        (Some(Cut::Known), _) | (_, Some(Cut::Known)) => Some(Cut::Known),
        _ => Some(Cut::Silent),
    }
}

impl Node {
    fn publish(&self, event: LinkEvent) {
        let mut listeners = locks::lock(&self.listeners);
        listeners.retain(|listener| listener.send(event).is_ok());
    }
}
