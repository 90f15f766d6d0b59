//! Sends Raft requests to other replicas. Each request names its cluster and its target replica, and has a deadline.

use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::SharedClock;
use odeon_kernel::locks::lock;
use odeon_mesh::Window;
use openraft::OptionalSend;
use openraft::errors::Unreachable;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::conflicts::Conflicts;
use super::wire::{Ballot, Chunk, Envelope, Message, Reply, Request, decode, encode};
use super::{Peers, ask};
use crate::rollback::Report;
use crate::store::weight;
use crate::types::{Endpoint, ReplicaId, StoredSnapshotMeta, Types, Vote};

type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Bytes>;
type CallError = RPCError<Types>;

/// The most bytes of a snapshot in one message.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;
/// The backoff for an unreachable node.
const RETRY: Duration = Duration::from_millis(100);

/// Creates clients.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) clock: SharedClock,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) own: ReplicaId,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) conflicts: Arc<Mutex<Conflicts>>,
}

impl Network {
    /// Queries the replica that runs on `node` now, whatever its directory id. Returns `None` without a response.
    pub(crate) async fn report_of(&self, node: i32, deadline: Duration) -> Option<Report> {
        let standing = ask(&*self.peers, node, deadline).await?;
        let target = ReplicaId { node_id: node, directory_id: standing.directory_id };
        let mut client = Client { network: self.clone(), target, window: Window::default() };
        // A pre-vote changes nothing, and every release responds to it with its vote and its last entry.
        let ballot = Ballot { vote: Vote::new(0, self.own).into(), last: None, transfer: false };
        let response = client.ballot(Request::PreVote(ballot), deadline).await.ok()?;
        Some(Report {
            term: response.vote.leader_id.term,
            last: response.last_log_id.filter(|_| !standing.is_learner),
            voters: standing.endpoints.iter().map(|(id, _)| *id).collect(),
        })
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ReplicaId, _: &Endpoint) -> Client {
        Client { network: self.clone(), target, window: Window::default() }
    }
}

/// A client of one replica.
#[derive(Debug)]
pub(crate) struct Client {
    network: Network,
    target: ReplicaId,
    /// Limits appends and snapshot chunks on a slow network.
    window: Window,
}

fn unreachable(why: impl ToString) -> CallError {
    RPCError::Unreachable(Unreachable::from_string(why))
}

impl Client {
    async fn call(
        &mut self,
        request: Request,
        action: RPCTypes,
        deadline: Duration,
    ) -> Result<Reply, CallError> {
        let message = Message::Replica(Envelope {
            cluster_id: self.network.cluster_id.to_string(),
            from: self.network.own,
            to: self.target,
            request,
        });
        let bytes = encode(&message).map_err(unreachable)?;
        let Network { peers, clock, .. } = &self.network;
        let (size_bytes, started) = (bytes.len(), clock.monotonic());
        let answer = peers.call(self.target.node_id, bytes, deadline).await;
        match answer {
            Ok(_) => self.window.measured(size_bytes, clock.monotonic().saturating_sub(started)),
            Err(_) => self.window = Window::default(),
        }
        let bytes = answer.map_err(|error| {
            let (id, target) = (self.network.own, self.target);
            match error.timed_out {
                true => RPCError::Timeout(Timeout { action, id, target, timeout: deadline }),
                false => unreachable(error),
            }
        })?;
        match decode(&bytes).map_err(unreachable)? {
            Reply::Refused(why) => Err(unreachable(why)),
            reply => Ok(reply),
        }
    }

    async fn ballot(
        &mut self,
        request: Request,
        deadline: Duration,
    ) -> Result<VoteResponse<Types>, CallError> {
        match self.call(request, RPCTypes::Vote, deadline).await? {
            Reply::Voted { vote, granted, last } => {
                Ok(VoteResponse::new(Vote::from(vote), last.map(Into::into), granted))
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Sends the chunks, resuming at the offset that the receiver requests.
    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        deadline: Duration,
    ) -> Result<SnapshotResponse<Types>, CallError> {
        let data = snapshot.snapshot;
        let meta = StoredSnapshotMeta::from(&snapshot.meta);
        let mut offset = 0;
        let mut restarts = 0;
        loop {
            let end = data.len().min(offset + CHUNK_BYTES.min(self.window.size_bytes()));
            let chunk = Chunk {
                vote: vote.into(),
                meta: meta.clone(),
                offset: offset as u64,
                total: data.len() as u64,
                data: data.slice(offset..end),
            };
            let request = Request::Snapshot(chunk);
            match self.call(request, RPCTypes::InstallSnapshot, deadline).await? {
                Reply::Installed { vote } => return Ok(SnapshotResponse::new(vote.into())),
                Reply::Wanted { offset: wanted } => {
                    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
                    if wanted <= offset {
                        restarts += 1;
                    }
                    if wanted > data.len() || restarts > 3 {
                        return Err(unreachable("the snapshot transfer is making no progress"));
                    }
                    offset = wanted;
                }
                other => return Err(unexpected(&other)),
            }
        }
    }
}

fn unexpected(reply: &Reply) -> CallError {
    RPCError::Network(NetworkError::from_string(format!("unexpected response: {reply:?}")))
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, CallError> {
        let mut size_bytes = 0;
        let fitting = rpc.entries.iter().take_while(|entry| {
            let fits = size_bytes < self.window.size_bytes();
            size_bytes += weight(entry);
            fits
        });
        let count = fitting.count();
        let is_partial = count < rpc.entries.len();
        rpc.entries.truncate(count);
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let deadline = option.soft_ttl();
        let (node, prev) = (self.target.node_id, rpc.prev_log_id);
        let since = lock(&self.network.conflicts).count();
        let response = match self.call(rpc.into(), RPCTypes::AppendEntries, deadline).await? {
            Reply::Appended(reply) => AppendEntriesResponse::<Types>::from(reply),
            other => return Err(unexpected(&other)),
        };
        let mut conflicts = lock(&self.network.conflicts);
        match response {
            AppendEntriesResponse::Conflict => {
                conflicts.record(node, prev);
                Ok(response)
            }
            AppendEntriesResponse::Success if conflicts.contradict(node, last.or(prev), since) => {
                Err(unreachable("the follower may have lost the entries that it acknowledged"))
            }
            AppendEntriesResponse::Success if is_partial => {
                Ok(AppendEntriesResponse::PartialSuccess(last))
            }
            _ => Ok(response),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, CallError> {
        self.ballot(Request::Vote(Ballot::from(rpc)), option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, CallError> {
        self.ballot(Request::PreVote(Ballot::from(rpc)), option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot, option.soft_ttl()) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, CallError> {
        let deadline = option.soft_ttl();
        match self.call(rpc.into(), RPCTypes::TransferLeader, deadline).await? {
            Reply::Transferred { accepted: true } => Ok(Ok(())),
            Reply::Transferred { accepted: false } => {
                Err(unreachable("the leadership transfer was rejected"))
            }
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }
}
