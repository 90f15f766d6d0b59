//! The result of asking which node listens at an address.

use odeon_model::NodeId;

/// The node at an address. It has proved that it knows the cluster secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Its node id.
    pub node: NodeId,
    /// Whether it is this process.
    pub is_self: bool,
}

/// Why no node of this cluster was found at an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentifyError {
    /// No connection could be made, or the peer did not respond in time.
    #[error("{0}")]
    Unreachable(String),
    /// A server listens there, but closed the connection during the handshake.
    #[error(
        "it does not accept cluster nodes: it may be Apache Kafka, a listener for clients only, or a \
         standalone node, which accepts others once it has odeon.cluster.secret"
    )]
    NoMesh,
    /// The node has another secret or the id of this node, or a disaster recovery separates their clusters.
    #[error("{0}")]
    Incompatible(String),
    /// The node knows the secret, and belongs to the unrelated cluster with this id.
    #[error("it belongs to another cluster, {0}")]
    OtherCluster(String),
}
