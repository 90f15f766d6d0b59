//! Decides where replicas and preferred leaders should be, for the Balancer and the command line. Does no I/O.
//!
//! The planners even out the numbers of replicas first, and then their bytes. They prefer the moves that also even out
//! each topic, because the partitions of one topic tend to have a similar load. A plan copies only what [`Space`]
//! has room for.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_model::{NodeId, PartitionId, TopicPartition};

mod leaders;
mod load;
mod sizes;
mod space;
#[cfg(test)]
mod tests;

use load::{Candidate, Goal, Load};
use sizes::Totals;
pub(crate) use sizes::{even_bytes, relieve};
pub(crate) use space::Level;
pub use space::{Disk, Space};

/// With this limit, a decommission fills disks up to 95 %, where the health check calls them almost full.
pub const DECOMMISSION_MAX_PERCENT: i64 = 90;
/// A rebalance relieves a disk that is fuller than this.
pub const REBALANCE_MAX_PERCENT: i64 = 80;

/// The rack of each node.
pub type Racks = BTreeMap<NodeId, Option<String>>;

/// A partition in a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The replicas, with the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The size of one replica, which [`Space::measure`] sets.
    pub bytes: u64,
    /// Whether the partition only counts as load, and must stay as it is.
    pub is_fixed: bool,
    /// The replicas that are out of sync. They may leave a full disk even if the partition is fixed.
    pub lagging: Vec<NodeId>,
    /// The nodes that cannot serve the partition, and gain neither a replica nor its leadership.
    pub unfit: Vec<NodeId>,
}

impl Placement {
    /// A partition that may move and has no size.
    pub fn new(topic: impl Into<Arc<str>>, partition: PartitionId, replicas: Vec<NodeId>) -> Self {
        Self {
            topic: topic.into(),
            partition,
            replicas,
            bytes: 0,
            is_fixed: false,
            lagging: Vec::new(),
            unfit: Vec::new(),
        }
    }

    /// The partition's name.
    pub fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.partition)
    }

    fn replace(&mut self, from: NodeId, to: NodeId) {
        for replica in self.replicas.iter_mut().filter(|replica| **replica == from) {
            *replica = to;
        }
    }
}

/// The nodes that a plan is made for.
#[derive(Debug, Clone)]
pub struct Nodes {
    /// The nodes that may gain and lose replicas.
    pub ids: BTreeSet<NodeId>,
    /// The racks of these and all other nodes.
    pub racks: Racks,
    /// Their free space, which a plan uses up.
    pub space: Space,
    /// The nodes that fail to copy or have slow disks. They get only a replica that must move and has no other place.
    pub failing: BTreeSet<NodeId>,
    /// How many recent copies to each node were given up. Replacing a node and relieving a disk prefer the fewest.
    pub failed_copies: BTreeMap<NodeId, usize>,
}

impl Nodes {
    /// Whether a replica can move to a node without the loss of a rack, and without filling the node above `level`.
    pub(crate) fn allow(
        &self,
        partition: &Placement,
        from: NodeId,
        to: NodeId,
        level: Level,
    ) -> bool {
        let replicas = &partition.replicas;
        (!partition.is_fixed || level == Level::Relief && partition.lagging.contains(&from))
            && replicas.contains(&from)
            && self.can_serve(partition, to)
            && !self.failing.contains(&to)
            && rack_gain(&self.racks, replicas, from, to) >= 0
            && self.space.fits(to, partition.bytes, level)
    }

    /// Whether a node could serve another replica of a partition, apart from its space.
    pub(crate) fn can_serve(&self, partition: &Placement, node: NodeId) -> bool {
        self.ids.contains(&node)
            && !partition.replicas.contains(&node)
            && !partition.unfit.contains(&node)
    }

    /// Orders nodes by how likely a copy to them is to fail.
    pub(crate) fn risk(&self, node: NodeId) -> (bool, usize) {
        (self.failing.contains(&node), self.failed_copies.get(&node).copied().unwrap_or(0))
    }

    fn assign(&mut self, partition: &mut Placement, from: NodeId, to: NodeId) {
        partition.replace(from, to);
        self.space.take(to, partition.bytes);
    }
}

/// Relieves full disks, spreads partitions over the racks, and evens out the nodes' replicas, bytes and preferred
/// leaders.
pub fn rebalance(partitions: &mut [Placement], nodes: &mut Nodes) {
    let mut moves = relieve(partitions, nodes);
    loop {
        while spread_racks(partitions, nodes) > 0 {
            moves += 1;
        }
        moves += even_counts(partitions, nodes);
        // Evening out may give a partition its first rack, and only then can one move gain a second.
        if spread_racks(partitions, nodes) == 0 {
            break;
        }
    }
    moves += even_bytes(partitions, nodes);
    leaders::balance(partitions, &nodes.ids, moves > 0);
}

/// Moves as few replicas as it takes for the nodes' counts to differ by at most one, as far as racks and space allow.
/// Returns the number of moves.
pub(crate) fn even_counts(partitions: &mut [Placement], nodes: &mut Nodes) -> usize {
    let mut load = Load::new(partitions, nodes.ids.iter().copied(), |replicas| replicas);
    let nodes = RefCell::new(nodes);
    let candidates = |partition: &Placement| {
        let (nodes, mut candidates) = (nodes.borrow(), Vec::new());
        for (position, &from) in partition.replicas.iter().enumerate() {
            let targets = nodes.ids.iter().copied();
            let targets = targets.filter(|to| nodes.allow(partition, from, *to, Level::Spare));
            candidates.extend(targets.map(|to| Candidate {
                from,
                to,
                rack_gain: rack_gain(&nodes.racks, &partition.replicas, from, to),
                keeps_leader: position > 0,
            }));
        }
        candidates
    };
    let assign =
        |partition: &mut Placement, from, to| nodes.borrow_mut().assign(partition, from, to);
    // Without racks the first goal is always reached, and no node both gains and loses replicas.
    let goals = [Goal::Quotas, Goal::Totals].into_iter();
    goals.map(|goal| load.pursue(goal, partitions, candidates, assign)).sum()
}

/// Evens out the preferred leaders, which copies no data.
pub(crate) fn even_leaders(partitions: &mut [Placement], nodes: &BTreeSet<NodeId>) {
    leaders::balance(partitions, nodes, false);
}

/// Moves one replica of each partition that could be in more racks. Returns the number of moves.
pub(crate) fn spread_racks(partitions: &mut [Placement], nodes: &mut Nodes) -> usize {
    let (mut totals, mut moves) = (Totals::new(partitions), 0);
    for partition in partitions {
        let sources = partition.replicas.iter().filter(|from| nodes.ids.contains(from));
        let pairs = sources.flat_map(|&from| nodes.ids.iter().map(move |&to| (from, to)));
        let gaining = pairs.filter(|&(from, to)| {
            rack_gain(&nodes.racks, &partition.replicas, from, to) > 0
                && nodes.allow(partition, from, to, Level::Spare)
        });
        let rank = |node| totals.rank(node, partition.bytes);
        if let Some((from, to)) = gaining.min_by_key(|&(from, to)| (rank(to), Reverse(rank(from))))
        {
            nodes.assign(partition, from, to);
            totals.shift(from, to, partition.bytes);
            moves += 1;
        }
    }
    moves
}

/// The number of racks that replicas are known to be in. A node without a rack may be in any other node's.
pub fn rack_count(racks: &Racks, replicas: impl IntoIterator<Item = NodeId>) -> usize {
    let known = replicas.into_iter().filter_map(|node| racks.get(&node)?.as_ref());
    BTreeSet::from_iter(known).len().max(1)
}

/// By how much a move changes the number of a partition's racks.
pub(crate) fn rack_gain(racks: &Racks, replicas: &[NodeId], from: NodeId, to: NodeId) -> i64 {
    let rack = |node: NodeId| racks.get(&node).and_then(Option::as_ref);
    let staying = || replicas.iter().filter(|id| **id != from).filter_map(|id| rack(*id));
    let adds_rack = |node| {
        rack(node)
            .is_some_and(|own| staying().next().is_some() && staying().all(|other| other != own))
    };
    i64::from(adds_rack(to)) - i64::from(adds_rack(from))
}

/// Makes the drained nodes the last choice of the partitions that one of them leads or is preferred for. `state`
/// returns a partition's leader and in-sync replicas.
pub fn drain<'a>(
    partitions: &mut [Placement],
    drained: &[NodeId],
    state: impl Fn(&Placement) -> (Option<NodeId>, &'a [NodeId]),
) {
    for partition in partitions {
        let (leader, isr) = state(partition);
        if drained.iter().any(|id| partition.replicas.first() == Some(id) || leader == Some(*id)) {
            // The preferred replica must be able to lead.
            let unfit = &partition.unfit;
            partition
                .replicas
                .sort_by_key(|id| (unfit.contains(id), drained.contains(id), !isr.contains(id)));
        }
    }
}

/// Makes a node the preferred leader of its fair share of partitions again. No other node gains any.
pub fn undrain(partitions: &mut [Placement], node: NodeId) {
    let replicas = partitions.iter().flat_map(|one| &one.replicas);
    let nodes: BTreeSet<NodeId> = replicas.copied().collect();
    leaders::give_share(partitions, &nodes, node);
}

/// Why no node can take a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// The partition is already on all nodes that can serve it.
    Nodes,
    /// The other nodes lack disk space, or are at their limit of replicas.
    Space,
}

/// Replaces a node in each of its partitions. Of the nodes that are most likely to finish the copy, it chooses the one
/// that keeps most racks and has the least load. Returns the indexes of the partitions that no node can take.
pub fn decommission(
    partitions: &mut [Placement],
    node: NodeId,
    nodes: &mut Nodes,
) -> Vec<(usize, Shortage)> {
    let mut totals = Totals::new(partitions);
    let mut held: Vec<_> = partitions.iter_mut().enumerate().collect();
    held.retain(|(_, one)| !one.is_fixed && one.replicas.contains(&node));
    // The largest come first, so that the small ones fill the gaps.
    held.sort_by_key(|(_, one)| Reverse(one.bytes));
    let mut left = Vec::new();
    for (index, partition) in held {
        match best_target(partition, Some(node), nodes, &totals) {
            Ok(next) => {
                nodes.assign(partition, node, next);
                totals.shift(node, next, partition.bytes);
            }
            Err(shortage) => left.push((index, shortage)),
        }
    }
    left
}

/// Chooses the node for a replica that must be added, possibly in place of the one on `leaving`.
fn best_target(
    partition: &Placement,
    leaving: Option<NodeId>,
    nodes: &Nodes,
    totals: &Totals,
) -> Result<NodeId, Shortage> {
    let bytes = partition.bytes;
    let free = || nodes.ids.iter().copied().filter(|id| nodes.can_serve(partition, *id));
    let fitting = free().filter(|id| nodes.space.fits(*id, bytes, Level::Emergency));
    let best = fitting.min_by_key(|id| {
        let staying = partition.replicas.iter().copied().filter(|one| Some(*one) != leaving);
        let racks = rack_count(&nodes.racks, staying.chain([*id]));
        let is_tight = !nodes.space.fits(*id, bytes, Level::Relief);
        (nodes.risk(*id), Reverse(racks), is_tight, totals.rank(*id, bytes))
    });
    best.ok_or_else(|| free().next().map_or(Shortage::Nodes, |_| Shortage::Space))
}

/// Gives each partition that is not fixed `factor` replicas, in as many racks as possible. Replicas that are out of
/// sync are removed first. Returns the indexes of the partitions that stay below the factor.
pub(crate) fn resize(
    partitions: &mut [Placement],
    factor: usize,
    nodes: &mut Nodes,
) -> Vec<(usize, Shortage)> {
    let mut totals = Totals::new(partitions);
    let mut left = Vec::new();
    for (index, one) in partitions.iter_mut().enumerate().filter(|(_, one)| !one.is_fixed) {
        while one.replicas.len() > factor {
            let worst = one.replicas.iter().copied().max_by_key(|id| {
                let others = one.replicas.iter().copied().filter(|other| other != id);
                let is_unwanted = one.unfit.contains(id) || !nodes.ids.contains(id);
                let racks = rack_count(&nodes.racks, others);
                (
                    one.lagging.contains(id),
                    is_unwanted,
                    racks,
                    *id != one.replicas[0],
                    totals.rank(*id, one.bytes),
                )
            });
            let worst = worst.expect("the partition has replicas");
            one.replicas.retain(|id| *id != worst);
            totals.remove(worst, one.bytes);
        }
        while one.replicas.len() < factor {
            match best_target(one, None, nodes, &totals) {
                Ok(next) => {
                    one.replicas.push(next);
                    nodes.space.take(next, one.bytes);
                    totals.add(next, one.bytes);
                }
                Err(shortage) => {
                    left.push((index, shortage));
                    break;
                }
            }
        }
    }
    left
}
