//! Finds the topics whose records reach a sub-topology through repartition topics.

use std::collections::BTreeSet;

use crate::engine::times::MAX_HELD_STORES;
use crate::{Description, PartitionCounts, TopicId, TopicKind, Topology};

/// What feeds a sub-topology's repartition topics.
#[derive(Debug, Default)]
pub(crate) struct Upstream {
    /// The application's input topics.
    pub(crate) inputs: Vec<TopicId>,
    /// The repartition topics on the way, each after those that feed it.
    pub(crate) repartitions: Vec<TopicId>,
    /// Whether the operators' time must wait for watermarks, because the records of several tasks meet.
    pub(crate) holds_time: bool,
}

impl Topology {
    pub(crate) fn upstream(&self, sub_topology: usize, counts: &PartitionCounts) -> Upstream {
        let (plan, mut topics) = (self.description(), Vec::new());
        let (sources, mut visited) = (&plan.sub_topologies[sub_topology].sources, BTreeSet::new());
        for source in sources {
            plan.collect_feeding(*source, &mut visited, &mut topics);
        }
        let is_parallel =
            topics.iter().any(|topic| sources.len() > 1 || counts.of_topic(*topic) > 1);
        let (inputs, repartitions): (Vec<_>, _) =
            topics.iter().partition(|topic| plan.topics[**topic].kind == TopicKind::External);
        let clocks = self.programs[sub_topology].operator_clocks.len();
        let fits =
            sources.len() + plan.sub_topologies[sub_topology].stores.len() <= MAX_HELD_STORES;
        Upstream {
            holds_time: clocks > 0 && fits && (is_parallel || topics.len() > 1),
            inputs,
            repartitions,
        }
    }
}

impl Description {
    fn collect_feeding(
        &self,
        topic: TopicId,
        visited: &mut BTreeSet<TopicId>,
        topics: &mut Vec<TopicId>,
    ) {
        if self.topics[topic].kind != TopicKind::Repartition {
            return;
        }
        for (index, operator) in self.operators.iter().enumerate() {
            let Some(source) = operator.source else {
                continue;
            };
            let reached = reachable(index, &|from| self.operators[from].next.clone());
            if reached.iter().any(|to| self.operators[*to].sink == Some(topic))
                && visited.insert(source)
            {
                self.collect_feeding(source, visited, topics);
                topics.push(source);
            }
        }
    }

    /// The topics that a sub-topology reads, and those that the sub-topologies after it read.
    pub(crate) fn sources_from(&self, sub_topology: usize) -> Vec<TopicId> {
        let subs = &self.sub_topologies;
        let next = |from: usize| {
            let is_fed = |topic: &TopicId| {
                self.topics[*topic].kind == TopicKind::Repartition
                    && subs[from].sinks.contains(topic)
            };
            (0..subs.len()).filter(|to| subs[*to].sources.iter().any(is_fed)).collect()
        };
        reachable(sub_topology, &next)
            .into_iter()
            .flat_map(|sub| subs[sub].sources.clone())
            .collect()
    }
}

fn reachable(start: usize, next: &dyn Fn(usize) -> Vec<usize>) -> BTreeSet<usize> {
    let (mut open, mut reached) = (vec![start], BTreeSet::new());
    while let Some(node) = open.pop() {
        if reached.insert(node) {
            open.extend(next(node));
        }
    }
    reached
}
