//! Decides from one round of responses whether to wait, join a cluster or bootstrap one. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::Standing;

/// What to do after a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// Query again, because these voters are missing or another node must bootstrap.
    Wait(Vec<i32>),
    /// Join the existing cluster with this id.
    Join(String),
    /// Bootstrap a cluster, with the id that some nodes were formatted with, if any.
    Bootstrap(Option<String>),
    /// The nodes disagree on their cluster id or their voters.
    Conflict(String),
}

/// Decides on the responses of one round, which include this node's own if it is configured as a voter.
pub(super) fn decide(own: &Standing, responses: &BTreeMap<i32, Standing>) -> Decision {
    let founded = responses.values().filter(|standing| standing.founded);
    match one_cluster(founded.chain([own])) {
        Err(why) => return Decision::Conflict(why),
        Ok(Some(cluster_id)) if responses.values().any(|standing| standing.founded) => {
            return Decision::Join(cluster_id);
        }
        Ok(_) => {}
    }
    let missing: Vec<i32> =
        own.voters.iter().filter(|id| !responses.contains_key(id)).copied().collect();
    if !missing.is_empty() || own.voters.iter().min() != Some(&own.node_id) {
        return Decision::Wait(missing);
    }
    for standing in responses.values() {
        // A replica that has started, but has no entry yet, reports no voters.
        if !standing.voters.is_empty() && sorted(&standing.voters) != sorted(&own.voters) {
            return Decision::Conflict(format!(
                "node {} is configured with the voters {:?}, node {} with {:?}",
                standing.node_id, standing.voters, own.node_id, own.voters
            ));
        }
    }
    match one_cluster(responses.values()) {
        Err(why) => Decision::Conflict(why),
        Ok(cluster_id) => Decision::Bootstrap(cluster_id),
    }
}

fn sorted(voters: &[i32]) -> BTreeSet<i32> {
    voters.iter().copied().collect()
}

/// Returns the nodes' cluster id, if any of them has one. Fails if two differ.
fn one_cluster<'a>(
    standings: impl Iterator<Item = &'a Standing>,
) -> Result<Option<String>, String> {
    let mut first: Option<(i32, &String)> = None;
    for standing in standings {
        let Some(cluster_id) = &standing.cluster_id else {
            continue;
        };
        match first {
            Some((node, found)) if found != cluster_id => {
                let other = standing.node_id;
                return Err(format!(
                    "node {node} belongs to cluster {found}, node {other} to {cluster_id}"
                ));
            }
            _ => first = Some((standing.node_id, cluster_id)),
        }
    }
    Ok(first.map(|(_, cluster_id)| cluster_id.clone()))
}
