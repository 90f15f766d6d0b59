//! Drops repeated elements of a request, so that its response has the state of each resource only once.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use odeon_model::{PartitionId, Uuid};
use odeon_protocol::messages::FetchRequest;

/// Keeps the first element with each key.
pub(super) fn retain_first<T, K: Hash + Eq>(elements: &mut Vec<T>, key: impl Fn(&T) -> K) {
    if elements.len() > 1 {
        let mut seen = HashSet::new();
        elements.retain(|element| seen.insert(key(element)));
    }
}

/// The partitions that a request has named so far. A topic can have several entries in one request.
#[derive(Debug, Default)]
pub(super) struct SeenPartitions(HashMap<(String, Uuid), HashSet<PartitionId>>);

impl SeenPartitions {
    /// Drops the partitions of one topic entry that were named before. Returns whether the entry names anything new.
    pub(super) fn retain_new<P>(
        &mut self,
        (name, id): (&str, Uuid),
        partitions: &mut Vec<P>,
        index: impl Fn(&P) -> PartitionId,
    ) -> bool {
        let entry = self.0.entry((name.to_owned(), id));
        let is_new = matches!(entry, Entry::Vacant(_));
        let seen = entry.or_default();
        partitions.retain(|partition| seen.insert(index(partition)));
        is_new || !partitions.is_empty()
    }

    /// As [`Self::retain_new`], for a topic entry that has a name and partition indexes.
    pub(super) fn retain_new_indexes(
        &mut self,
        name: &str,
        indexes: &mut Vec<PartitionId>,
    ) -> bool {
        self.retain_new((name, Uuid::ZERO), indexes, |index| *index)
    }
}

/// Keeps the first mention of each partition in a Fetch.
pub(super) fn drop_fetch_repeats(request: &mut FetchRequest) {
    // A fetch session has each partition once, and the most common request needs no hashing.
    let is_plain = match &request.topics[..] {
        [one] => one.partitions.is_sorted_by(|a, b| a.partition < b.partition),
        _ => false,
    };
    if request.session_epoch > 0 || is_plain {
        return;
    }
    let mut seen = SeenPartitions::default();
    request.topics.retain_mut(|topic| {
        seen.retain_new((&topic.topic, topic.topic_id), &mut topic.partitions, |one| one.partition)
    });
}
