//! The errors of a node.

use std::time::Duration;

use odeon_log::LogError;
use odeon_model::config::ConfigError;
use odeon_quorum::StartError;

/// Why a node failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// A listener cannot bind its address.
    #[error("cannot listen on {address} ({listener}): {source}")]
    Listen {
        /// Host and port.
        address: String,
        /// The listener's name.
        listener: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The configuration requires a feature that this node does not support, or the cluster rejects the node.
    #[error("{0}")]
    Unsupported(String),
    /// The node found signs of an existing cluster that it cannot join, such as partitions without a metadata log,
    /// or a directory of Apache Kafka. It has changed no file. The text says what to do.
    #[error("{0}")]
    ExistingCluster(String),
    /// A log directory cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The metadata quorum cannot start.
    #[error("the metadata quorum cannot start: {0}")]
    Quorum(#[from] StartError),
    /// The runtime for the node's system actors cannot start.
    #[error("failed to start the system runtime: {0}")]
    Runtime(std::io::Error),
    /// The node's actors failed to start, or stopped unexpectedly.
    #[error("the node failed: {0}")]
    Failed(String),
    /// The node did not become ready in time.
    #[error("the node was not ready within {} s", .0.as_secs())]
    NotReady(Duration),
}
