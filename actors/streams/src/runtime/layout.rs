//! The topics of an application as the cluster has them: found, checked against the topology, and created.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use odeon_client::{
    Client, ClientError, CommittedOffset, ErrorCode, Isolation, Lineages, NewTopic, OffsetSpec,
    Topic, TopicPartition,
};

use super::group::{Shape, SubShape};
use super::instance::Context;
use super::registry::{self, Entry, Registry};
use super::state::Log;
use super::topic_configs::TopicConfig;
use super::{Config, StartFrom, actor_partitions, topic_configs};
use crate::engine::times;
use crate::topology::GlobalRows;
use crate::{Description, Error, PartitionCounts, TaskId, TopicId, TopicKind, Topology};

pub(super) type Topics = BTreeMap<Arc<str>, Arc<Topic>>;

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) counts: PartitionCounts,
    pub(super) shape: Shape,
    pub(super) found_at_ms: i64,
    /// All topics of the topology.
    topics: Topics,
    /// The ids that they had before they were mirrored. Entries and offsets store the first of these.
    pub(super) lineages: Lineages,
    configs: BTreeMap<Arc<str>, TopicConfig>,
    /// See [`history`].
    history: String,
    /// With `StartFrom::Latest`, where the input partitions ended when the instance started.
    pub(super) latest: BTreeMap<TopicPartition, i64>,
}

impl Layout {
    /// Checks that the topology fits what the application has stored, and creates the internal topics that are new.
    pub(super) async fn establish(context: &Context) -> Result<Self, Error> {
        let (client, description) = (&context.client, context.topology.description());
        let mut recorded =
            Registry::read(client, &description.application).await?.unwrap_or_default();
        let mut topics = describe(context).await?;
        for topic in &description.topics {
            // It should exist, so a broker that does not know it may only be behind.
            let is_expected =
                topic.kind == TopicKind::External || recorded.entries.contains_key(&*topic.name);
            if is_expected && !topics.contains_key(&topic.name) {
                topics.extend(
                    find(client, &topic.name).await?.map(|found| (Arc::clone(&topic.name), found)),
                );
            }
        }
        let lineages = lineages(client, &topics).await?;
        Box::pin(actor_partitions::align(context, &mut recorded, &mut topics, &lineages)).await?;
        let counts = context
            .topology
            .partition_counts(&|name| topics.get(name).map(|topic| partitions(topic)))?;
        let shape = shape(&context.topology, &counts);
        shape.check().map_err(Error::Topology)?;
        let removed = &context.config.removed;
        registry::check(&recorded, description, &counts, &topics, &lineages, removed)?;

        let missing = description
            .topics
            .iter()
            .enumerate()
            .filter(|(_, topic)| !topics.contains_key(&topic.name));
        let missing = missing.map(|(id, topic)| NewTopic {
            partitions: Some(counts.of_topic(id).cast_signed()),
            configs: topic
                .configs
                .iter()
                .cloned()
                .chain(topic_configs::size_limit(context))
                .collect(),
            ..NewTopic::named(&*topic.name)
        });
        let missing: Vec<NewTopic> = missing.collect();
        for created in create(client, &context.config, missing).await? {
            topics.insert(Arc::clone(&created.name), created);
        }
        // Another instance may have created them with other numbers.
        registry::check(&recorded, description, &counts, &topics, &lineages, removed)?;
        let internal = description
            .topics
            .iter()
            .enumerate()
            .filter(|(_, topic)| topic.kind != TopicKind::External);
        let entries = internal.map(|(id, topic)| {
            (topic.name.to_string(), Entry::new(description, id, &topics[&topic.name], &lineages))
        });
        let entries: BTreeMap<String, Entry> = entries.collect();
        recorded.update(context, entries).await?;

        Ok(Self {
            counts,
            shape,
            found_at_ms: context.seams.clock.now_ms(),
            topics,
            lineages,
            configs: topic_configs::reconcile(context).await?,
            latest: BTreeMap::new(),
            history: history(client),
        })
    }

    /// Fixes the offsets of `StartFrom::Latest`. A partition that has appeared since the `previous` layout gets none,
    /// because all its records were written after the instance started.
    pub(super) async fn find_latest(
        &mut self,
        context: &Context,
        previous: Option<&Self>,
    ) -> Result<(), Error> {
        if let Some(previous) = previous {
            self.latest.clone_from(&previous.latest);
            self.latest.retain(|at, _| self.topics[&at.topic].id == previous.topics[&at.topic].id);
        } else if context.config.start_from == StartFrom::Latest {
            let plan = context.topology.description();
            let sources = plan.sub_topologies.iter().flat_map(|sub| sub.sources.clone());
            let inputs =
                Vec::from_iter(sources.filter(|id| plan.topics[*id].kind == TopicKind::External));
            let partitions = self.partitions(plan, &inputs).into_iter();
            let wanted = partitions.map(|partition| (partition, OffsetSpec::Latest)).collect();
            let admin = context.client.admin();
            for (partition, found) in admin.list_offsets(&wanted, Isolation::ReadCommitted).await? {
                let found = found.ok_or_else(|| ClientError::NoLeader(partition.clone()))?;
                self.latest.insert(partition, found.offset);
            }
        }
        Ok(())
    }

    /// All partitions of some topics.
    pub(super) fn partitions(&self, plan: &Description, topics: &[TopicId]) -> Vec<TopicPartition> {
        let all = topics.iter().flat_map(|topic| {
            let name = &plan.topics[*topic].name;
            (0..self.counts.of_topic(*topic).cast_signed())
                .map(|index| TopicPartition::new(Arc::clone(name), index))
        });
        all.collect()
    }

    /// A topic of the topology, as it was when the layout was found.
    pub(super) fn topic(&self, name: &str) -> &Topic {
        &self.topics[name]
    }

    /// Whether an offset belongs to this layout's topic, not to another of that name. One without a topic id does.
    pub(super) fn is_current(&self, partition: &TopicPartition, commit: &CommittedOffset) -> bool {
        let ids = times::topic_id(&commit.metadata).zip(self.topics.get(&partition.topic));
        ids.is_none_or(|(id, topic)| topic.id.is_zero() || self.lineages.matches(topic.id, id))
    }

    /// Whether a topic has got more partitions, or was deleted, or the cluster was recovered.
    pub(super) async fn is_outdated(&self, context: &Context) -> Result<bool, Error> {
        let current = describe(context).await?;
        for (name, known) in &self.topics {
            let found = match current.get(name) {
                Some(found) => Some(Arc::clone(found)),
                None => find(&context.client, name).await?,
            };
            if found
                .is_none_or(|found| found.id != known.id || partitions(&found) > partitions(known))
            {
                return Ok(true);
            }
        }
        Ok(history(&context.client) != self.history)
    }

    /// The changelog partitions of a task, or with `None` all partitions of the global tables.
    pub(super) fn logs(&self, topology: &Topology, task: Option<TaskId>) -> Vec<Log> {
        let description = topology.description();
        let stores = description.stores.iter().enumerate();
        let stores =
            stores.filter(|(_, store)| store.sub_topology == task.map(|task| task.sub_topology));
        // A file that was written without the error handler may hold bad rows, so it must not match.
        let is_checked = task.is_none() && GlobalRows::new(topology).is_some();
        let suffix = if is_checked { "/checked" } else { "" };
        let logs = stores.flat_map(|(id, store)| {
            let topic = &self.topics[&description.topics[store.topic].name];
            let all = 0..partitions(topic).cast_signed();
            task.map_or(all, |task| task.partition..task.partition + 1).map(move |partition| Log {
                store: id,
                store_name: store.name.clone(),
                partition: TopicPartition::new(Arc::clone(&topic.name), partition),
                topic_id: format!("{}{suffix}{}", topic.id, self.history),
                retention_ms: store.retention_ms,
            })
        });
        logs.collect()
    }

    /// A hash that a topic shares with its copies, but not with a recreated topic.
    pub(super) fn log_name(&self, topic: &str) -> u32 {
        times::clock_name(&format!("{topic}/{}", self.lineages.origin(self.topic(topic).id)))
    }

    /// A hash that differs in each copy of a topic, and after each recovery.
    pub(super) fn history_of(&self, topic: &str) -> u32 {
        times::clock_name(&format!("{}{}", self.topic(topic).id, self.history))
    }

    /// The settings of a store's topic.
    pub(super) fn config(&self, topic: &str) -> TopicConfig {
        self.configs[topic]
    }
}

async fn lineages(client: &Client, topics: &Topics) -> Result<Lineages, ClientError> {
    let topics = Vec::from_iter(topics.values().map(|topic| &**topic));
    client.admin().lineages(&topics).await
}

/// Distinguishes the logs of a cluster that `odeon cluster recover` has made. They keep their topic ids, but can have
/// other records at the same offsets, so earlier state files must not match. It is empty for other clusters.
fn history(client: &Client) -> String {
    let id = client.cluster().id.clone();
    id.filter(|id| id.starts_with("recovered")).map_or_else(String::new, |id| format!("/{id}"))
}

pub(super) fn partitions(topic: &Topic) -> u32 {
    topic.partitions.len() as u32
}

fn shape(topology: &Topology, counts: &PartitionCounts) -> Shape {
    let description = topology.description();
    let subs = description.sub_topologies.iter().map(|sub| SubShape {
        sources: sub
            .sources
            .iter()
            .map(|id| (description.topics[*id].name.to_string(), counts.of_topic(*id)))
            .collect(),
        stores: sub.stores.iter().map(|id| description.stores[*id].name.clone()).collect(),
    });
    Shape(subs.collect())
}

pub(super) fn unless_unknown<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        result => result.map(Some),
    }
}

/// Waits a few seconds for a topic before it concludes that there is none.
async fn find(client: &Client, name: &str) -> Result<Option<Arc<Topic>>, ClientError> {
    unless_unknown(client.topic(name, false).await)
}

/// Returns those of the named topics that exist.
pub(crate) async fn existing(client: &Client, names: &[&str]) -> Result<Topics, ClientError> {
    let mut topics = Topics::new();
    for (_, result) in client.admin().describe_topics(names).await? {
        topics.extend(unless_unknown(result)?.map(|topic| (Arc::clone(&topic.name), topic)));
    }
    Ok(topics)
}

async fn describe(context: &Context) -> Result<Topics, ClientError> {
    let names: Vec<&str> =
        context.topology.description().topics.iter().map(|topic| &*topic.name).collect();
    existing(&context.client, &names).await
}

/// Creates topics, unless another instance was faster, and waits until the client knows them.
pub(crate) async fn create(
    client: &Client,
    config: &Config,
    mut topics: Vec<NewTopic>,
) -> Result<Vec<Arc<Topic>>, ClientError> {
    let mut created = Vec::new();
    if topics.is_empty() {
        return Ok(created);
    }
    topics.iter_mut().for_each(|topic| topic.replication_factor = config.replication_factor);
    for (name, result) in client.admin().create_topics(&topics, false).await? {
        match result {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error),
            _ => created.push(client.topic(&name, false).await?),
        }
    }
    Ok(created)
}

/// The log start offset and the high watermark of each partition.
pub(super) async fn log_ranges(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<Vec<Range<i64>>, ClientError> {
    if partitions.is_empty() {
        return Ok(Vec::new());
    }
    let admin = client.admin();
    let all = |spec| {
        partitions.iter().map(|partition| (partition.clone(), spec)).collect::<BTreeMap<_, _>>()
    };
    let starts = admin.list_offsets(&all(OffsetSpec::Earliest), Isolation::ReadUncommitted).await?;
    let ends = admin.list_offsets(&all(OffsetSpec::Latest), Isolation::ReadUncommitted).await?;
    let range = |partition: &TopicPartition| {
        let found = starts
            .get(partition)
            .and_then(Option::as_ref)
            .zip(ends.get(partition).and_then(Option::as_ref));
        found
            .map(|(start, end)| start.offset..end.offset)
            .ok_or_else(|| ClientError::NoLeader(partition.clone()))
    };
    partitions.iter().map(range).collect()
}
