use std::collections::BTreeMap;

use odeon_model::Uuid;
use proptest::prelude::*;

use super::*;
use crate::group::consumer::partitions::each;

fn topic(number: u8) -> TopicId {
    Uuid([number; 16])
}

fn member(id: &str, topics: &[u8]) -> Subscriber {
    Subscriber {
        id: id.into(),
        instance_id: None,
        topics: Arc::new(topics.iter().copied().map(topic).collect()),
        had: Partitions::new(),
    }
}

fn share(topics: &[(u8, &[PartitionId])]) -> Partitions {
    let topics = topics.iter();
    topics.map(|(number, indexes)| (topic(*number), indexes.iter().copied().collect())).collect()
}

/// As many partitions as the topic's number.
fn by_number(id: TopicId) -> PartitionId {
    PartitionId::from(id.0[0])
}

#[test]
fn ranges_are_those_of_kafka() {
    let members = [member("b", &[3, 2]), member("a", &[3, 2])];
    let shares = Assignor::Range.assign(&members, by_number);
    let [b, a] = &shares[..] else { panic!() };
    assert_eq!(*a, share(&[(3, &[0, 1]), (2, &[0])]));
    assert_eq!(*b, share(&[(3, &[2]), (2, &[1])]));
    // With different subscriptions, each topic is divided separately.
    let members = [member("a", &[3, 4]), member("b", &[2]), member("c", &[4, 2])];
    let shares = Assignor::Range.assign(&members, by_number);
    assert_eq!(shares[0], share(&[(3, &[0, 1, 2]), (4, &[0, 1])]));
    assert_eq!(shares[1], share(&[(2, &[0])]));
    assert_eq!(shares[2], share(&[(4, &[2, 3]), (2, &[1])]));
}

#[test]
fn static_members_keep_their_ranges_when_their_ids_change() {
    let named = |id: &str, instance: &str| Subscriber {
        instance_id: Some(instance.to_owned()),
        ..member(id, &[4])
    };
    let before = [named("x", "i1"), named("y", "i2"), member("a", &[4])];
    let after = [named("z", "i1"), named("b", "i2"), member("a", &[4])];
    let assign = |members: &[Subscriber]| Assignor::Range.assign(members, by_number);
    assert_eq!(assign(&before), assign(&after));
    assert_eq!(assign(&before)[0], share(&[(4, &[0, 1])]));
}

#[test]
fn an_assignor_is_known_by_its_name_and_by_that_of_its_class() {
    for assignor in [Assignor::Uniform, Assignor::Range] {
        assert_eq!(Assignor::named(assignor.name()), Some(assignor));
    }
    let class = "org.apache.kafka.coordinator.group.assignor.RangeAssignor";
    assert_eq!(Assignor::named(class), Some(Assignor::Range));
    assert_eq!(Assignor::named("sticky"), None);
}

/// Checks that each partition of a subscribed topic is assigned to one of its subscribers.
fn check_whole(
    members: &[Subscriber],
    shares: &[Partitions],
    count: impl Fn(TopicId) -> PartitionId,
) {
    let mut given = BTreeMap::new();
    for (member, share) in members.iter().zip(shares) {
        assert!(share.values().all(|indexes| !indexes.is_empty()));
        for one in each(share) {
            assert!(member.topics.contains(&one.0));
            assert_eq!(given.insert(one, &member.id), None, "{one:?} was given twice");
        }
    }
    let read: BTreeSet<TopicId> = members.iter().flat_map(|m| m.topics.iter().copied()).collect();
    let wanted: PartitionId = read.into_iter().map(count).sum();
    assert_eq!(given.len(), usize::try_from(wanted).unwrap());
}

fn loads(shares: &[Partitions]) -> Vec<usize> {
    shares.iter().map(|share| each(share).count()).collect()
}

proptest! {
    #[test]
    fn the_assignment_is_complete_balanced_and_sticky(
        first in prop::collection::vec(prop::collection::btree_set(1..6u8, 0..5), 1..7),
        second in prop::collection::vec(prop::collection::btree_set(1..6u8, 0..5), 0..3),
        more in 0..9i32,
    ) {
        let all: Vec<Vec<u8>> = first.into_iter().chain(second).map(|set| set.into_iter().collect()).collect();
        let mut members: Vec<Subscriber> =
            all.iter().enumerate().map(|(id, topics)| member(&id.to_string(), topics)).collect();
        for assignor in [Assignor::Range, Assignor::Uniform] {
            let shares = assignor.assign(&members, by_number);
            check_whole(&members, &shares, by_number);
            for (member, share) in members.iter_mut().zip(shares) {
                member.had = share;
            }
        }
        let had = |members: &[Subscriber]| members.iter().map(|m| m.had.clone()).collect::<Vec<_>>();
        prop_assert_eq!(Assignor::Uniform.assign(&members, by_number), had(&members));
        let grown = |id| by_number(id) + more;
        let shares = Assignor::Uniform.assign(&members, grown);
        check_whole(&members, &shares, grown);
        // No partition could move to a member that has at least two fewer.
        let loads = loads(&shares);
        for (giver, share) in shares.iter().enumerate() {
            for (taker, member) in members.iter().enumerate() {
                let could = share.keys().any(|topic| member.topics.contains(topic));
                prop_assert!(!could || loads[giver] <= loads[taker] + 1, "{:?}", loads);
            }
        }
    }

    #[test]
    fn equal_subscriptions_get_equal_counts_and_new_partitions_move_nothing(
        count in 1..8usize,
        before in 0..40i32,
        more in 0..40i32,
    ) {
        let mut members: Vec<Subscriber> =
            (0..count).map(|id| member(&id.to_string(), &[1, 2])).collect();
        for partitions in [before, before + more] {
            let shares = Assignor::Uniform.assign(&members, |_| partitions);
            let loads = loads(&shares);
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            for (member, share) in members.iter_mut().zip(shares) {
                let kept = each(&member.had).all(|(topic, index)| share[&topic].contains(&index));
                prop_assert!(kept);
                member.had = share;
            }
        }
    }
}
