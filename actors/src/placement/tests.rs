use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn topic(name: &str, lists: impl IntoIterator<Item = Vec<NodeId>>) -> Vec<Placement> {
    let placement = |(partition, replicas)| Placement::new(name, partition, replicas);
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
    (1..).zip(names.chars().map(|name| (name != '?').then(|| name.to_string()))).collect()
}

/// Nodes with unlimited space.
fn nodes(racks: &Racks) -> Nodes {
    Nodes {
        ids: racks.keys().copied().collect(),
        racks: racks.clone(),
        space: Space::new(BTreeMap::new(), 80),
        failing: BTreeSet::new(),
        failed_copies: BTreeMap::new(),
    }
}

fn rebalance(partitions: &mut [Placement], racks: &Racks) {
    super::rebalance(partitions, &mut nodes(racks));
}

/// Nodes with one disk each, on which partition `n` takes `sizes[n]`. All numbers are MiB.
fn with_disks(partitions: &mut [Placement], sizes: &[u64], capacities: &[u64]) -> Nodes {
    let disk = |(node, capacity): (NodeId, &u64)| {
        let held = partitions.iter().zip(sizes).filter(|(one, _)| one.replicas.contains(&node));
        let held: BTreeMap<_, _> = held.map(|(one, size)| (one.name(), size << 20)).collect();
        let free = (capacity << 20) - held.values().sum::<u64>();
        (node, vec![Disk::new(capacity << 20, free, held)])
    };
    let mut space = Space::new((1..).zip(capacities).map(disk).collect(), 80);
    space.measure(partitions);
    Nodes { space, ..nodes(&no_racks(capacities.len() as NodeId)) }
}

fn mebibytes(partitions: &[Placement], nodes: NodeId) -> Vec<u64> {
    let of = |node| {
        let held = partitions.iter().filter(|one| one.replicas.contains(&node));
        held.map(|one| one.bytes >> 20).sum::<u64>()
    };
    (1..=nodes).map(of).collect()
}

fn lists(partitions: &[Placement]) -> Vec<&[NodeId]> {
    partitions.iter().map(|one| &one.replicas[..]).collect()
}

fn replica_counts(partitions: &[Placement], nodes: NodeId) -> Vec<usize> {
    let count = |node| lists(partitions).iter().filter(|one| one.contains(&node)).count();
    (1..=nodes).map(count).collect()
}

fn leader_counts(partitions: &[Placement], nodes: NodeId) -> Vec<usize> {
    let count = |node| lists(partitions).iter().filter(|one| one[0] == node).count();
    (1..=nodes).map(count).collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn copies(before: &[Placement], after: &[Placement]) -> usize {
    let added = |(old, new): (&Placement, &Placement)| {
        new.replicas.iter().filter(|id| !old.replicas.contains(id)).count()
    };
    before.iter().zip(after).map(added).sum()
}

#[test]
fn a_fourth_node_gets_a_quarter_of_each_topic() {
    let before = [round_robin("__consumer_offsets", 48), round_robin("orders", 12)].concat();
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
    drain(&mut partitions, &[1], |one| {
        let isr = isrs[one.partition as usize];
        (Some(isr[0]), isr)
    });
    assert_eq!(lists(&partitions), [&[3, 2, 1][..], &[2, 1, 3], &[2, 1], &[1]]);
}

#[test]
fn undraining_restores_the_share_of_each_topic_and_leaves_another_drain_alone() {
    let mut partitions = [round_robin("a", 30), round_robin("b", 6)].concat();
    drain(&mut partitions, &[3], |_| (None, &[1, 2, 3]));
    undrain(&mut partitions, 3);
    assert_eq!(leader_counts(&partitions[..30], 3), [10; 3]);
    assert_eq!(leader_counts(&partitions[30..], 3), [2; 3]);
    drain(&mut partitions, &[3], |_| (None, &[1, 2, 3]));
    drain(&mut partitions, &[2], |_| (None, &[1]));
    undrain(&mut partitions, 3);
    assert_eq!(leader_counts(&partitions, 3), [18, 0, 18]);
}

#[test]
fn undraining_takes_no_more_from_a_node_than_the_drain_gave_it() {
    let mut partitions = [round_robin("a", 48), round_robin("b", 12)].concat();
    rebalance(&mut partitions, &no_racks(4));
    for node in 1..=4 {
        drain(&mut partitions, &[node], |_| (None, &[1, 2, 3, 4]));
        undrain(&mut partitions, node);
        assert_eq!(leader_counts(&partitions, 4), [15; 4]);
    }
}

#[test]
fn a_decommissioned_node_is_replaced_in_its_rack_or_by_the_node_with_the_fewest() {
    let before = topic("t", [vec![1, 2], vec![2, 1], vec![2, 3]]);
    let plan = |racks: &Racks, live: &[NodeId]| {
        let mut after = before.clone();
        let mut nodes = Nodes { ids: live.iter().copied().collect(), ..nodes(racks) };
        let left = decommission(&mut after, 1, &mut nodes);
        if left.is_empty() { Ok(after) } else { Err(left) }
    };
    let after = plan(&no_racks(4), &[1, 2, 3, 4]).unwrap();
    assert_eq!(lists(&after), [[4, 2], [2, 3], [2, 3]]);
    let after = plan(&racks("abab"), &[2, 3, 4]).unwrap();
    assert_eq!(lists(&after), [[3, 2], [2, 3], [2, 3]]);
    let error = plan(&no_racks(4), &[2]).unwrap_err();
    assert_eq!(error, [(0, Shortage::Nodes), (1, Shortage::Nodes)]);
}

#[test]
fn nodes_with_equal_counts_swap_replicas_until_their_bytes_are_even() {
    let mut partitions = topic("t", [1, 1, 1, 1, 2, 2, 2, 2].map(|node| vec![node]));
    let mut nodes = with_disks(&mut partitions, &[50, 50, 50, 50, 1, 1, 1, 1], &[1_000; 2]);
    super::rebalance(&mut partitions, &mut nodes);
    assert_eq!(mebibytes(&partitions, 2), [102, 102]);
    assert_eq!(replica_counts(&partitions, 2), [4, 4]);
}

#[test]
fn a_small_node_gets_only_what_fits_and_a_full_one_is_relieved() {
    let mut partitions = topic("t", vec![vec![1]; 9]);
    let mut nodes = with_disks(&mut partitions, &[10; 9], &[1_000, 1_000, 20]);
    super::rebalance(&mut partitions, &mut nodes);
    assert_eq!(mebibytes(&partitions, 3), [40, 40, 10]);
    let mut nodes = with_disks(&mut partitions, &[10; 9], &[45, 1_000, 20]);
    super::rebalance(&mut partitions, &mut nodes);
    assert_eq!(mebibytes(&partitions, 3), [30, 50, 10]);
}

#[test]
fn a_decommissioned_nodes_replicas_go_where_bytes_are_fewest_and_only_where_they_fit() {
    let before = topic("t", [1, 1, 2, 3, 3, 3].map(|node| vec![node]));
    let plan = |capacities: &[u64]| {
        let mut after = before.clone();
        let mut nodes = with_disks(&mut after, &[20, 30, 90, 1, 1, 1], capacities);
        let left = decommission(&mut after, 1, &mut nodes);
        (mebibytes(&after, 3), left)
    };
    assert_eq!(plan(&[100, 1_000, 1_000]), (vec![0, 90, 53], vec![]));
    assert_eq!(plan(&[100, 1_000, 50]), (vec![0, 110, 33], vec![]));
    assert_eq!(plan(&[100, 100, 30]), (vec![30, 90, 23], vec![(1, Shortage::Space)]));
}

#[test]
fn a_large_disk_that_other_files_fill_still_takes_a_few_replicas() {
    let disk = |free_gib: u64| vec![Disk::new(250 << 30, free_gib << 30, BTreeMap::new())];
    let space = Space::new([(1, disk(20)), (2, disk(0))].into(), 80);
    assert!(space.fits(1, 1 << 29, Level::Spare));
    assert!(!space.fits(1, 2 << 30, Level::Emergency));
    assert!(!space.fits(2, 0, Level::Emergency));
}

#[test]
fn a_node_with_a_full_and_an_empty_disk_takes_what_fits_on_the_empty_one() {
    let disk = |free_mib: u64| Disk::new(100 << 20, free_mib << 20, BTreeMap::new());
    let space = Space::new([(1, vec![disk(0), disk(100)])].into(), 80);
    assert!(space.fits(1, 90 << 20, Level::Emergency));
    assert!(!space.fits(1, 91 << 20, Level::Emergency));
    let space = Space::new([(1, vec![disk(50), disk(100)])].into(), 80);
    assert!(!space.fits(1, 60 << 20, Level::Emergency), "the broker may choose either disk");
}

#[test]
fn directories_on_one_file_system_are_relieved_once_and_equal_disks_each() {
    let moved = |total_mib: u64| {
        let mut partitions = topic("t", vec![vec![1]; 324]);
        let directory = |(index, held): (u64, &[Placement])| {
            let sizes = held.iter().map(|one| (one.name(), 1 << 20)).collect();
            Disk::new(total_mib << 20, ((total_mib * 19 / 100) << 20) + index, sizes)
        };
        let directories = (0..).zip(partitions.chunks(81)).map(directory).collect();
        let mut nodes = nodes(&no_racks(2));
        nodes.space = Space::new([(1, directories)].into(), 80);
        nodes.space.measure(&mut partitions);
        relieve(&mut partitions, &mut nodes);
        Vec::from_iter(partitions.chunks(81).map(|held| replica_counts(held, 2)[1]))
    };
    assert_eq!(moved(400).iter().sum::<usize>(), 44);
    assert_eq!(moved(100), [11; 4]);
}

#[test]
fn no_plan_gives_an_unfit_node_a_replica_or_a_leadership() {
    let mut partitions = topic("t", vec![vec![1, 2, 3]; 6]);
    partitions.iter_mut().for_each(|one| one.unfit = vec![2, 4]);
    rebalance(&mut partitions, &no_racks(4));
    undrain(&mut partitions, 2);
    assert_eq!(leader_counts(&partitions, 4), [3, 0, 3, 0]);
    drain(&mut partitions, &[1], |_| (None, &[1, 2, 3]));
    assert_eq!(leader_counts(&partitions, 4), [0, 0, 6, 0]);
    assert_eq!(decommission(&mut partitions, 1, &mut nodes(&no_racks(4))).len(), 6);
    assert_eq!(replica_counts(&partitions, 4), [6, 6, 6, 0]);
}

/// Up to four topics, placed at random on the first of up to eight nodes.
fn cluster() -> impl Strategy<Value = (NodeId, Vec<Placement>)> {
    (1..=6, 0..=2).prop_flat_map(|(old, new): (NodeId, NodeId)| {
        let order = Just((1..=old).collect::<Vec<_>>()).prop_shuffle();
        let topics = prop::collection::vec((1..=3usize, prop::collection::vec(order, 1..16)), 1..5);
        topics.prop_map(move |topics| {
            let partitions = topics.into_iter().enumerate().flat_map(|(name, (factor, orders))| {
                let lists =
                    orders.into_iter().map(|order| order.into_iter().take(factor).collect());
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
    fn a_plan_keeps_factors_and_racks_and_is_final((nodes, before) in cluster(), names in "[abc?]{8}") {
        let racks = racks(&names[..nodes as usize]);
        let mut after = before.clone();
        rebalance(&mut after, &racks);
        let most = rack_count(&racks, 1..=nodes);
        let is_spread = |ids: &[NodeId]| rack_count(&racks, ids.iter().copied()) == most.min(ids.len());
        let rack_count = |ids: &[NodeId]| rack_count(&racks, ids.iter().copied());
        for (old, new) in lists(&before).into_iter().zip(lists(&after)) {
            prop_assert!(is_spread(new) || racks.values().any(Option::is_none));
            prop_assert_eq!(new.len(), old.len());
            prop_assert_eq!(new.iter().collect::<BTreeSet<_>>().len(), old.len());
            prop_assert!(rack_count(new) >= rack_count(old));
        }
        if lists(&before).into_iter().all(is_spread) {
            prop_assert!(spread(&replica_counts(&after, nodes)) <= spread(&replica_counts(&before, nodes)));
        }
        let mut again = after.clone();
        rebalance(&mut again, &racks);
        prop_assert_eq!(again, after);
    }
}
