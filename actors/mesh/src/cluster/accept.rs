//! Incoming connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_model::NodeId;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;

use super::channel::{Channel, Keys, Opening, Wire};
use super::handshake::{self, HandshakeError, Hello, PREAMBLE, Proved, Purpose};
use super::peer::{Offer, PeerMessage};
use super::{Inner, data, lineage};

const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// The most subjects that are logged within one interval.
const WARNINGS_MAX: usize = 256;

type Open = Box<dyn FnOnce(TcpStream) -> Opening + Send>;

/// Starts the handshake on an incoming connection, which `open` turns into a channel whose preamble has been read.
pub(super) fn accept(inner: &Arc<Inner>, stream: TcpStream, open: Open) {
    if let Some(place) = place(inner) {
        let here = Arc::clone(inner);
        inner.runtime.spawn(async move {
            // Re-register the socket here: otherwise the runtime that accepted it would drive its I/O.
            if let Ok(stream) = stream.into_std().and_then(TcpStream::from_std) {
                run(&here, stream, place, open).await;
            }
        });
    }
}

/// Accepts connections indefinitely. No error and no unauthenticated peer ends the loop.
pub(super) async fn serve(inner: &Arc<Inner>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let keys = Keys::of(inner.options.secret.clone());
                accept(inner, stream, Box::new(|stream| Box::pin(read_preamble(stream, keys))));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection from a cluster node");
                inner.clock.sleep(inner.options.redial.1).await;
            }
        }
    }
}

async fn read_preamble(mut stream: TcpStream, keys: Keys) -> io::Result<Channel> {
    let mut first = [0; PREAMBLE.len()];
    stream.read_exact(&mut first).await?;
    if first != PREAMBLE {
        return Err(io::Error::other(HandshakeError::Preamble));
    }
    let wire = Wire::Plain(stream);
    Ok(Channel { wire, keys })
}

/// Takes one of the `max_handshakes` permits; `None` if all are in use.
fn place(inner: &Inner) -> Option<OwnedSemaphorePermit> {
    let place = Arc::clone(&inner.handshakes).try_acquire_owned().ok();
    if place.is_none() && inner.may_warn("handshakes") {
        tracing::warn!("dropped a connection from a cluster node: too many handshakes in progress");
    }
    place
}

async fn run(inner: &Arc<Inner>, stream: TcpStream, _place: OwnedSemaphorePermit, open: Open) {
    let from = stream.peer_addr();
    let limit = inner.options.handshake_limit;
    let result = timeout(&*inner.clock, limit, handshake(inner, stream, open)).await;
    let error = match result {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    let host = from.as_ref().map(|from| from.ip().to_string());
    if inner.may_warn(&format!("{}: {error}", host.unwrap_or_default())) {
        tracing::info!(?from, error, "incoming connection did not complete the cluster handshake");
    }
}

async fn handshake(
    inner: &Arc<Inner>,
    stream: TcpStream,
    open: Open,
) -> Result<(), HandshakeError> {
    stream.set_nodelay(true)?;
    let (mut stream, keys) = match open(stream).await {
        Ok(Channel { wire, keys }) => (wire, keys),
        Err(error) => {
            // The function that opens the channel reports why it is rejected.
            tracing::debug!(%error, "failed to open a connection from a cluster node");
            return Ok(());
        }
    };
    let hello = inner.hello(Purpose::Link);
    let proved = handshake::accept(&mut stream, &keys, &hello).await?;
    if inner.is_cut_off(proved.peer.node) {
        // A test has partitioned the two nodes, so the peer gets no response.
        return std::future::pending().await;
    }
    // A node probes its own address to find itself among its bootstrap servers.
    let is_own_probe = proved.peer.purpose == Purpose::Probe && inner.is_self(&proved.peer);
    if !is_own_probe && let Err(reason) = inner.admissible(&proved.peer) {
        if inner.may_warn(&format!("node {}", proved.peer.node)) {
            tracing::warn!(node = proved.peer.node, reason, "rejected a connection from a node");
        }
        return proved.decide(&mut stream, Err(reason)).await;
    }
    match proved.peer.purpose {
        Purpose::Probe => {
            let reason = "the connection was only a probe".to_owned();
            proved.decide(&mut stream, Err(reason)).await?;
        }
        Purpose::Data => data::accept(inner, stream, proved).await?,
        Purpose::Link => offer(inner, stream, proved),
    }
    Ok(())
}

/// Passes an authenticated connection to the link's supervisor, which accepts or rejects it.
fn offer(inner: &Arc<Inner>, stream: Wire, proved: Proved) {
    let peer = inner.peer(proved.peer.node).actor;
    let offer = Offer { stream, proved };
    let limit = inner.options.handshake_limit;
    inner.runtime.spawn(async move {
        // The supervisor may still be starting.
        if peer.ready(limit).await.is_ok() {
            let _ = peer.cast(PeerMessage::Offered(Box::new(offer)));
        }
    });
}

impl Inner {
    /// Returns whether to log a failed handshake with `subject`. A node that is rejected dials again every second.
    pub(super) fn may_warn(&self, subject: &str) -> bool {
        let (mut warned, now) = (lock(&self.warned), self.clock.monotonic());
        warned.retain(|_, at| now < *at + WARNING_INTERVAL);
        let is_new = warned.len() < WARNINGS_MAX && !warned.contains_key(subject);
        if is_new {
            warned.insert(subject.to_owned(), now);
        }
        is_new
    }

    pub(super) fn hello(&self, purpose: Purpose) -> Hello {
        let cluster = lock(&self.cluster).clone();
        let is_new = cluster.as_deref() == Some("");
        let (node, incarnation) = (self.options.node, self.options.incarnation);
        let mut hello = Hello::new(node, incarnation, cluster.unwrap_or_default(), purpose);
        hello.is_new = is_new;
        hello
    }

    pub(super) fn cluster_id(&self) -> String {
        lock(&self.cluster).clone().unwrap_or_default()
    }

    pub(super) fn is_self(&self, peer: &Hello) -> bool {
        (peer.node, peer.incarnation) == (self.options.node, self.options.incarnation)
    }

    /// Checks and records an authenticated node. Rejects one that has this node's id or belongs to another cluster.
    pub(super) fn admissible(&self, peer: &Hello) -> Result<(), String> {
        if peer.node == self.options.node {
            return Err(format!("node id {} is already used by this node", peer.node));
        }
        lineage::check(&self.cluster_id(), peer)?;
        lock(&self.admitted).insert(peer.node, peer.clone());
        Ok(())
    }

    /// Returns whether `node` advertised data connections in its last handshake.
    pub(super) fn serves_data(&self, node: NodeId) -> bool {
        let admitted = lock(&self.admitted);
        admitted.get(&node).is_some_and(|peer| peer.serves_data)
    }

    /// Returns whether `node` was admitted only because this node did not know its own cluster yet.
    pub(super) fn is_foreign(&self, node: NodeId) -> bool {
        let own = self.cluster_id();
        lock(&self.admitted).get(&node).is_some_and(|peer| lineage::check(&own, peer).is_err())
    }
}
