//! What one round of the search means. Pure.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::NodeId;
use odeon_quorum::bootstrap::Presence;

use super::Voters;
use crate::node::directories::{State, Stored};

#[cfg(test)]
mod tests;

/// A configured voter or bootstrap server.
#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) address: String,
    /// The node at that address, once it is known. It can turn out to be this node.
    pub(super) node: Option<NodeId>,
    /// Why the last probe failed.
    pub(super) problem: Option<String>,
}

/// What a node knows after a round.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round<'a> {
    pub(super) own: NodeId,
    pub(super) is_controller: bool,
    pub(super) own_endpoint: &'a str,
    pub(super) stored: &'a Stored,
    /// The voters according to the configuration or to DescribeQuorum.
    pub(super) known_voters: &'a [(NodeId, String)],
    pub(super) servers: &'a [Server],
    /// The responses of the servers, and of all other nodes that have connected.
    pub(super) presences: &'a BTreeMap<NodeId, Presence>,
    /// Whether the running nodes of an existing cluster have had the time to connect.
    pub(super) has_listened: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Join {
        cluster_id: String,
        voters: Voters,
    },
    /// No cluster exists, and all these nodes agree to be the voters of a new one.
    Bootstrap(Voters),
    /// Another round is needed. `voters` are those that this node proposes for a new cluster, if any.
    Wait {
        voters: Vec<NodeId>,
        reason: String,
    },
    Refuse(String),
}

pub(super) fn decide(round: &Round<'_>) -> Decision {
    if let Some(decision) = existing_cluster(round) {
        return decision;
    }
    let others = round.servers.iter().filter(|server| server.node != Some(round.own));
    let (mut responded, mut silent) = (Vec::new(), Vec::new());
    for server in others {
        match server.node.and_then(|node| Some((node, round.presences.get(&node)?))) {
            Some((node, presence)) => responded.push((node, server, presence)),
            None => {
                let problem = server.problem.as_deref().unwrap_or("no response");
                silent.push(format!("{} ({problem})", server.address));
            }
        }
    }
    let silent = silent.join(", ");
    if let State::LostMetadata(found) = &round.stored.state {
        if silent.is_empty() && round.has_listened {
            return Decision::Refuse(format!(
                "{found}, and no other node has the cluster's metadata. Mount or restore the metadata directory, \
                 or correct metadata.log.dir. If the log is lost, start with empty directories and import the \
                 topics from the old ones with `odeon topic adopt`"
            ));
        }
        return wait(format!(
            "{found}; waiting for a node of the cluster to fetch it from: {silent}"
        ));
    }
    if !silent.is_empty() {
        return wait(format!(
            "waiting for the bootstrap servers {silent}. This node joins a cluster as soon as one of them has \
             one; a new cluster needs all of them"
        ));
    }
    let mut voters = BTreeMap::from([(round.own, round.own_endpoint.to_owned())]);
    for (node, server, presence) in &responded {
        match presence {
            Presence::NewController { .. } => drop(voters.insert(*node, server.address.clone())),
            Presence::NewBroker => {}
            Presence::LostMetadata | Presence::Member { .. } => {
                return wait(format!(
                    "node {node} has data of an existing cluster; waiting for the voters of that cluster"
                ));
            }
        }
    }
    if !round.is_controller || (voters.len() == 1 && !responded.is_empty()) {
        return wait("waiting for the controllers to bootstrap the cluster".to_owned());
    }
    let ids: Vec<NodeId> = voters.keys().copied().collect();
    let dissenter = responded.iter().find_map(|(node, _, presence)| match presence {
        Presence::NewController { voters } if *voters != ids => Some((node, voters)),
        _ => None,
    });
    let reason = match dissenter {
        None if ids.len() > 1 || round.has_listened => {
            return Decision::Bootstrap(voters.into_iter().collect());
        }
        None => "listening for the nodes of an existing cluster before bootstrapping a new one"
            .to_owned(),
        Some((node, theirs)) => format!(
            "waiting for node {node} to agree on the voters of a new cluster: it proposes {theirs:?}, this node \
             {ids:?}. Give all controllers the same controller.quorum.bootstrap.servers"
        ),
    };
    Decision::Wait { voters: ids, reason }
}

fn wait(reason: String) -> Decision {
    let voters = Vec::new();
    Decision::Wait { voters, reason }
}

/// Joins or refuses if a node with a metadata log has responded.
fn existing_cluster(round: &Round<'_>) -> Option<Decision> {
    let is_own = |(id, _): &(NodeId, String)| *id == round.own;
    let (node, cluster_id, voters) = round.presences.iter().find_map(|(node, presence)| {
        let Presence::Member { cluster_id, voters } = presence else {
            return None;
        };
        // A node that connected by itself may belong to another cluster that once used this address.
        let is_related = round.servers.iter().any(|server| server.node == Some(*node))
            || round.known_voters.iter().any(|(id, _)| id == node)
            || voters.iter().any(is_own);
        let voters = if voters.is_empty() { round.known_voters } else { voters };
        (is_related && !voters.is_empty()).then_some((node, cluster_id, voters))
    })?;
    if let Some(expected) = round.stored.cluster_id.as_ref().filter(|id| *id != cluster_id) {
        return Some(Decision::Refuse(format!(
            "node {node} belongs to cluster {cluster_id}, but this node's directories or odeon.cluster.id name \
             cluster {expected}. Correct the addresses of the controllers, the directories or the cluster id"
        )));
    }
    if voters.iter().all(is_own) {
        let found = match &round.stored.state {
            State::LostMetadata(found) => found,
            _ => "this node has no metadata log",
        };
        return Some(Decision::Refuse(format!(
            "node {node} belongs to cluster {cluster_id}, whose only voter is this node, but {found}. \
             Mount or restore its metadata directory. To give up that cluster, stop its nodes, start \
             them with empty directories and import the topics with `odeon topic adopt`"
        )));
    }
    // Rejoining gives up this node's vote, and only a majority of the others can grant a new one.
    if let State::LostMetadata(found) = &round.stored.state
        && voters.iter().any(is_own)
        && !has_majority(round, voters)
    {
        return Some(wait(format!(
            "{found}; waiting for a majority of the voters to have a metadata log. If the others cannot form one, \
             restore this node's metadata log from a backup"
        )));
    }
    // An address at which a node has been seen is better than the one in another node's log.
    let address = |(id, recorded): &(NodeId, String)| {
        let seen = round.servers.iter().find(|server| server.node == Some(*id));
        (*id, seen.map_or(recorded, |server| &server.address).clone())
    };
    Some(Decision::Join {
        cluster_id: cluster_id.clone(),
        voters: voters.iter().map(address).collect(),
    })
}

/// Whether the other voters can form a majority. A voter that this node has no address for is assumed to work.
fn has_majority(round: &Round<'_>, voters: &[(NodeId, String)]) -> bool {
    let responded = |node| node == round.own || round.presences.contains_key(&node);
    let all_responded = round.servers.iter().all(|server| server.node.is_some_and(responded));
    let ids: BTreeSet<NodeId> = voters.iter().map(|(id, _)| *id).collect();
    let working = ids.iter().filter(|id| match round.presences.get(id) {
        Some(presence) => matches!(presence, Presence::Member { .. }),
        None => **id != round.own && all_responded,
    });
    working.count() * 2 > ids.len()
}
