//! One dial: resolves an address, connects and runs the handshake.

use std::io;
use std::sync::Arc;

use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::RootExit;
use odeon_model::NodeId;
use tokio::net::TcpStream;

use super::is_refusal;
use crate::Incarnation;
use crate::cluster::channel::{Channel, Destination, Keys, Wire};
use crate::cluster::handshake::{self, Answered, HandshakeError, Hello, Purpose};
use crate::cluster::{IdentifyError, Identity, Inner, Secret, lineage};

/// The result of a dial.
#[derive(Debug)]
pub(in crate::cluster) enum Outcome {
    /// Every socket address that the address resolves to refused the connection.
    Refused,
    /// The dial failed in a way that does not show whether the node is running.
    Failed,
    /// This incarnation responded, but did not accept the connection as a link.
    Declined(Incarnation),
    /// This incarnation accepted the connection for its purpose.
    Linked(Incarnation, u64, Wire, Secret),
}

/// Dials `node` on the current runtime, and calls `connected` once the TCP connection is established.
pub(in crate::cluster) async fn dial(
    inner: &Arc<Inner>,
    node: NodeId,
    address: &str,
    purpose: Purpose,
    connected: impl FnOnce(),
) -> Outcome {
    let (clock, limit) = (&*inner.clock, inner.options.handshake_limit);
    if inner.is_cut_off(node) {
        // A test has partitioned the two nodes, so the dial times out.
        clock.sleep(limit).await;
        return Outcome::Failed;
    }
    let stream = match timeout(clock, limit, connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if is_refusal(&error) => return Outcome::Refused,
        Ok(Err(error)) => {
            tracing::debug!(node, address, %error, "cannot connect to a cluster node");
            return Outcome::Failed;
        }
        Err(_) => return Outcome::Failed,
    };
    connected();
    let shaken = run_handshake(inner, stream, address, purpose);
    let (answered, stream) = match timeout(clock, limit, shaken).await {
        Ok(Ok(answered)) => answered,
        Ok(Err(error)) => {
            log(inner, node, address, &error);
            return Outcome::Failed;
        }
        Err(_) => return Outcome::Failed,
    };
    let Answered { peer, link, secret, refused } = answered;
    if inner.is_cut_off(node) {
        return Outcome::Failed;
    }
    if peer.node != node {
        let there = peer.node;
        if inner.may_warn(address) {
            tracing::warn!(
                node,
                there,
                address,
                "found a different node id at a cluster node's address"
            );
        }
        return Outcome::Failed;
    }
    stop_if_replaced(inner, &peer, address);
    if let Err(reason) = inner.admissible(&peer) {
        if inner.may_warn(address) {
            tracing::warn!(node, address, reason, "rejected a node after connecting to it");
        }
        return Outcome::Failed;
    }
    match refused {
        None => Outcome::Linked(peer.incarnation, link, stream, secret),
        Some(reason) => {
            tracing::debug!(
                node,
                address,
                reason,
                "connection to a cluster node was not accepted as a link"
            );
            Outcome::Declined(peer.incarnation)
        }
    }
}

/// Ends the mesh, and with it the node, if a member's address belongs to the cluster that has replaced this one.
/// Incoming connections do not count, so that a trial restore on another machine cannot stop the original cluster.
fn stop_if_replaced(inner: &Inner, peer: &Hello, address: &str) {
    let own = inner.cluster_id();
    if lineage::is_successor(&peer.cluster, &own) && inner.over.borrow().is_none() {
        let (node, successor) = (peer.node, &peer.cluster);
        let reason = format!(
            "cluster {own} was replaced in a disaster recovery: node {node} at {address} belongs to cluster \
             {successor}. Start this node with empty directories, or keep its partitions with \
             `odeon cluster recover --into {successor}`"
        );
        tracing::error!("this node stops because {reason}");
        inner.over.send_replace(Some(RootExit::Failed(reason)));
    }
}

/// Probes an address whose node is not known.
pub(in crate::cluster) async fn identify(
    inner: &Inner,
    address: &str,
) -> Result<Identity, IdentifyError> {
    let probe = async {
        let connected = connect(address).await;
        let stream = connected.map_err(|error| IdentifyError::Unreachable(error.to_string()))?;
        match run_handshake(inner, stream, address, Purpose::Probe).await {
            Ok((answered, _)) => Ok(answered.peer),
            Err(HandshakeError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(IdentifyError::Incompatible(error.to_string()))
            }
            Err(HandshakeError::Io(_) | HandshakeError::Garbage(_)) => Err(IdentifyError::NoMesh),
            Err(error) => Err(IdentifyError::Incompatible(error.to_string())),
        }
    };
    let probed = timeout(&*inner.clock, inner.options.handshake_limit, probe).await;
    let peer = probed.map_err(|_| IdentifyError::Unreachable("no response".to_owned()))??;
    if lineage::is_unrelated(&inner.cluster_id(), &peer.cluster) {
        return Err(IdentifyError::OtherCluster(peer.cluster));
    }
    let is_self = inner.is_self(&peer);
    if !is_self {
        inner.admissible(&peer).map_err(IdentifyError::Incompatible)?;
    }
    let node = peer.node;
    Ok(Identity { node, is_self })
}

/// Secures a new connection to `address`, and runs the handshake on it.
async fn run_handshake(
    inner: &Inner,
    stream: TcpStream,
    address: &str,
    purpose: Purpose,
) -> Result<(Answered, Wire), HandshakeError> {
    let destination = match lock(&inner.brokers).values().any(|one| one == address) {
        true => Destination::Broker,
        false => Destination::Controller,
    };
    let Channel { mut wire, keys } = match inner.options.security.clone() {
        Some(security) => security.dial(stream, address, destination).await?,
        None => Channel { wire: Wire::Plain(stream), keys: Keys::of(inner.options.secret.clone()) },
    };
    let answered = handshake::dial(&mut wire, &keys, &inner.hello(purpose)).await?;
    Ok((answered, wire))
}

fn log(inner: &Inner, node: NodeId, address: &str, error: &HandshakeError) {
    match error {
        // The peer, or a proxy in between, is probably shutting down.
        HandshakeError::Io(error) => {
            tracing::debug!(node, address, %error, "handshake with a cluster node failed")
        }
        _ if inner.may_warn(address) => {
            tracing::warn!(node, address, %error, "handshake with a cluster node failed")
        }
        _ => {}
    }
}

/// Tries each socket address that `address` resolves to. Returns `ConnectionRefused` only if all of them refuse.
async fn connect(address: &str) -> io::Result<TcpStream> {
    let mut last = None;
    for place in tokio::net::lookup_host(address).await? {
        match TcpStream::connect(place).await {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                odeon_kernel::socket::keep_alive(&stream)?;
                return Ok(stream);
            }
            Err(error) if last.is_none() || !is_refusal(&error) => last = Some(error),
            Err(_) => {}
        }
    }
    Err(last.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}
