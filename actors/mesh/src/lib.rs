//! Remote calls between the nodes of a cluster.
//!
//! A [`Mesh`] is one node's endpoint. It calls other nodes' services by name and handles calls to its own. Requests and
//! replies are bytes, even between nodes of one process, so that code that works in a test also works between
//! processes. [`encode`], [`decode`], [`call`] and [`serve`] add typed messages.
//!
//! Every implementation gives these guarantees, which `contract.rs` tests:
//! - A call completes by its deadline. Its error shows whether the peer may have acted: see
//!   [`MeshError::may_have_acted`].
//! - A request is handled at most once. Requests may be handled in any order.
//! - Dropping a call does not stop its handler.
//! - A handler that rejects a request or panics fails only its own call.
//! - A message that exceeds the size limit is rejected before it is sent, and the link stays usable.
//! - The bytes in flight on a link are bounded. Further calls wait in arrival order, within their deadlines.
//! - A peer's confirmed exit is distinguished from a lost link: see [`LinkEvent`].
//!
//! The deadline of a [`Mesh::transfer`] does not run while its bytes move.
//! Large replies can bypass the links: see [`Mesh::call_data`].
//!
//! [`LocalNetwork`] connects any number of nodes within one process, and can inject faults. [`ClusterMesh`] connects
//! processes.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_model::{NodeId, Uuid};
use tokio::sync::mpsc;

pub mod cluster;
mod codec;
#[cfg(test)]
mod contract;
mod data;
mod local;
mod services;
mod window;

pub use cluster::channel::{Channel, Destination, Keys, LinkSecurity, Opening, Wire};
pub use cluster::lineage::{is_recovered, is_successor, successor_id};
pub use cluster::{
    ClusterError, ClusterMesh, ClusterOptions, IdentifyError, Identity, LinkStatus, PREAMBLE,
    Secret,
};
pub use codec::{CodecError, MAX_NESTING, call, decode, encode, payload, serve};
pub use data::{Chunk, DataService, FileRange, MAX_DATA_BYTES, ReplyLimits};
pub use local::{Cut, LinkFault, LocalMesh, LocalNetwork, LocalOptions};
pub use window::Window;

/// The largest request or reply, unless configured otherwise: 1 MiB.
pub const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Identifies one run of a node. It changes when the node restarts, and is never 0.
pub type Incarnation = u64;

/// Derives the mesh incarnation from a process's incarnation id.
pub fn incarnation_of(incarnation_id: Uuid) -> Incarnation {
    let first = incarnation_id.0.iter().take(8);
    let first = first.fold(0, |all, byte| all << 8 | u64::from(*byte));
    first.max(1)
}

/// A change in the link to one incarnation of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkEvent {
    /// The incarnation is reachable.
    Up(NodeId, Incarnation),
    /// The link is lost. The incarnation may or may not still be running.
    Down(NodeId, Incarnation),
    /// The incarnation has provably exited: its address refuses connections after the link was lost, or another
    /// incarnation of the node responds there. Follows `Down`.
    Dead(NodeId, Incarnation),
}

/// A stream of link events, ordered for each node.
pub type LinkEvents = mpsc::UnboundedReceiver<LinkEvent>;

/// The future of a call. It borrows nothing.
pub type CallFuture = Pin<Box<dyn Future<Output = Result<Bytes, MeshError>> + Send>>;

/// A handler's future, which yields the reply or the reason for rejecting the request.
pub type AnswerFuture = Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>>;

/// Handles a service's requests. It is called once per request, concurrently, with the sender's node id.
pub type Handler = Arc<dyn Fn(NodeId, Bytes) -> AnswerFuture + Send + Sync>;

/// Wraps an async function as a [`Handler`].
pub fn handler<F, A>(answer: F) -> Handler
where
    F: Fn(NodeId, Bytes) -> A + Send + Sync + 'static,
    A: Future<Output = Result<Bytes, String>> + Send + 'static,
{
    Arc::new(move |from, request| Box::pin(answer(from, request)))
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MeshError {
    /// There is no link to the node: nothing was sent.
    #[error("node {0} cannot be reached")]
    Unreachable(NodeId),
    /// The link broke, or the node stopped, before the reply arrived.
    #[error("the link to node {0} was lost")]
    LinkLost(NodeId),
    /// No reply arrived before the deadline.
    #[error("no response before the deadline")]
    DeadlineExceeded,
    /// The node does not offer this service.
    #[error("the node does not offer the service '{0}'")]
    UnknownService(String),
    /// The service rejected the request, for this reason.
    #[error("rejected: {0}")]
    Refused(String),
    /// The service failed while handling the request, and may have applied part of it.
    #[error("the service failed: {0}")]
    Failed(String),
    /// The message exceeds the size limit.
    #[error("a message of {bytes} bytes is larger than {max_bytes}")]
    TooLarge {
        /// The message's size.
        bytes: usize,
        /// The limit.
        max_bytes: usize,
    },
}

impl MeshError {
    /// Whether the peer may have acted on the request. If so, the caller may retry only an idempotent request.
    pub fn may_have_acted(&self) -> bool {
        match self {
            Self::LinkLost(_) | Self::DeadlineExceeded | Self::Failed(_) => true,
            Self::Unreachable(_)
            | Self::UnknownService(_)
            | Self::Refused(_)
            | Self::TooLarge { .. } => false,
        }
    }
}

fn check_size(bytes: usize, max_bytes: usize) -> Result<(), MeshError> {
    if bytes > max_bytes {
        return Err(MeshError::TooLarge { bytes, max_bytes });
    }
    Ok(())
}

/// One node's endpoint in the mesh.
pub trait Mesh: Send + Sync + Debug + 'static {
    /// This node's id.
    fn node_id(&self) -> NodeId;

    /// This node's incarnation.
    fn incarnation(&self) -> Incarnation;

    /// Sends a request to a service of a node, which may be this node, and waits up to `deadline` for the reply. Must
    /// be awaited on a tokio runtime.
    ///
    /// Dropping the future discards the reply, but the request may still be handled. Nothing is sent before the first
    /// poll.
    ///
    /// The error is also [`MeshError::TooLarge`] if the reply was too large to send. In that case the request was
    /// handled.
    fn call(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture;

    /// Like [`Mesh::call`], for a large request or reply. The time that a slow network needs to carry them does not
    /// count towards `deadline`.
    fn transfer(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        self.call(to, service, request, deadline)
    }

    /// Registers `handler` for requests to `service`, replacing any earlier handler.
    fn register(&self, service: &'static str, handler: Handler);

    /// Like [`Mesh::transfer`], for a [`DataService`]. If possible, the call uses a data connection, so that it neither
    /// delays the calls on the link nor waits for them. Each service has one such connection to each node: concurrent
    /// calls may use the link, which allows only smaller replies. A lost connection can cancel the handler.
    fn call_data(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        self.call(to, service, request, deadline)
    }

    /// Like [`Mesh::register`], for a service that handles both [`Mesh::call_data`] and [`Mesh::call`].
    fn register_data(&self, name: &'static str, service: DataService) {
        self.register(name, service.in_memory(MAX_MESSAGE_BYTES));
    }

    /// Removes the handler of `service`. Requests that are already being handled still get their replies.
    fn unregister(&self, service: &'static str);

    /// Ends this incarnation while its process keeps running, and removes all its services. A local network also
    /// notifies the other nodes; between processes, they notice when the links close.
    fn leave(&self) {}

    /// Subscribes to link events. The stream begins with an `Up` for each link that is currently up.
    fn links(&self) -> LinkEvents;

    /// Sets a node's address, as `host:port`, and maintains a link to it from now on. A mesh that discovers its nodes
    /// by itself ignores this.
    fn learn(&self, node: NodeId, address: &str);
}
