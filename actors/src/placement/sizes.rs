//! The plans that depend on the sizes of partitions: relieving full disks, and evening out bytes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use odeon_model::NodeId;

use super::{Disk, Level, Nodes, Placement, rack_gain};

/// A smaller partition is placed by count, and a smaller difference between nodes is not worth a copy.
const SIGNIFICANT_BYTES: u64 = 1 << 20;

/// The bytes and the number of each node's replicas.
pub(super) struct Totals(BTreeMap<NodeId, (u64, u64)>);

impl Totals {
    pub(super) fn new(partitions: &[Placement]) -> Self {
        let mut totals = Self(BTreeMap::new());
        for partition in partitions {
            for node in &partition.replicas {
                totals.add(*node, partition.bytes);
            }
        }
        totals
    }

    pub(super) fn add(&mut self, node: NodeId, bytes: u64) {
        let (sum, count) = self.0.entry(node).or_default();
        *sum = sum.saturating_add(bytes);
        *count += 1;
    }

    pub(super) fn shift(&mut self, from: NodeId, to: NodeId, bytes: u64) {
        self.remove(from, bytes);
        self.add(to, bytes);
    }

    pub(super) fn remove(&mut self, node: NodeId, bytes: u64) {
        let (sum, count) = self.0.entry(node).or_default();
        *sum = sum.saturating_sub(bytes);
        *count -= 1;
    }

    fn bytes(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |(bytes, _)| *bytes)
    }

    /// Orders nodes by their load, with the best place for a replica of this size first.
    pub(super) fn rank(&self, node: NodeId, bytes: u64) -> (u64, u64) {
        let (sum, count) = self.0.get(&node).copied().unwrap_or_default();
        (if bytes < SIGNIFICANT_BYTES { 0 } else { sum }, count)
    }
}

/// Moves replicas off each full disk until it has spare room, and closes its node to evening out. Returns the
/// number of moves.
pub(crate) fn relieve(partitions: &mut [Placement], nodes: &mut Nodes) -> usize {
    let mut moves = 0;
    for node in nodes.ids.clone() {
        for disk in nodes.space.full_disks(node).cloned().collect::<Vec<_>>() {
            nodes.space.close(node);
            moves += relieve_disk(partitions, nodes, node, &disk);
        }
    }
    moves
}

fn relieve_disk(
    partitions: &mut [Placement],
    nodes: &mut Nodes,
    node: NodeId,
    disk: &Disk,
) -> usize {
    let mut totals = Totals::new(partitions);
    let mut excess = nodes.space.excess(disk, Level::Spare);
    let mut held = Vec::new();
    for partition in partitions {
        match disk.size_of(&partition.name()) {
            None | Some(0) => {}
            Some(bytes) if partition.replicas.contains(&node) => held.push((bytes, partition)),
            // It is already leaving.
            Some(bytes) => excess -= i128::from(bytes),
        }
    }
    held.sort_by_key(|(bytes, _)| Reverse(*bytes));
    let mut moves = 0;
    for (bytes, partition) in held {
        let targets = nodes.ids.iter().copied();
        let targets =
            targets.filter(|to| excess > 0 && nodes.allow(partition, node, *to, Level::Relief));
        let best = targets.min_by_key(|to| {
            let gain = rack_gain(&nodes.racks, &partition.replicas, node, *to);
            (nodes.risk(*to), -gain, totals.rank(*to, partition.bytes))
        });
        if let Some(to) = best {
            nodes.assign(partition, node, to);
            totals.shift(node, to, partition.bytes);
            excess -= i128::from(bytes);
            moves += 1;
        }
    }
    moves
}

/// Swaps large replicas for small ones, which keeps the counts, until the nodes' bytes differ by at most a tenth of
/// their mean or no swap is worth its copies. Returns the number of moves.
pub(crate) fn even_bytes(partitions: &mut [Placement], nodes: &mut Nodes) -> usize {
    let mut totals = Totals::new(partitions);
    let mut ids = Vec::from_iter(nodes.ids.iter().copied());
    let mean = ids.iter().map(|id| totals.bytes(*id) / ids.len() as u64).sum::<u64>();
    let tolerance = SIGNIFICANT_BYTES.max(mean / 10);
    let mut moves = 0;
    loop {
        let before = moves;
        ids.sort_by_key(|id| Reverse(totals.bytes(*id)));
        for &heavy in &ids {
            for &light in ids.iter().rev() {
                let pair = Pair { heavy, light, tolerance };
                moves += pair.swap(partitions, nodes, &mut totals);
            }
        }
        if moves == before {
            return moves;
        }
    }
}

struct Pair {
    heavy: NodeId,
    light: NodeId,
    tolerance: u64,
}

impl Pair {
    /// The difference in bytes, if it is too large.
    fn gap(&self, totals: &Totals) -> Option<u64> {
        let gap = totals.bytes(self.heavy).checked_sub(totals.bytes(self.light))?;
        (gap > self.tolerance).then_some(gap)
    }

    /// Each swap lowers the sum of the squares of the nodes' bytes, so swapping ends.
    fn swap(&self, partitions: &mut [Placement], nodes: &mut Nodes, totals: &mut Totals) -> usize {
        if self.gap(totals).is_none() {
            return 0;
        }
        let (heavy, light) = (self.heavy, self.light);
        let by_size = |from, to| {
            let mut indexes = Vec::from_iter(0..partitions.len());
            indexes.retain(|index| nodes.allow(&partitions[*index], from, to, Level::Spare));
            indexes.sort_by_key(|index| Reverse(partitions[*index].bytes));
            indexes
        };
        let (large, mut small) = (by_size(heavy, light), by_size(light, heavy));
        let mut moves = 0;
        for out in large {
            let Some((gap, &back)) = self.gap(totals).zip(small.last()) else {
                break;
            };
            let (out_bytes, back_bytes) = (partitions[out].bytes, partitions[back].bytes);
            let shifted = out_bytes.saturating_sub(back_bytes);
            if shifted > back_bytes
                && shifted <= gap / 4 * 3
                && nodes.allow(&partitions[out], heavy, light, Level::Spare)
                && nodes.allow(&partitions[back], light, heavy, Level::Spare)
            {
                nodes.assign(&mut partitions[out], heavy, light);
                nodes.assign(&mut partitions[back], light, heavy);
                totals.shift(heavy, light, out_bytes);
                totals.shift(light, heavy, back_bytes);
                small.pop();
                moves += 2;
            }
        }
        moves
    }
}
