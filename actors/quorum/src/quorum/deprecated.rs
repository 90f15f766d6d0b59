//! Methods that Odeon does not use, and that programs written for release 0.1.1 can reach through a node.

use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::oneshot;

use super::Quorum;
use crate::{ProposeError, Proposed};

/// Why a read barrier was not passed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// This node does not lead.
    #[error("this node does not lead the quorum (leader: {leader:?})")]
    NotLeader {
        /// The node that does, as far as is known.
        leader: Option<i32>,
    },
    /// No majority confirmed that this node still leads.
    #[error("a majority of voters did not confirm this node's leadership")]
    NoQuorum,
    /// The quorum has stopped.
    #[error("the quorum has stopped")]
    Stopped,
}

impl Quorum {
    /// Proposes entries that follow each other; returns their indexes once all are applied.
    ///
    /// # Errors
    /// The first failure. Earlier entries may have been applied. Later ones were not, unless the error is
    /// [`ProposeError::Unknown`].
    #[deprecated(note = "use `proposer`")]
    pub async fn propose_many(
        &self,
        expected_term: u64,
        entries: Vec<Bytes>,
    ) -> Result<Vec<u64>, ProposeError> {
        let proposer = self.proposer(expected_term);
        let mut waiting = Vec::with_capacity(entries.len());
        for entry in entries {
            let (sender, receiver) = oneshot::channel();
            proposer.propose(entry, move |outcome| {
                let _ = sender.send(outcome);
            });
            waiting.push(receiver);
        }
        let mut indexes = Vec::with_capacity(waiting.len());
        for receiver in waiting {
            indexes.push(receiver.await.unwrap_or(Err(ProposeError::Unknown))?);
        }
        Ok(indexes)
    }

    /// Waits until everything that was appended before is applied on this node, and returns the
    /// index reached. To be called before deciding anything in a term in which a proposal's
    /// outcome is unknown: the entry may still be in flight.
    ///
    /// # Errors
    /// As [`Quorum::propose`].
    #[deprecated(note = "propose an empty entry")]
    pub async fn barrier(&self, term: u64) -> Proposed {
        self.propose(term, Bytes::new()).await
    }

    /// Waits until a majority confirms that this node leads and everything committed up to now is
    /// applied here; returns the index reached. What is read afterwards is not stale.
    ///
    /// # Errors
    /// When this node does not lead, or cannot be sure of it.
    #[deprecated(note = "propose an empty entry, which also confirms the leadership")]
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        match self.shared.parts.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(read) => Ok(read.index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                let leader = forward.leader_id.map(|leader| leader.node_id);
                Err(ReadError::NotLeader { leader })
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadError::NoQuorum)
            }
            Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
        }
    }
}
