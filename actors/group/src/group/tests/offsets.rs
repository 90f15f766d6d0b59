//! Commit, fetch, delete, expire.

use odeon_model::{ErrorCode, Uuid};

use super::harness::*;
use crate::coordinators::Marker;
use crate::coordinators::TransactionVersion;
use crate::group::GroupState;
use crate::group::message::{
    CommitPartition, CommitRequest, FetchRequest, OffsetDeleteRequest, TopicPartitions,
};
use crate::producer_ids::Producer;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

fn send(harness: &mut Harness, request: CommitRequest) -> ErrorCode {
    match harness.act(|groups, now, effects| groups.commit(now, request, effects)) {
        Ok(topics) => topics[0].partitions[0].1,
        Err(error) => error,
    }
}

#[test]
fn a_commit_is_validated_by_state_generation_and_member() {
    use GroupState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
    let unknown = ErrorCode::UnknownMemberId;
    // state, the member is in the group, generation relative to the group's (none: -1), wanted
    let table = [
        (Empty, false, None, ErrorCode::None),
        (Empty, false, Some(0), unknown),
        (Stable, true, Some(0), ErrorCode::None),
        (Stable, true, Some(-1), ErrorCode::IllegalGeneration),
        (Stable, true, Some(1), ErrorCode::IllegalGeneration),
        (Stable, false, Some(0), unknown),
        (Stable, false, None, unknown),
        (PreparingRebalance, true, Some(0), ErrorCode::None),
        (PreparingRebalance, false, None, unknown),
        (CompletingRebalance, true, Some(0), ErrorCode::RebalanceInProgress),
        (CompletingRebalance, true, Some(-1), ErrorCode::IllegalGeneration),
        (CompletingRebalance, false, None, unknown),
    ];
    for (state, known, generation, wanted) in table {
        let mut harness = Harness::new();
        let mut member = harness.stable_group(1).remove(0);
        let mut current = 1;
        match state {
            Empty => {
                harness.leave(&member, None);
                current = 2;
            }
            PreparingRebalance => {
                harness.join(old_style());
            }
            CompletingRebalance => {
                harness.join(rejoin(&member));
                current = 2;
            }
            _ => {}
        }
        assert_eq!(harness.state(), state);
        if !known {
            member = if generation.is_none() { String::new() } else { "nobody".to_owned() };
        }
        let generation = generation.map_or(-1, |relative| current + relative);
        assert_eq!(harness.commit(&member, generation), wanted, "{state:?} {known} {generation}");
        let kept = harness.fetch("t");
        assert_eq!(kept, if wanted == ErrorCode::None { 5 } else { -1 });
    }
}

#[test]
fn a_commit_without_membership_creates_a_group_that_only_stores_offsets() {
    let mut harness = Harness::new();
    assert_eq!(harness.commit("", 3), ErrorCode::GroupIdNotFound);
    assert!(harness.groups.is_empty());
    assert_eq!(harness.commit("", -1), ErrorCode::None);
    let described = harness.groups.describe(GROUP);
    assert_eq!((described.state, &*described.protocol_type), (GroupState::Empty, ""));
    let mut anonymous = commit("t", "", -1, 1);
    anonymous.group_id = String::new();
    assert_eq!(send(&mut harness, anonymous), ErrorCode::None, "the empty group id may commit");
}

#[test]
fn committed_offsets_are_fetched_before_and_after_a_reload() {
    let mut harness = Harness::new();
    let mut request = commit("t", "", -1, 77);
    request.topics[0].topic_id = Uuid::ONE;
    assert_eq!(send(&mut harness, request), ErrorCode::None);
    let ask = |topic_id, partition| FetchRequest {
        group_id: GROUP.to_owned(),
        topics: Some(vec![TopicPartitions {
            topic: "t".to_owned(),
            topic_id,
            partitions: vec![partition],
        }]),
        require_stable: true,
        ..FetchRequest::default()
    };
    for harness in [&harness, &harness.reloaded()] {
        let all = FetchRequest { group_id: GROUP.to_owned(), ..FetchRequest::default() };
        for request in [ask(Uuid::ONE, 0), ask(Uuid::ZERO, 0), all] {
            let topics = harness.groups.fetch(&request).unwrap();
            let fetched = &topics[0].partitions[0];
            assert_eq!((fetched.offset, fetched.leader_epoch), (77, 3));
            assert_eq!((&*fetched.metadata, fetched.error), ("kept", ErrorCode::None));
        }
        // Another partition, and another topic of the same name.
        for request in [ask(Uuid::ONE, 1), ask(Uuid([9; 16]), 0)] {
            let topics = harness.groups.fetch(&request).unwrap();
            let fetched = &topics[0].partitions[0];
            assert_eq!((fetched.offset, fetched.leader_epoch, &*fetched.metadata), (-1, -1, ""));
        }
    }
    let unknown = FetchRequest { group_id: "nope".to_owned(), ..ask(Uuid::ZERO, 0) };
    assert_eq!(harness.groups.fetch(&unknown).unwrap()[0].partitions[0].offset, -1);
    let unknown = FetchRequest { topics: None, ..unknown };
    assert_eq!(harness.groups.fetch(&unknown).unwrap(), []);
}

#[test]
fn metadata_too_large_is_rejected_for_its_partition_only() {
    let mut harness = Harness::new();
    let mut request = commit("t", "", -1, 1);
    let metadata = |text: String| Some(text);
    let at =
        |partition, metadata| CommitPartition { partition, offset: 1, leader_epoch: -1, metadata };
    request.topics[0].partitions = vec![
        at(0, metadata("x".repeat(4_096))),
        at(1, metadata("x".repeat(4_097))),
        at(2, metadata("é".repeat(4_096))),
        at(3, None),
    ];
    let topics = harness.act(|groups, now, fx| groups.commit(now, request, fx)).unwrap();
    let too_large = ErrorCode::OffsetMetadataTooLarge;
    let wanted = [(0, ErrorCode::None), (1, too_large), (2, ErrorCode::None), (3, ErrorCode::None)];
    assert_eq!(topics[0].partitions, wanted);
    assert_eq!(harness.log.len(), 3);
}

#[test]
fn offsets_of_subscribed_topics_are_not_deleted() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.commit_to("t", &ids[0], 1);
    harness.commit_to("other", &ids[0], 1);
    let topics = ["t", "other", "never"]
        .map(|topic| TopicPartitions { topic: topic.to_owned(), ..partitions() })
        .to_vec();
    let mut request = OffsetDeleteRequest { group_id: GROUP.to_owned(), topics };
    let deleted = harness.act(|groups, now, fx| groups.delete_offsets(now, &request, fx)).unwrap();
    let errors: Vec<ErrorCode> = deleted.iter().map(|topic| topic.partitions[0].1).collect();
    assert_eq!(errors, [ErrorCode::GroupSubscribedToTopic, ErrorCode::None, ErrorCode::None]);
    assert_eq!((harness.fetch("t"), harness.fetch("other")), (5, -1));
    assert_eq!(harness.reloaded().fetch("other"), -1);
    harness.leave(&ids[0], None);
    harness.act(|groups, now, fx| groups.delete_offsets(now, &request, fx)).unwrap();
    assert_eq!(harness.fetch("t"), -1);
    request.group_id = "nope".to_owned();
    let refused = harness.act(|groups, now, fx| groups.delete_offsets(now, &request, fx));
    assert_eq!(refused, Err(ErrorCode::GroupIdNotFound));
}

#[test]
fn a_group_that_is_not_of_consumers_must_be_empty_to_lose_offsets() {
    let mut harness = Harness::new();
    let mut request = old_style();
    request.protocol_type = "connect".to_owned();
    harness.join(request);
    let request = OffsetDeleteRequest { group_id: GROUP.to_owned(), topics: vec![partitions()] };
    let refused = harness.act(|groups, now, fx| groups.delete_offsets(now, &request, fx));
    assert_eq!(refused, Err(ErrorCode::NonEmptyGroup));
}

#[test]
fn offsets_of_an_empty_group_age_from_the_moment_it_was_empty() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.commit(&ids[0], 1);
    for _ in 0..(10 * DAY_MS / 9_000) {
        harness.pass_ms(9_000);
        harness.heartbeat(&ids[0], 1);
    }
    assert_eq!(harness.fetch("t"), 5, "its topic is subscribed");
    harness.leave(&ids[0], None);
    harness.pass_ms(7 * DAY_MS - 600_001);
    assert_eq!(harness.fetch("t"), 5);
    harness.pass_ms(1_200_002);
    assert!(harness.groups.is_empty());
    assert!(harness.reloaded().groups.is_empty(), "the log has tombstones");
}

#[test]
fn offsets_of_unsubscribed_topics_age_from_their_commit() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.commit_to("t", &ids[0], 1);
    harness.commit_to("other", &ids[0], 1);
    for _ in 0..(8 * DAY_MS / 9_000) {
        harness.pass_ms(9_000);
        harness.heartbeat(&ids[0], 1);
    }
    assert_eq!((harness.fetch("t"), harness.fetch("other")), (5, -1));
    assert_eq!(harness.state(), GroupState::Stable);
}

#[test]
fn offsets_without_a_group_age_from_their_commit() {
    let mut harness = Harness::new();
    harness.commit_to("t", "", -1);
    harness.pass_ms(4 * DAY_MS);
    harness.commit_to("other", "", -1);
    harness.pass_ms(4 * DAY_MS);
    assert_eq!((harness.fetch("t"), harness.fetch("other")), (-1, 5));
    harness.pass_ms(4 * DAY_MS);
    assert!(harness.groups.is_empty());
}

#[test]
fn a_commit_may_bring_its_own_retention() {
    let mut harness = Harness::new();
    let mut request = commit("t", "", -1, 1);
    request.retention_time_ms = Some(DAY_MS);
    assert_eq!(send(&mut harness, request), ErrorCode::None);
    let mut harness = harness.reloaded();
    harness.pass_ms(DAY_MS - 1);
    assert_eq!(harness.fetch("t"), 1);
    harness.pass_ms(600_001);
    assert_eq!(harness.fetch("t"), -1);
}

#[test]
fn a_recreated_topic_inherits_no_offsets() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut request = commit("t", "", -1, 5);
    request.topics[0].topic_id = Uuid([9; 16]);
    assert_eq!(send(&mut harness, request), ErrorCode::None);
    assert_eq!(harness.fetch("t"), -1);
    let all = FetchRequest { group_id: GROUP.to_owned(), topics: None, ..FetchRequest::default() };
    assert!(harness.groups.fetch(&all).unwrap().is_empty());
    harness.commit_to("t", "", -1);
    assert_eq!(harness.fetch("t"), 5);
}

#[test]
fn deleting_a_topic_deletes_its_offsets() {
    let mut harness = Harness::new();
    harness.commit_to("t", "", -1);
    harness.commit_to("other", "", -1);
    let gone = ["t".to_owned()];
    harness.act(|groups, now, effects| groups.topics_deleted(now, &gone, effects));
    let mut reloaded = harness.reloaded();
    for harness in [&mut harness, &mut reloaded] {
        assert_eq!((harness.fetch("t"), harness.fetch("other")), (-1, 5));
    }
}

#[test]
fn a_late_deletion_notice_keeps_the_offsets_of_a_recreated_topic() {
    let mut harness = Harness::new();
    harness.grow_topic("t", 1);
    let mut request = commit("t", "", -1, 5);
    request.topics[0].topic_id = topic_id("t");
    assert_eq!(send(&mut harness, request), ErrorCode::None);
    let gone = ["t".to_owned()];
    harness.act(|groups, now, effects| groups.topics_deleted(now, &gone, effects));
    assert_eq!(harness.fetch("t"), 5);
}

#[test]
fn of_two_transactions_offsets_the_one_written_last_counts_whichever_ends_first() {
    for (commits, offset) in [(true, 150), (false, 100)] {
        let mut harness = Harness::new();
        for (id, offset) in [(1, 100), (2, 150)] {
            let producer = Producer::new(id, 0);
            let guard = harness.groups.begin_offsets(producer).unwrap();
            let request = commit("t", "", -1, offset);
            let committed = harness.act(|groups, now, effects| {
                groups.commit_in_transaction(now, &request, (producer, guard), effects)
            });
            assert_eq!(committed.unwrap()[0].partitions[0].1, ErrorCode::None);
        }
        for (id, commit) in [(2, commits), (1, true)] {
            let marker = Marker {
                producer: Producer::new(id, 0),
                commit,
                coordinator_epoch: 0,
                version: TransactionVersion::Classic,
                partitions: Vec::new(),
            };
            let ended = harness.act(|groups, now, fx| groups.end_transaction(now, &marker, fx));
            assert_eq!(ended, Ok(()));
        }
        assert_eq!(harness.fetch("t"), offset);
    }
}
