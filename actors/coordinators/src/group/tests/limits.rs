//! The node's limit on the memory of groups.

use odeon_kernel::Limit;
use odeon_model::ErrorCode;

use super::harness::{Bench, GROUP, commit, new_style};
use crate::group::GroupConfig;

fn bench(max: u64) -> Bench {
    Bench::with(GroupConfig { limit: Limit::new(max), ..GroupConfig::default() })
}

fn commit_as(bench: &mut Bench, group: &str) -> Result<(), ErrorCode> {
    let mut request = commit("t", "", -1, 5);
    request.group_id = group.to_owned();
    bench.act(|groups, now, effects| groups.commit(now, request, effects)).map(drop)
}

#[test]
fn new_groups_are_rejected_at_the_limit_until_one_is_deleted() {
    let bench = &mut bench(30_000);
    let ids = (0..100).map(|number| format!("g{number}"));
    let created = ids.take_while(|id| commit_as(bench, id).is_ok()).count();
    assert!((5..15).contains(&created), "{created}");
    assert_eq!(commit_as(bench, "new"), Err(ErrorCode::PolicyViolation));
    assert_eq!(bench.join_now(new_style()).error, ErrorCode::PolicyViolation);
    assert_eq!(bench.groups.len(), created);
    assert_eq!(commit_as(bench, "g0"), Ok(()));
    bench.act(|groups, now, effects| groups.delete(now, &["g1".to_owned()], effects));
    assert_eq!(commit_as(bench, "new"), Ok(()));
}

#[test]
fn one_group_cannot_gain_offsets_or_members_without_end_and_its_offsets_still_advance() {
    let offsets = &mut bench(30_000);
    let rejected = (0..1_000)
        .map(|number| offsets.commit_to(&format!("t{number}"), "", -1))
        .find(|code| !code.is_none());
    assert_eq!(rejected, Some(ErrorCode::PolicyViolation));
    assert_eq!(offsets.commit_to("t0", "", -1), ErrorCode::None);
    assert!((45_000..46_000).contains(&offsets.config.limit.used()));

    let members = &mut bench(30_000);
    let mut errors = (0..1_000).map(|_| members.join_now(new_style()).error);
    assert_eq!(
        errors.find(|code| *code != ErrorCode::MemberIdRequired),
        Some(ErrorCode::PolicyViolation)
    );
    members.pass_ms(3_600_000);
    assert_eq!(members.config.limit.used(), 0);
}

#[test]
fn groups_load_above_the_limit_with_the_same_estimate_and_still_take_members() {
    let mut before = bench(u64::MAX);
    for id in ["a", "b", "c", "d", "e", "f", GROUP, GROUP] {
        commit_as(&mut before, id).unwrap();
    }
    let used = std::mem::replace(&mut before.config.limit, Limit::new(1)).used();
    let mut after = before.reloaded();
    assert_eq!(after.config.limit.used(), used);
    assert_eq!(after.join_now(new_style()).error, ErrorCode::MemberIdRequired);
    assert_eq!(commit_as(&mut after, "new"), Err(ErrorCode::PolicyViolation));
}

#[test]
fn groups_that_fail_over_to_a_full_node_take_members() {
    let (full, failed) = (&mut bench(30_000), &mut bench(30_000));
    commit_as(failed, GROUP).unwrap();
    for bench in [&mut *full, &mut *failed] {
        assert!((0..100).any(|number| commit_as(bench, &format!("g{number}")).is_err()));
    }
    failed.config.limit = full.config.limit.clone();
    let mut moved = failed.reloaded();
    for _ in 0..5 {
        assert_eq!(moved.join_now(new_style()).error, ErrorCode::MemberIdRequired);
    }
    assert_eq!(commit_as(&mut moved, "new"), Err(ErrorCode::PolicyViolation));
}

#[test]
fn a_group_regains_its_members_after_another_has_taken_all_headroom() {
    let bench = &mut bench(100_000);
    commit_as(bench, GROUP).unwrap();
    for member in bench.stable_group(3) {
        assert_eq!(bench.leave(&member, None), ErrorCode::None);
    }
    let mut other = bench.config.limit.charge();
    other.set(150_000);
    let errors = (0..100).map(|_| bench.join_now(new_style()).error);
    let admitted = errors.take_while(|code| *code == ErrorCode::MemberIdRequired);
    assert_eq!(admitted.count(), 4);
}
