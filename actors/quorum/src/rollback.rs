//! Keeps a replica that starts from an older copy of its files from breaking promises that it has forgotten.
//!
//! A replica cannot detect such a rollback locally, so every start with a log is treated as one. Each forgotten vote
//! or acknowledgement is known to the voter that received it. The replica therefore queries the other voters
//! ([`survey`]), and these invariants hold:
//!
//! - Until the survey has a result, the replica does not vote. A voter accepts no entries either, because it may have
//!   helped to replace the leader that sends them.
//! - It then durably enters the highest reported term, and casts no new vote in that term.
//! - It supports a candidate, itself included, only if the candidate's log is as recent as every reported log.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join, join_all};
use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{SharedClock, watch};
use openraft::errors::{Fatal, RaftError};
use openraft::raft::VoteRequest;

use crate::Raft;
use crate::config::Timers;
use crate::network::{Network, is_loading};
use crate::role::LeaderContact;
use crate::store::LogStore;
use crate::types::{LogId, ReplicaId, Types, Vote, log_id};

mod survey;

pub(crate) use survey::Report;
use survey::Survey;

/// How many election timeouts a replica waits for a voter that does not respond.
pub(crate) const ABSENCE_TIMEOUTS: u32 = 5;
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permission {
    Nothing,
    Follow,
    /// Follow, and support candidates whose last entry is at least this one.
    Vote(Option<LogId>),
}

/// What a replica may do since its start.
pub(crate) struct RollbackGuard {
    raft: Raft,
    store: LogStore,
    permission: Mutex<Permission>,
}

impl RollbackGuard {
    /// Must be called before the engine runs. A replica without a log is new and has promised nothing.
    pub(crate) fn new(raft: Raft, store: LogStore) -> Self {
        let is_exempt = store.is_empty() || is_planted(Bug::RolledBackVoter);
        raft.runtime_config().elect(is_exempt);
        let permission = Mutex::new(match is_exempt {
            true => Permission::Vote(None),
            false => Permission::Nothing,
        });
        Self { raft, store, permission }
    }

    pub(crate) fn may_follow(&self) -> bool {
        *lock(&self.permission) != Permission::Nothing
    }

    /// Returns whether the replica may vote for a candidate whose log ends with `last`.
    pub(crate) fn may_support(&self, last: Option<LogId>) -> bool {
        matches!(*lock(&self.permission), Permission::Vote(required) if last >= required)
    }

    pub(crate) fn may_stand(&self) -> bool {
        self.may_support(self.store.last())
    }
}

/// The task that queries the voters and lifts the guard's restrictions.
pub(crate) struct Surveyor {
    pub(crate) guard: Arc<RollbackGuard>,
    pub(crate) network: Network,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) clock: SharedClock,
    pub(crate) timers: Timers,
}

impl Surveyor {
    /// Runs until the replica has caught up or stops. The `Observer` reports a failure of the engine.
    pub(crate) async fn run(self, mut stopping: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => {}
            _ = self.catch_up() => {}
        }
    }

    async fn catch_up(&self) -> Result<(), Fatal<Types>> {
        let (guard, own) = (&self.guard, self.network.own);
        if guard.may_stand() {
            return Ok(());
        }
        let stored = guard.raft.with_raft_state(|state| {
            let voters: Vec<_> = state.membership_state.effective().voter_ids().collect();
            (state.vote_ref().leader_id.term, voters)
        });
        let (term, voters) = stored.await?;
        if !voters.contains(&own) {
            *lock(&guard.permission) = Permission::Follow;
        }
        let election = self.timers.election_min;
        let mut survey = Survey::new(own, term, &voters, election * ABSENCE_TIMEOUTS);
        let mut previous = self.clock.monotonic();
        let absent = loop {
            let query =
                |node| async move { Some((node, self.network.report_of(node, election).await?)) };
            let loads = |node| async move {
                is_loading(&*self.network.peers, node, election).await.then_some(node)
            };
            let nodes = survey.nodes().into_iter();
            let (reports, loading) =
                join(join_all(nodes.clone().map(query)), join_all(nodes.map(loads))).await;
            survey.loading = loading.into_iter().flatten().collect();
            let now = self.clock.monotonic();
            // Time during which this process was stalled does not count against the others.
            let elapsed = now.saturating_sub(previous).min(self.timers.election_max);
            previous = now;
            // A leader without a majority pauses for up to two leases between its messages.
            let pause = self.timers.election_max * 2 + self.timers.heartbeat;
            let has_leader = self.leader_contact.last().is_some_and(|(_, at)| now <= at + pause);
            let reports = reports.into_iter().flatten().collect();
            if let Some(result) = survey.record(reports, has_leader, elapsed) {
                enter_term(&guard.raft, result.term).await?;
                *lock(&guard.permission) = Permission::Vote(result.last);
                if guard.may_stand() {
                    break result.absent;
                }
            }
            self.clock.sleep(ROUND_INTERVAL).await;
        };
        let (last, reported) = (guard.store.last(), survey.newest());
        if reported > last && voters.contains(&own) {
            tracing::error!(
                ?absent,
                last = last.map(|id| id.index),
                reported = reported.map(|id| id.index),
                "a voter with newer metadata entries stopped responding before this node had copied them; this node \
                 votes without them, so they may be lost"
            );
        } else if !absent.is_empty() && voters.contains(&own) {
            tracing::warn!(
                ?absent,
                "this node votes in the metadata quorum without having compared its log with all voters; if it was \
                 restored from an older copy, metadata changes that only the absent voters have are lost"
            );
        }
        *lock(&guard.permission) = Permission::Vote(None);
        guard.raft.runtime_config().elect(true);
        Ok(())
    }
}

/// Durably raises the replica's term to `term` without supporting a candidate. It still accepts that term's leader.
pub(crate) async fn enter_term(raft: &Raft, term: u64) -> Result<(), Fatal<Types>> {
    // The engine stores no term without a vote, so the vote goes to a node that cannot exist. The engine rejects the
    // request if it is already in this term or a later one.
    let nonexistent = ReplicaId { node_id: -1, ..ReplicaId::default() };
    let mut request = VoteRequest::new(Vote::new(term, nonexistent), Some(log_id(term, 0)));
    request.leadership_transfer = true;
    match raft.vote(request).await {
        Err(RaftError::Fatal(fatal)) => Err(fatal),
        _ => Ok(()),
    }
}
