//! Elects a new leader without waiting for the lease of one whose process is confirmed to have exited.
//!
//! The other voters stand one after the other, in the order of their ids, so that they do not split the votes. Each
//! acts as if the leader had transferred the leadership to it. A voter that rejects such a candidate for its shorter
//! log still enters the candidate's term (`network/server.rs`), so that it can win the next one.

use std::time::Duration;

use openraft::raft::TransferLeaderRequest;

use super::Quorum;
use crate::types::ReplicaId;

/// The time for one voter's election before the next voter stands. It doubles in each round, because votes are synced
/// to disks that may be busy.
const ELECTION_TIME: Duration = Duration::from_millis(150);
/// The number of attempts of each voter. After that, the election timeout applies.
const ROUNDS: u32 = 3;

impl Quorum {
    /// Reports a confirmed process exit. If that node led the quorum, this replica stands for election in its turn,
    /// unless another is elected first. Returns when there is a leader or after the last round. Cancel safe.
    pub async fn node_died(&self, node_id: i32) {
        let own = self.shared.parts.own;
        let metrics = self.shared.members.metrics();
        let leader = metrics.current_leader.map(|leader| leader.node_id);
        // Another voter's candidacy may already have ended the leader's term here.
        let leader = leader.or(self.leader_last_heard().map(|(leader, _)| leader));
        let voters = metrics.membership_config.voter_ids();
        let Some((rank, candidates)) =
            rank(voters, own, node_id).filter(|_| leader == Some(node_id))
        else {
            return;
        };
        let clock = &self.shared.parts.clock;
        for round in 0..ROUNDS {
            let each = ELECTION_TIME * (1 << round);
            clock.sleep(each * rank).await;
            let metrics = self.shared.members.metrics();
            let leader = metrics.current_leader.map(|leader| leader.node_id);
            if leader.is_some_and(|leader| leader != node_id) {
                return;
            }
            if self.shared.parts.guard.may_stand() {
                tracing::info!(
                    dead = node_id,
                    "the leader of the metadata quorum is down; starting an election"
                );
                let request = TransferLeaderRequest::new(metrics.vote, own, None);
                let raft = &self.shared.parts.raft;
                if raft.handle_transfer_leader(request).await.is_err() {
                    return;
                }
            }
            clock.sleep(each * (candidates - rank)).await;
        }
    }
}

/// Returns how many voters stand before this one, and the number of voters without the exited node. Returns `None` if
/// this replica is not a voter.
fn rank(voters: impl Iterator<Item = ReplicaId>, own: ReplicaId, dead: i32) -> Option<(u32, u32)> {
    let mut living: Vec<ReplicaId> = voters.filter(|voter| voter.node_id != dead).collect();
    living.sort_unstable();
    let before = living.iter().position(|voter| *voter == own)?;
    Some((u32::try_from(before).ok()?, u32::try_from(living.len()).ok()?))
}
