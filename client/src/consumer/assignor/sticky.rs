//! The cooperative sticky assignor, which moves as few partitions as possible.
//!
//! Source: KIP-429; `org.apache.kafka.clients.consumer.CooperativeStickyAssignor`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use odeon_model::{PartitionId, TopicPartition};

use super::{Assignment, Subscriber};

/// Assigns the partitions evenly to their subscribers. Each member keeps its partitions, up to its quota. A partition
/// that moves stays unassigned until its owner has revoked it, and the group then rebalances again. `partitions` has
/// the count for each topic that exists.
pub(in crate::consumer) fn assign_cooperatively(
    subscribers: &[Subscriber],
    partitions: &BTreeMap<String, u32>,
) -> Assignment {
    let mut table = Table::new(subscribers, partitions);
    table.keep();
    table.give_the_rest();
    table.even_out();
    table.withhold()
}

/// A topic, by its place in [`Table::topics`].
type TopicIndex = usize;
/// A member, by its rank.
type MemberIndex = usize;

struct Topic {
    name: Arc<str>,
    partitions: BTreeSet<PartitionId>,
    wanted_by: Vec<MemberIndex>,
}

struct Table<'a> {
    members: Vec<&'a Subscriber>,
    topics: Vec<Topic>,
    /// What each member gets.
    shares: Vec<BTreeMap<TopicIndex, BTreeSet<PartitionId>>>,
    /// How many partitions that is.
    loads: Vec<usize>,
}

impl<'a> Table<'a> {
    fn new(subscribers: &'a [Subscriber], partitions: &BTreeMap<String, u32>) -> Self {
        let mut members: Vec<_> = subscribers.iter().collect();
        members.sort_by_key(|one| one.rank());
        let topics = partitions.iter().map(|(name, count)| {
            let wanting = members.iter().enumerate();
            let wanting = wanting.filter(|(_, one)| one.topics.contains(name));
            Topic {
                name: name.as_str().into(),
                partitions: (0..*count).map(u32::cast_signed).collect(),
                wanted_by: wanting.map(|(index, _)| index).collect(),
            }
        });
        Self {
            topics: topics.collect(),
            shares: vec![BTreeMap::new(); members.len()],
            loads: vec![0; members.len()],
            members,
        }
    }

    fn give(&mut self, member: MemberIndex, topic: TopicIndex, partition: PartitionId) {
        let share = self.shares[member].entry(topic).or_default();
        self.loads[member] += usize::from(share.insert(partition));
    }

    /// Gives each member the partitions that it owns. If two claim a partition, the later generation wins.
    fn keep(&mut self) {
        let mut keepers: BTreeMap<(TopicIndex, PartitionId), MemberIndex> = BTreeMap::new();
        for (index, topic) in self.topics.iter().enumerate() {
            for &member in &topic.wanted_by {
                let owned = &self.members[member].owned;
                let from = TopicPartition::new(Arc::clone(&topic.name), PartitionId::MIN);
                let owned = owned.range(from..);
                for one in owned.take_while(|one| one.topic == topic.name) {
                    if !topic.partitions.contains(&one.partition) {
                        continue;
                    }
                    let keeper = keepers.entry((index, one.partition)).or_insert(member);
                    if self.members[member].generation > self.members[*keeper].generation {
                        *keeper = member;
                    }
                }
            }
        }
        for ((topic, partition), member) in keepers {
            self.topics[topic].partitions.remove(&partition);
            self.give(member, topic, partition);
        }
    }

    /// Gives the unowned partitions to the members that have the fewest.
    fn give_the_rest(&mut self) {
        for topic in 0..self.topics.len() {
            for partition in std::mem::take(&mut self.topics[topic].partitions) {
                if let Some(member) = self.least_loaded(topic) {
                    self.give(member, topic, partition);
                }
            }
        }
    }

    /// The first of those with the fewest partitions among the members that want a topic.
    fn least_loaded(&self, topic: TopicIndex) -> Option<MemberIndex> {
        let wanting = self.topics[topic].wanted_by.iter().copied();
        wanting.min_by_key(|member| self.loads[*member])
    }

    /// Moves partitions from the most loaded members to the least loaded, while that improves the balance.
    fn even_out(&mut self) {
        loop {
            let mut members: Vec<_> = (0..self.members.len()).collect();
            members.sort_by_key(|member| std::cmp::Reverse(self.loads[*member]));
            let found = members.into_iter().find_map(|from| {
                self.shares[from].keys().copied().find_map(|topic| {
                    let to = self.least_loaded(topic)?;
                    (self.loads[from] > self.loads[to] + 1).then_some((from, topic, to))
                })
            });
            let Some((from, topic, to)) = found else {
                return;
            };
            if let Some(partition) = self.take(from, topic) {
                self.give(to, topic, partition);
            }
        }
    }

    /// Takes a partition from a member; one that it does not read yet, if there is any.
    fn take(&mut self, member: MemberIndex, topic: TopicIndex) -> Option<PartitionId> {
        let (owned, name) = (&self.members[member].owned, &self.topics[topic].name);
        let is_new = |one: &&PartitionId| {
            let one = TopicPartition::new(Arc::clone(name), **one);
            !owned.contains(&one)
        };
        let share = self.shares[member].get_mut(&topic)?;
        let partition = *share.iter().rev().find(is_new).or_else(|| share.last())?;
        share.remove(&partition);
        if share.is_empty() {
            self.shares[member].remove(&topic);
        }
        self.loads[member] -= 1;
        Some(partition)
    }

    /// The assignment, without what another member still has.
    fn withhold(self) -> Assignment {
        let mut readers: HashMap<&TopicPartition, &Subscriber> = HashMap::new();
        for member in &self.members {
            for one in &member.owned {
                let reader = readers.entry(one).or_insert(member);
                if member.generation > reader.generation {
                    *reader = member;
                }
            }
        }
        let members = self.members.iter().zip(&self.shares);
        let assignment = members.map(|(member, share)| {
            let partitions = share.iter().flat_map(|(topic, partitions)| {
                let name = &self.topics[*topic].name;
                let partitions = partitions.iter();
                partitions.map(|one| TopicPartition::new(Arc::clone(name), *one))
            });
            let is_free = |one: &TopicPartition| {
                let reader = readers.get(one);
                reader.is_none_or(|reader| reader.member_id == member.member_id)
            };
            (member.member_id.clone(), partitions.filter(is_free).collect())
        });
        assignment.collect()
    }
}

#[cfg(test)]
mod tests;
