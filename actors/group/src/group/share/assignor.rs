//! The `simple` assignor of share groups.
//!
//! Topics with the same subscribers form a pool. Within a pool, every member gets a partition, all partitions get the
//! same number of members, and the members' partition counts differ by at most one. Previous assignments are kept
//! where the balance allows it.

use std::collections::BTreeMap;

use odeon_model::{PartitionId, TopicId};

use crate::group::consumer::partitions::{Partitions, each};

/// A topic's partition count, and the ascending indexes of the members that subscribe to it.
pub(super) type Subscribers = BTreeMap<TopicId, (i32, Vec<usize>)>;

/// Returns the assignment of each member, in the order of `previous`.
pub(super) fn assign(topics: &Subscribers, previous: &[&Partitions]) -> Vec<Partitions> {
    let mut pools = BTreeMap::<&[usize], Vec<(TopicId, PartitionId)>>::new();
    for (topic, (count, members)) in topics.iter().filter(|(_, (count, _))| *count > 0) {
        pools
            .entry(members.as_slice())
            .or_default()
            .extend((0..*count).map(|index| (*topic, index)));
    }
    let mut holders = BTreeMap::<(TopicId, PartitionId), Vec<usize>>::new();
    for (member, partitions) in previous.iter().enumerate() {
        for partition in each(partitions) {
            holders.entry(partition).or_default().push(member);
        }
    }
    let mut assignments = vec![Partitions::new(); previous.len()];
    for (members, partitions) in pools {
        let mut held = Vec::new();
        for (position, partition) in partitions.iter().enumerate() {
            let holders = holders.get(partition).into_iter().flatten();
            held.extend(
                holders.filter_map(|holder| Some((members.binary_search(holder).ok()?, position))),
            );
        }
        for (member, position) in assign_pool(members.len(), partitions.len(), &held) {
            let (topic, index) = partitions[position];
            assignments[members[member]].entry(topic).or_default().insert(index);
        }
    }
    assignments
}

/// Returns pairs of a member and a partition, preferring those in `held`.
fn assign_pool(members: usize, partitions: usize, held: &[(usize, usize)]) -> Vec<(usize, usize)> {
    let mut pairs = Vec::new();
    if members <= partitions {
        let held: Vec<_> = held.iter().map(|(member, partition)| (*partition, *member)).collect();
        for (member, own) in distribute(partitions, members, &held).into_iter().enumerate() {
            pairs.extend(own.into_iter().map(|partition| (member, partition)));
        }
        return pairs;
    }
    let readers = distribute(members, partitions, held);
    for (partition, own) in readers.iter().enumerate() {
        pairs.extend(own.iter().map(|member| (*member, partition)));
        // A partition with one member less would be drained more slowly, so a member of the next one reads both.
        if own.len() < members.div_ceil(partitions) {
            pairs.push((readers[(partition + 1) % partitions][0], partition));
        }
    }
    pairs
}

/// Distributes items evenly over bins, and returns each bin's items. `preferred` has pairs of an item and a bin.
fn distribute(items: usize, bins: usize, preferred: &[(usize, usize)]) -> Vec<Vec<usize>> {
    let (quota, mut remainder) = (items / bins, items % bins);
    let mut contents = vec![Vec::<usize>::new(); bins];
    let mut try_add = |item: usize, bin: usize| {
        let takes_remainder = contents[bin].len() == quota && remainder > 0;
        let fits = contents[bin].len() < quota || takes_remainder;
        remainder -= usize::from(takes_remainder);
        contents[bin].extend(fits.then_some(item));
        fits
    };
    let mut is_placed = vec![false; items];
    for &(item, bin) in preferred {
        is_placed[item] = is_placed[item] || try_add(item, bin);
    }
    let mut bin = 0;
    for item in (0..items).filter(|item| !is_placed[*item]) {
        while !try_add(item, bin) {
            bin += 1;
        }
    }
    contents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_pool_stays_balanced_and_moves_partitions_only_to_the_new_member() {
        for partitions in 1..=12 {
            let mut held = Vec::new();
            for members in 1..=30_usize {
                let mut pairs = assign_pool(members, partitions, &held);
                pairs.sort_unstable();
                pairs.dedup();
                let (mut loads, mut readers) = (vec![0_usize; members], vec![0_usize; partitions]);
                for pair in &pairs {
                    loads[pair.0] += 1;
                    readers[pair.1] += 1;
                    assert!(members > partitions || pair.0 == members - 1 || held.contains(pair));
                }
                assert_eq!(readers, vec![members.div_ceil(partitions); partitions]);
                loads.sort_unstable();
                assert!(loads[0] >= 1 && loads[members - 1] <= loads[0] + 1, "{loads:?}");
                held = pairs;
            }
        }
    }
}
