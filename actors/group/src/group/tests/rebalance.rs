//! Joining, waiting, choosing and assigning.

use bytes::Bytes;
use odeon_model::ErrorCode;

use super::harness::*;
use crate::group::message::{JoinRequest, SyncRequest};
use crate::group::{GroupConfig, GroupState};

#[test]
fn a_new_member_must_rejoin_with_its_assigned_id() {
    let mut harness = Harness::new();
    let reply = harness.join_now(new_style());
    assert_eq!(reply.error, ErrorCode::MemberIdRequired);
    assert_eq!(reply.member_id, "c-00000000-0000-0000-0000-000000000001");
    let token = harness.join(rejoin(&reply.member_id));
    harness.pass_ms(2_999);
    assert!(harness.joins.is_empty());
    harness.pass_ms(1);
    let joined = harness.joined(token);
    assert_eq!((joined.error, joined.generation), (ErrorCode::None, 1));
    assert_eq!(joined.protocol.as_deref(), Some("range"));
    assert_eq!(joined.leader, reply.member_id);
    assert_eq!(joined.members[0].metadata, subscription("t"));
}

#[test]
fn an_unused_member_id_expires_with_its_group() {
    let mut harness = Harness::new();
    let id = harness.join_now(new_style()).member_id;
    assert_eq!(harness.groups.len(), 1);
    harness.pass_ms(10_000);
    assert!(harness.groups.is_empty());
    assert!(harness.log.is_empty());
    assert_eq!(harness.join_now(rejoin(&id)).error, ErrorCode::UnknownMemberId);
}

#[test]
fn the_first_rebalance_waits_longer_when_members_keep_coming() {
    let mut harness = Harness::new();
    let first = harness.join(old_style());
    harness.pass_ms(2_000);
    let second = harness.join(old_style());
    harness.pass_ms(1_500);
    assert!(harness.joins.is_empty(), "the delay was extended");
    harness.pass_ms(2_500);
    assert_eq!(harness.joined(first).generation, 1);
    assert_eq!(harness.joined(second).generation, 1);
}

#[test]
fn the_first_rebalance_never_waits_longer_than_the_rebalance_timeout() {
    let mut harness = Harness::new();
    let short = JoinRequest { rebalance_timeout_ms: 7_000, ..old_style() };
    let first = harness.join(short.clone());
    for _ in 0..7 {
        assert!(harness.joins.is_empty());
        harness.pass_ms(1_000);
        harness.join(short.clone());
    }
    harness.pass_ms(2_000);
    assert_eq!(harness.joined(first).error, ErrorCode::None);
}

#[test]
fn a_rejected_join_changes_nothing() {
    let table = [
        (JoinRequest { group_id: String::new(), ..old_style() }, ErrorCode::InvalidGroupId),
        (JoinRequest { group_id: "g".repeat(40_000), ..old_style() }, ErrorCode::InvalidGroupId),
        (
            JoinRequest { session_timeout_ms: 5_999, ..old_style() },
            ErrorCode::InvalidSessionTimeout,
        ),
        (
            JoinRequest { session_timeout_ms: 1_800_001, ..old_style() },
            ErrorCode::InvalidSessionTimeout,
        ),
        (JoinRequest { protocols: vec![], ..old_style() }, ErrorCode::InconsistentGroupProtocol),
        (
            JoinRequest { protocol_type: String::new(), ..old_style() },
            ErrorCode::InconsistentGroupProtocol,
        ),
        (rejoin("nobody"), ErrorCode::UnknownMemberId),
        (
            JoinRequest { instance_id: Some("i".repeat(2_000)), ..old_style() },
            ErrorCode::InvalidRequest,
        ),
    ];
    for (request, wanted) in table {
        let mut harness = Harness::new();
        assert_eq!(harness.join_now(request).error, wanted);
        assert!(harness.groups.is_empty(), "{wanted:?}");
    }
}

#[test]
fn a_member_that_shares_no_strategy_or_type_is_rejected() {
    let mut harness = Harness::new();
    harness.stable_group(1);
    let other = JoinRequest { protocols: vec![("sticky".to_owned(), Bytes::new())], ..old_style() };
    assert_eq!(harness.join_now(other).error, ErrorCode::InconsistentGroupProtocol);
    let other = JoinRequest { protocol_type: "connect".to_owned(), ..old_style() };
    assert_eq!(harness.join_now(other).error, ErrorCode::InconsistentGroupProtocol);
    assert_eq!(harness.state(), GroupState::Stable);
}

#[test]
fn the_strategy_most_prefer_is_chosen_among_those_all_know() {
    let with = |names: &[&str]| JoinRequest {
        protocols: names.iter().map(|name| ((*name).to_owned(), subscription("t"))).collect(),
        ..old_style()
    };
    let mut harness = Harness::new();
    let tokens = [
        harness.join(with(&["own", "range", "sticky"])),
        harness.join(with(&["sticky", "range"])),
        harness.join(with(&["sticky", "sticky", "range"])),
    ];
    harness.pass_ms(10_000);
    for token in tokens {
        assert_eq!(harness.joined(token).protocol.as_deref(), Some("sticky"));
    }
}

#[test]
fn only_the_leader_sees_the_members() {
    let mut harness = Harness::new();
    let tokens = [harness.join(old_style()), harness.join(old_style())];
    harness.pass_ms(10_000);
    let replies = tokens.map(|token| harness.joined(token));
    for reply in &replies {
        let wanted = if reply.leader == reply.member_id { 2 } else { 0 };
        assert_eq!(reply.members.len(), wanted);
    }
    assert_eq!(replies[0].leader, replies[1].leader);
}

#[test]
fn a_group_that_is_full_rejects_the_next_member() {
    let mut harness = Harness::with(GroupConfig { max_size: 2, ..GroupConfig::default() });
    let (first, second) = (harness.join(old_style()), harness.join(old_style()));
    assert_eq!(harness.join_now(old_style()).error, ErrorCode::GroupMaxSizeReached);
    harness.pass_ms(10_000);
    let ids = harness.finish(&[first, second]);
    assert_eq!(harness.join_now(new_style()).error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(harness.state(), GroupState::Stable);
    let again = harness.join(rejoin(&ids[0]));
    harness.join(rejoin(&ids[1]));
    assert_eq!(harness.joined(again).generation, 2);
}

#[test]
fn a_group_loaded_above_its_limit_removes_the_last_to_rejoin() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(3);
    harness.config.max_size = 2;
    let mut harness = harness.reloaded();
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    let kept = [harness.join(rejoin(&ids[1])), harness.join(rejoin(&ids[2]))];
    assert_eq!(harness.join_now(rejoin(&ids[0])).error, ErrorCode::GroupMaxSizeReached);
    for token in kept {
        assert_eq!(harness.joined(token).generation, 2);
    }
}

#[test]
fn a_second_member_makes_the_first_rejoin() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    assert_eq!(harness.heartbeat(&ids[0], 1), ErrorCode::None);
    let second = harness.join(old_style());
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    assert_eq!(harness.heartbeat(&ids[0], 1), ErrorCode::RebalanceInProgress);
    let first = harness.join(rejoin(&ids[0]));
    let all = harness.finish(&[first, second]);
    assert_eq!(all[0], ids[0], "the leader stays");
    assert_eq!(harness.generation(), 2);
}

#[test]
fn a_member_that_does_not_rejoin_in_time_is_removed() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let first = harness.join(rejoin(&ids[0]));
    for _ in 0..9 {
        assert_eq!(harness.heartbeat(&ids[1], 1), ErrorCode::RebalanceInProgress);
        harness.pass_ms(6_666);
    }
    assert!(harness.joins.is_empty());
    harness.pass_ms(100);
    assert_eq!(harness.joined(first).members.len(), 1);
    assert_eq!(harness.heartbeat(&ids[1], 1), ErrorCode::UnknownMemberId);
}

#[test]
fn a_leader_that_does_not_rejoin_is_replaced() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let changed =
        JoinRequest { protocols: vec![("range".to_owned(), subscription("u"))], ..rejoin(&ids[1]) };
    let token = harness.join(changed);
    harness.pass_ms(60_000);
    assert_eq!(harness.joined(token).leader, ids[1]);
}

#[test]
fn members_that_do_not_sync_in_time_are_removed() {
    let mut harness = Harness::new();
    let tokens = [harness.join(old_style()), harness.join(old_style())];
    harness.pass_ms(6_000);
    let replies = tokens.map(|token| harness.joined(token));
    let leader = replies.iter().find(|reply| !reply.members.is_empty()).unwrap();
    let other = replies.iter().find(|reply| reply.members.is_empty()).unwrap();
    let waiting = harness.sync(sync(&other.member_id, 1));
    for _ in 0..12 {
        assert_eq!(harness.heartbeat(&leader.member_id, 1), ErrorCode::None);
        harness.pass_ms(5_000);
    }
    assert_eq!(harness.synced(waiting).error, ErrorCode::RebalanceInProgress);
    assert_eq!(harness.heartbeat(&leader.member_id, 1), ErrorCode::UnknownMemberId);
    assert_eq!(harness.heartbeat(&other.member_id, 1), ErrorCode::RebalanceInProgress);
}

#[test]
fn an_invalid_sync_gets_the_matching_error() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    let good = sync(&ids[0], 1);
    let named = |kind: &str, name: &str| SyncRequest {
        protocol_type: Some(kind.to_owned()),
        protocol: Some(name.to_owned()),
        ..good.clone()
    };
    let table = [
        (good.clone(), ErrorCode::None),
        (named("consumer", "range"), ErrorCode::None),
        (named("connect", "range"), ErrorCode::InconsistentGroupProtocol),
        (named("consumer", "sticky"), ErrorCode::InconsistentGroupProtocol),
        (sync(&ids[0], 0), ErrorCode::IllegalGeneration),
        (sync("nobody", 1), ErrorCode::UnknownMemberId),
        (SyncRequest { group_id: "other".to_owned(), ..good.clone() }, ErrorCode::UnknownMemberId),
        (SyncRequest { group_id: String::new(), ..good.clone() }, ErrorCode::InvalidGroupId),
    ];
    for (request, wanted) in table {
        assert_eq!(harness.sync_now(request.clone()).error, wanted, "{request:?}");
    }
    harness.join(old_style());
    assert_eq!(harness.sync_now(good).error, ErrorCode::RebalanceInProgress);
}

#[test]
fn a_rebalance_fails_the_parked_syncs() {
    let mut harness = Harness::new();
    let tokens = [harness.join(old_style()), harness.join(old_style())];
    harness.pass_ms(10_000);
    let replies = tokens.map(|token| harness.joined(token));
    let other = replies.iter().find(|reply| reply.members.is_empty()).unwrap();
    let waiting = harness.sync(sync(&other.member_id, 1));
    harness.join(old_style());
    assert_eq!(harness.synced(waiting).error, ErrorCode::RebalanceInProgress);
}

#[test]
fn an_assignment_too_large_for_the_log_is_rejected() {
    let mut harness =
        Harness::with(GroupConfig { max_batch_bytes: 1_000, ..GroupConfig::default() });
    let token = harness.join(old_style());
    harness.pass_ms(10_000);
    let id = harness.joined(token).member_id;
    let assignments = vec![(id.clone(), Bytes::from(vec![0; 2_000]))];
    let reply = harness.sync_now(SyncRequest { assignments, ..sync(&id, 1) });
    assert_eq!(reply.error, ErrorCode::UnknownServerError);
    assert!(harness.log.is_empty());
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
}

#[test]
fn a_repeated_join_starts_a_rebalance_only_when_needed() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    // A follower with unchanged metadata gets its generation again.
    let reply = harness.join_now(rejoin(&ids[1]));
    assert_eq!((reply.error, reply.generation), (ErrorCode::None, 1));
    assert!(reply.members.is_empty());
    // The leader's JoinGroup starts a rebalance.
    let leader = harness.join(rejoin(&ids[0]));
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
    // A newer JoinGroup takes the older one's place.
    let newer = harness.join(rejoin(&ids[0]));
    assert_eq!(harness.joined(leader).error, ErrorCode::RebalanceInProgress);
    let other = harness.join(rejoin(&ids[1]));
    assert_eq!(harness.joined(newer).generation, 2);
    assert_eq!(harness.joined(other).generation, 2);
    // During the sync phase, a repeated request gets the same reply.
    let reply = harness.join_now(rejoin(&ids[0]));
    assert_eq!((reply.generation, reply.members.len()), (2, 2));
    // Changed metadata starts a rebalance.
    let protocols = vec![("range".to_owned(), subscription("u"))];
    harness.join(JoinRequest { protocols, ..rejoin(&ids[0]) });
    assert_eq!(harness.state(), GroupState::PreparingRebalance);
}

#[test]
fn a_reloaded_group_is_stable_and_its_sessions_can_expire() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let mut harness = harness.reloaded();
    assert_eq!(harness.state(), GroupState::Stable);
    assert_eq!(harness.sync_now(sync(&ids[1], 1)).assignment, share_of(&ids[1]));
    harness.pass_ms(9_000);
    assert_eq!(harness.heartbeat(&ids[0], 1), ErrorCode::None);
    harness.pass_ms(2_000);
    assert_eq!(harness.heartbeat(&ids[1], 1), ErrorCode::UnknownMemberId);
    assert_eq!(harness.heartbeat(&ids[0], 1), ErrorCode::RebalanceInProgress);
}
