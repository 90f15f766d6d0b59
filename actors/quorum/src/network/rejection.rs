//! Why a replica rejects another one's message. The sender receives the text.

use std::sync::Arc;

use odeon_mesh::CodecError;
use openraft::errors::{Fatal, RaftError};

use crate::types::{ReplicaId, Types};

#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    #[error(transparent)]
    Undecodable(#[from] CodecError),
    #[error("this is cluster {0}")]
    OtherCluster(Arc<str>),
    #[error("this is replica {own}, not {addressed}")]
    OtherReplica { own: ReplicaId, addressed: ReplicaId },
    #[error("this replica has restarted and has not caught up with the other voters")]
    Restarted,
    #[error("entry {0} is out of order")]
    EntryOutOfOrder(u64),
    /// An entry or a snapshot has failed its validation.
    #[error("{0}")]
    Invalid(String),
    #[error(
        "the metadata quorum has lost committed entries, at least {first} to {last}, as after restoring a voter from \
         an older copy. To accept the loss, move this node's __cluster_metadata-0 away and restart it"
    )]
    LostEntries { first: u64, last: u64 },
    #[error("a snapshot of {0} bytes is too large")]
    SnapshotTooLarge(u64),
    #[error("a chunk extends past the end of its snapshot")]
    ChunkPastEnd,
    #[error("{0}")]
    Engine(Box<RaftError<Types>>),
}

impl From<RaftError<Types>> for Rejection {
    fn from(error: RaftError<Types>) -> Self {
        Self::Engine(Box::new(error))
    }
}

impl From<Fatal<Types>> for Rejection {
    fn from(error: Fatal<Types>) -> Self {
        Self::Engine(Box::new(RaftError::Fatal(error)))
    }
}
