//! Static members of classic groups.

use bytes::Bytes;
use odeon_model::ErrorCode;

use super::harness::*;
use crate::group::message::{HeartbeatRequest, JoinRequest, SyncRequest};
use crate::group::{GroupConfig, GroupState};

/// A stable group of the static members `a` and `b`: the leader first, as (instance, member id).
fn stable_pair(harness: &mut Harness) -> [(&'static str, String); 2] {
    let tokens = ["a", "b"].map(|instance| (instance, harness.join(static_member(instance))));
    harness.pass_ms(10_000);
    let replies = tokens.map(|(instance, token)| (instance, harness.joined(token)));
    let mut pair = replies.clone().map(|(instance, reply)| (instance, reply.member_id));
    if replies[1].1.leader == pair[1].1 {
        pair.reverse();
    }
    let waiting = harness.sync(sync(&pair[1].1, 1));
    let assignments = pair.iter().map(|(name, id)| (id.clone(), share_of(name))).collect();
    harness.sync_now(SyncRequest { assignments, ..sync(&pair[0].1, 1) });
    harness.synced(waiting);
    pair
}

#[test]
fn a_static_member_needs_no_second_round_and_is_named_after_its_instance() {
    let mut harness = Harness::new();
    let token = harness.join(static_member("a"));
    harness.pass_ms(10_000);
    let reply = harness.joined(token);
    assert!(reply.member_id.starts_with("a-"), "{}", reply.member_id);
    assert_eq!(reply.members[0].instance_id.as_deref(), Some("a"));
}

#[test]
fn a_static_member_that_rejoins_keeps_its_assignment_without_a_rebalance() {
    let mut harness = Harness::new();
    let [leader, follower] = stable_pair(&mut harness);
    let records = harness.log.len();
    let reply = harness.join_now(static_member(follower.0));
    assert_eq!((reply.error, reply.generation), (ErrorCode::None, 1));
    assert_ne!(reply.member_id, follower.1);
    assert_eq!(reply.leader, leader.1);
    assert_eq!(harness.state(), GroupState::Stable);
    assert_eq!(harness.log.len(), records + 1, "the new id is kept");
    assert_eq!(harness.sync_now(sync(&reply.member_id, 1)).assignment, share_of(follower.0));
    let mut reloaded = harness.reloaded();
    assert_eq!(reloaded.heartbeat(&reply.member_id, 1), ErrorCode::None);
    assert_eq!(reloaded.heartbeat(&follower.1, 1), ErrorCode::UnknownMemberId);
}

#[test]
fn a_static_leader_that_rejoins_skips_the_assignment() {
    // supports skip_assignment: skipped, shows itself as the leader, sees the members
    for (supports, wanted) in [(true, (true, true, 2)), (false, (false, false, 0))] {
        let mut harness = Harness::new();
        let [leader, _] = stable_pair(&mut harness);
        let request = JoinRequest { supports_skip_assignment: supports, ..static_member(leader.0) };
        let reply = harness.join_now(request);
        let leads = reply.leader == reply.member_id;
        assert_eq!((reply.skip_assignment, leads, reply.members.len()), wanted);
        if !leads {
            assert_eq!(reply.leader, leader.1, "the previous id, so that no member leads");
        }
        assert_eq!(harness.sync_now(sync(&reply.member_id, 1)).assignment, share_of(leader.0));
    }
}

#[test]
fn the_old_holder_of_an_instance_is_fenced_everywhere() {
    let mut harness = Harness::new();
    let [_, (instance, old)] = stable_pair(&mut harness);
    harness.join_now(static_member(instance));
    let instance_id = Some(instance.to_owned());
    let heartbeat = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: old.clone(),
        instance_id: instance_id.clone(),
        generation: 1,
    };
    let fenced = ErrorCode::FencedInstanceId;
    assert_eq!(harness.act(|groups, now, fx| groups.heartbeat(now, &heartbeat, fx)), fenced);
    let request = SyncRequest { instance_id: instance_id.clone(), ..sync(&old, 1) };
    assert_eq!(harness.sync_now(request).error, fenced);
    let request = JoinRequest { member_id: old.clone(), ..static_member(instance) };
    assert_eq!(harness.join_now(request).error, fenced);
    assert_eq!(harness.leave(&old, Some(instance)), fenced);
    let mut request = commit("t", &old, 1, 9);
    request.instance_id = instance_id;
    assert_eq!(harness.act(|groups, now, fx| groups.commit(now, request, fx)), Err(fenced));
    // Without its instance id, the old member is unknown.
    assert_eq!(harness.heartbeat(&old, 1), ErrorCode::UnknownMemberId);
}

#[test]
fn the_old_holders_parked_requests_end_fenced() {
    let mut harness = Harness::new();
    let parked = harness.join(static_member("a"));
    let newer = harness.join(static_member("a"));
    assert_eq!(harness.joined(parked).error, ErrorCode::FencedInstanceId);
    harness.pass_ms(20_000);
    assert_eq!(harness.joined(newer).members.len(), 1);

    let mut harness = Harness::new();
    let tokens = ["a", "b"].map(|instance| (instance, harness.join(static_member(instance))));
    harness.pass_ms(10_000);
    let replies = tokens.map(|(instance, token)| (instance, harness.joined(token)));
    let (instance, follower) =
        replies.into_iter().find(|(_, reply)| reply.members.is_empty()).unwrap();
    let waiting = harness.sync(sync(&follower.member_id, 1));
    harness.join(static_member(instance));
    assert_eq!(harness.synced(waiting).error, ErrorCode::FencedInstanceId);
    assert_eq!(harness.state(), GroupState::PreparingRebalance, "the leader knows the old id");
}

#[test]
fn a_rejoin_that_changes_the_strategy_is_a_rebalance() {
    let both = |first: &str, second: &str| {
        [first, second].map(|name| (name.to_owned(), subscription("t"))).to_vec()
    };
    let mut harness = Harness::new();
    let request = JoinRequest { protocols: both("range", "sticky"), ..static_member("a") };
    let token = harness.join(request.clone());
    harness.pass_ms(10_000);
    harness.finish(&[token]);
    let same = harness.join_now(request);
    assert_eq!(same.error, ErrorCode::None);
    let changed = JoinRequest { protocols: both("sticky", "range"), ..static_member("a") };
    let reply = harness.join_now(changed);
    assert_eq!((reply.generation, reply.protocol.as_deref()), (2, Some("sticky")));
}

#[test]
fn a_static_member_is_removed_by_its_instance_id() {
    let mut harness = Harness::new();
    let [(leader, _), (instance, id)] = stable_pair(&mut harness);
    assert_eq!(harness.leave("", Some("nobody")), ErrorCode::UnknownMemberId);
    assert_eq!(harness.leave("", None), ErrorCode::UnknownMemberId);
    assert_eq!(harness.leave("", Some(instance)), ErrorCode::None);
    assert_eq!(harness.leave(&id, Some(instance)), ErrorCode::UnknownMemberId);
    assert_eq!(harness.leave("", Some(leader)), ErrorCode::None);
    assert_eq!(harness.state(), GroupState::Empty);
}

#[test]
fn static_members_outlive_a_rebalance_that_they_missed_until_their_session_ends() {
    let mut harness = Harness::with(GroupConfig::default());
    let mut instances = Vec::new();
    for instance in ["a", "b"] {
        let request = JoinRequest {
            session_timeout_ms: 100_000,
            rebalance_timeout_ms: 20_000,
            protocols: vec![("range".to_owned(), Bytes::new())],
            ..static_member(instance)
        };
        instances.push(harness.join(request));
    }
    harness.pass_ms(15_000);
    let ids = harness.finish(&instances);
    let request = JoinRequest {
        session_timeout_ms: 100_000,
        rebalance_timeout_ms: 20_000,
        ..rejoin(&ids[0])
    };
    let token = harness.join(request);
    harness.pass_ms(20_000);
    let reply = harness.joined(token);
    assert_eq!((reply.generation, reply.members.len()), (2, 2), "the one that is away counts");
}

#[test]
fn static_members_with_a_zero_rebalance_timeout_do_not_stall_the_coordinator() {
    let mut harness = Harness::new();
    // The longer rebalance timeout applies to both while its member is in the group.
    let tokens = [("a", 0), ("b", 60_000)].map(|(instance, rebalance_timeout_ms)| {
        harness.join(JoinRequest { rebalance_timeout_ms, ..static_member(instance) })
    });
    harness.pass_ms(5_000);
    let ids = harness.finish(&tokens);
    assert_eq!(harness.leave(&ids[1], Some("b")), ErrorCode::None);
    // No member has rejoined, and the timer must not spin.
    harness.pass_ms(3_000);
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    let back = harness.join(JoinRequest { member_id: ids[0].clone(), ..static_member("a") });
    harness.pass_ms(3_000);
    assert_eq!(harness.joined(back).members.len(), 1);
}
