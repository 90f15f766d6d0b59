//! The topology of a streams group: which topics each subtopology reads and writes.
//!
//! In a valid topology, one subtopology reads each source topic. A group therefore has no more tasks than its topics
//! have partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_model::{ErrorCode, is_internal, topic_name_problem};
use odeon_schema::group::streams_group_topology_value::TopicInfo;
use odeon_schema::group::{CopartitionGroup, StreamsGroupTopologyValue, Subtopology};

use crate::controller::Refusal;

const MAX_SUBTOPOLOGIES: usize = 1_000;
/// Counts a topic once for each use.
const MAX_TOPICS: usize = 10_000;
const MAX_ID_BYTES: usize = 255;

/// A topology in a canonical order, so that equal topologies compare equal.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Topology {
    value: StreamsGroupTopologyValue,
    /// The subtopology that reads each source and repartition topic.
    readers: BTreeMap<Arc<str>, Arc<str>>,
}

impl Topology {
    /// Validates the topology of a joining member.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY`; `INVALID_REQUEST`, as in Kafka, if a source is a regular expression.
    pub fn new(value: StreamsGroupTopologyValue) -> Result<Self, Refusal> {
        if value.subtopologies.iter().any(|one| !one.source_topic_regex.is_empty()) {
            let message =
                "Streams groups do not support patterns as sources. Use group.protocol=classic.";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        let topology = Self::stored(value);
        match topology.validate() {
            Ok(()) => Ok(topology),
            Err(message) => Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message)),
        }
    }

    /// A topology from the log.
    pub(super) fn stored(mut value: StreamsGroupTopologyValue) -> Self {
        // Kafka Streams numbers its subtopologies, and this sorts numbers by their value.
        value
            .subtopologies
            .sort_by_cached_key(|one| (one.subtopology_id.len(), one.subtopology_id.clone()));
        let mut readers = BTreeMap::new();
        for one in &mut value.subtopologies {
            one.repartition_sink_topics.sort();
            one.state_changelog_topics.sort_by(|a, b| a.name.cmp(&b.name));
            for topic in
                one.state_changelog_topics.iter_mut().chain(&mut one.repartition_source_topics)
            {
                topic.topic_configs.sort_by(|a, b| a.key.cmp(&b.key));
            }
            let id: Arc<str> = one.subtopology_id.as_str().into();
            for topic in inputs(one) {
                readers.insert(Arc::<str>::from(topic), id.clone());
            }
        }
        Self { value, readers }
    }

    /// The topology epoch that the application chose.
    pub fn epoch(&self) -> i32 {
        self.value.epoch
    }

    /// The subtopologies, ordered by id.
    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.value.subtopologies
    }

    /// The source, repartition and changelog topics.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.subtopologies().iter().flat_map(topics).collect()
    }

    pub(super) fn value(&self) -> &StreamsGroupTopologyValue {
        &self.value
    }

    pub(super) fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.readers.get(topic)
    }

    fn validate(&self) -> Result<(), String> {
        let all = self.subtopologies();
        if all.len() > MAX_SUBTOPOLOGIES || all.iter().flat_map(topics).count() > MAX_TOPICS {
            return Err(format!(
                "A topology may have at most {MAX_SUBTOPOLOGIES} subtopologies and {MAX_TOPICS} topics."
            ));
        }
        if self.epoch() < 0 {
            return Err("The topology epoch must not be negative.".to_owned());
        }
        let (mut ids, mut read) = (BTreeSet::new(), BTreeSet::new());
        for one in all {
            if one.subtopology_id.len() > MAX_ID_BYTES || !ids.insert(&one.subtopology_id) {
                return Err(format!(
                    "Subtopology ids must be unique and at most {MAX_ID_BYTES} bytes long."
                ));
            }
            validate_subtopology(one)?;
            if let Some(topic) = inputs(one).find(|topic| !read.insert(*topic)) {
                return Err(format!("The topology reads topic {topic} more than once."));
            }
        }
        self.repartition_counts(&|_| Some(1)).map(drop)
    }

    /// Derives the partition count of each repartition topic, before copartitioning: its own, or else the largest
    /// known input of the first subtopology that writes it. Kafka: `RepartitionTopics`.
    pub(super) fn repartition_counts(
        &self,
        source_count: &dyn Fn(&str) -> Option<i32>,
    ) -> Result<BTreeMap<String, i32>, String> {
        let declared =
            || self.subtopologies().iter().flat_map(|one| &one.repartition_source_topics);
        let fixed = declared().filter(|topic| topic.partitions > 0);
        let mut counts: BTreeMap<String, i32> =
            fixed.map(|topic| (topic.name.clone(), topic.partitions)).collect();
        let mut pending: Vec<&Subtopology> = self.subtopologies().iter().collect();
        loop {
            let before = pending.len();
            pending.retain(|one| {
                let sources = one.source_topics.iter().filter_map(|topic| source_count(topic));
                let repartitioned = one.repartition_source_topics.iter();
                let repartitioned =
                    repartitioned.filter_map(|topic| counts.get(&topic.name).copied());
                let Some(count) = sources.chain(repartitioned).max() else {
                    return true;
                };
                for sink in &one.repartition_sink_topics {
                    counts.entry(sink.clone()).or_insert(count);
                }
                false
            });
            if pending.len() == before {
                break;
            }
        }
        match declared().find(|topic| !counts.contains_key(&topic.name)) {
            Some(topic) => {
                Err(format!("No source topic leads to repartition topic {}.", topic.name))
            }
            None => Ok(counts),
        }
    }
}

fn validate_subtopology(one: &Subtopology) -> Result<(), String> {
    for topic in topics(one) {
        if let Some(problem) = topic_name_problem(topic) {
            return Err(problem);
        }
        if is_internal(topic) || topic == "__cluster_metadata" {
            return Err(format!("A topology must not use the broker's internal topic {topic}."));
        }
    }
    let problem = if inputs(one).next().is_none() {
        "has no source topic"
    } else if one.state_changelog_topics.iter().any(|topic| topic.partitions != 0) {
        "must not set the partition count of a changelog topic"
    } else if one.repartition_source_topics.iter().any(|topic| topic.partitions < 0) {
        "has a repartition topic with a negative partition count"
    } else if one.copartition_groups.iter().any(|group| copartitioned(one, group).is_none()) {
        "has a copartition group with an index that is out of range"
    } else {
        return Ok(());
    };
    Err(format!("Subtopology {} {problem}.", one.subtopology_id))
}

/// The source and repartition topics that a subtopology reads.
pub(super) fn inputs(one: &Subtopology) -> impl Iterator<Item = &str> {
    let repartitioned = one.repartition_source_topics.iter().map(|topic| &topic.name);
    one.source_topics.iter().chain(repartitioned).map(String::as_str)
}

fn topics(one: &Subtopology) -> impl Iterator<Item = &str> {
    let changelogs = one.state_changelog_topics.iter().map(|topic| &topic.name);
    inputs(one).chain(changelogs.chain(&one.repartition_sink_topics).map(String::as_str))
}

/// The source and repartition topics of a copartition group, or `None` if an index is out of range.
pub(super) fn copartitioned<'a>(
    one: &'a Subtopology,
    group: &CopartitionGroup,
) -> Option<(Vec<&'a String>, Vec<&'a TopicInfo>)> {
    fn select<'a, T>(all: &'a [T], indexes: &[i16]) -> Option<Vec<&'a T>> {
        indexes.iter().map(|index| all.get(usize::try_from(*index).ok()?)).collect()
    }
    Some((
        select(&one.source_topics, &group.source_topics)?,
        select(&one.repartition_source_topics, &group.repartition_source_topics)?,
    ))
}
