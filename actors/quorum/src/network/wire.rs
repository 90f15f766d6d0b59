//! The quorum's messages, which are encoded as MessagePack maps. Variant names are part of the encoding.

use bytes::Bytes;
use odeon_mesh::CodecError;
use odeon_model::Uuid;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::rejection::Rejection;
use crate::bootstrap::Presence;
use crate::members::MemberError;
use crate::role::QuorumStatus;
use crate::types::{
    ReplicaId, StoredEntry, StoredLogId, StoredSnapshotMeta, StoredVote, Types, raw_bytes,
    uuid_bytes,
};

/// The maximum size of a message, which fits the largest entry or chunk and its envelope.
pub(super) const MAX_MESSAGE_BYTES: usize = odeon_mesh::MAX_MESSAGE_BYTES;

/// Any request to a node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// From one replica of a cluster to another.
    Replica(Envelope),
    /// Requests the node's state.
    Hello,
    /// A membership request to the leader.
    Ask(Inquiry),
}

/// A request to a cluster's leader, from a member or from a replica that wants to join.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Inquiry {
    #[serde(rename = "c")]
    pub(crate) cluster_id: String,
    #[serde(rename = "q")]
    pub(crate) question: Question,
}

/// A membership request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Adds a learner, which replaces other learners of the same node.
    Follow { replica: ReplicaId, endpoint: String },
    /// Makes a learner a voter, which replaces another voter of the same node.
    Join { replica: ReplicaId },
    /// Makes a learner a voter.
    AddVoter { replica: ReplicaId },
    /// Removes a voter.
    RemoveVoter { replica: ReplicaId },
    /// Requests the progress of all replicas.
    Describe,
}

/// The leader's response to a membership request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    Status(QuorumStatus),
    No(MemberError),
}

/// A node's state, for nodes that bootstrap or look for a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    #[serde(rename = "n")]
    pub(crate) node_id: i32,
    #[serde(rename = "d", with = "uuid_bytes")]
    pub(crate) directory_id: Uuid,
    /// The cluster it belongs to, if it does.
    #[serde(rename = "c")]
    pub(crate) cluster_id: Option<String>,
    /// There are entries in its log.
    #[serde(rename = "f")]
    pub(crate) founded: bool,
    /// The voters it is configured with, while it looks for its cluster.
    #[serde(rename = "v", default)]
    pub(crate) voters: Vec<i32>,
    /// The voters in its log, and their addresses. Release 0.1.0-alpha does not send them.
    #[serde(rename = "e", default)]
    pub(crate) endpoints: Vec<(i32, String)>,
    /// Whether its replica runs and is not a voter in its own log. Older releases do not send it.
    #[serde(rename = "l", default)]
    pub(crate) is_learner: bool,
}

/// A request with its sender and its target.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    #[serde(rename = "c")]
    pub(super) cluster_id: String,
    #[serde(rename = "f")]
    pub(super) from: ReplicaId,
    #[serde(rename = "t")]
    pub(super) to: ReplicaId,
    #[serde(rename = "r")]
    pub(super) request: Request,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Append {
        vote: StoredVote,
        prev: Option<StoredLogId>,
        entries: Vec<StoredEntry>,
        commit: Option<StoredLogId>,
    },
    Vote(Ballot),
    PreVote(Ballot),
    Snapshot(Chunk),
    Transfer {
        vote: StoredVote,
        to: ReplicaId,
        last: Option<StoredLogId>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) vote: StoredVote,
    pub(super) last: Option<StoredLogId>,
    #[serde(default)]
    pub(super) transfer: bool,
}

/// A piece of a snapshot. The last one ends at `total`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) vote: StoredVote,
    pub(super) meta: StoredSnapshotMeta,
    pub(super) offset: u64,
    pub(super) total: u64,
    #[serde(with = "raw_bytes")]
    pub(super) data: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    Appended(AppendReply),
    Voted {
        vote: StoredVote,
        granted: bool,
        last: Option<StoredLogId>,
    },
    /// The offset of the snapshot that the receiver expects next.
    Wanted {
        offset: u64,
    },
    Installed {
        vote: StoredVote,
    },
    Transferred {
        accepted: bool,
    },
    Standing(Standing),
    Answer(Answer),
    /// The request is not for this replica, or the replica cannot handle it.
    Refused(String),
    /// The response to `Hello` of a node that is still looking for its cluster. Release 0.1.0-alpha cannot decode it,
    /// and treats it as no response.
    Seeking(Presence),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendReply {
    Success,
    Partial(Option<StoredLogId>),
    Conflict,
    HigherVote(StoredVote),
}

pub(super) fn encode(message: &impl Serialize) -> Result<Bytes, CodecError> {
    odeon_mesh::encode(message, MAX_MESSAGE_BYTES)
}

/// Fails if the message is malformed or too large.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    odeon_mesh::decode(bytes, MAX_MESSAGE_BYTES)
}

impl From<AppendEntriesRequest<Types>> for Request {
    fn from(rpc: AppendEntriesRequest<Types>) -> Self {
        Self::Append {
            vote: rpc.vote.into(),
            prev: rpc.prev_log_id.map(Into::into),
            entries: rpc.entries.into_iter().map(Into::into).collect(),
            commit: rpc.leader_commit.map(Into::into),
        }
    }
}

pub(super) fn append_request(
    vote: StoredVote,
    prev: Option<StoredLogId>,
    entries: Vec<StoredEntry>,
    commit: Option<StoredLogId>,
) -> Result<AppendEntriesRequest<Types>, Rejection> {
    // The log accepts only consecutive entries, so the sender is not trusted with that.
    let mut expected = prev.map(|prev| prev.index.saturating_add(1));
    for entry in &entries {
        if expected.is_some_and(|expected| expected != entry.log_id.index) {
            return Err(Rejection::EntryOutOfOrder(entry.log_id.index));
        }
        expected = Some(entry.log_id.index.saturating_add(1));
    }
    let entries = entries
        .into_iter()
        .map(StoredEntry::into_entry)
        .collect::<Result<_, _>>()
        .map_err(Rejection::Invalid)?;
    Ok(AppendEntriesRequest {
        vote: vote.into(),
        prev_log_id: prev.map(Into::into),
        entries,
        leader_commit: commit.map(Into::into),
    })
}

impl From<AppendEntriesResponse<Types>> for AppendReply {
    fn from(response: AppendEntriesResponse<Types>) -> Self {
        match response {
            AppendEntriesResponse::Success => Self::Success,
            AppendEntriesResponse::PartialSuccess(id) => Self::Partial(id.map(Into::into)),
            AppendEntriesResponse::Conflict => Self::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendReply> for AppendEntriesResponse<Types> {
    fn from(reply: AppendReply) -> Self {
        match reply {
            AppendReply::Success => Self::Success,
            AppendReply::Partial(id) => Self::PartialSuccess(id.map(Into::into)),
            AppendReply::Conflict => Self::Conflict,
            AppendReply::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<VoteRequest<Types>> for Ballot {
    fn from(rpc: VoteRequest<Types>) -> Self {
        Self {
            vote: rpc.vote.into(),
            last: rpc.last_log_id.map(Into::into),
            transfer: rpc.leadership_transfer,
        }
    }
}

impl From<Ballot> for VoteRequest<Types> {
    fn from(ballot: Ballot) -> Self {
        let mut rpc = Self::new(ballot.vote.into(), ballot.last.map(Into::into));
        rpc.leadership_transfer = ballot.transfer;
        rpc
    }
}

impl From<VoteResponse<Types>> for Reply {
    fn from(response: VoteResponse<Types>) -> Self {
        Self::Voted {
            vote: response.vote.into(),
            granted: response.vote_granted,
            last: response.last_log_id.map(Into::into),
        }
    }
}

impl From<TransferLeaderRequest<Types>> for Request {
    fn from(rpc: TransferLeaderRequest<Types>) -> Self {
        Self::Transfer {
            vote: (*rpc.from_leader()).into(),
            to: *rpc.to_node_id(),
            last: rpc.last_log_id().map(|id| (*id).into()),
        }
    }
}
