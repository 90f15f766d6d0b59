//! The errors of tiered storage.

use odeon_log::LogError;
use odeon_model::{ErrorCode, LeaderEpoch, Offset, Uuid};

use super::StoreError;
use super::envelope::VERSION;

/// Why the bytes of an object cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The object is shorter than its frame.
    #[error("it is truncated")]
    Truncated,
    /// The bytes have changed since they were written.
    #[error("its checksum does not match")]
    Checksum,
    /// The object has the magic bytes of another format.
    #[error("it is another kind of object")]
    OtherKind,
    /// The object has this unknown format version.
    #[error("it has format version {0}, but this release reads only {known}", known = VERSION)]
    Version(u8),
    /// The parser has rejected the body, with this message.
    #[error("{0}")]
    Malformed(String),
    /// The fields break this rule of the format.
    #[error("{0}")]
    Invalid(&'static str),
}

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
    #[error(
        "a leader with the higher epoch {0} has written to remote storage; if this lasts, this cluster is an older \
         copy or has a clone: stop the other cluster, and run `odeon topic restore --take-over`"
    )]
    Fenced(LeaderEpoch),
    /// The manifest has this other owner.
    #[error(
        "another cluster has taken the remote data over, as owner {0}; to take it back, stop that cluster and run \
         `odeon topic restore --take-over`"
    )]
    OtherOwner(Uuid),
    /// The cluster is recovered, and has not taken the topic over.
    #[error(
        "this recovered cluster only reads remote storage; unless this is a drill, stop the original cluster and run \
         `odeon topic restore --take-over`"
    )]
    ReadOnly,
    /// The store's records from this offset on are not the log's.
    #[error(
        "from offset {0} on, remote storage has records that this log does not have, after a rollback or from a clone; \
         stop any clone, and run `odeon topic restore --take-over` to keep this log and set those records aside"
    )]
    Diverged(Offset),
    /// The log contains this offset, but neither the local disk nor the manifest has it.
    #[error(
        "offset {0} is neither on the local disk nor in the remote manifest; check the bucket and the key prefix, \
         and let a replica that has the right store lead, with `odeon partition elect`; only if no store has them, \
         give up the records before the local start with `odeon topic delete-records`"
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

    pub(super) fn needs_take_over(&self) -> bool {
        matches!(self, Self::Fenced(_) | Self::OtherOwner(_) | Self::ReadOnly | Self::Diverged(_))
    }

    /// Returns whether an object is missing or corrupt, so that a retry cannot succeed.
    pub(super) fn is_bad_object(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Store(StoreError::NotFound(_)))
    }

    /// Returns whether one object stays unreadable until an operator acts. An archived object is intact, so it must
    /// not be repaired like a bad one.
    pub(super) fn is_lasting(&self) -> bool {
        self.is_bad_object() || matches!(self, Self::Store(StoreError::Archived { .. }))
    }

    pub(super) fn corrupt(key: &str, reason: impl ToString) -> Self {
        Self::Corrupt { key: key.to_owned(), reason: reason.to_string() }
    }
}

impl From<LogError> for TieringError {
    fn from(error: LogError) -> Self {
        Self::Other(error.to_string())
    }
}
