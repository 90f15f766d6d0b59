//! Turns the planner's results into moves of single replicas, and says what cannot be done. Pure.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{NodeId, TopicPartition, is_user_topic};

use super::cluster::{Cluster, Obstacle};
use crate::balancer_moves::{Key, Move, Reason};
use crate::placement::{self, Placement, Shortage, rack_gain};

/// How many partitions a problem names.
const NAMED: usize = 5;

pub(super) type Moves = Vec<(Key, Move)>;

/// The moves that replace lost replicas, and why some of those have none.
#[derive(Debug, Default)]
pub(super) struct Repair {
    pub(super) moves: Moves,
    pub(super) problems: Vec<String>,
}

impl Cluster<'_> {
    /// Plans the repair of the replicas on `sources` that are due, one of each partition. Those with the fewest
    /// replicas in sync come first, and then the smallest.
    pub(super) fn repair(
        &self,
        sources: &[NodeId],
        is_due: impl Fn(NodeId, Key) -> bool,
    ) -> Repair {
        let (mut plan, mut nodes) = (self.placements.clone(), self.nodes.clone());
        let mut left: BTreeMap<(NodeId, &str), Vec<TopicPartition>> = BTreeMap::new();
        for &node in sources {
            for ((one, old), partition) in
                plan.iter_mut().zip(&self.placements).zip(&self.partitions)
            {
                let is_next = one.replicas.contains(&node)
                    && one.replicas == old.replicas
                    && is_due(node, partition.key);
                one.is_fixed = partition.obstacle.is_some() || !is_next;
                if let Some(cause) = partition.obstacle.and_then(explain).filter(|_| is_next) {
                    left.entry((node, cause)).or_default().push(one.name());
                }
            }
            for (index, shortage) in placement::decommission(&mut plan, node, &mut nodes) {
                let cause = explain_shortage(shortage, &plan[index]);
                left.entry((node, cause)).or_default().push(plan[index].name());
            }
        }
        let mut moves = self.moves_to(&plan, Reason::Repair);
        moves.sort_by_key(|(key, _)| {
            let index = self.indexes[key];
            (self.partitions[index].image.isr.len(), plan[index].bytes)
        });
        let problem = |((node, cause), names): ((NodeId, &str), Vec<TopicPartition>)| {
            let names = list(names);
            format!(
                "The Balancer cannot rebuild the replicas of {names} that are on node {node}. {cause}."
            )
        };
        let problems = left.into_iter().map(problem).collect();
        Repair { moves, problems }
    }

    /// The nodes with a disk that needs a relief, and how many percent of it are used.
    pub(super) fn full_nodes(&self) -> BTreeMap<NodeId, u64> {
        let space = &self.nodes.space;
        let fullest = |node: &NodeId| {
            let full = space.full_disks(*node);
            Some((*node, full.map(|disk| disk.used_percent()).max()?))
        };
        self.nodes.ids.iter().filter_map(fullest).collect()
    }

    pub(super) fn relief(&self) -> Moves {
        let mut plan = self.placements.clone();
        placement::relieve(&mut plan, &mut self.nodes.clone());
        self.moves_to(&plan, Reason::Disk)
    }

    /// The cause and the remedy if [`Self::relief`] moves nothing off a node.
    pub(super) fn explain_no_relief(&self, node: NodeId) -> &'static str {
        let mut plan = self.placements.clone();
        plan.iter_mut().for_each(|one| one.is_fixed = false);
        placement::relieve(&mut plan, &mut self.nodes.clone());
        if self.moves_to(&plan, Reason::Disk).iter().any(|(_, one)| one.from == node) {
            return "Its partitions cannot move while they are reassigned or postponed, report lost records, or lack a \
                    leader or another in-sync replica. Resolve that first";
        }
        "No replica there can move to a node that has enough space, can serve it and keeps its racks. Add a node or \
         disk space, or delete data"
    }

    /// Plans one move for each partition that could be in more racks.
    pub(super) fn spreading(&self, held: &BTreeSet<Key>) -> Moves {
        let mut plan = self.without(held);
        placement::spread_racks(&mut plan, &mut self.nodes.clone());
        self.moves_to(&plan, Reason::Rack)
    }

    /// Plans to restore racks, or else to even out the nodes. Sizes alone start no plan, because they keep changing.
    pub(super) fn evening(&self, held: &BTreeSet<Key>) -> Moves {
        let spreading = self.spreading(held);
        if !spreading.is_empty() {
            return spreading;
        }
        let mut plan = self.without(held);
        let mut nodes = self.nodes.clone();
        if self.is_uneven(|replicas| replicas) && placement::even_counts(&mut plan, &mut nodes) > 0
        {
            placement::even_bytes(&mut plan, &mut nodes);
        }
        self.moves_to(&plan, Reason::Balance)
    }

    /// Returns the partitions that should have another preferred leader.
    pub(super) fn leaders(&self, held: &BTreeSet<Key>) -> Vec<(Key, NodeId)> {
        if !self.is_uneven(|replicas| replicas.get(..1).unwrap_or_default()) {
            return Vec::new();
        }
        let mut plan = self.without(held);
        placement::even_leaders(&mut plan, &self.nodes.ids);
        let pairs = plan.iter().zip(&self.placements).zip(&self.partitions);
        let changed = pairs.filter(|((new, old), _)| new.replicas.first() != old.replicas.first());
        changed.map(|((new, _), one)| (one.key, new.replicas[0])).collect()
    }

    fn without(&self, held: &BTreeSet<Key>) -> Vec<Placement> {
        let mut plan = self.placements.clone();
        for index in held.iter().filter_map(|key| self.indexes.get(key)) {
            plan[*index].is_fixed = true;
        }
        plan
    }

    /// Whether the nodes' counts differ by more than one, and by more than a tenth of their mean.
    pub(super) fn is_uneven(&self, counted: fn(&[NodeId]) -> &[NodeId]) -> bool {
        let mut counts: BTreeMap<NodeId, usize> =
            self.nodes.ids.iter().map(|id| (*id, 0)).collect();
        for node in self.placements.iter().flat_map(|one| counted(&one.replicas)) {
            counts.entry(*node).and_modify(|count| *count += 1);
        }
        let extremes = counts.values().max().zip(counts.values().min());
        let tolerance = || (counts.values().sum::<usize>() / counts.len() / 10).max(1);
        extremes.is_some_and(|(most, fewest)| most - fewest > tolerance())
    }

    /// Splits a plan into moves, in an order that keeps most racks after each.
    fn moves_to(&self, plan: &[Placement], reason: Reason) -> Moves {
        let mut moves = Moves::new();
        for ((new, old), partition) in plan.iter().zip(&self.placements).zip(&self.partitions) {
            let mut now = old.replicas.clone();
            loop {
                let leaving = now.iter().filter(|id| !new.replicas.contains(id));
                let coming = || new.replicas.iter().filter(|id| !now.contains(id));
                let pairs = leaving.flat_map(|&from| coming().map(move |&to| (from, to)));
                let best =
                    pairs.max_by_key(|&(from, to)| rack_gain(&self.nodes.racks, &now, from, to));
                let Some((from, to)) = best else {
                    break;
                };
                now.retain(|id| *id != from);
                now.push(to);
                moves.push((partition.key, Move { reason, from, to }));
            }
        }
        moves
    }
}

pub(super) fn explain_shortage(shortage: Shortage, partition: &Placement) -> &'static str {
    match shortage {
        Shortage::Nodes if partition.unfit.iter().any(|id| !partition.replicas.contains(id)) => {
            "The nodes that could take them are decommissioned or cannot use the remote store. Add a node, undrain \
             one, or repair its access to the store"
        }
        Shortage::Nodes => "No other live node can take them. Add a node, or undrain one",
        Shortage::Space => {
            "The other nodes lack disk space or have reached odeon.limit.replicas. Add a node, or delete data"
        }
    }
}

/// The cause and the remedy of an obstacle to a repair.
pub(super) fn explain(obstacle: Obstacle) -> Option<&'static str> {
    Some(match obstacle {
        Obstacle::OwnMove => return None,
        Obstacle::Reassignment => {
            "They are being reassigned. Wait for that, or run `odeon partition cancel`"
        }
        Obstacle::NoLeader => {
            "They have no leader to copy from. Start a node that has their records"
        }
        Obstacle::LeaderSilent => {
            "Their leaders do not report their sizes. Check those nodes, and upgrade any of an older release"
        }
        Obstacle::Loss => {
            "Their other replicas report lost or corrupt records, which that node may still have. Start it, or run \
             `odeon partition accept-loss`"
        }
    })
}

/// Names the first few partitions, with those of internal topics last.
pub(super) fn list(mut partitions: Vec<TopicPartition>) -> String {
    partitions.sort_by_key(|one| (!is_user_topic(&one.topic), one.clone()));
    let named: Vec<_> = partitions.iter().take(NAMED).map(ToString::to_string).collect();
    match partitions.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
