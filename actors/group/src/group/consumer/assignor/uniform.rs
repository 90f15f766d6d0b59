//! The assignor `uniform`.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{PartitionId, TopicId};

use super::{Subscriber, readers};
use crate::group::consumer::partitions::Partitions;

/// The maximum number of balancing rounds over all topics.
const ROUNDS_MAX: usize = 16;

/// One topic's assignment in progress.
struct Topic {
    id: TopicId,
    /// Each subscriber's index among the members, and its partitions of the topic.
    readers: Vec<(usize, BTreeSet<PartitionId>)>,
}

/// Members keep their previous partitions, and the least loaded get the unassigned ones. Partitions then move from the
/// most to the least loaded members while that improves the balance.
pub(super) fn assign(
    members: &[Subscriber],
    partition_count: impl Fn(TopicId) -> PartitionId,
) -> Vec<Partitions> {
    let mut loads = vec![0; members.len()];
    let mut topics: Vec<Topic> = readers(members)
        .into_iter()
        .map(|(id, readers)| Topic::kept(id, &readers, members, partition_count(id), &mut loads))
        .collect();
    // Topics with few subscribers come first, because they leave the least choice.
    topics.sort_by_key(|topic| (topic.readers.len(), topic.id));
    for topic in &mut topics {
        topic.assign_unowned(partition_count(topic.id), &mut loads);
    }
    for _ in 0..ROUNDS_MAX {
        let moved = topics.iter_mut().map(|topic| topic.balance(&mut loads));
        if moved.sum::<usize>() == 0 {
            break;
        }
    }
    let mut shares = vec![Partitions::new(); members.len()];
    for topic in topics {
        for (place, partitions) in topic.readers {
            if !partitions.is_empty() {
                shares[place].insert(topic.id, partitions);
            }
        }
    }
    shares
}

impl Topic {
    /// Starts from the subscribers' previous partitions, without duplicates.
    fn kept(
        id: TopicId,
        readers: &[usize],
        members: &[Subscriber],
        count: PartitionId,
        loads: &mut [usize],
    ) -> Self {
        let mut taken = BTreeSet::new();
        let readers = readers.iter().map(|place| {
            let had = members[*place].had.get(&id).into_iter().flatten().copied();
            let kept: BTreeSet<_> =
                had.filter(|index| *index < count && taken.insert(*index)).collect();
            loads[*place] += kept.len();
            (*place, kept)
        });
        Self { id, readers: readers.collect() }
    }

    /// Gives the unassigned partitions to the least loaded subscribers.
    fn assign_unowned(&mut self, count: PartitionId, loads: &mut [usize]) {
        let taken: BTreeSet<_> = self.readers.iter().flat_map(|(_, has)| has).copied().collect();
        // The subscribers by total load. The first gets the next partition.
        let mut queue: BTreeSet<(usize, usize)> = (self.readers.iter().enumerate())
            .map(|(reader, (place, _))| (loads[*place], reader))
            .collect();
        for index in (0..count).filter(|index| !taken.contains(index)) {
            let Some((load, reader)) = queue.pop_first() else {
                return;
            };
            let (place, partitions) = &mut self.readers[reader];
            partitions.insert(index);
            loads[*place] = load + 1;
            queue.insert((load + 1, reader));
        }
    }

    /// Moves partitions from the most to the least loaded subscribers. Returns the number of moves.
    fn balance(&mut self, loads: &mut [usize]) -> usize {
        let mut by_load: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for (reader, (place, _)) in self.readers.iter().enumerate() {
            by_load.entry(loads[*place]).or_default().insert(reader);
        }
        let mut moved = 0;
        loop {
            let least = by_load.first_key_value().map(|(load, set)| (*load, set));
            let Some((least, to)) = least.and_then(|(load, set)| Some((load, *set.first()?)))
            else {
                return moved;
            };
            // The most loaded subscriber that has a partition of this topic.
            let most = by_load.range(least + 2..).rev().find_map(|(load, set)| {
                let gives = |reader: &&usize| !self.readers[**reader].1.is_empty();
                set.iter().rev().find(gives).map(|reader| (*load, *reader))
            });
            let Some((most, from)) = most else {
                return moved;
            };
            let Some(index) = self.readers[from].1.pop_last() else {
                return moved;
            };
            self.readers[to].1.insert(index);
            for (reader, before, after) in [(from, most, most - 1), (to, least, least + 1)] {
                if let Some(set) = by_load.get_mut(&before) {
                    set.remove(&reader);
                    if set.is_empty() {
                        by_load.remove(&before);
                    }
                }
                by_load.entry(after).or_default().insert(reader);
                loads[self.readers[reader].0] = after;
            }
            moved += 1;
        }
    }
}
