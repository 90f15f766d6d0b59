//! The quorum's leader and the progress of its replicas, as this node knows them.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::clock::SharedClock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{locks, watch};
use odeon_model::Uuid;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, ServerState};
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::types::{ReplicaId, Types, uuid_bytes};

pub(crate) type Metrics = openraft::RaftMetrics<Types>;
pub(crate) type MetricsReceiver = openraft::type_config::alias::WatchReceiverOf<Types, Metrics>;

/// The quorum's leadership, as this node knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuorumRole {
    /// The leader's node id, if there is a leader.
    pub leader: Option<i32>,
    /// The term, which Kafka calls the leader epoch. It never goes back.
    pub term: u64,
    /// This node leads and has applied its own term's first entry, and with it everything that
    /// any leader committed before: its state is the latest.
    pub ready: bool,
}

/// A replica's progress, as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaProgress {
    /// The replica's node id.
    pub node_id: i32,
    /// The id of its metadata log directory.
    #[serde(with = "uuid_bytes")]
    pub directory_id: Uuid,
    /// Its address as `host:port`; empty if it has reported none.
    #[serde(default)]
    pub endpoint: String,
    /// The index after the last entry that is known to be on its disk; -1 if unknown.
    pub log_end_offset: i64,
    /// When it last responded to the leader, in milliseconds since the Unix epoch; -1 if unknown.
    pub last_fetch_timestamp_ms: i64,
    /// When it last had all the leader's entries, in milliseconds since the Unix epoch; -1 if unknown.
    pub last_caught_up_timestamp_ms: i64,
}

/// What `DescribeQuorum` shows. Offsets are Raft indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumStatus {
    /// The leader's node id, or -1.
    pub leader_id: i32,
    /// The term.
    pub leader_epoch: u64,
    /// The index after the last committed entry.
    pub high_watermark: i64,
    /// The voters, this node's own progress included. Only a leader knows that of others.
    pub voters: Vec<ReplicaProgress>,
    /// Replicas that follow without a vote.
    pub observers: Vec<ReplicaProgress>,
    /// The last entry covered by a snapshot on this node.
    pub snapshot_index: Option<u64>,
    /// Why the recent attempts of nodes to join have failed, by node id. Only a leader knows those of other nodes.
    #[serde(default)]
    pub join_failures: BTreeMap<i32, String>,
}

pub(crate) fn is_leader_in(metrics: &Metrics, own: ReplicaId) -> bool {
    metrics.state == ServerState::Leader && metrics.current_leader == Some(own)
}

pub(crate) fn role(metrics: &Metrics, own: ReplicaId) -> QuorumRole {
    let term = metrics.current_term;
    let applied_term = metrics.last_applied.map(|id| id.leader_id.term);
    QuorumRole {
        leader: metrics.current_leader.map(|leader| leader.node_id),
        term,
        ready: is_leader_in(metrics, own)
            && (applied_term == Some(term) || is_planted(Bug::EagerLeader)),
    }
}

/// When each replica last had all the leader's entries.
pub(crate) type CaughtUp = BTreeMap<ReplicaId, i64>;

/// Keeps role and failure up to date from the engine's metrics; ends with the engine.
pub(crate) struct Observer {
    pub(crate) raft: Raft,
    pub(crate) metrics: MetricsReceiver,
    pub(crate) own: ReplicaId,
    pub(crate) clock: SharedClock,
    pub(crate) role: watch::Sender<QuorumRole>,
    pub(crate) caught_up: watch::Sender<CaughtUp>,
    pub(crate) failed: watch::Sender<Option<String>>,
    /// A leader without a response from a majority for this long is no longer reported as the leader.
    pub(crate) majority_timeout: Duration,
    /// Whether a stop was requested, so that the end of the engine is not a failure.
    pub(crate) stopping: watch::Receiver<bool>,
}

impl Observer {
    pub(crate) async fn run(mut self) {
        loop {
            let failure = self.observe();
            if failure.is_some() {
                return self.fail(failure);
            }
            let changed = tokio::select! {
                biased;
                changed = self.metrics.changed() => changed.is_ok(),
                () = self.clock.sleep(self.majority_timeout) => true,
            };
            if !changed {
                return self.fail(Some("the Raft engine stopped".into()));
            }
        }
    }

    fn observe(&mut self) -> Option<String> {
        let metrics = self.metrics.borrow_watched();
        if let Err(fatal) = &metrics.running_state {
            return Some(fatal.to_string());
        }
        // A sole member needs no timers: it has no follower to send heartbeats to, and no other can be elected.
        let members = metrics.membership_config.nodes().count();
        let is_alone = is_leader_in(&metrics, self.own) && members == 1;
        self.raft.runtime_config().tick(!is_alone);
        let mut now = role(&metrics, self.own);
        if is_leader_in(&metrics, self.own) && self.has_lost_majority(&metrics) {
            now.leader = None;
            now.ready = false;
        }
        self.role.send_if_modified(|known| {
            let changed = *known != now;
            *known = now;
            changed
        });
        if let Some(replication) = &metrics.replication {
            let now_ms = self.clock.now_ms();
            self.caught_up.send_modify(|known| {
                for (replica, matched) in replication {
                    if matched.map(|id| id.index) >= metrics.last_log_index {
                        known.insert(*replica, now_ms);
                    }
                }
            });
        }
        None
    }

    /// A partitioned leader does not learn of its successor, so it relies on a timeout.
    fn has_lost_majority(&self, metrics: &Metrics) -> bool {
        let alone = metrics.membership_config.voter_ids().eq([self.own]);
        let answered = metrics.last_quorum_acked.as_ref();
        !alone
            && !is_planted(Bug::UncheckedLease)
            && answered.is_some_and(|at| at.elapsed() > self.majority_timeout)
    }

    fn fail(&self, failure: Option<String>) {
        self.role.send_modify(|role| {
            role.leader = None;
            role.ready = false;
        });
        if !*self.stopping.borrow() {
            tracing::error!(failure, "the metadata quorum failed on this node");
            self.failed.send_replace(failure);
        }
    }
}

fn offset_after(index: Option<u64>) -> i64 {
    index.map_or(0, |index| i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1))
}

pub(crate) fn status(
    metrics: &Metrics,
    own: ReplicaId,
    caught_up: &CaughtUp,
    now_ms: i64,
) -> QuorumStatus {
    let leading = is_leader_in(metrics, own);
    let membership = metrics.membership_config.membership();
    let progress = |replica: ReplicaId| {
        let matched = metrics.replication.as_ref().and_then(|known| known.get(&replica));
        let heard = metrics.heartbeat.as_ref().and_then(|known| known.get(&replica));
        let age_ms = heard.and_then(|at| at.as_ref()).map(|at| at.elapsed().as_millis());
        let own_line = replica == own;
        ReplicaProgress {
            node_id: replica.node_id,
            directory_id: replica.directory_id,
            endpoint: membership
                .get_node(&replica)
                .map_or_else(String::new, |endpoint| endpoint.0.clone()),
            log_end_offset: match matched {
                _ if own_line => offset_after(metrics.last_log_index),
                Some(id) if leading => offset_after(id.map(|id| id.index)),
                _ => -1,
            },
            last_fetch_timestamp_ms: match age_ms {
                _ if own_line && leading => now_ms,
                Some(age_ms) if leading => now_ms - i64::try_from(age_ms).unwrap_or(0),
                _ => -1,
            },
            last_caught_up_timestamp_ms: match caught_up.get(&replica) {
                _ if own_line && leading => now_ms,
                Some(at_ms) if leading => *at_ms,
                _ => -1,
            },
        }
    };
    QuorumStatus {
        leader_id: metrics.current_leader.map_or(-1, |leader| leader.node_id),
        leader_epoch: metrics.current_term,
        high_watermark: offset_after(metrics.local_committed.map(|id| id.index)),
        voters: membership.voter_ids().map(progress).collect(),
        observers: membership.learner_ids().map(progress).collect(),
        snapshot_index: metrics.snapshot.map(|id| id.index),
        join_failures: BTreeMap::new(),
    }
}

/// The leader that last contacted this replica, and the monotonic time of that contact.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact(Mutex<Option<(i32, Duration)>>);

impl LeaderContact {
    pub(crate) fn note(&self, leader: i32, now: Duration) {
        *locks::lock(&self.0) = Some((leader, now));
    }

    pub(crate) fn last(&self) -> Option<(i32, Duration)> {
        *locks::lock(&self.0)
    }
}
