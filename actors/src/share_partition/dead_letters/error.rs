//! Why dead letters were not written.

use odeon_kernel::clock::Elapsed;
use odeon_log::LogError;
use odeon_mesh::MeshError;
use odeon_model::ErrorCode;
use odeon_records::RecordsError;

use crate::tiering::TieringError;

/// Why an attempt has failed. Health shows the text.
#[derive(Debug, thiserror::Error)]
pub(in crate::share_partition) enum DeadLetterError {
    /// A setting forbids the use of the topic.
    #[error("{0}")]
    Forbidden(String),
    #[error("The dead letter topic {topic} does not exist. {advice}")]
    NoTopic { topic: String, advice: String },
    #[error("Cannot append to the dead letter topic {topic}: {cause}")]
    Append { topic: String, cause: Box<SendError> },
}

/// Why the source partition's node could not read, build or send a batch.
#[derive(Debug, thiserror::Error)]
pub(in crate::share_partition) enum SendError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Remote(#[from] TieringError),
    #[error(transparent)]
    Records(#[from] RecordsError),
    #[error("the partition has no leader")]
    NoLeader,
    #[error(transparent)]
    Peer(#[from] MeshError),
    #[error(transparent)]
    TimedOut(#[from] Elapsed),
}

/// Why the leader of the dead letter partition did not confirm a batch. The sender receives the text.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReceiveError {
    #[error("the node has stopped")]
    Stopped,
    #[error("the partition's leader has changed")]
    NotLeader,
    #[error("the batch exceeds max.message.bytes")]
    TooLarge,
    /// The batch has failed the topic's validation.
    #[error("{0}")]
    Invalid(String),
    #[error("{}", .0.name())]
    Rejected(ErrorCode),
    #[error("the partition's leader did not acknowledge the batch")]
    Unacknowledged,
}
