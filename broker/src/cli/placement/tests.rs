use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn topic(name: &str, lists: impl IntoIterator<Item = Vec<NodeId>>) -> Vec<Placement> {
    let placement = |(partition, replicas)| Placement {
        topic: name.to_owned(),
        partition,
        replicas,
    };
    (0..).zip(lists).map(placement).collect()
}

/// Three replicas of each partition, on nodes 1 to 3 in turn.
fn round_robin(name: &str, partitions: i32) -> Vec<Placement> {
    let replicas = |index| (0..3).map(|at| (index + at) % 3 + 1).collect();
    topic(name, (0..partitions).map(replicas))
}

fn no_racks(nodes: NodeId) -> Racks {
    (1..=nodes).map(|node| (node, None)).collect()
}

fn racks(names: &str) -> Racks {
    (1..)
        .zip(names.chars().map(|name| Some(name.to_string())))
        .collect()
}

fn rebalance(partitions: &mut [Placement], racks: &Racks) {
    super::rebalance(partitions, &racks.keys().copied().collect(), racks);
}

fn lists(partitions: &[Placement]) -> Vec<&[NodeId]> {
    partitions.iter().map(|one| &one.replicas[..]).collect()
}

fn replica_counts(partitions: &[Placement], nodes: NodeId) -> Vec<usize> {
    let count = |node| {
        lists(partitions)
            .iter()
            .filter(|one| one.contains(&node))
            .count()
    };
    (1..=nodes).map(count).collect()
}

fn leader_counts(partitions: &[Placement], nodes: NodeId) -> Vec<usize> {
    let count = |node| {
        lists(partitions)
            .iter()
            .filter(|one| one[0] == node)
            .count()
    };
    (1..=nodes).map(count).collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn copies(before: &[Placement], after: &[Placement]) -> usize {
    let added = |(old, new): (&Placement, &Placement)| {
        new.replicas
            .iter()
            .filter(|id| !old.replicas.contains(id))
            .count()
    };
    before.iter().zip(after).map(added).sum()
}

#[test]
fn a_fourth_node_gets_a_quarter_of_each_topic() {
    let before = [
        round_robin("__consumer_offsets", 48),
        round_robin("orders", 12),
    ]
    .concat();
    let mut after = before.clone();
    rebalance(&mut after, &no_racks(4));
    assert_eq!(copies(&before, &after), 45);
    assert_eq!(replica_counts(&after[48..], 4), [9; 4]);
    assert_eq!(leader_counts(&after[48..], 4), [3; 4]);
    assert_eq!(leader_counts(&after, 4), [15; 4]);
}

#[test]
fn with_one_replica_in_each_rack_a_new_node_relieves_only_its_rack() {
    let mut partitions = round_robin("orders", 12);
    rebalance(&mut partitions, &racks("abca"));
    assert_eq!(replica_counts(&partitions, 4), [6, 12, 12, 6]);
    assert_eq!(leader_counts(&partitions, 4), [3; 4]);
}

#[test]
fn leadership_passes_through_a_node_in_between() {
    let mut partitions = topic("t", [vec![1, 2], vec![1, 2], vec![2, 3]]);
    leaders::balance(&mut partitions, &[1, 2, 3].into(), false);
    assert_eq!(leader_counts(&partitions, 3), [1; 3]);
}

#[test]
fn an_excluded_node_keeps_its_replicas_and_leaderships() {
    let mut partitions = round_robin("orders", 12);
    rebalance(&mut partitions, &[(1, None), (2, None), (4, None)].into());
    assert_eq!(replica_counts(&partitions, 4), [8, 8, 12, 8]);
    assert_eq!(leader_counts(&partitions, 4)[2], 4);
}

#[test]
fn a_drained_node_is_the_last_choice_after_those_that_are_in_sync() {
    let mut partitions = topic("t", [vec![1, 2, 3], vec![2, 1, 3], vec![2, 1], vec![1]]);
    let isrs: [&[NodeId]; 4] = [&[1, 3], &[2, 1, 3], &[1], &[1]];
    drain(&mut partitions, 1, |one| {
        let isr = isrs[one.partition as usize];
        (Some(isr[0]), isr)
    });
    assert_eq!(
        lists(&partitions),
        [&[3, 2, 1][..], &[2, 1, 3], &[2, 1], &[1]]
    );
}

#[test]
fn undraining_restores_the_share_of_each_topic_and_leaves_another_drain_alone() {
    let mut partitions = [round_robin("a", 30), round_robin("b", 6)].concat();
    drain(&mut partitions, 3, |_| (None, &[1, 2, 3]));
    undrain(&mut partitions, 3);
    assert_eq!(leader_counts(&partitions[..30], 3), [10; 3]);
    assert_eq!(leader_counts(&partitions[30..], 3), [2; 3]);
    drain(&mut partitions, 3, |_| (None, &[1, 2, 3]));
    drain(&mut partitions, 2, |_| (None, &[1]));
    undrain(&mut partitions, 3);
    assert_eq!(leader_counts(&partitions, 3), [18, 0, 18]);
}

#[test]
fn undraining_takes_no_more_from_a_node_than_the_drain_gave_it() {
    let mut partitions = [round_robin("a", 48), round_robin("b", 12)].concat();
    rebalance(&mut partitions, &no_racks(4));
    for node in 1..=4 {
        drain(&mut partitions, node, |_| (None, &[1, 2, 3, 4]));
        undrain(&mut partitions, node);
        assert_eq!(leader_counts(&partitions, 4), [15; 4]);
    }
}

#[test]
fn a_decommissioned_node_is_replaced_in_its_rack_or_by_the_node_with_the_fewest() {
    let before = topic("t", [vec![1, 2], vec![2, 1], vec![2, 3]]);
    let plan = |racks: &Racks, live: &[NodeId]| {
        let mut after = before.clone();
        decommission(&mut after, 1, racks, &live.iter().copied().collect()).map(|()| after)
    };
    let after = plan(&no_racks(4), &[1, 2, 3, 4]).unwrap();
    assert_eq!(lists(&after), [[4, 2], [2, 3], [2, 3]]);
    let after = plan(&racks("abab"), &[2, 3, 4]).unwrap();
    assert_eq!(lists(&after), [[3, 2], [2, 3], [2, 3]]);
    let error = plan(&no_racks(4), &[2]).unwrap_err();
    assert!(error.contains("t-0 has 2 replicas"), "{error}");
}

/// Up to four topics, placed at random on the first of up to eight nodes.
fn cluster() -> impl Strategy<Value = (NodeId, Vec<Placement>)> {
    (1..=6, 0..=2).prop_flat_map(|(old, new): (NodeId, NodeId)| {
        let order = Just((1..=old).collect::<Vec<_>>()).prop_shuffle();
        let topics = prop::collection::vec((1..=3usize, prop::collection::vec(order, 1..16)), 1..5);
        topics.prop_map(move |topics| {
            let partitions = topics
                .into_iter()
                .enumerate()
                .flat_map(|(name, (factor, orders))| {
                    let lists = orders
                        .into_iter()
                        .map(|order| order.into_iter().take(factor).collect());
                    topic(&name.to_string(), lists)
                });
            (old + new, partitions.collect())
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn without_racks_the_fewest_moves_even_out_the_replicas((nodes, before) in cluster()) {
        let mut after = before.clone();
        rebalance(&mut after, &no_racks(nodes));
        let (mut old, mut new) = (replica_counts(&before, nodes), replica_counts(&after, nodes));
        prop_assert!(spread(&new) <= 1, "{new:?}");
        old.sort_unstable();
        new.sort_unstable();
        let needed: usize = old.iter().zip(&new).map(|(old, new)| new.saturating_sub(*old)).sum();
        prop_assert_eq!(copies(&before, &after), needed);
        if before.iter().all(|one| one.replicas.len() == before[0].replicas.len()) {
            prop_assert!(spread(&leader_counts(&after, nodes)) <= 1);
        }
    }

    #[test]
    fn a_plan_keeps_factors_and_racks_and_is_final((nodes, before) in cluster(), names in "[abc]{8}") {
        let racks = racks(&names[..nodes as usize]);
        let mut after = before.clone();
        rebalance(&mut after, &racks);
        for (old, new) in lists(&before).into_iter().zip(lists(&after)) {
            let rack_count = |ids: &[NodeId]| ids.iter().map(|id| &racks[id]).collect::<BTreeSet<_>>().len();
            prop_assert_eq!(new.len(), old.len());
            prop_assert_eq!(new.iter().collect::<BTreeSet<_>>().len(), old.len());
            prop_assert!(rack_count(new) >= rack_count(old));
        }
        prop_assert!(spread(&replica_counts(&after, nodes)) <= spread(&replica_counts(&before, nodes)));
        let mut again = after.clone();
        rebalance(&mut again, &racks);
        prop_assert_eq!(again, after);
    }
}
