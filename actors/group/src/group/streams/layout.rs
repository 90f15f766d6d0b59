//! Compares a topology with the cluster's topics: how many tasks it has, and which internal topics it needs.
//!
//! A topic with a wrong partition count stops the assignment, because keys would not meet their state or their join
//! partners. Kafka: `InternalTopicManager`, `CopartitionedTopicsEnforcer`.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_metadata::MetadataImage;
use odeon_schema::group::streams_group_topology_value::TopicInfo;

use super::topology::{copartitioned, inputs};
use super::{Status, Topology};
use crate::controller::NewTopic;

/// How many topics a status message names.
const NAMED_TOPICS: usize = 5;

/// The tasks of one subtopology.
#[derive(Debug)]
pub(super) struct TaskRange {
    pub(super) subtopology: Arc<str>,
    pub(super) count: i32,
    pub(super) is_stateful: bool,
}

#[derive(Debug, Default)]
pub(super) struct Layout {
    /// Empty while there is a problem.
    pub(super) tasks: Vec<TaskRange>,
    /// Of the internal topics.
    pub(super) partition_counts: BTreeMap<String, i32>,
    pub(super) missing_topics: Vec<NewTopic>,
    pub(super) problem: Option<(Status, String)>,
}

impl Layout {
    pub(super) fn task_count(&self) -> usize {
        self.tasks.iter().map(|range| range.count.unsigned_abs() as usize).sum()
    }

    pub(super) fn new(topology: &Topology, image: &MetadataImage) -> Self {
        let blocked =
            |status, message| Self { problem: Some((status, message)), ..Self::default() };
        let sources = topology.subtopologies().iter().flat_map(|one| &one.source_topics);
        let missing: Vec<String> =
            sources.filter(|topic| image.topic(topic).is_none()).cloned().collect();
        if !missing.is_empty() {
            let message = format!("Source topics {} are missing.", summary(missing));
            return blocked(Status::MissingSourceTopics, message);
        }
        Self::derive(topology, image)
            .unwrap_or_else(|message| blocked(Status::IncorrectlyPartitionedTopics, message))
    }

    fn derive(topology: &Topology, image: &MetadataImage) -> Result<Self, String> {
        let partition_counts = topology.repartition_counts(&|topic| existing(image, topic))?;
        let mut layout = Self { partition_counts, ..Self::default() };
        for one in topology.subtopologies() {
            for group in &one.copartition_groups {
                let (sources, repartitioned) =
                    copartitioned(one, group).ok_or("A copartition group is invalid.")?;
                layout.copartition(image, &sources, &repartitioned)?;
            }
            let count = inputs(one).filter_map(|topic| layout.count(image, topic)).max();
            let count = count.ok_or("A subtopology has no source topic.")?;
            // An optimized table uses its source topic as its changelog.
            let changelogs = one.state_changelog_topics.iter();
            for topic in changelogs.filter(|topic| topology.reader_of(&topic.name).is_none()) {
                layout.partition_counts.insert(topic.name.clone(), count);
                layout.require(image, topic)?;
            }
            for topic in &one.repartition_source_topics {
                layout.require(image, topic)?;
            }
            layout.tasks.push(TaskRange {
                subtopology: one.subtopology_id.as_str().into(),
                count,
                is_stateful: !one.state_changelog_topics.is_empty(),
            });
        }
        if !layout.missing_topics.is_empty() {
            layout.missing_topics.sort_by(|a, b| a.name.cmp(&b.name));
            layout.missing_topics.dedup_by(|a, b| a.name == b.name);
            let names = layout.missing_topics.iter().map(|topic| topic.name.clone());
            let message = format!("Internal topics are missing: {}", summary(names.collect()));
            layout.problem = Some((Status::MissingInternalTopics, message));
            layout.tasks.clear();
        }
        Ok(layout)
    }

    /// The partition count that a topic has, or else will have.
    fn count(&self, image: &MetadataImage, topic: &str) -> Option<i32> {
        existing(image, topic).or_else(|| self.partition_counts.get(topic).copied())
    }

    /// Gives joined topics one partition count. Only repartition topics without a count of their own can adapt.
    fn copartition(
        &mut self,
        image: &MetadataImage,
        sources: &[&String],
        repartitioned: &[&TopicInfo],
    ) -> Result<(), String> {
        let sources =
            sources.iter().filter_map(|topic| Some((topic.as_str(), existing(image, topic)?)));
        let declared = repartitioned.iter().filter(|topic| topic.partitions > 0);
        let declared = declared.map(|topic| (topic.name.as_str(), topic.partitions));
        let fixed: BTreeMap<&str, i32> = sources.chain(declared).collect();
        if fixed.values().min() != fixed.values().max() {
            let counts = fixed.iter().map(|(topic, count)| format!("{topic}={count}"));
            return Err(format!(
                "Joined topics do not have the same number of partitions: {}.",
                summary(counts.collect())
            ));
        }
        let largest = repartitioned.iter().filter_map(|topic| self.count(image, &topic.name)).max();
        if let Some(count) = fixed.values().next().copied().or(largest) {
            self.partition_counts
                .extend(repartitioned.iter().map(|topic| (topic.name.clone(), count)));
        }
        Ok(())
    }

    /// Checks the partition count of an internal topic, or adds the topic to the missing ones.
    fn require(&mut self, image: &MetadataImage, topic: &TopicInfo) -> Result<(), String> {
        let name = &topic.name;
        let expected =
            *self.partition_counts.get(name).ok_or("An internal topic has no partition count.")?;
        match existing(image, name) {
            Some(found) if found == expected => {}
            Some(found) => {
                return Err(format!(
                    "Internal topic {name} has {found} partitions, but the topology needs {expected}."
                ));
            }
            None => {
                let configs = topic.topic_configs.iter();
                self.missing_topics.push(NewTopic {
                    name: name.clone(),
                    num_partitions: expected,
                    replication_factor: match topic.replication_factor {
                        0 => -1,
                        factor => factor,
                    },
                    configs: configs
                        .map(|config| (config.key.clone(), Some(config.value.clone())))
                        .collect(),
                    ..NewTopic::default()
                });
            }
        }
        Ok(())
    }
}

fn existing(image: &MetadataImage, topic: &str) -> Option<i32> {
    image.topic(topic).map(|topic| topic.partition_count())
}

fn summary(mut topics: Vec<String>) -> String {
    let others = topics.len().saturating_sub(NAMED_TOPICS);
    topics.truncate(NAMED_TOPICS);
    match others {
        0 => topics.join(", "),
        _ => format!("{} and {others} more", topics.join(", ")),
    }
}
