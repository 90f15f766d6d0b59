//! Decides where replicas and preferred leaders should be. Does no I/O.
//!
//! The planners even out numbers of partitions, not bytes. They prefer the moves that also even out each topic, because
//! the partitions of one topic tend to have a similar load.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::Placement;
use odeon_model::NodeId;

mod leaders;
mod load;
#[cfg(test)]
mod tests;

use load::{Candidate, Goal, Load};

/// The rack of each node.
pub(super) type Racks = BTreeMap<NodeId, Option<String>>;

/// Moves as few replicas as it takes for the nodes' counts to differ by at most one, as far as racks allow: no
/// partition ends up in fewer racks. Then evens out the preferred leaders, which copies no data. Only `nodes`
/// gain or lose anything.
pub(super) fn rebalance(partitions: &mut [Placement], nodes: &BTreeSet<NodeId>, racks: &Racks) {
    let mut load = Load::new(partitions, nodes.iter().copied(), |replicas| replicas);
    let candidates = |replicas: &[NodeId]| {
        let mut candidates = Vec::new();
        for (position, from) in replicas.iter().enumerate() {
            for to in nodes.iter().filter(|to| !replicas.contains(to)) {
                let gain = rack_gain(racks, replicas, *from, *to);
                candidates.extend((gain >= 0).then_some(Candidate {
                    from: *from,
                    to: *to,
                    rack_gain: gain,
                    keeps_leader: position > 0,
                }));
            }
        }
        candidates
    };
    let replace = |replicas: &mut Vec<NodeId>, from, to| {
        for replica in replicas.iter_mut().filter(|replica| **replica == from) {
            *replica = to;
        }
    };
    let mut moves = 0;
    // Without racks the first goal is always reached, and no node both gains and loses replicas.
    for goal in [Goal::Quotas, Goal::Totals] {
        moves += load.pursue(goal, partitions, candidates, replace);
    }
    leaders::balance(partitions, nodes, moves > 0);
}

/// By how much a move changes the number of a partition's racks. A node without a rack shares one with no other.
fn rack_gain(racks: &Racks, replicas: &[NodeId], from: NodeId, to: NodeId) -> i64 {
    let rack = |node: NodeId| racks.get(&node).and_then(Option::as_ref);
    let is_alone = |node| {
        let mut staying = replicas.iter().filter(|replica| **replica != from);
        rack(node).is_none() || staying.all(|other| rack(*other) != rack(node))
    };
    i64::from(is_alone(to)) - i64::from(is_alone(from))
}

/// Makes a node the last choice of the partitions that it leads or is preferred for. `state` returns a partition's
/// leader and in-sync replicas.
pub(super) fn drain<'a>(
    partitions: &mut [Placement],
    node: NodeId,
    state: impl Fn(&Placement) -> (Option<NodeId>, &'a [NodeId]),
) {
    for partition in partitions {
        let (leader, isr) = state(partition);
        if partition.replicas.first() == Some(&node) || leader == Some(node) {
            // The preferred replica must be able to lead.
            let replicas = &mut partition.replicas;
            replicas.sort_by_key(|replica| (*replica == node, !isr.contains(replica)));
        }
    }
}

/// Makes a node the preferred leader of its fair share of partitions again. No other node gains any.
pub(super) fn undrain(partitions: &mut [Placement], node: NodeId) {
    let replicas = partitions.iter().flat_map(|one| &one.replicas);
    let nodes: BTreeSet<NodeId> = replicas.copied().collect();
    leaders::give_share(partitions, &nodes, node);
}

/// Replaces a node in each of its partitions, by the other node that keeps most racks and holds the fewest replicas.
///
/// # Errors
/// A partition is already on all other nodes.
pub(super) fn decommission(
    partitions: &mut [Placement],
    node: NodeId,
    racks: &Racks,
    live: &BTreeSet<NodeId>,
) -> Result<(), String> {
    let mut held: BTreeMap<NodeId, usize> = live.iter().map(|id| (*id, 0)).collect();
    held.remove(&node);
    for replica in partitions.iter().flat_map(|one| &one.replicas) {
        held.entry(*replica).and_modify(|count| *count += 1);
    }
    for partition in partitions {
        let replicas = &mut partition.replicas;
        let Some(position) = replicas.iter().position(|replica| *replica == node) else {
            continue;
        };
        let free = held.iter_mut().filter(|(id, _)| !replicas.contains(id));
        let best =
            free.min_by_key(|(id, count)| (-rack_gain(racks, replicas, node, **id), **count));
        let Some((next, count)) = best else {
            return Err(format!(
                "{}-{} has {} replicas, and no other live node can take the replica on node {node}",
                partition.topic,
                partition.partition,
                replicas.len()
            ));
        };
        *count += 1;
        replicas[position] = *next;
    }
    Ok(())
}
