//! The membership of the metadata quorum: its voters and learners.
//!
//! The leader decides membership changes, one at a time, and commits them as ordinary log entries. A node that needs a
//! change sends a request to the leader, which it finds through the nodes that it knows.
//!
//! - A replica that is not a member requests to follow the log as a learner, which has no vote.
//! - A learner that has caught up may become a voter.
//! - A member whose address has changed repeats that request, and the leader records the new address.
//! - A voter that is removed continues as a learner.
//! - A learner that has not responded to the leader for [`LEARNER_TIMEOUT`] is removed. It repeats its request when it
//!   returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::clock::{SharedClock, timeout};
use odeon_kernel::locks::lock;
use odeon_kernel::watch;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::network::{Answer, Inquiry, Peers, Question, inquire};
use crate::role::{self, CaughtUp, Metrics, QuorumRole, QuorumStatus};
use crate::types::{Endpoint, Membership, ReplicaId};

mod failures;
mod task;

use failures::JoinFailures;
pub(crate) use task::MembershipTask;

/// The timeout for committing a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a request to another node, including any membership change that it causes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// A learner that has not responded for this long is removed.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of members, including learners.
const MAX_MEMBERS: usize = 1_000;
/// The longest endpoint, in bytes.
const MAX_ENDPOINT_BYTES: usize = 1_024;
/// A learner has caught up if it lags the leader by at most this many entries.
const MAX_LAG: u64 = 100;

/// Why a membership query or change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberError {
    /// No leader is known, or the leader does not respond.
    #[error("the metadata quorum has no active leader (last known: {leader:?})")]
    NoLeader {
        /// The last reported leader.
        leader: Option<i32>,
    },
    /// Retryable: another change is in progress, the replica has not caught up, or the change was not committed in
    /// time. In the last case it may still be committed later.
    #[error("{0}")]
    NotNow(String),
    /// The node is already a voter.
    #[error("{0}")]
    DuplicateVoter(String),
    /// The replica is not a voter, or is the only voter.
    #[error("{0}")]
    VoterNotFound(String),
    /// The request is invalid or exceeds a limit.
    #[error("{0}")]
    Refused(String),
}

type Change = ChangeMembers<ReplicaId, Endpoint>;

/// Sends and handles membership requests. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Members {
    shared: Arc<Shared>,
}

struct Shared {
    raft: Raft,
    own: ReplicaId,
    cluster_id: Arc<str>,
    clock: SharedClock,
    peers: Arc<dyn Peers>,
    /// The nodes whose addresses come from the configuration or were verified, not from the log.
    contacts: Mutex<Vec<i32>>,
    role: watch::Receiver<QuorumRole>,
    caught_up: watch::Receiver<CaughtUp>,
    /// Held while a change is decided and committed.
    change: tokio::sync::Mutex<()>,
    failures: Mutex<JoinFailures>,
}

impl Members {
    pub(crate) fn new(
        raft: Raft,
        own: ReplicaId,
        cluster_id: Arc<str>,
        (clock, peers): (SharedClock, Arc<dyn Peers>),
        contacts: Vec<i32>,
        (role, caught_up): (watch::Receiver<QuorumRole>, watch::Receiver<CaughtUp>),
    ) -> Self {
        let change = tokio::sync::Mutex::default();
        Self {
            shared: Arc::new(Shared {
                raft,
                own,
                cluster_id,
                clock,
                peers,
                contacts: Mutex::new(contacts),
                role,
                caught_up,
                change,
                failures: Mutex::default(),
            }),
        }
    }

    /// A snapshot of the Raft engine's current metrics.
    pub(crate) fn metrics(&self) -> Metrics {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        Metrics::clone(&metrics)
    }

    /// Reaches `node` at `address` from now on, and includes it when looking for the leader.
    pub(crate) fn add_contact(&self, node: i32, address: &str) {
        let mut contacts = lock(&self.shared.contacts);
        if !contacts.contains(&node) {
            contacts.push(node);
        }
        self.shared.peers.learn(node, address);
    }

    fn leads(&self) -> bool {
        self.shared.role.borrow().ready
    }

    fn not_leader(&self) -> Answer {
        let leader = self.shared.role.borrow().leader;
        let leader = leader.filter(|leader| *leader != self.shared.own.node_id);
        Answer::No(MemberError::NoLeader { leader })
    }

    /// The quorum's status, including each replica's progress, as this node knows it.
    pub(crate) fn status(&self) -> QuorumStatus {
        let shared = &self.shared;
        let mut status = role::status(
            &self.metrics(),
            shared.own,
            &shared.caught_up.borrow(),
            shared.clock.now_ms(),
        );
        // A leader that has lost contact with the majority is not reported as the leader.
        status.leader_id = shared.role.borrow().leader.unwrap_or(-1);
        status.join_failures =
            lock(&shared.failures).current(shared.own.node_id, shared.clock.monotonic());
        status
    }

    /// Sends a request to the leader: this node, the leader that it knows, or the one that other nodes name.
    pub(crate) fn ask(&self, question: Question) -> BoxFuture<'_, Answer> {
        // Boxed, so that Raft's membership changes are compiled only in this crate.
        Box::pin(self.ask_leader(question))
    }

    async fn ask_leader(&self, question: Question) -> Answer {
        if self.leads() {
            return self.answer(question).await;
        }
        let mut tried = BTreeSet::from([self.shared.own.node_id]);
        let mut next = self.nodes_to_query();
        let mut last = self.not_leader();
        while let Some(node) = next.pop() {
            if !tried.insert(node) {
                continue;
            }
            let inquiry = Inquiry {
                cluster_id: self.shared.cluster_id.to_string(),
                question: question.clone(),
            };
            match inquire(&*self.shared.peers, node, inquiry, REQUEST_TIMEOUT).await {
                Some(Answer::No(MemberError::NoLeader { leader })) => {
                    next.extend(leader);
                    last = Answer::No(MemberError::NoLeader { leader });
                }
                Some(answer) => return answer,
                None => {}
            }
        }
        last
    }

    /// The nodes to query for the leader. The most likely one is last.
    fn nodes_to_query(&self) -> Vec<i32> {
        let metrics = self.metrics();
        let members = metrics.membership_config.membership();
        let mut nodes: Vec<i32> = lock(&self.shared.contacts).clone();
        nodes.extend(members.voter_ids().map(|voter| voter.node_id));
        nodes.extend(self.shared.role.borrow().leader);
        nodes
    }

    /// Handles a request if this node is the leader, and otherwise returns `NoLeader`.
    pub(crate) async fn answer(&self, question: Question) -> Answer {
        if let Question::Describe = question {
            return match self.leads() {
                true => Answer::Status(self.status()),
                false => self.not_leader(),
            };
        }
        let _one_at_a_time = self.shared.change.lock().await;
        // Check after taking the lock: leadership may have been lost while earlier requests were handled.
        if !self.leads() {
            return self.not_leader();
        }
        let metrics = self.metrics();
        let answer = match decide(&question, &metrics) {
            Ok(None) => Answer::Done,
            Ok(Some((change, retain))) => self.commit(change, retain).await,
            Err(error) => Answer::No(error),
        };
        if let Question::Follow { replica, .. } | Question::Join { replica } = question {
            let failure = match &answer {
                Answer::No(error) => Some(error.clone()),
                _ => caught_up(&metrics, replica).err(),
            };
            if let Some(error) = failure {
                let now = self.shared.clock.monotonic();
                lock(&self.shared.failures).note(replica.node_id, error.to_string(), now);
            }
        }
        answer
    }

    /// Proposes a change and waits until it is committed.
    async fn commit(&self, change: Change, retain: bool) -> Answer {
        // Any change also completes one that was interrupted. A replaced voter must not remain as a learner.
        let retain = retain && !replaces_voter(self.metrics().membership_config.membership());
        let work = self.shared.raft.change_membership(change, retain);
        let Ok(outcome) = timeout(&*self.shared.clock, CHANGE_TIMEOUT, work).await else {
            let text = "the change was not committed in time".to_owned();
            return Answer::No(MemberError::NotNow(text));
        };
        match outcome {
            Ok(_) => Answer::Done,
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
            ))
            | Err(RaftError::Fatal(_)) => self.not_leader(),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                error @ (ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_)),
            ))) => Answer::No(MemberError::NotNow(error.to_string())),
            Err(error) => Answer::No(MemberError::Refused(error.to_string())),
        }
    }
}

/// Returns the change that a request needs, and whether removed voters continue as learners. Returns `None` if the
/// membership already satisfies the request.
fn decide(question: &Question, metrics: &Metrics) -> Result<Option<(Change, bool)>, MemberError> {
    let members = metrics.membership_config.membership();
    let voters: BTreeSet<ReplicaId> = members.voter_ids().collect();
    match question {
        Question::Describe => Ok(None),
        Question::Follow { replica, endpoint } => follow(members, &voters, *replica, endpoint),
        Question::Join { replica } if voters.contains(replica) => Ok(None),
        Question::Join { replica } => {
            caught_up(metrics, *replica)?;
            let older = others_of_node(voters.iter().copied(), *replica);
            let changes = vec![
                ChangeMembers::RemoveVoters(older),
                ChangeMembers::AddVoterIds(BTreeSet::from([*replica])),
            ];
            Ok(Some((ChangeMembers::Batch(changes), false)))
        }
        Question::AddVoter { replica } => {
            if let Some(voter) = voters.iter().find(|voter| voter.node_id == replica.node_id) {
                let text = format!("node {} is already a voter, as {voter}", voter.node_id);
                return Err(MemberError::DuplicateVoter(text));
            }
            caught_up(metrics, *replica)?;
            let added = BTreeSet::from([*replica]);
            Ok(Some((ChangeMembers::AddVoterIds(added), true)))
        }
        Question::RemoveVoter { replica } => {
            if !voters.contains(replica) || voters.len() == 1 {
                let text = format!("cannot remove voter {replica} from the voters {voters:?}");
                return Err(MemberError::VoterNotFound(text));
            }
            let removed = BTreeSet::from([*replica]);
            // A leader steps down only if it is removed entirely. It then rejoins as a learner by itself.
            let stays = *replica != metrics.id;
            Ok(Some((ChangeMembers::RemoveVoters(removed), stays)))
        }
    }
}

fn follow(
    members: &Membership,
    voters: &BTreeSet<ReplicaId>,
    replica: ReplicaId,
    endpoint: &str,
) -> Result<Option<(Change, bool)>, MemberError> {
    if endpoint.len() > MAX_ENDPOINT_BYTES {
        let text = format!("an endpoint of {} bytes is too long", endpoint.len());
        return Err(MemberError::Refused(text));
    }
    let known = members.nodes().find(|(id, _)| **id == replica);
    if known
        .is_some_and(|(id, at)| at.0 == endpoint || (endpoint.is_empty() && voters.contains(id)))
    {
        return Ok(None);
    }
    if members.nodes().count() >= MAX_MEMBERS && known.is_none() {
        let text = format!("the quorum already has the maximum of {MAX_MEMBERS} members");
        return Err(MemberError::Refused(text));
    }
    let older = others_of_node(members.learner_ids(), replica);
    let added = BTreeMap::from([(replica, Endpoint(endpoint.to_owned()))]);
    // Replacing a voter's address is safe: every message names the replica that it is for, so no other node can
    // vote in its place.
    let changes = vec![ChangeMembers::RemoveNodes(older), ChangeMembers::SetNodes(added)];
    Ok(Some((ChangeMembers::Batch(changes), true)))
}

/// Whether the membership is a joint one in which a node's new replica takes the vote of its old one.
fn replaces_voter(members: &Membership) -> bool {
    members.voter_ids().any(|voter| !others_of_node(members.voter_ids(), voter).is_empty())
}

/// The other replicas that have the same node id as `replica`.
fn others_of_node(of: impl Iterator<Item = ReplicaId>, replica: ReplicaId) -> BTreeSet<ReplicaId> {
    of.filter(|other| other.node_id == replica.node_id && *other != replica).collect()
}

/// Fails if the replica is not replicating, or lags by more than `MAX_LAG` entries.
fn caught_up(metrics: &Metrics, replica: ReplicaId) -> Result<(), MemberError> {
    let matched = metrics.replication.as_ref();
    let matched = matched.and_then(|known| known.get(&replica)).copied();
    let held = matched.flatten().map(|id| id.index);
    let end = metrics.last_log_index.unwrap_or(0);
    if held.is_some_and(|held| held + MAX_LAG >= end) {
        return Ok(());
    }
    let held = held.unwrap_or(0);
    let text = format!("{replica} has not caught up: it has entries up to {held} of {end}");
    Err(MemberError::NotNow(text))
}
