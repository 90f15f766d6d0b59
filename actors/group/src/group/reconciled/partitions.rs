//! Sets of partitions, and the members that own each partition.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;

use odeon_model::{PartitionId, TopicId};

use crate::group::classic::MemberId;

/// Partition indexes by topic or subtopology. In an assignment, no set is empty.
pub(crate) type Partitions<K = TopicId> = BTreeMap<K, BTreeSet<PartitionId>>;

/// A member's partitions, each with the member epoch in which it was assigned.
pub(crate) type Held<K = TopicId> = BTreeMap<K, BTreeMap<PartitionId, i32>>;

/// Every partition of a set.
pub(crate) fn each<K: Clone>(partitions: &Partitions<K>) -> impl Iterator<Item = (K, PartitionId)> {
    partitions
        .iter()
        .flat_map(|(key, indexes)| indexes.iter().map(move |index| (key.clone(), *index)))
}

/// The same partitions, all assigned in `epoch`.
pub(crate) fn held_since(partitions: &Partitions, epoch: i32) -> Held {
    let topics = partitions.iter();
    topics
        .map(|(topic, indexes)| (*topic, indexes.iter().map(|index| (*index, epoch)).collect()))
        .collect()
}

pub(crate) fn without_epochs<K: Clone + Ord>(held: &Held<K>) -> Partitions<K> {
    held.iter().map(|(key, indexes)| (key.clone(), indexes.keys().copied().collect())).collect()
}

/// Pairs the indexes of a record with their epochs. Older records have none, and then the member epoch applies.
pub(crate) fn with_epochs(
    indexes: Vec<PartitionId>,
    epochs: Option<Vec<i32>>,
    member_epoch: i32,
) -> BTreeMap<PartitionId, i32> {
    let epochs = epochs.filter(|epochs| epochs.len() == indexes.len());
    let epochs = epochs.unwrap_or_else(|| vec![member_epoch.max(0); indexes.len()]);
    indexes.into_iter().zip(epochs).collect()
}

/// A set as requests and responses list it.
pub(crate) fn listed<'a, I: IntoIterator<Item = &'a PartitionId>>(
    topics: impl IntoIterator<Item = (&'a TopicId, I)>,
) -> Vec<(TopicId, Vec<PartitionId>)> {
    let topics = topics.into_iter();
    topics.map(|(topic, indexes)| (*topic, indexes.into_iter().copied().collect())).collect()
}

/// The owners of each partition, including members that have not confirmed its revocation. Only standby tasks have
/// several.
#[derive(Debug)]
pub(crate) struct Owners<K>(HashMap<(K, PartitionId), Vec<MemberId>>);

impl<K: Clone + Eq + Hash> Owners<K> {
    pub(crate) fn new() -> Self {
        Self(HashMap::new())
    }

    pub(crate) fn of(&self, key: K, index: PartitionId) -> &[MemberId] {
        self.0.get(&(key, index)).map_or(&[], Vec::as_slice)
    }

    /// Whether no other member owns the partition.
    pub(crate) fn may_have(&self, member: &str, key: K, index: PartitionId) -> bool {
        self.of(key, index).iter().all(|owner| **owner == *member)
    }

    pub(crate) fn take(&mut self, member: &MemberId, held: &Held<K>) {
        for (key, indexes) in held {
            for index in indexes.keys() {
                let owners = self.0.entry((key.clone(), *index));
                owners.or_insert_with(|| Vec::with_capacity(1)).push(member.clone());
            }
        }
    }

    pub(crate) fn release(&mut self, member: &str, held: &Held<K>) {
        for (key, indexes) in held {
            for index in indexes.keys() {
                if let Entry::Occupied(mut owners) = self.0.entry((key.clone(), *index)) {
                    owners.get_mut().retain(|owner| **owner != *member);
                    if owners.get().is_empty() {
                        owners.remove();
                    }
                }
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }
}
