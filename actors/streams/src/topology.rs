//! A built topology, its description as plain data, and the partition counts and upstream topics that follow from it.

mod global;
mod render;

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use crate::Error;
use crate::durable::call::Service;
use crate::engine::program::Program;
use crate::engine::times::MAX_HELD_STORES;

pub(crate) use global::GlobalRows;

/// The index of a topic in [`Description::topics`].
pub type TopicId = usize;
/// The index of a store in [`Description::stores`].
pub type StoreId = usize;

/// The operators of an application, checked and ready to run. Clones share one graph.
///
/// `Display` prints it as text, and [`Topology::to_mermaid`] as a diagram.
#[derive(Clone)]
pub struct Topology {
    pub(crate) description: Arc<Description>,
    /// One for each sub-topology.
    pub(crate) programs: Arc<[Arc<Program>]>,
    /// What durable actors can call.
    pub(crate) services: Arc<[Arc<Service>]>,
}

impl Topology {
    /// The application's id, which is its consumer group and the prefix of its internal topics.
    pub fn application(&self) -> &str {
        &self.description.application
    }

    /// Its topics, stores and sub-topologies.
    pub fn description(&self) -> &Description {
        &self.description
    }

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

impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.description.fmt(f)
    }
}

/// A task: one partition of each source of a sub-topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId {
    /// The index in [`Description::sub_topologies`].
    pub sub_topology: usize,
    /// The partition.
    pub partition: i32,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.sub_topology, self.partition)
    }
}

/// What a topology reads, writes and stores.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Description {
    /// The application's id.
    pub application: String,
    /// Every topic that it uses, each once.
    pub topics: Vec<TopicInfo>,
    /// Every store, including those of global tables.
    pub stores: Vec<StoreInfo>,
    /// The sub-topologies, in the order in which the plan defined their first operators.
    pub sub_topologies: Vec<SubTopology>,
    /// Groups of source topics that must have the same number of partitions.
    pub copartition_groups: Vec<Vec<TopicId>>,
    /// The topic for records that fail, if there is one.
    pub dead_letters: Option<TopicId>,
    /// The operators, for drawing the topology.
    pub operators: Vec<OperatorInfo>,
    /// The command topic of durable actors, and among how many partitions their state is divided.
    pub(crate) actor_commands: Option<(TopicId, u32)>,
}

impl Description {
    /// Finds a topic by its full name.
    pub fn topic(&self, name: &str) -> Option<TopicId> {
        self.topics.iter().position(|topic| &*topic.name == name)
    }

    /// Finds a store by its name.
    pub fn store(&self, name: &str) -> Option<StoreId> {
        self.stores.iter().position(|store| store.name == name)
    }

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

/// A topic that a topology uses.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopicInfo {
    /// The full name.
    pub name: Arc<str>,
    /// Who owns it, and what for.
    pub kind: TopicKind,
    /// The number of partitions that the plan states for a repartition topic.
    pub partitions: Option<u32>,
    /// The settings with which an internal topic is created.
    pub configs: Vec<(String, String)>,
    /// The `KeyPartitioner` of an input topic that declares one.
    pub(crate) partitioner: Option<Arc<dyn Any + Send + Sync>>,
}

// The released type has these traits, and the partitioner is never changed.
impl std::panic::UnwindSafe for TopicInfo {}
impl std::panic::RefUnwindSafe for TopicInfo {}

/// The role of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicKind {
    /// An input, an output or the dead-letter topic. It must exist.
    External,
    /// An internal topic between sub-topologies. Records are deleted once they are committed.
    Repartition,
    /// An internal topic that holds a store's rows, with one partition for each task.
    Changelog,
}

/// Operators that are connected by edges or stores, and run together in one task for each partition.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SubTopology {
    /// The topics that it reads. An engine's *source index* is an index in this list.
    pub sources: Vec<TopicId>,
    /// The topics that it writes, without changelogs and the dead-letter topic.
    pub sinks: Vec<TopicId>,
    /// Its stores, without global tables.
    pub stores: Vec<StoreId>,
}

/// A state store: an ordered map from bytes to bytes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StoreInfo {
    /// The name, unique in the application.
    pub name: String,
    /// The topic whose records are exactly its rows: its changelog, or the topic of a global table.
    pub topic: TopicId,
    /// The sub-topology that owns it. `None` for a global table, which every instance holds whole.
    pub sub_topology: Option<usize>,
    /// The kind of store and its windows, such as `tumbling(size=60000)`. State that was written with
    /// another layout cannot be used.
    pub layout: String,
    /// Set if rows expire without tombstones. Each key then starts with a time (8 bytes, big-endian), and
    /// [`StoreChanges::expired_before`](crate::engine::StoreChanges::expired_before) reports which are dead.
    pub retention_ms: Option<i64>,
    /// A source whose partitions its keys follow. A sub-topology can have more tasks than that has partitions.
    pub(crate) keyed_like: TopicId,
    /// How a query reads it, with the key and value types.
    pub(crate) query: Option<(QueryKind, TypeId)>,
    /// The `ReadRow` of durable actors, whose rows have versions.
    pub(crate) read_row: Option<Arc<dyn Any + Send + Sync>>,
    /// The `Topic` of a global table, whose format decodes its rows.
    pub(crate) global: Option<Arc<dyn global::GlobalTopic>>,
}

/// The layouts that queries can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueryKind {
    KeyValue,
    Versioned,
    Windows,
}

/// An operator in the drawing of a topology.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct OperatorInfo {
    /// Its kind and number, such as `filter-3`. Errors use this name; stored state does not.
    pub name: String,
    /// Its sub-topology.
    pub sub_topology: usize,
    /// The operators that receive its records, as indexes in [`Description::operators`].
    pub next: Vec<usize>,
    /// The stores that it reads or writes.
    pub stores: Vec<StoreId>,
    /// The topic that it reads.
    pub source: Option<TopicId>,
    /// The topic that it writes.
    pub sink: Option<TopicId>,
}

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

fn reachable(start: usize, next: &dyn Fn(usize) -> Vec<usize>) -> BTreeSet<usize> {
    let (mut open, mut reached) = (vec![start], BTreeSet::new());
    while let Some(node) = open.pop() {
        if reached.insert(node) {
            open.extend(next(node));
        }
    }
    reached
}
