use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;

fn member(id: usize, topics: &BTreeSet<usize>) -> Subscriber {
    Subscriber {
        member_id: format!("m{id:02}"),
        instance_id: None,
        topics: topics.iter().map(|topic| format!("t{topic}")).collect(),
        owned: BTreeSet::new(),
        generation: -1,
    }
}

/// Members of one topic.
fn members(count: usize) -> Vec<Subscriber> {
    (0..count).map(|id| member(id, &[0].into())).collect()
}

fn topics(counts: &[u32]) -> BTreeMap<String, u32> {
    let names = (0..counts.len()).map(|topic| format!("t{topic}"));
    names.zip(counts.iter().copied()).collect()
}

fn sizes(assignment: &Assignment) -> Vec<usize> {
    assignment.values().map(Vec::len).collect()
}

/// Runs one rebalance. Returns whether a member had to revoke a partition, which needs another rebalance.
fn share(members: &mut [Subscriber], topics: &BTreeMap<String, u32>, generation: i32) -> bool {
    let assignment = assign_cooperatively(members, topics);
    let mut has_revoked = false;
    for member in &mut *members {
        let share: BTreeSet<_> = assignment[&member.member_id].iter().cloned().collect();
        has_revoked |= !member.owned.is_subset(&share);
        member.owned = share;
        member.generation = generation;
    }
    has_revoked
}

#[test]
fn a_new_member_gets_partitions_after_others_revoke_them() {
    let mut members = members(2);
    let topics = topics(&[4]);
    assert!(!share(&mut members[..1], &topics, 1));
    let assignment = assign_cooperatively(&members, &topics);
    assert_eq!(sizes(&assignment), [2, 0]);
    assert!(share(&mut members, &topics, 2));
    assert!(!share(&mut members, &topics, 3));
    assert_eq!(members.iter().map(|one| one.owned.len()).sum::<usize>(), 4);
    assert_eq!(members[1].owned.len(), 2);
}

#[test]
fn of_two_that_claim_a_partition_the_later_one_keeps_it() {
    let mut members = members(2);
    for (member, generation) in members.iter_mut().zip([3, 4]) {
        member.owned = [TopicPartition::new("t0", 0)].into();
        member.generation = generation;
    }
    let assignment = assign_cooperatively(&members, &topics(&[1]));
    assert_eq!(sizes(&assignment), [0, 1]);
}

#[test]
fn what_one_reads_is_not_given_to_another_that_claims_it_from_long_ago() {
    let mut members = members(2);
    let [stale, reader] = &mut members[..] else {
        unreachable!("there are two");
    };
    reader.owned = (0..4).map(|one| TopicPartition::new("t0", one)).collect();
    reader.generation = 4;
    stale.owned = [TopicPartition::new("t0", 3)].into();
    stale.generation = 3;
    let assignment = assign_cooperatively(&members, &topics(&[4]));
    assert_eq!(sizes(&assignment), [0, 2]);
}

#[test]
fn missing_and_unsubscribed_partitions_are_not_assigned() {
    let mut members = members(1);
    let owned = [("t0", 7), ("t1", 0), ("gone", 0)];
    let owned = owned.map(|(topic, partition)| TopicPartition::new(topic, partition));
    members[0].owned = owned.into();
    let assignment = assign_cooperatively(&members, &topics(&[1, 1]));
    assert_eq!(assignment["m00"], [TopicPartition::new("t0", 0)]);
}

proptest! {
    /// Members with different subscriptions join and leave. After each change, the group rebalances until it is
    /// stable.
    #[test]
    fn subscribed_partitions_are_assigned_once_and_evenly(
        counts in vec(0..7_u32, 1..4),
        rounds in vec(vec(btree_set(0..3_usize, 0..3), 1..6), 1..5),
    ) {
        let topics = topics(&counts);
        let mut members: Vec<Subscriber> = Vec::new();
        let mut generation = 0;
        for wishes in rounds {
            members.truncate(wishes.len());
            for (id, wish) in wishes.iter().enumerate() {
                match members.get_mut(id) {
                    Some(known) => known.topics = member(id, wish).topics,
                    None => members.push(member(id, wish)),
                }
            }
            let before: Vec<_> = members.iter().map(|one| one.owned.clone()).collect();
            let mut tries = 0;
            loop {
                generation += 1;
                let has_revoked = share(&mut members, &topics, generation);
                let mut all = BTreeSet::new();
                for one in members.iter().flat_map(|one| &one.owned) {
                    prop_assert!(all.insert(one.clone()), "{one} is read by two");
                }
                if !has_revoked {
                    break;
                }
                tries += 1;
                prop_assert!(tries < 10, "they never rest");
            }
            check(&members, &topics, &before)?;
        }
    }
}

fn check(
    members: &[Subscriber],
    topics: &BTreeMap<String, u32>,
    before: &[BTreeSet<TopicPartition>],
) -> Result<(), TestCaseError> {
    for (name, count) in topics {
        let wanting: Vec<_> = members.iter().filter(|one| one.topics.contains(name)).collect();
        let has = |one: &Subscriber| one.owned.iter().filter(|one| *one.topic == **name).count();
        let read: usize = members.iter().map(has).sum();
        let wanted = if wanting.is_empty() { 0 } else { *count as usize };
        prop_assert_eq!(read, wanted);
        // Moving one of its partitions would not improve the balance.
        let least = wanting.iter().map(|one| one.owned.len()).min();
        for one in wanting.iter().filter(|one| has(one) > 0) {
            prop_assert!(one.owned.len() <= least.unwrap_or_default() + 1, "{members:?}");
        }
    }
    // A member that lost partitions has at least as many as others, so nothing moved needlessly.
    let is_alike = members.windows(2).all(|two| two[0].topics == two[1].topics);
    let least = members.iter().map(|one| one.owned.len()).min().unwrap_or(0);
    for (member, before) in members.iter().zip(before).filter(|_| is_alike) {
        let kept = member.owned.intersection(before).count();
        let wanted =
            before.iter().filter(|one| member.topics.iter().any(|name| **name == *one.topic));
        prop_assert!(kept >= wanted.count().min(least), "{members:?}");
    }
    Ok(())
}
