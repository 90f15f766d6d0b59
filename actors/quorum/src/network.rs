//! Messages between the replicas of a quorum.
//!
//! Every Raft message names its cluster and its target replica, so that a node which returned with an empty disk, or
//! another cluster's node at an old address, rejects it. Messages may be lost, duplicated or reordered.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_mesh::{Mesh, MeshError};

mod client;
mod conflicts;
mod hello;
mod rejection;
mod server;
mod wire;

pub(crate) use client::Network;
pub use hello::announce_loading;
pub(crate) use hello::{ask, ask_presence, inquire, is_loading, presence_handler, state_handler};
pub(crate) use server::Server;
pub(crate) use wire::{Answer, Inquiry, Question, Standing};

/// The future of a call.
pub type CallFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A call to another node got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no response from node {to}: {why}")]
pub struct CallError {
    /// The node that was called.
    pub to: i32,
    /// What went wrong.
    pub why: String,
    /// The deadline passed: the node may have acted.
    pub timed_out: bool,
}

/// Returns the response to another replica's request.
pub type Handler = Arc<dyn Fn(Bytes) -> CallFuture<Bytes> + Send + Sync>;

/// How a quorum reaches the nodes of its other replicas. Messages are at most 512 KiB.
pub trait Peers: Send + Sync + Debug + 'static {
    /// Sends a request to a node's [`Handler`] and waits for the reply, at most until `deadline`. The time that a
    /// slow network needs for this message and earlier ones does not count.
    fn call(
        &self,
        to: i32,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture<Result<Bytes, CallError>>;

    /// Makes `handler` serve all further requests to this node.
    fn serve(&self, handler: Handler);

    /// Records a node's address, as the quorum's membership has it.
    fn learn(&self, node: i32, endpoint: &str) {
        let _ = (node, endpoint);
    }

    /// Stops serving requests, because the replica has stopped.
    fn retire(&self);
}

/// The transport of a quorum with a single node. Every call fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl Peers for NoPeers {
    fn call(&self, to: i32, _: Bytes, _: Duration) -> CallFuture<Result<Bytes, CallError>> {
        let error = CallError { to, why: "there are no peers".into(), timed_out: false };
        Box::pin(std::future::ready(Err(error)))
    }

    fn serve(&self, _: Handler) {}

    fn retire(&self) {}
}

/// The service's name in the mesh.
const SERVICE: &str = "raft";

/// Reaches the nodes of other replicas over the mesh, as the service `raft`.
#[derive(Debug, Clone)]
pub struct MeshPeers(pub Arc<dyn Mesh>);

impl Peers for MeshPeers {
    fn call(
        &self,
        to: i32,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture<Result<Bytes, CallError>> {
        let call = self.0.transfer(to, SERVICE, request, deadline);
        Box::pin(async move {
            call.await.map_err(|error| CallError {
                to,
                timed_out: error == MeshError::DeadlineExceeded,
                why: error.to_string(),
            })
        })
    }

    fn serve(&self, handler: Handler) {
        let answer = odeon_mesh::handler(move |_, request| {
            let reply = handler(request);
            async move { Ok(reply.await) }
        });
        self.0.register(SERVICE, answer);
    }

    fn learn(&self, node: i32, endpoint: &str) {
        if node != self.0.node_id() && !endpoint.is_empty() {
            self.0.learn(node, endpoint);
        }
    }

    fn retire(&self) {
        self.0.unregister(SERVICE);
    }
}
