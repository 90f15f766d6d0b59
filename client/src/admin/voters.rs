//! Removes a voter from the metadata quorum, but only if the remaining voters can form a majority.

use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::messages::RemoveRaftVoterRequest;
use odeon_protocol::messages::describe_quorum_response::ReplicaState;

use super::Admin;
use crate::ClientError;
use crate::error::check;

/// A voter counts as running if it has fetched from the leader within this time.
const RESPONSIVE_MS: i64 = 2_000;

impl Admin {
    /// Removes a node from the voters of the metadata quorum, and returns the remaining voters. The node may be down,
    /// or be the leader. If it runs, it continues as an observer.
    ///
    /// # Errors
    /// The node is not a voter, it is the only one, a majority of the others is not running, or the cluster rejects
    /// the request or does not respond.
    pub async fn remove_voter(&self, node: NodeId) -> Result<Vec<NodeId>, ClientError> {
        let (state, _) = self.client.patiently(|| self.describe_quorum()).await?;
        let ids: Vec<_> = state.current_voters.iter().map(|one| one.replica_id).collect();
        if !ids.contains(&node) {
            return Err(refusal(node, ErrorCode::VoterNotFound, format!("the voters are {ids:?}")));
        }
        let attempt = || async {
            let voters = self.describe_quorum().await?.0.current_voters;
            // An earlier attempt may have succeeded without a response.
            if let Some(voter) = voters.iter().find(|one| one.replica_id == node) {
                check_majority(&voters, node)?;
                let request = |_| RemoveRaftVoterRequest {
                    cluster_id: None,
                    voter_id: node,
                    voter_directory_id: voter.replica_directory_id,
                    ..Default::default()
                };
                let response = self.call(self.client.any_broker().await?, &request).await?;
                check(
                    || format!("remove voter {node}"),
                    response.error_code,
                    response.error_message.as_ref(),
                )?;
            }
            Ok(voters.iter().map(|one| one.replica_id).filter(|id| *id != node).collect())
        };
        self.client.patiently(attempt).await
    }
}

fn refusal(node: NodeId, code: ErrorCode, reason: String) -> ClientError {
    ClientError::refused(format!("remove voter {node}"), code.code(), Some(reason))
}

/// A missing majority is retriable, because some voters may not have fetched from a new leader yet.
fn check_majority(voters: &[ReplicaState], node: NodeId) -> Result<(), ClientError> {
    // The leader's own entry has the leader's current time.
    let now_ms = voters.iter().map(|one| one.last_fetch_timestamp).fold(0, i64::max);
    let others: Vec<_> = voters.iter().filter(|one| one.replica_id != node).collect();
    let down = others.iter().filter(|one| one.last_fetch_timestamp < now_ms - RESPONSIVE_MS);
    let down: Vec<_> = down.map(|one| one.replica_id).collect();
    if others.is_empty() {
        Err(refusal(node, ErrorCode::InvalidRequest, "it is the only voter".to_owned()))
    } else if down.len() * 2 >= others.len() {
        let reason = format!(
            "the quorum would lose its majority; first start or remove the voters {down:?}"
        );
        Err(refusal(node, ErrorCode::NotEnoughReplicas, reason))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_is_removed_only_if_most_of_the_others_are_running() {
        for (fetch_times, is_allowed) in [
            (&[9_000, 8_900, 8_900][..], true),
            (&[-1, 9_000, 8_900], true),
            (&[9_000, 8_900, 8_900, 1_000], true),
            (&[9_000, 8_900, 1_000], false),
            (&[9_000, 8_900, -1], false),
            (&[9_000], false),
        ] {
            let voters = (1..).zip(fetch_times).map(|(replica_id, time)| ReplicaState {
                replica_id,
                last_fetch_timestamp: *time,
                ..Default::default()
            });
            let result = check_majority(&voters.collect::<Vec<_>>(), 1);
            assert_eq!(result.is_ok(), is_allowed, "{fetch_times:?}");
        }
    }
}
