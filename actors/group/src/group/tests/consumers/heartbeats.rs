//! Consumers join and leave, and partitions move incrementally.

use super::*;
use crate::group::consumer::ConsumerGroupConfig;
use crate::group::{Assignor, GroupConfig};

#[test]
fn a_single_consumer_gets_all_partitions_with_its_first_heartbeat() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 3);
    let mut one = Consumer::new("a", &["t", "absent"]);
    one.follow(&mut harness);
    assert_eq!(one.running, of_t(0..3));
    assert_eq!(one.interval_ms, 1_000);
    let group = harness.describe_consumers();
    assert_eq!((group.state, &*group.assignor), ("Stable", "uniform"));
    assert_eq!(group.members[0].member_epoch, group.group_epoch);
}

#[test]
fn a_partition_moves_after_its_revocation_and_the_others_never_pause() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 4);
    let mut old = Consumer::new("a", &["t"]);
    old.follow(&mut harness);
    let mut new = Consumer::new("b", &["t"]);
    harness.pass_ms(2_000);
    new.follow(&mut harness);
    assert_eq!(new.count(), 0);
    assert!(new.interval_ms < 1_000, "who waits is asked to come back soon");
    assert_eq!(harness.describe_consumers().state, "Reconciling");
    let before = old.clone();
    old.beat(&mut harness).unwrap();
    assert_eq!(old.epoch, before.epoch, "it stays in its epoch while it gives up");
    new.follow(&mut harness);
    assert_eq!(new.count(), 0, "it was told to give up, and has not done so yet");
    old.apply_assignment();
    assert_eq!(old.count(), 2);
    old.follow(&mut harness);
    assert_eq!(old.count(), 2, "what stays is named in every answer");
    new.follow(&mut harness);
    assert_eq!(new.count(), 2);
    assert_eq!(harness.describe_consumers().state, "Stable");
}

#[test]
fn new_partitions_are_assigned_without_revocations() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 4);
    let mut all = [Consumer::new("a", &["t"]), Consumer::new("b", &["t"])];
    harness.settle(&mut all);
    let before = all.clone();
    harness.grow_topic("t", 904);
    harness.pass_ms(5_000);
    for (consumer, before) in all.iter_mut().zip(before) {
        consumer.follow(&mut harness);
        assert_eq!(consumer.count(), 452);
        assert!(each(&before.running).all(|(id, index)| consumer.running[&id].contains(&index)));
    }
    assert_eq!(harness.describe_consumers().state, "Stable");
}

#[test]
fn a_member_that_times_out_or_never_revokes_loses_its_partitions() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let mut one = Consumer::new("a", &["t"]);
    one.follow(&mut harness);
    let mut other = Consumer::new("b", &["t"]);
    harness.pass_ms(2_000);
    other.follow(&mut harness);
    // The member keeps sending heartbeats, but never revokes its partitions.
    one.beat(&mut harness).unwrap();
    for _ in 0..12 {
        harness.pass_ms(5_000);
        let _ = one.beat(&mut harness);
        other.follow(&mut harness);
    }
    assert_eq!(one.epoch, JOINING);
    harness.pass_ms(1_000);
    other.follow(&mut harness);
    assert_eq!(other.running, of_t(0..2));
    harness.pass_ms(45_000);
    assert_eq!(harness.describe_consumers().state, "Empty");
    assert_eq!(other.beat(&mut harness), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn a_leaving_member_is_removed_immediately() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let mut all = [Consumer::new("a", &["t"]), Consumer::new("b", &["t"])];
    harness.settle(&mut all);
    let [mut one, mut other] = all;
    one.epoch = LEAVING;
    let reply = harness.consumer_heartbeat(one.request()).unwrap();
    assert_eq!((reply.member_epoch, reply.assignment), (LEAVING, None));
    harness.pass_ms(1_000);
    other.follow(&mut harness);
    assert_eq!(other.running, of_t(0..2));
    one.epoch = 3;
    assert_eq!(one.beat(&mut harness), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn a_lost_response_is_repeated_and_any_other_old_epoch_is_fenced() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let mut all = [Consumer::new("a", &["t"]), Consumer::new("b", &["t"])];
    harness.settle(&mut all);
    harness.grow_topic("t", 4);
    harness.pass_ms(5_000);
    let [one, _] = &mut all;
    // This response is lost, so the client sends a full request.
    harness.consumer_heartbeat(one.request()).unwrap();
    one.reported = None;
    one.follow(&mut harness);
    assert_eq!(one.count(), 2);
    one.epoch -= 2;
    assert_eq!(one.beat(&mut harness), Err(ErrorCode::FencedMemberEpoch));
    one.follow(&mut harness);
    assert_eq!(one.count(), 2);
}

#[test]
fn members_with_disjoint_subscriptions_get_their_own_topics() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 3);
    harness.grow_topic("u", 3);
    let mut all = [Consumer::new("a", &["t"]), Consumer::new("b", &["u"])];
    harness.settle(&mut all);
    assert_eq!(all[0].running, of_t(0..3));
    // A member changes its subscription. It revokes immediately, and gets new partitions after their owner's
    // revocation.
    all[0].topics = Some(["u".to_owned()].into());
    all[0].reported = None;
    harness.settle(&mut all);
    assert_eq!(all[0].count() + all[1].count(), 3);
    assert!(all.iter().all(|one| !one.running.contains_key(&topic_id("t"))));
}

#[test]
fn the_assignor_that_most_members_request_is_used() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 2);
    let asks = |id: &str, assignor: &str| ConsumerHeartbeatRequest {
        assignor: Some(assignor.to_owned()),
        ..Consumer::new(id, &["t"]).request()
    };
    harness.consumer_heartbeat(asks("a", "range")).unwrap();
    assert_eq!(harness.describe_consumers().assignor, "range");
    assert_eq!(
        harness.consumer_heartbeat(asks("b", "sticky")),
        Err(ErrorCode::UnsupportedAssignor)
    );
}

#[test]
fn an_invalid_request_is_rejected() {
    let join = || Consumer::new("a", &["t"]).request();
    let cases: Vec<(&str, ConsumerHeartbeatRequest)> = vec![
        ("no group", ConsumerHeartbeatRequest { group_id: " ".into(), ..join() }),
        ("no id", ConsumerHeartbeatRequest { member_id: String::new(), ..join() }),
        ("no time-out", ConsumerHeartbeatRequest { rebalance_timeout_ms: None, ..join() }),
        ("no subscription", ConsumerHeartbeatRequest { topics: None, ..join() }),
        ("has something", ConsumerHeartbeatRequest { owned: Some(of_t([0])), ..join() }),
        ("empty instance", ConsumerHeartbeatRequest { instance_id: Some(String::new()), ..join() }),
        ("an epoch that is none", ConsumerHeartbeatRequest { member_epoch: -3, ..join() }),
        ("nobody's absence", ConsumerHeartbeatRequest { member_epoch: LEAVING_FOR_NOW, ..join() }),
    ];
    let mut harness = Harness::new();
    for (what, request) in cases {
        let refused = harness.consumer_heartbeat(request);
        assert_eq!(refused, Err(ErrorCode::InvalidRequest), "{what}");
    }
    let old = ConsumerHeartbeatRequest { member_id: String::new(), may_lack_id: true, ..join() };
    assert!(!harness.consumer_heartbeat(old).unwrap().member_id.is_empty());
    let stranger = ConsumerHeartbeatRequest { group_id: "other".into(), member_epoch: 3, ..join() };
    assert_eq!(harness.consumer_heartbeat(stranger), Err(ErrorCode::GroupIdNotFound));
}

#[test]
fn the_group_size_is_limited_and_the_protocol_can_be_disabled() {
    let with = |consumer| GroupConfig { consumer, ..GroupConfig::default() };
    let small = ConsumerGroupConfig {
        max_size: 1,
        assignors: vec![Assignor::Range],
        ..ConsumerGroupConfig::default()
    };
    let mut harness = Harness::with(with(small));
    harness.grow_topic("t", 1);
    Consumer::new("a", &["t"]).follow(&mut harness);
    let refused = Consumer::new("b", &["t"]).beat(&mut harness);
    assert_eq!(refused, Err(ErrorCode::GroupMaxSizeReached));
    assert_eq!(harness.describe_consumers().assignor, "range");
    let off = ConsumerGroupConfig { is_offered: false, ..ConsumerGroupConfig::default() };
    let refused = Consumer::new("a", &["t"]).beat(&mut Harness::with(with(off)));
    assert_eq!(refused, Err(ErrorCode::UnsupportedVersion));
}

#[test]
fn a_group_is_listed_with_its_type_and_deleted_when_empty() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut one = Consumer::new("a", &["t"]);
    one.follow(&mut harness);
    let types = |name: &str| ListFilter { types: vec![name.to_owned()], ..ListFilter::default() };
    assert_eq!(harness.groups.list(&types("classic")), []);
    let listed = harness.groups.list(&types("Consumer"));
    assert_eq!((listed[0].state, &*listed[0].protocol_type), ("Stable", "consumer"));
    assert_eq!(harness.groups.describe(GROUP).error, ErrorCode::GroupIdNotFound);
    let names = [GROUP.to_owned()];
    let delete =
        |harness: &mut Harness| harness.act(|groups, now, fx| groups.delete(now, &names, fx));
    assert_eq!(delete(&mut harness)[0].1, ErrorCode::NonEmptyGroup);
    one.epoch = LEAVING;
    harness.consumer_heartbeat(one.request()).unwrap();
    assert_eq!(delete(&mut harness)[0].1, ErrorCode::None);
    assert!(harness.groups.is_empty() && harness.replayed().is_empty());
}

#[test]
fn a_new_coordinator_resumes_from_the_log() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 4);
    let mut all = [Consumer::new("a", &["t"]), Consumer::new("b", &["t"])];
    all[0].follow(&mut harness);
    harness.pass_ms(2_000);
    all[1].follow(&mut harness);
    all[0].beat(&mut harness).unwrap();
    let mut harness = harness.reloaded();
    all[0].apply_assignment();
    harness.settle(&mut all);
    assert_eq!([all[0].count(), all[1].count()], [2, 2]);
    assert!(all.iter().all(|one| one.epoch > JOINING));
}

#[test]
fn the_heartbeat_interval_grows_with_the_number_of_members() {
    for (members, interval_ms) in [(1, 1_000), (40, 2_000), (120, 5_000)] {
        let mut harness = Harness::new();
        let members = (0..members).map(|id| Consumer::new(&format!("{id}"), &["t"]));
        let mut all: Vec<_> = members.collect();
        harness.settle(&mut all);
        all[0].follow(&mut harness);
        assert_eq!(all[0].interval_ms, interval_ms);
    }
}
