//! How many replicas or leaders each node has, and the search for moves that even them out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_model::NodeId;

use super::Placement;

type Counts = BTreeMap<NodeId, i64>;

/// A possible move of one partition's replica or leadership.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// How many racks the partition gains.
    pub(super) rack_gain: i64,
    pub(super) keeps_leader: bool,
}

/// Which moves are worth making.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// From a node above its share of a perfect balance to a node below it.
    Quotas,
    /// From a node to one that has at least two fewer.
    Totals,
    /// From a node to one that has at least two fewer of the same topic.
    Topics,
}

/// The counts of the nodes that take part.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) totals: Counts,
    quotas: Counts,
    topics: BTreeMap<Arc<str>, Counts>,
}

impl Load {
    /// Counts the replicas that `counted` selects from each partition's list.
    pub(super) fn new(
        partitions: &[Placement],
        nodes: impl Iterator<Item = NodeId>,
        counted: fn(&[NodeId]) -> &[NodeId],
    ) -> Self {
        let mut totals: Counts = nodes.map(|node| (node, 0)).collect();
        let mut topics: BTreeMap<Arc<str>, Counts> = BTreeMap::new();
        for partition in partitions {
            let of_topic = topics.entry(partition.topic.clone()).or_default();
            for node in counted(&partition.replicas) {
                totals.entry(*node).and_modify(|count| *count += 1);
                *of_topic.entry(*node).or_default() += 1;
            }
        }
        // The remainder stays with the nodes that have the most, which saves moves.
        let mut fullest: Vec<NodeId> = totals.keys().copied().collect();
        fullest.sort_by_key(|node| Reverse(totals[node]));
        let (sum, count) = (totals.values().sum::<i64>(), fullest.len().max(1) as i64);
        let quota = |(rank, node)| (node, sum / count + i64::from(rank < sum % count));
        Self { quotas: (0..).zip(fullest).map(quota).collect(), totals, topics }
    }

    /// Makes moves until none serves the goal, first those that even out a topic. Returns their number.
    pub(super) fn pursue(
        &mut self,
        goal: Goal,
        partitions: &mut [Placement],
        candidates: impl Fn(&Placement) -> Vec<Candidate>,
        apply: impl Fn(&mut Placement, NodeId, NodeId),
    ) -> usize {
        let topic_gaps: &[i64] = match goal {
            Goal::Topics => &[2],
            Goal::Quotas | Goal::Totals => &[2, 1, i64::MIN],
        };
        let mut moves = 0;
        for min_topic_gap in topic_gaps {
            while goal == Goal::Topics || !self.is_even() {
                let before = moves;
                for partition in partitions.iter_mut().filter(|one| !one.is_fixed) {
                    let all = candidates(partition);
                    if let Some(best) = self.take_best(goal, *min_topic_gap, &partition.topic, all)
                    {
                        apply(partition, best.from, best.to);
                        moves += 1;
                    }
                }
                if moves == before {
                    break;
                }
            }
        }
        moves
    }

    fn is_even(&self) -> bool {
        let (most, fewest) = (self.totals.values().max(), self.totals.values().min());
        most.zip(fewest).is_none_or(|(most, fewest)| most - fewest <= 1)
    }

    /// Chooses one of a partition's candidates, and counts it as made.
    fn take_best(
        &mut self,
        goal: Goal,
        min_topic_gap: i64,
        topic: &str,
        candidates: Vec<Candidate>,
    ) -> Option<Candidate> {
        let of_topic = self.topics.get_mut(topic)?;
        let rate = |one: Candidate| {
            let (from, to) = (self.totals.get(&one.from)?, self.totals.get(&one.to)?);
            let in_topic = |node| of_topic.get(&node).copied().unwrap_or(0);
            let topic_gap = in_topic(one.from) - in_topic(one.to);
            let serves_goal = match goal {
                Goal::Quotas => *from > self.quotas[&one.from] && *to < self.quotas[&one.to],
                Goal::Totals => from - to >= 2,
                Goal::Topics => true,
            };
            let rating = (one.rack_gain, topic_gap, from - to, one.keeps_leader);
            (serves_goal && topic_gap >= min_topic_gap).then_some((rating, one))
        };
        let rated = candidates.into_iter().filter_map(rate);
        let (_, best) = rated.max_by_key(|(rating, _)| *rating)?;
        for counts in [of_topic, &mut self.totals] {
            *counts.entry(best.from).or_default() -= 1;
            *counts.entry(best.to).or_default() += 1;
        }
        Some(best)
    }
}
