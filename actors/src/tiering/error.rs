//! The errors of tiered storage.

use odeon_log::LogError;
use odeon_model::{ErrorCode, LeaderEpoch, Offset, Uuid};

use super::StoreError;

/// Why an operation on remote data failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TieringError {
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An object does not have the expected contents.
    #[error("object {key} in remote storage is corrupt: {reason}")]
    Corrupt {
        /// The object's key.
        key: String,
        /// What is wrong.
        reason: String,
    },
    /// The commit of the manifest with this key was not confirmed. Reload to see whether it took effect.
    #[error("manifest {0} in remote storage conflicts with another writer's")]
    Conflict(String),
    /// A leader with this higher epoch has committed a manifest.
    #[error("a newer leader, with epoch {0}, has written to remote storage")]
    Fenced(LeaderEpoch),
    /// The manifest has this other owner.
    #[error("the remote data has another owner, {0}; another cluster may have restored the topic")]
    OtherOwner(Uuid),
    /// The log contains this offset, but neither the local disk nor the manifest has it.
    #[error(
        "offset {0} is neither on the local disk nor in the remote manifest; check the bucket and the key prefix"
    )]
    Missing(Offset),
    /// The partition's leader on this node has stopped.
    #[error("this broker no longer leads the partition")]
    NotLeader,
    /// Any other failure, such as one of the local log.
    #[error("{0}")]
    Other(String),
}

impl TieringError {
    /// Returns the error code for a client. It is always retriable, so a consumer never resets its position.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader | Self::Fenced(_) => ErrorCode::NotLeaderOrFollower,
            _ => ErrorCode::KafkaStorageError,
        }
    }

    pub(super) fn corrupt(key: &str, reason: impl ToString) -> Self {
        Self::Corrupt {
            key: key.to_owned(),
            reason: reason.to_string(),
        }
    }
}

impl From<LogError> for TieringError {
    fn from(error: LogError) -> Self {
        Self::Other(error.to_string())
    }
}
