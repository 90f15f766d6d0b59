//! Compares two metadata images and returns the replicas that a node must start, change and stop. Pure.
//!
//! The result has at most one action for each partition, and changes of settings come first.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_metadata::{ConfigResourceType, MetadataDelta, MetadataImage, PartitionImage};
use odeon_model::{NodeId, PartitionId, TopicId, TopicPartition};

/// Identifies a partition by both its topic's name and id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Which {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
}

impl Which {
    /// The name of its log and of its replica's actor.
    pub fn name(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.clone(), partition: self.partition }
    }
}

/// One step towards the desired state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Lead the partition in its current epoch, replacing the actor of an older epoch.
    Lead(Which, Arc<PartitionImage>),
    /// Follow the partition in its current epoch, replacing the actor of an older epoch.
    Follow(Which, Arc<PartitionImage>),
    /// The replicas or the ISR of a partition led here changed within its epoch.
    SetReplicas(Which, Arc<PartitionImage>),
    /// The configuration of a topic changed.
    Configure {
        /// The topic's name.
        topic: Arc<str>,
        /// The topic's id.
        topic_id: TopicId,
    },
    /// This node holds no replica any more: stop it and delete its log.
    Delete(Which),
    /// Like `Delete`, but keep the log as a stray, because it may have records that the other replicas lack.
    SetAside(Which),
}

/// Returns the actions that take `node` from `before` to `after`.
pub fn actions(node: NodeId, before: &MetadataImage, after: &MetadataImage) -> Vec<Action> {
    let delta = MetadataDelta::between(before, after);
    // Settings come first, because the controller may have relied on them when it shrank an ISR.
    let mut actions = configured(&delta, after);
    for topic in &delta.deleted_topics {
        for (partition, was) in &topic.partitions {
            if was.replicas.contains(&node) {
                actions.push(Action::Delete(Which {
                    topic: topic.name.clone(),
                    topic_id: topic.id,
                    partition: *partition,
                }));
            }
        }
    }
    let removed = LazyCell::new(|| removals(node, after));
    for changed in &delta.topics {
        for partition in &changed.partitions {
            let was = changed.before.as_ref().and_then(|topic| topic.partition(*partition));
            let Some(is) = changed.topic.partition(*partition) else {
                continue;
            };
            let which = Which {
                topic: changed.topic.name.clone(),
                topic_id: changed.topic.id,
                partition: *partition,
            };
            let is_redundant = |which: &Which| {
                was.is_some_and(|was| is_superseded(node, was, is))
                    || is.has_all_records()
                        && (*removed).contains_key(&(which.topic_id, &which.name()))
            };
            actions.extend(match partition_action(node, which, was, is) {
                Some(Action::Delete(which)) if !is_redundant(&which) => {
                    Some(Action::SetAside(which))
                }
                other => other,
            });
        }
    }
    actions
}

/// Updates a failed action from `image` for a retry. Returns `None` if its leader epoch has ended.
pub fn renewed(action: Action, image: &MetadataImage) -> Option<Action> {
    let newest = |which: &Which, was: &PartitionImage| {
        let is = image.partition_by_id(which.topic_id, which.partition)?;
        let goes_on = (is.leader, is.leader_epoch) == (was.leader, was.leader_epoch);
        goes_on.then(|| Arc::clone(is))
    };
    match action {
        Action::Lead(which, was) => newest(&which, &was).map(|is| Action::Lead(which, is)),
        Action::Follow(which, was) => newest(&which, &was).map(|is| Action::Follow(which, is)),
        _ => None,
    }
}

/// Whether a log belongs to no replica of `node`, for example because its topic was deleted or recreated. A log without
/// a topic id is matched by name.
pub fn is_stray(
    node: NodeId,
    image: &MetadataImage,
    partition: &TopicPartition,
    topic_id: TopicId,
) -> bool {
    let topic = if topic_id.is_zero() {
        image.topic(&partition.topic)
    } else {
        image.topic_by_id(topic_id)
    };
    let named = topic.filter(|topic| *topic.name == *partition.topic);
    let held = named.and_then(|topic| topic.partition(partition.partition));
    !held.is_some_and(|held| held.replicas.contains(&node))
}

/// Returns the replicas that the metadata has removed from `node`, each with the index of its latest removal.
pub fn removals(node: NodeId, image: &MetadataImage) -> BTreeMap<(TopicId, &TopicPartition), u64> {
    let own = image.removals().filter(|one| one.broker == node);
    own.map(|one| ((one.topic_id, &one.partition), one.index)).collect()
}

/// Whether the replica was in sync or an unfinished copy, and its removal was the only election since, and a clean one.
fn is_superseded(node: NodeId, was: &PartitionImage, is: &PartitionImage) -> bool {
    (was.isr.contains(&node) || was.is_unfinished_copy(node))
        && was.has_leader()
        && is.has_leader()
        && is.leader_epoch == was.leader_epoch + 1
        && is.unclean_epoch != Some(is.leader_epoch)
}

fn partition_action(
    node: NodeId,
    which: Which,
    was: Option<&Arc<PartitionImage>>,
    is: &Arc<PartitionImage>,
) -> Option<Action> {
    let held = |partition: &PartitionImage| partition.replicas.contains(&node);
    let was = was.filter(|was| held(was) || was.leader == node);
    if !held(is) && is.leader != node {
        return was.is_some().then_some(Action::Delete(which));
    }
    let same_epoch =
        was.is_some_and(|was| (was.leader, was.leader_epoch) == (is.leader, is.leader_epoch));
    if is.leader != node {
        return (!same_epoch).then(|| Action::Follow(which, is.clone()));
    }
    if !same_epoch {
        return Some(Action::Lead(which, is.clone()));
    }
    let changed = was.is_some_and(|was| was.partition_epoch != is.partition_epoch);
    changed.then(|| Action::SetReplicas(which, is.clone()))
}

/// Returns a `Configure` action for each topic whose settings changed, or for all topics if a broker's did.
fn configured(delta: &MetadataDelta, after: &MetadataImage) -> Vec<Action> {
    let action = |topic: &Arc<odeon_metadata::TopicImage>| Action::Configure {
        topic: topic.name.clone(),
        topic_id: topic.id,
    };
    if delta.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker) {
        return after.topics().map(action).collect();
    }
    delta
        .configs
        .iter()
        .filter(|resource| resource.kind == ConfigResourceType::Topic)
        .filter_map(|resource| after.topic(&resource.name))
        .map(action)
        .collect()
}
