use std::collections::{BTreeMap, BTreeSet};

use odeon_kernel::Rng;

use super::*;

const RULES: Rules = Rules { standbys: 0, max_warmups: 2, acceptable_lag: 100 };
const LARGE: u64 = 1_000_000;

/// Sub-topologies by their partitions and whether they have a store.
fn shape(subs: &[(u32, bool)]) -> Shape {
    let sub = |(partitions, has_store): &(u32, bool)| SubShape {
        sources: vec![("input".to_owned(), *partitions)],
        stores: Vec::from_iter(has_store.then(|| "store".to_owned())),
    };
    Shape(subs.iter().map(sub).collect())
}

/// A member without state.
fn member(name: impl ToString, shape: &Shape) -> Report {
    let stateful = shape.tasks().into_iter().filter(|(_, is_stateful)| *is_stateful);
    let lags = stateful.map(|(task, _)| (task, LARGE)).collect();
    Report { instance: name.to_string(), shape: shape.clone(), lags, ..Report::default() }
}

/// One rebalance, after which every copy catches up. Returns whether another one follows.
fn rebalance(members: &mut [Report], rules: Rules) -> bool {
    let grants = lead(members, rules);
    for (index, grant) in grants.iter().enumerate() {
        let others = members.iter().zip(&grants).enumerate().filter(|(other, _)| *other != index);
        for (_, (report, other)) in others {
            assert!(grant.active.is_disjoint(&report.active), "a task moved before its release");
            assert!(grant.active.is_disjoint(&other.active), "a task has two owners");
        }
        assert!(grant.active.is_disjoint(&grant.standby));
    }
    assert!(grants.iter().map(|grant| grant.warmup.len()).sum::<usize>() <= rules.max_warmups);
    let is_unsettled =
        grants.iter().any(|grant| !grant.release.is_empty() || !grant.warmup.is_empty());
    for (report, grant) in members.iter_mut().zip(grants) {
        for task in [&grant.active, &grant.standby, &grant.warmup].into_iter().flatten() {
            report.lags.entry(*task).and_modify(|lag| *lag = 0);
        }
        (report.active, report.promised, report.standby, report.warmup) =
            (grant.active, grant.promised, grant.standby, grant.warmup);
    }
    is_unsettled
}

fn settle(members: &mut [Report], rules: Rules) {
    assert!((0..100).any(|_| !rebalance(members, rules)), "the rebalances do not end: {members:?}");
}

#[test]
fn any_sequence_of_joins_and_failures_ends_balanced_and_stable() {
    for seed in 0..60 {
        let rng = Rng::from_seed(seed);
        let subs: Vec<_> =
            (0..=rng.below(3)).map(|_| (1 + rng.below(7) as u32, rng.below(3) > 0)).collect();
        let (shape, rules) = (shape(&subs), Rules { standbys: rng.below(3) as usize, ..RULES });
        let mut members = Vec::new();
        for step in 0..6 {
            if members.len() > 1 && rng.below(3) == 0 {
                members.remove(rng.below(members.len() as u64) as usize);
            } else {
                members.push(member(rng.below(1000) * 10 + step, &shape));
            }
            settle(&mut members, rules);
            let spread = |count: &dyn Fn(&Report) -> usize| {
                members.iter().map(count).max().unwrap() - members.iter().map(count).min().unwrap()
            };
            assert!(spread(&|one| one.active.len()) <= 1, "seed {seed}: {members:?}");
            for sub in 0..subs.len() {
                assert!(
                    spread(&|one| one.active.iter().filter(|task| task.0 == sub).count()) <= 1,
                    "seed {seed}"
                );
            }
            for (task, is_stateful) in shape.tasks() {
                let copies = if is_stateful { rules.standbys.min(members.len() - 1) } else { 0 };
                assert_eq!(
                    members.iter().filter(|one| one.active.contains(&task)).count(),
                    1,
                    "seed {seed}"
                );
                assert_eq!(
                    members.iter().filter(|one| one.standby.contains(&task)).count(),
                    copies,
                    "seed {seed}"
                );
            }
            let actives = |members: &[Report]| {
                members.iter().map(|one| one.active.clone()).collect::<Vec<_>>()
            };
            let before = actives(&members);
            assert!(!rebalance(&mut members, rules), "seed {seed}");
            assert_eq!(actives(&members), before, "seed {seed}");
        }
    }
}

#[test]
fn a_stateful_task_moves_only_after_its_warmup_has_caught_up() {
    let shape = shape(&[(2, true)]);
    let mut members = vec![member("a", &shape)];
    settle(&mut members, RULES);
    members.push(member("b", &shape));
    let grants = lead(&members, RULES);
    assert_eq!((grants[0].active.len(), grants[1].warmup.len()), (2, 1));

    rebalance(&mut members, RULES);
    let grants = lead(&members, RULES);
    assert_eq!((&grants[0].release, &grants[1].promised), (&members[1].warmup, &members[1].warmup));
    assert!(grants[1].active.is_empty());
}

#[test]
fn the_tasks_of_a_failed_member_go_to_their_standbys() {
    let (shape, rules) = (shape(&[(6, true)]), Rules { standbys: 1, ..RULES });
    let mut members = Vec::from(["a", "b", "c"].map(|name| member(name, &shape)));
    settle(&mut members, rules);
    let failed = members.remove(0);
    let grants = lead(&members, rules);
    for task in &failed.active {
        let heir = grants.iter().position(|grant| grant.active.contains(task)).unwrap();
        assert!(members[heir].standby.contains(task));
    }
}

#[test]
fn an_owner_that_lost_its_file_hands_the_task_to_a_standby() {
    let (shape, rules) = (shape(&[(1, true)]), Rules { standbys: 1, ..RULES });
    let mut members = Vec::from(["a", "b"].map(|name| member(name, &shape)));
    settle(&mut members, rules);
    members[0].lags = BTreeMap::from([((0, 0), LARGE)]);
    let grants = lead(&members, rules);
    assert_eq!((grants[0].release.len(), grants[1].promised.len()), (1, 1));
}

#[test]
fn a_task_with_two_claims_is_taken_from_both_without_a_last_commit() {
    let shape = shape(&[(1, false)]);
    let claims =
        ["a", "b"].map(|name| Report { active: BTreeSet::from([(0, 0)]), ..member(name, &shape) });
    assert!(
        lead(&claims, RULES)
            .iter()
            .all(|grant| grant.active.is_empty() && grant.release.is_empty())
    );
}

#[test]
fn a_newer_topology_gets_its_tasks_after_the_older_one_has_released_all() {
    let mut members = vec![member("old", &shape(&[(2, false)]))];
    settle(&mut members, RULES);
    members.push(Report { shaped_at_ms: 1, ..member("new", &shape(&[(3, false)])) });
    assert!(rebalance(&mut members, RULES));
    assert!(members.iter().all(|one| one.active.is_empty()));
    assert!(!rebalance(&mut members, RULES));
    assert_eq!((members[0].active.len(), members[1].active.len()), (0, 3));
}

#[test]
fn a_mutated_report_is_rejected_or_gets_a_grant() {
    let report = Report {
        active: BTreeSet::from([(0, 1)]),
        ..member("a", &shape(&[(3, true), (2, false)]))
    };
    let (bytes, rng) = (encode(&report), Rng::from_seed(1));
    assert_eq!(decode(&bytes), Some(report.clone()));
    for _ in 0..500 {
        let mut bytes = bytes.to_vec();
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] = rng.below(256) as u8;
        if let Some(mutated) = decode(&bytes) {
            assert_eq!(lead(&[report.clone(), mutated], RULES).len(), 2);
        }
    }
}
