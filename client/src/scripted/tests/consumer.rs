//! Tests the consumer with deposed leaders, fetch errors, throttling and coordinator failures.

use odeon_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use odeon_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use odeon_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use odeon_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use odeon_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use odeon_records::BatchBuilder;

use super::*;
use crate::{Consumer, ConsumerConfig, GroupConfig, GroupProtocol, OffsetReset, Start};

fn fetched(data: PartitionData) -> FetchResponse {
    let topic =
        FetchableTopicResponse { topic_id: TOPIC_ID, partitions: vec![data], ..Default::default() };
    FetchResponse { responses: vec![topic], ..Default::default() }
}

fn record_at(offset: i64) -> FetchResponse {
    let mut batch = BatchBuilder::new().base_offset(offset);
    batch.push(1, None, Some(b"x"), &[]).unwrap();
    fetched(PartitionData { records: Some(batch.build().unwrap().into()), ..Default::default() })
}

fn rejected(code: ErrorCode) -> FetchResponse {
    fetched(PartitionData { error_code: code.code(), ..Default::default() })
}

fn truncated_at(end_offset: i64) -> FetchResponse {
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset, ..Default::default() };
    fetched(PartitionData { diverging_epoch, ..Default::default() })
}

/// Broker 1 has 10 records, and the others have 21.
pub(super) fn serve_logs(brokers: &Brokers) {
    let end = |broker| if broker == 1 { 10 } else { 21 };
    brokers.on(move |broker, request: &FetchRequest| {
        match request.topics[0].partitions[0].fetch_offset {
            offset if offset < end(broker) => record_at(offset),
            offset if offset == end(broker) => fetched(PartitionData::default()),
            _ => rejected(ErrorCode::OffsetOutOfRange),
        }
    });
    brokers.on(move |broker, _: &ListOffsetsRequest| ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse {
            name: "t".to_owned(),
            partitions: vec![ListOffsetsPartitionResponse {
                offset: end(broker),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    });
}

/// A member that is assigned `t-0`, for which the group has committed offset 20 with `epoch`.
async fn member(brokers: &Brokers, epoch: LeaderEpoch) -> Consumer {
    brokers.respond::<ConsumerGroupHeartbeatRequest>([ConsumerGroupHeartbeatResponse {
        member_epoch: 1,
        heartbeat_interval_ms: 3_000,
        assignment: Some(Assignment {
            topic_partitions: vec![TopicPartitions {
                topic_id: TOPIC_ID,
                partitions: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        }),
        ..Default::default()
    }]);
    brokers.respond::<OffsetFetchRequest>([OffsetFetchResponse {
        topics: vec![OffsetFetchResponseTopic {
            name: "t".to_owned(),
            partitions: vec![OffsetFetchResponsePartition {
                committed_offset: 20,
                committed_leader_epoch: epoch,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }]);
    subscriber(brokers, GroupProtocol::Consumer).await
}

async fn subscriber(brokers: &Brokers, protocol: GroupProtocol) -> Consumer {
    let mut consumer = brokers.client().await.consumer(ConsumerConfig::default());
    consumer.subscribe(GroupConfig {
        protocol,
        auto_commit_interval: None,
        ..GroupConfig::new("g", vec!["t".to_owned()])
    });
    consumer
}

pub(super) async fn reader(brokers: &Brokers, offset: i64, reset: OffsetReset) -> Consumer {
    let mut consumer =
        brokers.client().await.consumer(ConsumerConfig { reset, ..Default::default() });
    consumer.assign([(partition(), Start::At(offset))]);
    consumer
}

/// Polls for a number of seconds, and returns the offsets of the records.
pub(super) async fn poll_for(brokers: &Brokers, consumer: &mut Consumer, seconds: u32) -> Vec<i64> {
    let (end, mut offsets) = (brokers.now() + seconds * SECOND, Vec::new());
    while brokers.now() < end {
        offsets.extend(consumer.poll(SECOND).await.unwrap().iter().map(|record| record.offset));
    }
    offsets
}

#[test]
fn a_deposed_leader_does_not_move_a_committed_offset_back() {
    for committed_epoch in [1, -1] {
        scripted(|brokers| async move {
            depose_broker_1(&brokers);
            serve_logs(&brokers);
            let mut consumer = member(&brokers, committed_epoch).await;
            assert_eq!(poll_for(&brokers, &mut consumer, 3).await, [20]);
            assert_eq!(consumer.position(&partition()), Some(21));
            let sent = brokers.sent::<FetchRequest>();
            assert_eq!(sent.iter().any(|one| one.broker == 1), committed_epoch == -1);
            assert_eq!(
                sent.last().unwrap().request.topics[0].partitions[0].current_leader_epoch,
                1
            );
        });
    }
}

#[test]
fn an_assigned_topic_is_read_although_the_usual_broker_does_not_know_it() {
    scripted(|brokers| async move {
        brokers.on(|broker, _: &MetadataRequest| match broker {
            1 => MetadataResponse { topics: Vec::new(), ..metadata(2, 1) },
            _ => metadata(2, 1),
        });
        serve_logs(&brokers);
        let mut consumer = member(&brokers, 1).await;
        assert_eq!(poll_for(&brokers, &mut consumer, 20).await, [20]);
    });
}

#[test]
fn a_committed_epoch_stops_fetching_while_only_the_deposed_leader_responds() {
    scripted(|brokers| async move {
        serve_logs(&brokers);
        brokers.make_unresponsive(2);
        brokers.make_unresponsive(3);
        let mut consumer = member(&brokers, 1).await;
        poll_for(&brokers, &mut consumer, 100).await;
        assert_eq!(consumer.position(&partition()), Some(20));
        assert!(brokers.sent::<FetchRequest>().is_empty());
    });
}

#[test]
fn an_epoch_from_a_deleted_topic_or_a_broker_without_epochs_does_not_block() {
    for leader_epoch in [0, -1] {
        scripted(|brokers| async move {
            brokers.respond::<MetadataRequest>([metadata(1, leader_epoch)]);
            serve_logs(&brokers);
            let mut consumer = member(&brokers, 7).await;
            poll_for(&brokers, &mut consumer, 3).await;
            assert_eq!(consumer.position(&partition()), Some(10));
        });
    }
}

#[test]
fn an_unresponsive_replica_delays_a_reset_only_for_the_api_timeout() {
    scripted(|brokers| async move {
        serve_logs(&brokers);
        brokers.make_unresponsive(3);
        let mut consumer = reader(&brokers, 20, OffsetReset::Latest).await;
        poll_for(&brokers, &mut consumer, 55).await;
        assert_eq!(consumer.position(&partition()), Some(20));
        poll_for(&brokers, &mut consumer, 10).await;
        assert_eq!(consumer.position(&partition()), Some(10));
    });
}

#[test]
fn truncation_is_believed_only_from_the_newest_leader() {
    scripted(|brokers| async move {
        depose_broker_1(&brokers);
        brokers.on(|broker, request: &FetchRequest| {
            match (broker, request.topics[0].partitions[0].fetch_offset) {
                (1, _) => truncated_at(10),
                (_, 20) => truncated_at(15),
                (_, offset) => record_at(offset),
            }
        });
        let mut consumer = reader(&brokers, 20, OffsetReset::Latest).await;
        assert_eq!(consumer.poll(10 * SECOND).await.unwrap()[0].offset, 15);

        let mut strict = reader(&brokers, 20, OffsetReset::Error).await;
        assert_mentions(&strict.poll(10 * SECOND).await.unwrap_err(), "truncated at offset 15");
    });
}

#[test]
fn errors_of_a_whole_fetch_are_retried_unless_they_are_permanent() {
    scripted(|brokers| async move {
        let failed =
            |code: ErrorCode| FetchResponse { error_code: code.code(), ..Default::default() };
        let transient = [
            ErrorCode::UnknownServerError,
            ErrorCode::FetchSessionIdNotFound,
            ErrorCode::RequestTimedOut,
        ];
        let responses = transient.map(failed).into_iter();
        let permanent = ErrorCode::ClusterAuthorizationFailed;
        brokers.respond::<FetchRequest>(responses.chain([record_at(0), failed(permanent)]));
        let mut consumer = reader(&brokers, 0, OffsetReset::Error).await;
        assert_eq!(consumer.poll(10 * SECOND).await.unwrap().len(), 1);
        assert_eq!(consumer.poll(10 * SECOND).await.unwrap_err().code(), Some(permanent));
    });
}

#[test]
fn a_corrupt_log_is_reported() {
    scripted(|brokers| async move {
        brokers.respond::<FetchRequest>([rejected(ErrorCode::CorruptMessage)]);
        let mut consumer = reader(&brokers, 4, OffsetReset::Latest).await;
        assert_mentions(
            &consumer.poll(10 * SECOND).await.unwrap_err(),
            "t-0 at offset 4: CORRUPT_MESSAGE",
        );
    });
}

#[test]
fn a_throttled_consumer_waits_and_keeps_its_connection() {
    scripted(|brokers| async move {
        let throttled = FetchResponse { throttle_time_ms: 45_000, ..Default::default() };
        brokers.respond::<FetchRequest>([throttled, record_at(0)]);
        let mut consumer = reader(&brokers, 0, OffsetReset::Error).await;
        assert_eq!(consumer.poll(60 * SECOND).await.unwrap().len(), 1);
        let sent = brokers.sent::<FetchRequest>();
        assert!(sent[1].at - sent[0].at >= 45 * SECOND);
    });
}

#[test]
fn an_idle_session_lists_no_partitions_and_is_closed_with_the_consumer() {
    scripted(|brokers| async move {
        let full = fetched(PartitionData { high_watermark: 5, ..Default::default() });
        let responses = [full, FetchResponse::default()];
        brokers.respond::<FetchRequest>(
            responses.map(|response| FetchResponse { session_id: 42, ..response }),
        );
        let mut consumer = reader(&brokers, 5, OffsetReset::Error).await;
        poll_for(&brokers, &mut consumer, 1).await;
        consumer.seek(&partition(), Start::At(5));
        poll_for(&brokers, &mut consumer, 1).await;
        assert_eq!(consumer.lag(&partition()), Some(0), "the session remembers the high watermark");
        consumer.close().await.unwrap();
        let sent = brokers.sent::<FetchRequest>().into_iter().map(|one| one.request);
        let sent: Vec<_> =
            sent.map(|one| (one.session_id, one.session_epoch, one.topics.len())).collect();
        assert_eq!(sent[..3], [(0, 0, 1), (42, 1, 0), (42, 2, 0)]);
        assert!(sent.contains(&(42, -1, 0)));
    });
}

#[test]
fn a_missing_coordinator_is_reported_after_the_api_timeout() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        scripted(|brokers| async move {
            brokers.respond::<FindCoordinatorRequest>([no_coordinator("too few brokers")]);
            let mut consumer = subscriber(&brokers, protocol).await;
            poll_for(&brokers, &mut consumer, 55).await;
            assert!(consumer.coordinator_error().is_none());
            poll_for(&brokers, &mut consumer, 10).await;
            assert_mentions(&consumer.coordinator_error().unwrap(), "too few brokers");
        });
    }
}

#[test]
fn a_commit_that_timed_out_at_the_coordinator_is_retried() {
    scripted(|brokers| async move {
        serve_logs(&brokers);
        brokers.respond::<MetadataRequest>([metadata(2, 1)]);
        let committed = |code: ErrorCode| OffsetCommitResponse {
            topics: vec![OffsetCommitResponseTopic {
                partitions: vec![OffsetCommitResponsePartition {
                    error_code: code.code(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        brokers.respond::<OffsetCommitRequest>(
            [ErrorCode::RequestTimedOut, ErrorCode::None].map(committed),
        );
        let mut consumer = member(&brokers, 1).await;
        poll_for(&brokers, &mut consumer, 2).await;
        consumer.seek_to_committed().await.unwrap();
        consumer.commit().await.unwrap();
        assert!(consumer.coordinator_error().is_none());
        let sent = brokers.sent::<OffsetCommitRequest>();
        let last = &sent[1].request.topics[0].partitions[0];
        assert_eq!((last.committed_offset, last.committed_leader_epoch), (20, 1));
    });
}

#[test]
fn a_stop_is_bounded_when_neither_the_handler_nor_the_brokers_respond() {
    scripted(|brokers| async move {
        serve_logs(&brokers);
        brokers.respond::<MetadataRequest>([metadata(2, 1)]);
        drop(member(&brokers, 1).await);
        let group = GroupConfig {
            protocol: GroupProtocol::Consumer,
            ..GroupConfig::for_topics("g", ["t"])
        };
        let (started, mut offsets) = mpsc::unbounded_channel();
        let consumer = brokers.client().await.typed_consumer(group);
        let subscription = consumer.start_with_records(move |record| {
            started.send(record.offset).unwrap();
            std::future::pending()
        });
        let subscription = subscription.await.unwrap();
        assert_eq!(offsets.recv().await, Some(20));
        (1..=3).for_each(|broker| brokers.make_unresponsive(broker));
        let before = brokers.now();
        subscription.stop().await;
        assert!((10 * SECOND..15 * SECOND).contains(&(brokers.now() - before)));
        assert_eq!(offsets.recv().await, None, "the handler is dropped");
    });
}

#[test]
fn polled_batches_advance_the_position_and_lag_ends_at_the_last_stable_offset() {
    scripted(|brokers| async move {
        let mut response = record_at(3);
        let data = &mut response.responses[0].partitions[0];
        (data.high_watermark, data.last_stable_offset) = (9, 6);
        brokers.respond::<FetchRequest>([response]);
        let mut consumer = brokers.client().await.consumer(ConsumerConfig {
            isolation: crate::Isolation::ReadCommitted,
            ..Default::default()
        });
        consumer.add_partition(partition(), Start::At(3)).unwrap();
        let mut batches = consumer.poll_batches(SECOND).await.unwrap().unwrap();
        assert_eq!(consumer.position(&partition()), Some(4));
        assert_eq!(consumer.readable_lag(&partition()), Some(2));

        let mut offsets = Vec::new();
        batches.read_batch(|record| offsets.push(record.offset)).unwrap();
        assert_eq!((offsets, batches.position()), (vec![3], 4));
        assert!(batches.is_exhausted());
        consumer.remove_partition(&partition()).unwrap();
        assert!(consumer.assignment().is_empty());
    });
}

#[test]
fn a_partition_that_offset_fetch_omits_is_not_reset() {
    scripted(|brokers| async move {
        serve_logs(&brokers);
        let mut consumer = member(&brokers, -1).await;
        brokers.respond::<OffsetFetchRequest>([OffsetFetchResponse::default()]);
        assert_mentions(&consumer.poll(3 * SECOND).await.unwrap_err(), "no result");
        assert_eq!(consumer.position(&partition()), None);
    });
}
