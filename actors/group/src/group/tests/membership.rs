//! Heartbeats, sessions, leaving; describe, list, delete.

use odeon_model::ErrorCode;

use super::harness::*;
use crate::group::message::{LeaveRequest, LeavingMember, ListFilter};
use crate::group::{GroupConfig, GroupState};

#[test]
fn a_heartbeat_is_validated_by_member_and_generation() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    let table = [
        (&*ids[0], 1, ErrorCode::None),
        (&*ids[0], 0, ErrorCode::IllegalGeneration),
        (&*ids[0], 2, ErrorCode::IllegalGeneration),
        ("nobody", 1, ErrorCode::UnknownMemberId),
        ("", 1, ErrorCode::UnknownMemberId),
    ];
    for (member, generation, wanted) in table {
        assert_eq!(harness.heartbeat(member, generation), wanted, "{member} {generation}");
    }
}

#[test]
fn a_member_without_heartbeats_is_removed_and_the_group_becomes_empty() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.pass_ms(9_999);
    assert_eq!(harness.heartbeat(&ids[0], 1), ErrorCode::None);
    harness.pass_ms(9_999);
    assert_eq!(harness.state(), GroupState::Stable);
    harness.pass_ms(1);
    assert_eq!(harness.state(), GroupState::Empty);
    assert_eq!(harness.generation(), 2);
    assert_eq!(harness.heartbeat(&ids[0], 1), ErrorCode::UnknownMemberId);
}

#[test]
fn a_commit_renews_the_members_session() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    for _ in 0..5 {
        harness.pass_ms(9_000);
        assert_eq!(harness.commit(&ids[0], 1), ErrorCode::None);
    }
}

#[test]
fn only_a_new_member_times_out_while_its_join_is_parked() {
    let config = GroupConfig { new_member_join_timeout_ms: 20_000, ..GroupConfig::default() };
    let mut harness = Harness::with(config);
    let ids = harness.stable_group(2);
    let rejoining = harness.join(rejoin(&ids[0]));
    let new = harness.join(old_style());
    for _ in 0..5 {
        harness.pass_ms(5_000);
        harness.heartbeat(&ids[1], 1);
    }
    assert_eq!(harness.joined(new).error, ErrorCode::UnknownMemberId);
    assert!(harness.joins.is_empty(), "the one that rejoins waits beyond its session");
    harness.join(rejoin(&ids[1]));
    assert_eq!(harness.joined(rejoining).generation, 2);
}

#[test]
fn leaving_starts_a_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    assert_eq!(harness.leave("nobody", None), ErrorCode::UnknownMemberId);
    assert_eq!(harness.state(), GroupState::Stable);
    assert_eq!(harness.leave(&ids[0], None), ErrorCode::None);
    assert_eq!(harness.heartbeat(&ids[1], 1), ErrorCode::RebalanceInProgress);
    assert_eq!(harness.leave(&ids[1], None), ErrorCode::None);
    assert_eq!(harness.state(), GroupState::Empty);
    assert_eq!(harness.leave(&ids[1], None), ErrorCode::UnknownMemberId);
}

#[test]
fn a_member_that_leaves_gets_a_reply_to_its_parked_request() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let parked = harness.join(rejoin(&ids[0]));
    assert_eq!(harness.leave(&ids[0], None), ErrorCode::None);
    assert_eq!(harness.joined(parked).error, ErrorCode::UnknownMemberId);
    // Only the other member remains.
    let parked = harness.join(rejoin(&ids[1]));
    assert_eq!(harness.joined(parked).generation, 2);
    // It is now the leader. A follower that leaves during its SyncGroup gets a reply too.
    let follower = harness.join(old_style());
    let leader = harness.join(rejoin(&ids[1]));
    assert_eq!(harness.joined(leader).members.len(), 2);
    let follower = harness.joined(follower).member_id;
    let waiting = harness.sync(sync(&follower, 3));
    assert_eq!(harness.leave(&follower, None), ErrorCode::None);
    assert_eq!(harness.synced(waiting).error, ErrorCode::UnknownMemberId);
}

#[test]
fn a_pending_member_can_leave() {
    let mut harness = Harness::new();
    harness.stable_group(1);
    let id = harness.join_now(new_style()).member_id;
    assert_eq!(harness.leave(&id, None), ErrorCode::None);
    assert_eq!(harness.join_now(rejoin(&id)).error, ErrorCode::UnknownMemberId);
    assert_eq!(harness.state(), GroupState::Stable, "the other members are unaffected");
}

#[test]
fn each_member_of_an_unknown_group_is_reported_as_unknown() {
    let mut harness = Harness::new();
    let members = vec![LeavingMember::default(), LeavingMember::default()];
    let request = LeaveRequest { group_id: "nope".to_owned(), members };
    let left = harness.act(|groups, now, effects| groups.leave(now, request, effects)).unwrap();
    assert_eq!(left.len(), 2);
    assert!(left.iter().all(|member| member.error == ErrorCode::UnknownMemberId));
    let request = LeaveRequest::default();
    let refused = harness.act(|groups, now, effects| groups.leave(now, request, effects));
    assert_eq!(refused, Err(ErrorCode::InvalidGroupId));
}

#[test]
fn a_group_is_described_in_full_only_while_it_is_stable() {
    let mut harness = Harness::new();
    let unknown = harness.groups.describe(GROUP);
    assert_eq!((unknown.error, unknown.state), (ErrorCode::GroupIdNotFound, GroupState::Dead));
    let ids = harness.stable_group(1);
    let stable = harness.groups.describe(GROUP);
    assert_eq!((&*stable.protocol_type, &*stable.protocol), ("consumer", "range"));
    assert_eq!(stable.members[0].member_id, ids[0]);
    assert_eq!(stable.members[0].assignment, share_of(&ids[0]));
    assert_eq!(stable.members[0].metadata, subscription("t"));
    assert_eq!(stable.members[0].client_host, "/10.0.0.1");
    harness.join(old_style());
    let preparing = harness.groups.describe(GROUP);
    assert_eq!(preparing.protocol, "");
    assert!(preparing.members.iter().all(|member| member.assignment.is_empty()));
}

#[test]
fn groups_are_listed_by_state_and_type() {
    let mut harness = Harness::new();
    harness.stable_group(1);
    let mut simple = commit("t", "", -1, 1);
    simple.group_id = "simple".to_owned();
    harness.act(|groups, now, effects| groups.commit(now, simple, effects)).unwrap();
    let table: [(&[&str], &[&str], &[&str]); 6] = [
        (&[], &[], &["g", "simple"]),
        (&["stable"], &[], &["g"]),
        (&["Empty", "Dead"], &[], &["simple"]),
        (&[], &["Classic"], &["g", "simple"]),
        (&[], &["consumer"], &[]),
        (&["nonsense"], &[], &[]),
    ];
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    for (states, types, wanted) in table {
        let filter = ListFilter { states: owned(states), types: owned(types) };
        let listed: Vec<String> =
            harness.groups.list(&filter).into_iter().map(|group| group.group_id).collect();
        assert_eq!(listed, wanted, "{states:?} {types:?}");
    }
}

#[test]
fn only_a_group_without_members_is_deleted() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.commit(&ids[0], 1);
    let delete = |harness: &mut Harness| {
        let names = [GROUP.to_owned()];
        harness.act(|groups, now, effects| groups.delete(now, &names, effects))[0].1
    };
    assert_eq!(delete(&mut harness), ErrorCode::NonEmptyGroup);
    harness.leave(&ids[0], None);
    let before = harness.log.len();
    assert_eq!(delete(&mut harness), ErrorCode::None);
    assert_eq!(harness.log.len() - before, 2);
    assert!(harness.log[before..].iter().all(|record| record.value.is_none()));
    assert!(harness.groups.is_empty());
    assert!(harness.reloaded().groups.is_empty());
    assert_eq!(delete(&mut harness), ErrorCode::GroupIdNotFound);
}
