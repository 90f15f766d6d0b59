//! Share groups: membership, delivery state, and their records.

use std::collections::BTreeSet;

use bytes::Bytes;
use odeon_kernel::Rng;
use odeon_model::ErrorCode::{self, FencedLeaderEpoch, FencedStateEpoch, GroupIdNotFound};
use odeon_schema::metadata::{FeatureLevelRecord, RemoveTopicRecord};
use odeon_schema::share::share_update_value::StateBatch;
use odeon_schema::share::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue};

use super::harness::{GROUP, Harness, new_style, topic_id};
use crate::coordinators::record::versioned;
use crate::group::message::{ConsumerHeartbeatReply, JOINING, LEAVING};
use crate::group::share::{
    DeliveryState, KafkaShareState, MAX_GROUP_PARTITIONS, MAX_STATE_RANGES, ShareHeartbeatRequest,
    ShareKey, ShareState, StartOffsets, StateRange, StateRequest, StateVersion,
};
use crate::group::{GroupConfig, describe_record};

/// A coordinator for groups of at most three members, and the topic `t` with two partitions.
fn harness() -> Harness {
    let mut harness = Harness::with(GroupConfig { share_max_size: 3, ..GroupConfig::default() });
    let level = FeatureLevelRecord {
        name: "share.version".to_owned(),
        feature_level: 1,
        ..Default::default()
    };
    harness.change([level.into()]);
    harness.grow_topic("t", 2);
    harness
}

fn beat(
    harness: &mut Harness,
    member: &str,
    epoch: i32,
    topic: Option<&str>,
) -> Result<ConsumerHeartbeatReply, ErrorCode> {
    let request = ShareHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        topics: topic.map(|name| BTreeSet::from([name.to_owned()])),
        ..Default::default()
    };
    harness.act(|groups, now, effects| groups.share_heartbeat(now, &request, effects))
}

fn join(harness: &mut Harness, member: &str) -> Result<ConsumerHeartbeatReply, ErrorCode> {
    beat(harness, member, JOINING, Some("t"))
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group: GROUP.into(), topic_id: topic_id("t"), partition }
}

fn state(start: i64, accepted: &[(i64, i64)]) -> ShareState {
    let ranges = accepted.iter().map(|&(first, last)| StateRange {
        first,
        last,
        state: DeliveryState::Acknowledged,
        delivery_count: 0,
    });
    ShareState { start_offset: Some(start), ranges: ranges.collect() }
}

fn load(
    harness: &mut Harness,
    partition: i32,
    leader_epoch: i32,
) -> Result<(StateVersion, ShareState), ErrorCode> {
    let request = StateRequest::Load(leader_epoch);
    harness
        .act(|groups, now, effects| groups.share_state(now, &key(partition), request, effects))
        .map(Option::unwrap)
}

fn write(harness: &mut Harness, version: StateVersion, state: ShareState) -> Result<(), ErrorCode> {
    let request = StateRequest::Write(version, state);
    harness.act(|groups, now, effects| groups.share_state(now, &key(0), request, effects)).map(drop)
}

fn reset(harness: &mut Harness, offset: i64) -> Result<(), ErrorCode> {
    let offsets = StartOffsets::from([((topic_id("t"), 0), Some(offset))]);
    harness.act(|groups, now, effects| {
        groups.with_share_group(GROUP, true, now, effects, |group, context| {
            group.reset(context, &offsets)
        })
    })
}

fn delete(harness: &mut Harness) -> ErrorCode {
    harness.act(|groups, now, effects| groups.delete(now, &[GROUP.to_owned()], effects))[0].1
}

/// Keeps the last record of each key, unless it is a tombstone.
fn compact(harness: &mut Harness) {
    let mut seen = BTreeSet::new();
    harness.log.reverse();
    harness.log.retain(|record| seen.insert(record.key.clone()) && record.value.is_some());
    harness.log.reverse();
}

#[test]
fn members_get_partitions_without_revocation_and_expire() {
    let harness = &mut harness();
    let assigned = |indexes: &[i32]| Some(vec![(topic_id("t"), indexes.to_vec())]);
    assert_eq!(join(harness, "a").unwrap().assignment, assigned(&[0, 1]));
    assert_eq!(beat(harness, "a", 2, None).unwrap().assignment, None);
    harness.pass_ms(1_000);
    assert_eq!(join(harness, "b").unwrap().assignment, assigned(&[1]));
    // The second heartbeat is the retry after a lost response.
    for _ in 0..2 {
        assert_eq!(beat(harness, "a", 2, None).unwrap().assignment, assigned(&[0]));
    }
    assert_eq!(beat(harness, "a", 9, None), Err(ErrorCode::FencedMemberEpoch));
    assert_eq!(join(harness, "c").unwrap().assignment, Some(Vec::new()));
    assert_eq!(join(harness, "d"), Err(ErrorCode::GroupMaxSizeReached));
    assert_eq!(reset(harness, 0), Err(ErrorCode::NonEmptyGroup));
    assert_eq!(delete(harness), ErrorCode::NonEmptyGroup);

    let harness = &mut harness.reloaded();
    harness.pass_ms(44_000);
    beat(harness, "a", 3, None).unwrap();
    harness.pass_ms(1_000);
    assert_eq!(beat(harness, "b", 3, None), Err(ErrorCode::UnknownMemberId));
    assert_eq!(beat(harness, "a", 4, None).unwrap().assignment, assigned(&[0, 1]));
}

#[test]
fn rejected_requests_write_nothing() {
    let mut disabled = Harness::new();
    assert_eq!(join(&mut disabled, "a"), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(reset(&mut disabled, 0), Err(ErrorCode::UnsupportedVersion));
    let mut harness = harness();
    assert_eq!(join(&mut harness, &"a".repeat(1_025)), Err(ErrorCode::InvalidRequest));
    assert_eq!(beat(&mut harness, "a", JOINING, None), Err(ErrorCode::InvalidRequest));
    assert_eq!(load(&mut harness, 0, 0), Err(GroupIdNotFound));
    harness.grow_topic("t", MAX_GROUP_PARTITIONS as i32 + 1);
    assert_eq!(join(&mut harness, "a"), Err(ErrorCode::GroupMaxSizeReached));
    for harness in [disabled, harness] {
        assert!(harness.log.is_empty() && harness.groups.is_empty());
    }
}

#[test]
fn an_id_belongs_to_one_kind_of_group() {
    let (mut share, mut classic) = (harness(), harness());
    reset(&mut share, 0).unwrap();
    assert_eq!(share.commit("", -1), GroupIdNotFound);
    assert_eq!(share.join_now(new_style()).error, ErrorCode::InconsistentGroupProtocol);
    assert_eq!(classic.commit("", -1), ErrorCode::None);
    assert_eq!(join(&mut classic, "a"), Err(GroupIdNotFound));
    // An older release ignored an imported share group, and accepted commits under its id.
    share.log.extend(classic.log);
    assert_eq!(share.reloaded().reloaded().commit("", -1), ErrorCode::None);
}

#[test]
fn an_empty_group_never_expires_and_only_added_partitions_start_at_zero() {
    let harness = &mut harness();
    reset(harness, 7).unwrap();
    harness.pass_ms(2 * harness.config.offsets_retention_ms);
    harness.grow_topic("t", 3);
    join(harness, "a").unwrap();
    let starts = [0, 1, 2].map(|partition| load(harness, partition, 0).unwrap().1.start_offset);
    assert_eq!(starts, [Some(7), None, Some(0)]);
}

#[test]
fn at_the_limit_a_new_group_is_rejected_and_an_existing_one_takes_members() {
    let harness = &mut harness();
    harness.config.limit.set_max(0);
    assert_eq!(join(harness, "a"), Err(ErrorCode::PolicyViolation));
    assert_eq!(reset(harness, 0), Err(ErrorCode::PolicyViolation));
    harness.config.limit.set_max(u64::MAX);
    join(harness, "a").unwrap();
    harness.config.limit.set_max(1);
    join(harness, "b").unwrap();
}

#[test]
fn delayed_and_fenced_writes_never_replace_a_newer_state() {
    let harness = &mut harness();
    reset(harness, 0).unwrap();
    let mut old = load(harness, 0, 1).unwrap().0;
    let delayed = old.advance();
    write(harness, old.advance(), state(5, &[(7, 8)])).unwrap();
    let harness = &mut harness.reloaded();
    write(harness, delayed, state(1, &[])).unwrap();
    assert_eq!(load(harness, 0, 1).unwrap().1, state(5, &[(7, 8)]));
    assert_eq!(write(harness, old.advance(), state(9, &[])), Err(FencedStateEpoch));
    load(harness, 0, 2).unwrap();
    assert_eq!(load(harness, 0, 1), Err(FencedLeaderEpoch));
    assert_eq!(write(harness, old.advance(), state(9, &[])), Err(FencedLeaderEpoch));

    // The new group's state epoch reaches that of the old writer again.
    assert_eq!(delete(harness), ErrorCode::None);
    for _ in 0..3 {
        reset(harness, 0).unwrap();
        assert_eq!(write(harness, old.advance(), state(9, &[])), Err(FencedStateEpoch));
    }
}

#[test]
fn the_largest_state_fits_and_invalid_ones_are_rejected() {
    let harness = &mut harness();
    reset(harness, 0).unwrap();
    let mut version = load(harness, 0, 0).unwrap().0;
    let ranges: Vec<_> =
        ((1_i64 << 60)..).map(|offset| (offset, offset)).take(MAX_STATE_RANGES + 1).collect();
    for invalid in [state(0, &ranges), state(5, &[(4, 6)]), state(0, &[(1, 3), (3, 4)])] {
        assert_eq!(write(harness, version.advance(), invalid), Err(ErrorCode::UnknownServerError));
    }
    let largest = state(0, &ranges[1..]);
    odeon_mesh::encode(&largest, odeon_mesh::MAX_MESSAGE_BYTES - 4_096).unwrap();
    write(harness, version.advance(), largest).unwrap();
}

#[test]
fn the_stored_state_keeps_its_format() {
    let harness = &mut harness();
    reset(harness, 0).unwrap();
    let mut version = load(harness, 0, 3).unwrap().0;
    write(harness, version.advance(), state(5, &[(7, 8)])).unwrap();
    let record = harness.log.last().unwrap();
    assert_eq!(format!("{:x}", record.key), "27100001677400000000000000000000000000000000000000");
    // The version; the sequence and two epochs; the start offset; two unused timestamps; one range.
    let value = "0000 00000001 00000001 00000003 0000000000000005 0000000000000000 0000000000000000 \
                 02 0000000000000007 0000000000000008 02 0000 00 00";
    assert_eq!(format!("{:x}", record.value.clone().unwrap()), value.replace(' ', ""));
    let text = describe_record(&record.key, record.value.as_ref()).unwrap().unwrap();
    assert!(text.ends_with("-0: startOffset=5 stateEpoch=1 7-8=Acknowledged(0)"), "{text}");
}

#[test]
fn a_compacted_log_restores_the_group_and_deletions_leave_nothing() {
    let (rng, harness) = (Rng::from_seed(1), &mut harness());
    harness.grow_topic("u", 5);
    for _ in 0..300 {
        let [member, action, delay, ..] = rng.bytes16();
        let (epoch, topic) =
            [(JOINING, "t"), (JOINING, "u"), (LEAVING, "t")][usize::from(action % 3)];
        if let Ok(reply) = beat(harness, &(member % 4).to_string(), epoch, Some(topic)) {
            assert!(reply.assignment.iter().flatten().all(|(id, _)| *id == topic_id(topic)));
        }
        harness.pass_ms(i64::from(delay) * 20);
        compact(harness);
        let other = harness.reloaded().groups;
        assert_eq!(other.describe_share_group(GROUP), harness.groups.describe_share_group(GROUP));
        assert_eq!(other.share_offsets(GROUP), harness.groups.share_offsets(GROUP));
    }
    harness.change([RemoveTopicRecord { topic_id: topic_id("t"), ..Default::default() }.into()]);
    harness.act(|groups, now, effects| groups.topics_deleted(now, &["t".to_owned()], effects));
    assert_eq!(load(harness, 0, 0), Err(ErrorCode::UnknownTopicOrPartition));
    harness.pass_ms(45_000);
    assert_eq!(delete(harness), ErrorCode::None);
    assert!(harness.groups.is_empty() && harness.replayed().is_empty());
    compact(harness);
    assert_eq!((harness.log.len(), harness.groups.timers()), (0, 0));
}

#[test]
fn kafkas_snapshots_and_updates_are_merged_and_corrupt_ones_give_no_invalid_state() {
    let fields =
        ShareSnapshotKey { group_id: GROUP.to_owned(), topic_id: topic_id("t"), partition: 0 };
    let [snapshot_key, update_key] =
        [0, 1].map(|key_type| versioned(key_type, &fields, 0).unwrap());
    let update = |start_offset: i64, first_offset: i64, last_offset: i64, delivery_state: i8| {
        let state_batches =
            vec![StateBatch { first_offset, last_offset, delivery_state, ..Default::default() }];
        versioned(0, &ShareUpdateValue { start_offset, state_batches, ..Default::default() }, 0)
            .unwrap()
    };
    let snapshot = versioned(0, &ShareSnapshotValue::default(), 0).unwrap();
    let mut kafka = KafkaShareState::default();
    for (record_key, value, expected) in [
        (&update_key, update(2, 5, 6, 2), state(2, &[(5, 6)])),
        (&update_key, update(-1, 6, 8, 4), state(2, &[(5, 8)])),
        (&update_key, update(2, 2, 4, 0), state(2, &[(5, 8)])),
        (&update_key, update(2, 2, 4, 2), state(9, &[])),
        (&update_key, update(2, 9, 9, 3), state(9, &[])),
        (&snapshot_key, snapshot, state(0, &[])),
    ] {
        kafka.apply(record_key, Some(&value)).unwrap();
        assert_eq!(kafka.0[&key(0)], expected);
    }
    let rng = Rng::from_seed(2);
    for _ in 0..200 {
        for pair in rng.bytes16().chunks(2) {
            let mut value = update(2, 5, 6, 2).to_vec();
            let position = usize::from(pair[0]) % value.len();
            value[position] = pair[1];
            let _ = kafka.apply(&update_key, Some(&Bytes::from(value)));
            assert!(kafka.0.values().all(ShareState::is_valid));
        }
        kafka.apply(&snapshot_key, None).unwrap();
        assert!(kafka.0.is_empty());
    }
}

#[test]
fn each_recovery_truncates_an_earlier_state_once() {
    let harness = &mut harness();
    reset(harness, 0).unwrap();
    let mut version = load(harness, 0, 1).unwrap().0;
    let written = state(5, &[(7, 8), (10, 11)]);
    for (epoch, ends, expected) in [
        (1_000_002, vec![8], state(5, &[(7, 7)])),
        (1_000_003, vec![8], written.clone()),
        (2_000_004, vec![2, 3], state(3, &[])),
    ] {
        write(harness, version.advance(), written.clone()).unwrap();
        let request = StateRequest::LoadRecovered(epoch, ends);
        let reply =
            harness.act(|groups, now, effects| groups.share_state(now, &key(0), request, effects));
        let loaded = reply.unwrap().unwrap();
        assert_eq!(loaded.1, expected);
        version = loaded.0;
    }
}
