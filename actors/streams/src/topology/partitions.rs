//! The number of partitions of each topic, and of tasks of each sub-topology.

use std::sync::Arc;

use super::{Description, TaskId, TopicId, TopicKind, Topology};
use crate::Error;

/// The number of partitions of each topic of a topology. Made by [`Topology::partition_counts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionCounts {
    topics: Arc<[u32]>,
    tasks: Arc<[u32]>,
}

impl PartitionCounts {
    /// The partitions of a topic. A changelog has one for each task.
    pub fn of_topic(&self, topic: TopicId) -> u32 {
        self.topics[topic]
    }

    /// The tasks of a sub-topology: as many as its largest source has partitions.
    pub fn of_sub_topology(&self, sub_topology: usize) -> u32 {
        self.tasks[sub_topology]
    }

    /// All tasks, in order.
    pub fn tasks(&self) -> impl Iterator<Item = TaskId> + '_ {
        let counts = self.tasks.iter().enumerate();
        counts.flat_map(|(sub_topology, count)| {
            (0..count.cast_signed()).map(move |partition| TaskId { sub_topology, partition })
        })
    }
}

impl Topology {
    /// Works out the partitions of the internal topics from those of the topics that exist.
    ///
    /// A repartition topic keeps the number that it has. A new one takes that of the topics it is joined
    /// with, else the one that the plan states, else that of the largest source that feeds it. `existing`
    /// is not called for changelogs.
    ///
    /// # Errors
    /// If an external topic is missing, or the inputs of a join differ in their number of partitions.
    pub fn partition_counts(
        &self,
        existing: &dyn Fn(&str) -> Option<u32>,
    ) -> Result<PartitionCounts, Error> {
        let plan = self.description();
        let mut counts = Vec::with_capacity(plan.topics.len());
        for topic in &plan.topics {
            let found = || existing(&topic.name).filter(|count| *count > 0);
            counts.push(match topic.kind {
                TopicKind::Changelog => None,
                TopicKind::Repartition => found(),
                TopicKind::External => Some(found().ok_or_else(|| {
                    Error::Topology(format!("topic {} does not exist", topic.name))
                })?),
            });
        }
        for group in &plan.copartition_groups {
            let stated = || group.iter().find_map(|id| plan.topics[*id].partitions);
            let count = group.iter().find_map(|id| counts[*id]).or_else(stated);
            group.iter().for_each(|id| counts[*id] = counts[*id].or(count));
        }
        for (count, topic) in counts.iter_mut().zip(&plan.topics) {
            *count = count.or(topic.partitions);
        }
        while resolve_next(plan, &mut counts) {}
        check_groups(plan, &counts)?;
        let largest = |sources: &[TopicId]| sources.iter().filter_map(|id| counts[*id]).max();
        let tasks: Arc<[u32]> =
            (plan.sub_topologies.iter()).map(|sub| largest(&sub.sources).unwrap_or(1)).collect();
        for store in &plan.stores {
            if let Some(sub_topology) = store.sub_topology {
                counts[store.topic] = Some(tasks[sub_topology]);
            }
        }
        let topics = counts.iter().map(|count| count.unwrap_or(1)).collect();
        Ok(PartitionCounts { topics, tasks })
    }
}

/// Resolves one repartition topic and its group, and returns whether there was one. It prefers a topic
/// whose feeding sources are all resolved; in a cycle there may be none.
fn resolve_next(plan: &Description, counts: &mut [Option<u32>]) -> bool {
    let open =
        |id: &TopicId| plan.topics[*id].kind == TopicKind::Repartition && counts[*id].is_none();
    let candidates = (0..counts.len()).filter(open).filter_map(|id| {
        let group = plan.copartition_groups.iter().find(|group| group.contains(&id));
        let group = group.cloned().unwrap_or_else(|| vec![id]);
        let feeding: Vec<Option<u32>> = (plan.sub_topologies.iter())
            .filter(|sub| sub.sinks.iter().any(|sink| group.contains(sink)))
            .flat_map(|sub| sub.sources.iter().map(|source| counts[*source]))
            .collect();
        let largest = *feeding.iter().flatten().max()?;
        Some((feeding.contains(&None), group, largest))
    });
    let Some((_, group, count)) = candidates.min_by_key(|candidate| candidate.0) else {
        return false;
    };
    group.iter().for_each(|id| counts[*id] = Some(count));
    true
}

fn check_groups(plan: &Description, counts: &[Option<u32>]) -> Result<(), Error> {
    for group in &plan.copartition_groups {
        if group.iter().any(|id| counts[*id] != counts[group[0]]) {
            let each: Vec<String> = (group.iter())
                .map(|id| format!("{} has {}", plan.topics[*id].name, counts[*id].unwrap_or(0)))
                .collect();
            return Err(Error::Topology(format!(
                "topics that are joined or aggregated together need the same number of partitions, but {}; \
                 call `repartition` on one side",
                each.join(" and ")
            )));
        }
    }
    Ok(())
}
