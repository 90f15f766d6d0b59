//! The settings, startup errors and link status of a mesh between processes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hmac::{Hmac, Mac};
use odeon_model::NodeId;
use sha2::Sha256;

use super::channel::LinkSecurity;
use crate::{Incarnation, MAX_MESSAGE_BYTES};

/// A secret that only the nodes of a cluster know. Its `Debug` output hides the value.
#[derive(Clone)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    /// The minimum length of a secure secret.
    pub const MIN_BYTES: usize = 16;

    /// Creates a secret from `bytes`. An empty secret lets any peer authenticate.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    pub(super) fn mac(&self) -> Hmac<Sha256> {
        Hmac::new_from_slice(&self.0).expect("a key of any length")
    }

    /// The node server's cookie.
    pub(super) fn cookie(&self) -> String {
        let mut mac = self.mac();
        mac.update(b"odeon mesh 1 cookie");
        let bytes = mac.finalize().into_bytes();
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The settings of a [`ClusterMesh`](crate::ClusterMesh).
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// This node's id.
    pub node: NodeId,
    /// This node's incarnation.
    pub incarnation: Incarnation,
    /// The key with which nodes authenticate each other, unless a [`Channel`](crate::Channel) supplies other keys.
    pub secret: Secret,
    /// Secures the connections that this node makes. Default: `None`, for plaintext with `secret`.
    pub security: Option<Arc<dyn LinkSecurity>>,
    /// The largest request or reply.
    pub max_message_bytes: usize,
    /// The most bytes of bulk messages that may be queued for sending on one link.
    pub link_budget_bytes: u64,
    /// The most calls in flight from this node to one other node. Further calls wait.
    pub max_calls_per_link: usize,
    /// The interval between heartbeats, which both ends of a link send. This and `idle_limit` are 20 times as long
    /// while a link to a node without a controller carries no calls.
    pub heartbeat: Duration,
    /// A link on which nothing is received for this long is considered lost.
    pub idle_limit: Duration,
    /// The timeout for each of three steps: the TCP connect, the mesh's handshake and the node server's handshake.
    pub handshake_limit: Duration,
    /// The initial and the maximum backoff between dials.
    pub redial: (Duration, Duration),
    /// The most incoming handshakes in progress. Further connections are dropped.
    pub max_handshakes: usize,
    /// Where data connections that keep failing are reported. Default: nowhere.
    pub stalls: Option<odeon_kernel::Stalls>,
}

impl ClusterOptions {
    /// Creates the default settings.
    pub fn new(node: NodeId, incarnation: Incarnation, secret: Secret) -> Self {
        Self {
            node,
            incarnation,
            secret,
            security: None,
            max_message_bytes: MAX_MESSAGE_BYTES,
            link_budget_bytes: 1 << 20,
            max_calls_per_link: 4096,
            heartbeat: Duration::from_millis(300),
            idle_limit: Duration::from_millis(1500),
            handshake_limit: Duration::from_secs(2),
            redial: (Duration::from_millis(20), Duration::from_secs(1)),
            max_handshakes: 64,
            stalls: None,
        }
    }
}

/// Why a mesh does not start.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// This process has already started a mesh, which may since have stopped.
    #[error("this process already runs a cluster node; only one is allowed per process")]
    OneNodeOnly,
    /// Its actors cannot start.
    #[error("the mesh cannot start: {0}")]
    Failed(String),
}

/// The status of a link, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkStatus {
    /// The node at the other end.
    pub node: NodeId,
    /// That node's incarnation.
    pub incarnation: Incarnation,
    /// Whether the node has responded at the address that this node has for it. Only then does a refused connection to
    /// that address prove that its process has exited.
    pub seen: bool,
    /// Bytes received over it.
    pub read_bytes: u64,
    /// Bytes sent over it.
    pub written_bytes: u64,
}
