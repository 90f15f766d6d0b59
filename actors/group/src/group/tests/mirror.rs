//! Groups whose positions a mirror copies.

use std::collections::BTreeSet;

use odeon_model::ErrorCode::{self, CoordinatorLoadInProgress};
use odeon_model::mirror::MirrorState::{self, Copying, Promoted, Sealed};
use odeon_model::mirror::{STATE, WRONG_STATE};
use odeon_schema::metadata::{ConfigRecord, FeatureLevelRecord};

use super::harness::{GROUP, Harness, commit, new_style, topic_id};
use crate::group::message::{CommitRequest, ConsumerHeartbeatRequest, JOINING, LEAVING};
use crate::group::share::{ShareHeartbeatRequest, ShareKey, StateReply, StateRequest};
use crate::group::streams::StreamsHeartbeat;
use crate::producer_ids::Producer;

fn harness(state: MirrorState) -> Harness {
    let mut harness = Harness::new();
    for name in ["share.version", "streams.version"] {
        let level =
            FeatureLevelRecord { name: name.to_owned(), feature_level: 1, ..Default::default() };
        harness.change([level.into()]);
    }
    harness.grow_topic("t", 1);
    set_state(&mut harness, state);
    harness
}

fn set_state(harness: &mut Harness, state: MirrorState) {
    let setting = ConfigRecord {
        resource_type: 32,
        resource_name: GROUP.to_owned(),
        name: STATE.to_owned(),
        value: Some(state.to_string()),
        ..Default::default()
    };
    harness.change([setting.into()]);
}

fn commit_as(
    harness: &mut Harness,
    mirror: Option<MirrorState>,
    offset: i64,
) -> Result<(), ErrorCode> {
    let request = CommitRequest { mirror, ..commit("t", "", -1, offset) };
    harness.act(|groups, now, effects| groups.commit(now, request, effects).map(drop))
}

fn reset_as(harness: &mut Harness, mirror: Option<MirrorState>) -> Result<(), ErrorCode> {
    let offsets = [((topic_id("t"), 0), Some(7))].into();
    harness.act(|groups, now, effects| groups.reset_share(now, GROUP, &offsets, mirror, effects))
}

fn share_beat(harness: &mut Harness, member_epoch: i32) -> Option<ErrorCode> {
    let request = ShareHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "m".to_owned(),
        member_epoch,
        topics: Some(BTreeSet::from(["t".to_owned()])),
        ..Default::default()
    };
    harness.act(|groups, now, effects| groups.share_heartbeat(now, &request, effects).err())
}

fn share_state(harness: &mut Harness, request: StateRequest) -> StateReply {
    let key = ShareKey { group: GROUP.into(), topic_id: topic_id("t"), partition: 0 };
    harness.act(|groups, now, effects| groups.share_state(now, &key, request, effects))
}

#[test]
fn no_kind_of_member_joins_and_no_transaction_commits_before_the_promotion() {
    for state in [Copying, Sealed] {
        let mut harness = harness(state);
        let consumer =
            ConsumerHeartbeatRequest { group_id: GROUP.to_owned(), ..Default::default() };
        let streams = StreamsHeartbeat { group_id: GROUP.to_owned(), ..Default::default() };
        let (offsets, producer) = (commit("t", "", -1, 5), Producer::new(1, 0));
        let within = (producer, harness.groups.begin_offsets(producer).unwrap());
        let errors = [
            Some(harness.join_now(new_style()).error),
            harness
                .act(|groups, now, fx| groups.consumer_heartbeat(now, consumer, topic_id("m"), fx))
                .err(),
            harness
                .act(|groups, now, fx| groups.streams_heartbeat(now, &streams, fx))
                .err()
                .map(|refusal| refusal.code),
            share_beat(&mut harness, JOINING),
            harness
                .act(|groups, now, fx| groups.commit_in_transaction(now, &offsets, within, fx))
                .err(),
        ];
        assert_eq!(errors, [Some(CoordinatorLoadInProgress); 5]);
        assert!(harness.log.is_empty() && harness.groups.is_empty());
        set_state(&mut harness, Promoted);
        assert_eq!(harness.stable_group(1).len(), 1);
    }
}

#[test]
fn positions_are_written_only_by_the_writer_of_the_current_state() {
    for state in [Copying, Sealed, Promoted] {
        for mirror in [None, Some(Copying), Some(Sealed), Some(Promoted)] {
            let expected = match (state, mirror) {
                (Copying, Some(Copying)) | (Sealed, Some(Sealed)) | (Promoted, None) => Ok(()),
                (_, None) => Err(CoordinatorLoadInProgress),
                (_, Some(_)) => Err(WRONG_STATE),
            };
            let (mut consumers, mut queue) = (harness(state), harness(state));
            assert_eq!(commit_as(&mut consumers, mirror, 7), expected);
            assert_eq!(consumers.fetch("t"), expected.map_or(-1, |()| 7));
            assert_eq!(reset_as(&mut queue, mirror), expected);
            assert_eq!(queue.log.is_empty(), expected.is_err());
        }
    }
    assert_eq!(commit_as(&mut Harness::new(), Some(Copying), 7), Err(WRONG_STATE));
}

#[test]
fn a_member_that_joined_before_a_take_over_is_removed() {
    let mut harness = harness(Promoted);
    let member = harness.stable_group(1).remove(0);
    set_state(&mut harness, Copying);
    assert_eq!(harness.commit(&member, 1), CoordinatorLoadInProgress);
    for _ in 0..100 {
        assert_eq!(harness.heartbeat(&member, 1), ErrorCode::RebalanceInProgress);
        harness.pass_ms(1_000);
    }
    assert_eq!(commit_as(&mut harness, Some(Copying), 7), Ok(()));
}

#[test]
fn a_share_group_delivers_nothing_until_it_is_promoted() {
    let mut harness = harness(Promoted);
    assert_eq!(share_beat(&mut harness, JOINING), None);
    let loaded = share_state(&mut harness, StateRequest::Load(0));
    let (version, _) = loaded.unwrap().unwrap();
    set_state(&mut harness, Copying);
    assert_eq!(share_beat(&mut harness, LEAVING), None);
    let verified = share_state(&mut harness, StateRequest::Verify(version));
    assert_eq!(verified, Err(ErrorCode::FencedStateEpoch));
    assert_eq!(reset_as(&mut harness, Some(Copying)), Ok(()));
    let loaded = share_state(&mut harness, StateRequest::Load(0));
    assert_eq!(loaded, Err(CoordinatorLoadInProgress));
    set_state(&mut harness, Promoted);
    let loaded = share_state(&mut harness, StateRequest::Load(0));
    assert_eq!(loaded.unwrap().unwrap().1.start_offset, Some(7));
}

#[test]
fn offsets_outlast_a_dead_copier_and_a_late_failover_and_then_expire_as_usual() {
    let mut harness = harness(Copying);
    commit_as(&mut harness, Some(Copying), 7).unwrap();
    let retention_ms = harness.config.offsets_retention_ms;
    harness.pass_ms(retention_ms * 9 / 4);
    assert_eq!(harness.log.len(), 1 + 4);
    set_state(&mut harness, Promoted);
    harness.pass_ms(retention_ms / 2);
    assert_eq!(harness.fetch("t"), 7);
    harness.pass_ms(retention_ms / 2);
    assert_eq!(harness.fetch("t"), -1);
}
