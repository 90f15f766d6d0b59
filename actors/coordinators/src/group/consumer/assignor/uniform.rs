//! The assignor `uniform`.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{PartitionId, TopicId};

use super::{Subscriber, readers};
use crate::group::consumer::partitions::Partitions;

/// After so many rounds over all topics it is good enough.
const ROUNDS_MAX: usize = 16;

/// One topic while its partitions are given out.
struct Topic {
    id: TopicId,
    /// Each reader's place among the members, and what it has of the topic.
    readers: Vec<(usize, BTreeSet<PartitionId>)>,
}

/// Members keep what they had. What nobody has goes to those with the least, and then those with
/// the most give to those with the least, as long as that makes them more alike.
pub(super) fn assign(
    members: &[Subscriber],
    partition_count: impl Fn(TopicId) -> PartitionId,
) -> Vec<Partitions> {
    let mut loads = vec![0; members.len()];
    let mut topics: Vec<Topic> = readers(members)
        .into_iter()
        .map(|(id, readers)| Topic::kept(id, &readers, members, partition_count(id), &mut loads))
        .collect();
    // Where few may read, there is the least choice.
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
    /// The topic with what its readers had of it, each partition once.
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

    /// Gives what nobody has to the readers with the least.
    fn assign_unowned(&mut self, count: PartitionId, loads: &mut [usize]) {
        let taken: BTreeSet<_> = self.readers.iter().flat_map(|(_, has)| has).copied().collect();
        // The readers by what they have in all: the first gets the next partition.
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

    /// Moves partitions from readers with the most to those with the least; how many.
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
            // The one with the most that has anything of this topic to give.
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
