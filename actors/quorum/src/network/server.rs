//! Handles the requests of other replicas. A request reaches the engine only if it names this cluster and this
//! replica, and if the [`RollbackGuard`] permits it.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use odeon_kernel::SharedClock;
use odeon_kernel::{locks, watch};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest};

use super::rejection::Rejection;
use super::wire::{
    Ballot, Chunk, Inquiry, Message, Reply, Request, Standing, append_request, decode, encode,
};
use super::{CallFuture, Handler};
use crate::Raft;
use crate::members::Members;
use crate::quorum::Parts;
use crate::role::LeaderContact;
use crate::rollback::{RollbackGuard, enter_term};
use crate::types::{ReplicaId, SnapshotMeta, StoredSnapshotMeta, StoredVote, Types};

type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Bytes>;

/// Responds to other replicas on behalf of one engine.
pub(crate) struct Server {
    raft: Raft,
    cluster_id: Arc<str>,
    own: ReplicaId,
    max_snapshot_bytes: u64,
    members: Members,
    leader_contact: Arc<LeaderContact>,
    guard: Arc<RollbackGuard>,
    failed: watch::Sender<Option<String>>,
    clock: SharedClock,
    /// The snapshot that is arriving: one at a time.
    incoming: Mutex<Option<Incoming>>,
}

struct Incoming {
    from: ReplicaId,
    vote: StoredVote,
    meta: StoredSnapshotMeta,
    total: u64,
    data: Vec<u8>,
}

impl Server {
    pub(crate) fn new(
        parts: &Parts,
        cluster_id: Arc<str>,
        max_snapshot_bytes: u64,
        members: Members,
    ) -> Self {
        Self {
            raft: parts.raft.clone(),
            cluster_id,
            own: parts.own,
            max_snapshot_bytes,
            members,
            leader_contact: parts.leader_contact.clone(),
            guard: parts.guard.clone(),
            failed: parts.failed.clone(),
            clock: parts.clock.clone(),
            incoming: Mutex::new(None),
        }
    }

    /// The handler to be registered.
    pub(crate) fn handler(self) -> Handler {
        let server = Arc::new(self);
        Arc::new(move |bytes| -> CallFuture<Bytes> {
            let server = Arc::clone(&server);
            Box::pin(async move { server.answer(bytes).await })
        })
    }

    async fn answer(&self, bytes: Bytes) -> Bytes {
        let reply = match self.reply(&bytes).await {
            Ok(reply) => reply,
            Err(why) => {
                tracing::debug!(%why, "rejected a metadata quorum message");
                Reply::Refused(why.to_string())
            }
        };
        // Encoding a reply cannot fail, and the caller would reject an empty one.
        encode(&reply).unwrap_or_default()
    }

    async fn reply(&self, bytes: &[u8]) -> Result<Reply, Rejection> {
        let envelope = match decode(bytes)? {
            Message::Replica(envelope) => envelope,
            Message::Hello => return Ok(Reply::Standing(self.standing())),
            Message::Ask(inquiry) => return self.asked(inquiry).await,
        };
        if envelope.cluster_id != *self.cluster_id {
            return Err(Rejection::OtherCluster(self.cluster_id.clone()));
        }
        if envelope.to != self.own {
            return Err(Rejection::OtherReplica { own: self.own, addressed: envelope.to });
        }
        match envelope.request {
            Request::Append { .. } | Request::Snapshot(_) if !self.guard.may_follow() => {
                self.leader_contact.note(envelope.from.node_id, self.clock.monotonic());
                Err(Rejection::Restarted)
            }
            Request::Transfer { to, .. } if to == self.own && !self.guard.may_stand() => {
                Err(Rejection::Restarted)
            }
            Request::Append { vote, prev, entries, commit } => {
                let rpc = append_request(vote, prev, entries, commit)?;
                self.check_history(&rpc)?;
                let response = self.raft.append_entries(rpc).await;
                let reply = Reply::Appended(response?.into());
                self.leader_contact.note(envelope.from.node_id, self.clock.monotonic());
                Ok(reply)
            }
            Request::Vote(ballot) => self.vote(ballot).await,
            Request::PreVote(ballot) => {
                // Always gets a response, because restarted replicas query each other with it.
                let may_support = self.guard.may_support(ballot.last.map(Into::into));
                let mut response = self.raft.pre_vote(ballot.into()).await?;
                response.vote_granted &= may_support;
                Ok(response.into())
            }
            Request::Snapshot(chunk) => self.snapshot(envelope.from, chunk).await,
            Request::Transfer { vote, to, last } => {
                let rpc = TransferLeaderRequest::new(vote.into(), to, last.map(Into::into));
                let response = self.raft.handle_transfer_leader(rpc).await?;
                Ok(Reply::Transferred { accepted: response.is_ok() })
            }
        }
    }

    /// Fails the replica if the leader has replaced an entry that was applied here. The engine would not notice.
    fn check_history(&self, rpc: &AppendEntriesRequest<Types>) -> Result<(), Rejection> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_current = rpc.vote.leader_id.term >= metrics.current_term;
        let Some(applied) = metrics.last_applied.filter(|_| is_current) else {
            return Ok(());
        };
        let mut ids =
            rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id));
        let Some(replaced) = ids.find(|id| id.index <= applied.index && *id > applied) else {
            return Ok(());
        };
        let why = Rejection::LostEntries { first: replaced.index, last: applied.index };
        self.failed.send_replace(Some(why.to_string()));
        Err(why)
    }

    async fn vote(&self, ballot: Ballot) -> Result<Reply, Rejection> {
        if !self.guard.may_support(ballot.last.map(Into::into)) {
            return Err(Rejection::Restarted);
        }
        let (term, is_transfer) = (ballot.vote.term, ballot.transfer);
        let response = self.raft.vote(ballot.into()).await?;
        if is_transfer && response.vote.leader_id.term < term {
            // The engine ignores the term of a candidate with a shorter log, and a transfer has no pre-vote. This
            // replica would then stand in the same term, in which that candidate has already voted for itself.
            enter_term(&self.raft, term).await?;
        }
        Ok(response.into())
    }

    async fn asked(&self, inquiry: Inquiry) -> Result<Reply, Rejection> {
        if inquiry.cluster_id != *self.cluster_id {
            return Err(Rejection::OtherCluster(self.cluster_id.clone()));
        }
        Ok(Reply::Answer(self.members.answer(inquiry.question).await))
    }

    fn standing(&self) -> Standing {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let endpoint =
            |voter: ReplicaId| Some((voter.node_id, members.get_node(&voter)?.0.clone()));
        Standing {
            node_id: self.own.node_id,
            directory_id: self.own.directory_id,
            cluster_id: Some(self.cluster_id.to_string()),
            founded: metrics.last_log_index.is_some() || metrics.snapshot.is_some(),
            voters: Vec::new(),
            endpoints: members.voter_ids().filter_map(endpoint).collect(),
            is_learner: members.nodes().next().is_some()
                && !members.voter_ids().any(|voter| voter == self.own),
        }
    }

    fn incoming(&self) -> MutexGuard<'_, Option<Incoming>> {
        locks::lock(&self.incoming)
    }

    async fn snapshot(&self, from: ReplicaId, chunk: Chunk) -> Result<Reply, Rejection> {
        let vote = chunk.vote;
        let whole = self.add(from, chunk)?;
        let incoming = match whole {
            Ok(incoming) => incoming,
            Err(offset) => return Ok(Reply::Wanted { offset }),
        };
        let meta = SnapshotMeta::try_from(incoming.meta).map_err(Rejection::Invalid)?;
        let snapshot = Snapshot { meta, snapshot: Bytes::from(incoming.data) };
        let installed = self.raft.install_full_snapshot(vote.into(), snapshot).await;
        Ok(Reply::Installed { vote: installed?.vote.into() })
    }

    /// Returns the snapshot after its last chunk, and before that the next expected offset.
    fn add(&self, from: ReplicaId, chunk: Chunk) -> Result<Result<Incoming, u64>, Rejection> {
        let Chunk { vote, meta, offset, total, data } = chunk;
        if total > self.max_snapshot_bytes {
            return Err(Rejection::SnapshotTooLarge(total));
        }
        if offset.checked_add(data.len() as u64).is_none_or(|end| end > total) {
            return Err(Rejection::ChunkPastEnd);
        }
        let mut slot = self.incoming();
        let same = slot.as_ref().is_some_and(|incoming| {
            (incoming.from, incoming.vote, incoming.total) == (from, vote, total)
                && incoming.meta == meta
        });
        if !same || offset == 0 {
            // Grown as the bytes arrive, not as they are announced.
            *slot = Some(Incoming { from, vote, meta, total, data: Vec::new() });
        }
        let Some(incoming) = slot.as_mut() else {
            return Ok(Err(0));
        };
        let held = incoming.data.len() as u64;
        if offset != held {
            return Ok(Err(held));
        }
        incoming.data.extend_from_slice(&data);
        let held = incoming.data.len() as u64;
        if held < total {
            return Ok(Err(held));
        }
        Ok(slot.take().ok_or(0))
    }
}
