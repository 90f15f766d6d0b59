//! Evens out preferred leaders by reordering the replicas of partitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use odeon_model::NodeId;

use super::Placement;
use super::load::{Candidate, Goal, Load};

fn load(partitions: &[Placement], nodes: &BTreeSet<NodeId>) -> Load {
    Load::new(partitions, nodes.iter().copied(), |replicas| replicas.get(..1).unwrap_or_default())
}

fn candidates(partition: &Placement) -> Vec<Candidate> {
    let replicas = &partition.replicas;
    let followers = replicas.iter().skip(1).map(|to| Candidate {
        from: replicas[0],
        to: *to,
        rack_gain: 0,
        keeps_leader: false,
    });
    followers.filter(|one| !partition.unfit.contains(&one.to)).collect()
}

fn promote(partition: &mut Placement, node: NodeId) {
    partition.replicas.sort_by_key(|replica| *replica != node);
}

/// Evens out the leaders as far as the replicas allow. Leaders that are even already change only if `has_moved`, in
/// which case each topic is evened out as well.
pub(super) fn balance(partitions: &mut [Placement], nodes: &BTreeSet<NodeId>, has_moved: bool) {
    let mut load = load(partitions, nodes);
    let goals = has_moved.then_some(Goal::Topics).into_iter();
    for goal in goals.chain([Goal::Totals]) {
        load.pursue(goal, partitions, candidates, |one, _, to| promote(one, to));
    }
    balance_through_chains(partitions, load.totals);
}

/// Gives leaderships to one node, first those of nodes that have more than their share.
pub(super) fn give_share(partitions: &mut [Placement], nodes: &BTreeSet<NodeId>, node: NodeId) {
    let to_node = |partition: &Placement| {
        let mut all = candidates(partition);
        all.retain(|one| one.to == node);
        all
    };
    let mut load = load(partitions, nodes);
    for goal in [Goal::Quotas, Goal::Totals] {
        load.pursue(goal, partitions, to_node, |one, _, to| promote(one, to));
    }
}

/// For each pair of nodes, the indexes of the partitions that the first leads and the second follows.
type Handovers = BTreeMap<NodeId, BTreeMap<NodeId, BTreeSet<usize>>>;

/// A node with too many leaderships may share no partition with a node that has too few. Then each node of a chain
/// between them passes one on. When no such chain is left, the balance is the best possible.
fn balance_through_chains(partitions: &mut [Placement], mut totals: BTreeMap<NodeId, i64>) {
    let mut handovers = Handovers::new();
    for (index, partition) in partitions.iter().enumerate() {
        record(&mut handovers, partition, index, !partition.is_fixed);
    }
    while let Some(chain) = totals.keys().find_map(|from| chain(&handovers, &totals, *from)) {
        for (index, to) in chain {
            let partition = &mut partitions[index];
            *totals.entry(partition.replicas[0]).or_default() -= 1;
            *totals.entry(to).or_default() += 1;
            record(&mut handovers, partition, index, false);
            promote(partition, to);
            record(&mut handovers, partition, index, true);
        }
    }
}

fn record(handovers: &mut Handovers, partition: &Placement, index: usize, is_possible: bool) {
    for Candidate { from, to, .. } in candidates(partition) {
        let indexes = handovers.entry(from).or_default().entry(to).or_default();
        match is_possible {
            true => indexes.insert(index),
            false => indexes.remove(&index),
        };
    }
}

/// The shortest chain from `start` to a node with at least two leaderships fewer: partitions and their new leaders.
fn chain(
    handovers: &Handovers,
    totals: &BTreeMap<NodeId, i64>,
    start: NodeId,
) -> Option<Vec<(usize, NodeId)>> {
    let (mut queue, mut seen) = (VecDeque::from([(start, Vec::new())]), BTreeSet::from([start]));
    while let Some((node, chain)) = queue.pop_front() {
        if totals[&start] - totals[&node] >= 2 {
            return Some(chain);
        }
        for (next, indexes) in handovers.get(&node).into_iter().flatten() {
            if let Some(index) = indexes.first()
                && totals.contains_key(next)
                && seen.insert(*next)
            {
                queue.push_back((*next, [&chain[..], &[(*index, *next)]].concat()));
            }
        }
    }
    None
}
