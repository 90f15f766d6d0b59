//! The node's limit on the memory of groups.

use odeon_kernel::Limit;
use odeon_model::ErrorCode;

use super::harness::{GROUP, Harness, commit, new_style};
use crate::group::GroupConfig;

fn harness(max: u64) -> Harness {
    Harness::with(GroupConfig { limit: Limit::new(max), ..GroupConfig::default() })
}

fn commit_as(harness: &mut Harness, group: &str) -> Result<(), ErrorCode> {
    let mut request = commit("t", "", -1, 5);
    request.group_id = group.to_owned();
    harness.act(|groups, now, effects| groups.commit(now, request, effects)).map(drop)
}

#[test]
fn new_groups_are_rejected_at_the_limit_until_one_is_deleted() {
    let harness = &mut harness(30_000);
    let ids = (0..100).map(|number| format!("g{number}"));
    let created = ids.take_while(|id| commit_as(harness, id).is_ok()).count();
    assert!((5..15).contains(&created), "{created}");
    assert_eq!(commit_as(harness, "new"), Err(ErrorCode::PolicyViolation));
    assert_eq!(harness.join_now(new_style()).error, ErrorCode::PolicyViolation);
    assert_eq!(harness.groups.len(), created);
    assert_eq!(commit_as(harness, "g0"), Ok(()));
    harness.act(|groups, now, effects| groups.delete(now, &["g1".to_owned()], effects));
    assert_eq!(commit_as(harness, "new"), Ok(()));
}

#[test]
fn one_group_cannot_gain_offsets_or_members_without_end_and_its_offsets_still_advance() {
    let offsets = &mut harness(30_000);
    let rejected = (0..1_000)
        .map(|number| offsets.commit_to(&format!("t{number}"), "", -1))
        .find(|code| !code.is_none());
    assert_eq!(rejected, Some(ErrorCode::PolicyViolation));
    assert_eq!(offsets.commit_to("t0", "", -1), ErrorCode::None);
    assert!((45_000..46_000).contains(&offsets.config.limit.used()));

    let members = &mut harness(30_000);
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
    let mut before = harness(u64::MAX);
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
    let (full, failed) = (&mut harness(30_000), &mut harness(30_000));
    commit_as(failed, GROUP).unwrap();
    for harness in [&mut *full, &mut *failed] {
        assert!((0..100).any(|number| commit_as(harness, &format!("g{number}")).is_err()));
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
    let harness = &mut harness(100_000);
    commit_as(harness, GROUP).unwrap();
    for member in harness.stable_group(3) {
        assert_eq!(harness.leave(&member, None), ErrorCode::None);
    }
    let mut other = harness.config.limit.charge();
    other.set(150_000);
    let errors = (0..100).map(|_| harness.join_now(new_style()).error);
    let admitted = errors.take_while(|code| *code == ErrorCode::MemberIdRequired);
    assert_eq!(admitted.count(), 4);
}
