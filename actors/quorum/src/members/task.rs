//! The periodic task that keeps a replica a member. On the leader, it also cleans up the membership.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::watch;
use openraft::{ChangeMembers, Instant};

use super::{LEARNER_TIMEOUT, MemberError, Members};
use crate::network::{Answer, Question};
use crate::role::{Metrics, QuorumStatus};
use crate::types::ReplicaId;

/// The interval while there is nothing to do.
const IDLE: Duration = Duration::from_secs(1);
/// The backoff between requests to become a learner or a voter.
const RETRY: Duration = Duration::from_millis(100);

/// Keeps a replica a member. Owned by one task.
pub(crate) struct MembershipTask {
    pub(crate) members: Members,
    /// This node's address.
    pub(crate) endpoint: String,
    /// Whether the replica requests a vote.
    pub(crate) joins: bool,
    /// Whether a leader has confirmed the membership since the start.
    pub(crate) is_known: bool,
    /// Whether the current leader is known to continue the history in this replica's log.
    pub(crate) history_checked: bool,
    /// The term of the last entry when the replica started.
    pub(crate) stored_term: u64,
    /// Fails the replica.
    pub(crate) failed: watch::Sender<Option<String>>,
    /// The addresses that were passed to the mesh.
    pub(crate) addresses: BTreeMap<i32, String>,
    /// When each learner last responded, in monotonic time.
    pub(crate) responded_at: BTreeMap<ReplicaId, Duration>,
}

impl MembershipTask {
    /// Runs until the replica stops.
    pub(crate) async fn run(mut self, mut stopping: watch::Receiver<bool>) {
        let clock = self.members.shared.clock.clone();
        loop {
            let step = async {
                let result = self.step().await;
                lock(&self.members.shared.failures).own =
                    result.as_ref().err().map(ToString::to_string);
                clock.sleep(result.unwrap_or(RETRY)).await;
            };
            tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return,
                () = step => {}
            }
        }
    }

    /// Performs one check and returns the delay until the next, or why the replica could not join.
    async fn step(&mut self) -> Result<Duration, MemberError> {
        let metrics = self.members.metrics();
        self.publish_addresses(&metrics);
        let own = self.members.shared.own;
        let members = metrics.membership_config.membership();
        let follow = Question::Follow { replica: own, endpoint: self.endpoint.clone() };
        let recorded = members.get_node(&own);
        let has_moved =
            !self.endpoint.is_empty() && recorded.is_some_and(|at| at.0 != self.endpoint);
        if self.members.leads() {
            // Otherwise a leader that is removed would request its vote again.
            self.joins = false;
            self.clean_up(&metrics).await;
            if has_moved && let Answer::No(why) = self.members.answer(follow).await {
                tracing::debug!(%why, "failed to record this node's new address; retrying");
            }
            return Ok(IDLE);
        }
        self.responded_at.clear();
        if members.voter_ids().any(|voter| voter == own) {
            self.joins = false;
            if !self.is_known || has_moved || metrics.current_leader.is_none() {
                // A voter that was removed while it was down receives no messages.
                self.is_known = matches!(self.members.ask(follow).await, Answer::Done);
            }
            // The entries that it lacks may give this node's vote to another directory id.
            let is_current = metrics.cluster_committed.is_some()
                && metrics.last_applied >= metrics.cluster_committed;
            return if self.is_known && !is_current { Ok(RETRY) } else { Ok(IDLE) };
        }
        if !self.history_checked && members.voter_ids().next().is_some() {
            let leader = match self.members.ask(Question::Describe).await {
                Answer::Status(leader) => leader,
                Answer::No(why) => return Err(why),
                Answer::Done => return Ok(RETRY),
            };
            if is_other_history(&metrics, self.stored_term, &leader) {
                let text = format!(
                    "the controllers have lost their metadata log and bootstrapped a new cluster with the id of \
                     this node's cluster ({}). Restore their metadata directories. To give up the old cluster, \
                     start this node with empty log directories and import its topics with `odeon topic adopt`",
                    self.members.shared.cluster_id
                );
                self.failed.send_replace(Some(text));
                return Ok(IDLE);
            }
            self.history_checked = true;
        }
        // Another directory id has this node's vote if the disk was lost, replaced or restored.
        let is_earlier = |voter: ReplicaId| voter.node_id == own.node_id;
        let joins = self.joins || members.voter_ids().any(is_earlier);
        if let Answer::No(why) = self.members.ask(follow).await {
            self.history_checked = false;
            return Err(why);
        }
        if !joins {
            return Ok(IDLE);
        }
        match self.members.ask(Question::Join { replica: own }).await {
            Answer::No(why) => Err(why),
            Answer::Done | Answer::Status(_) => Ok(RETRY),
        }
    }

    /// Passes on the members' addresses as they change in the log. Contacts keep theirs: the log may be outdated,
    /// and this node may need another route than a member's own address.
    fn publish_addresses(&mut self, metrics: &Metrics) {
        let shared = &self.members.shared;
        for (replica, endpoint) in metrics.membership_config.membership().nodes() {
            let known = self.addresses.insert(replica.node_id, endpoint.0.clone());
            let is_contact = lock(&shared.contacts).contains(&replica.node_id);
            if known.as_ref() != Some(&endpoint.0) && !is_contact {
                shared.peers.learn(replica.node_id, &endpoint.0);
            }
        }
    }

    /// Completes a membership change of an earlier leader, or removes unresponsive learners.
    async fn clean_up(&mut self, metrics: &Metrics) {
        let members = metrics.membership_config.membership();
        let change = if members.get_joint_config().len() > 1 {
            ChangeMembers::AddVoterIds(Default::default())
        } else {
            let gone = self.gone(metrics);
            if gone.is_empty() {
                return;
            }
            tracing::info!(?gone, "removing unresponsive observers from the metadata quorum");
            ChangeMembers::RemoveNodes(gone.into_iter().collect())
        };
        // A change in progress may be the reason for the joint membership.
        let Ok(_one_at_a_time) = self.members.shared.change.try_lock() else {
            return;
        };
        if let Answer::No(why) = self.members.commit(change, true).await {
            tracing::debug!(%why, "failed to clean up the membership of the metadata quorum");
        }
    }

    fn gone(&mut self, metrics: &Metrics) -> Vec<ReplicaId> {
        let now = self.members.shared.clock.monotonic();
        let members = metrics.membership_config.membership();
        let learners: Vec<ReplicaId> = members.learner_ids().collect();
        self.responded_at.retain(|replica, _| learners.contains(replica));
        let mut gone = Vec::new();
        for learner in learners {
            let acked = metrics.heartbeat.as_ref();
            let acked = acked.and_then(|known| known.get(&learner));
            let age = acked.and_then(|at| at.as_ref()).map(|at| at.elapsed());
            // Until the learner's first response in this term, the timeout counts from the start of the term.
            let last = age.map_or(Duration::ZERO, |age| now.saturating_sub(age));
            let responded_at = self.responded_at.entry(learner).or_insert(now);
            *responded_at = last.max(*responded_at);
            if now.saturating_sub(*responded_at) > LEARNER_TIMEOUT {
                gone.push(learner);
            }
        }
        gone
    }
}

/// Whether the leader's log started again from nothing. If its voters had replaced all those that this replica
/// knows, one by one, then both its term and its log would be ahead of this replica's.
fn is_other_history(own: &Metrics, stored_term: u64, leader: &QuorumStatus) -> bool {
    let is_shared = |known: ReplicaId| {
        let mut voters = leader.voters.iter();
        voters.any(|voter| voter.directory_id == known.directory_id)
    };
    let applied = own.last_applied.map_or(0, |id| id.index);
    // A replica that is catching up is already in the leader's term, so only the terms of its entries count.
    let applied_term = own.last_applied.map_or(0, |id| id.leader_id.term);
    let is_ahead = leader.leader_epoch > stored_term.max(applied_term)
        && u64::try_from(leader.high_watermark).is_ok_and(|end| end > applied);
    !is_ahead && !own.membership_config.voter_ids().any(is_shared)
}
