//! Tests the producer with throttling, deposed leaders, expired records and failed commits.

use odeon_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};

use super::*;
use crate::committed::Committer;
use crate::coordinator::Coordinator;
use crate::{Acks, GroupMetadata, ProducerConfig, Record, TransactionalConfig};

pub(super) fn produced(code: ErrorCode) -> ProduceResponse {
    ProduceResponse {
        responses: vec![TopicProduceResponse {
            topic_id: TOPIC_ID,
            partition_responses: vec![PartitionProduceResponse {
                error_code: code.code(),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub(super) fn record() -> Record {
    Record::to("t").value("x")
}

#[test]
fn throttled_requests_do_not_time_out_and_are_sent_once() {
    scripted(|brokers| async move {
        let throttled = ProduceResponse { throttle_time_ms: 35_000, ..produced(ErrorCode::None) };
        brokers.respond::<ProduceRequest>([throttled]);
        let config = ProducerConfig {
            acks: Acks::Leader,
            batch_bytes: 1,
            max_in_flight: 2,
            ..Default::default()
        };
        let producer = brokers.client().await.producer(config).unwrap();
        let mut deliveries = Vec::new();
        for _ in 0..3 {
            deliveries.push(producer.enqueue(record()).await.unwrap());
        }
        for mut delivery in deliveries {
            delivery.wait().await.unwrap();
        }
        let sent = brokers.sent::<ProduceRequest>();
        assert_eq!(sent.len(), 3);
        assert!(
            sent[1].at - sent[0].at < SECOND,
            "the second is in flight during the first throttle time"
        );
        assert!(sent[2].at - sent[0].at >= 35 * SECOND);
    });
}

#[test]
fn the_producer_leaves_a_deposed_leader_that_cannot_replicate() {
    for code in [ErrorCode::RequestTimedOut, ErrorCode::NotEnoughReplicas] {
        scripted(|brokers| async move {
            depose_broker_1(&brokers);
            brokers.on(move |broker, _: &ProduceRequest| {
                produced(if broker == 1 { code } else { ErrorCode::None })
            });
            let producer = brokers.client().await.producer(Default::default()).unwrap();
            producer.send(record()).await.unwrap();
            assert_eq!(brokers.sent::<ProduceRequest>().last().unwrap().broker, 2);
        });
    }
}

#[test]
fn a_record_that_was_never_sent_expires_with_the_reason() {
    type Fault = fn(&Brokers);
    let faults: [(Fault, &str); 3] = [
        (|brokers| brokers.respond::<MetadataRequest>([metadata(-1, 1)]), "has no leader"),
        (
            |brokers| {
                brokers.respond::<MetadataRequest>([metadata(2, 1)]);
                brokers.make_unresponsive(2);
            },
            "ApiVersions from broker:2",
        ),
        (
            |brokers| {
                let error_code = ErrorCode::CoordinatorLoadInProgress.code();
                brokers.respond::<InitProducerIdRequest>([InitProducerIdResponse {
                    error_code,
                    ..Default::default()
                }]);
            },
            "request a producer id: COORDINATOR_LOAD_IN_PROGRESS",
        ),
    ];
    for (fault, reason) in faults {
        scripted(|brokers| async move {
            fault(&brokers);
            let producer = brokers.client().await.producer(Default::default()).unwrap();
            let error = producer.send(record()).await.unwrap_err();
            assert!(matches!(error, ClientError::Expired { .. }), "{error}");
            assert_mentions(&error, reason);
        });
    }
}

#[test]
fn only_a_definite_error_of_a_commit_is_reported_as_an_abort() {
    for (code, is_aborted) in [
        (ErrorCode::UnknownServerError, false),
        (ErrorCode::InvalidRequest, false),
        (ErrorCode::TransactionAbortable, true),
    ] {
        scripted(|brokers| async move {
            brokers.respond::<ProduceRequest>([produced(ErrorCode::None)]);
            let ended =
                |code: ErrorCode| EndTxnResponse { error_code: code.code(), ..Default::default() };
            brokers.respond::<EndTxnRequest>([code, ErrorCode::None].map(ended));
            let client = brokers.client().await;
            let mut producer =
                client.transactional_producer(TransactionalConfig::new("id")).await.unwrap();
            let transaction = producer.begin().await.unwrap();
            transaction.send(record()).await.unwrap();
            let error = transaction.commit().await.unwrap_err();
            assert_eq!(
                matches!(error, ClientError::TransactionAborted { .. }),
                is_aborted,
                "{error}"
            );
            assert_eq!(error.to_string().contains("outcome unknown"), !is_aborted, "{error}");
            drop(producer.begin().await.unwrap());
            let sent = brokers.sent::<EndTxnRequest>();
            assert_eq!(
                Vec::from_iter(sent.iter().map(|one| one.request.committed)),
                [true, !is_aborted]
            );
        });
    }
}

#[test]
fn a_response_without_a_requested_partition_aborts_the_transaction() {
    scripted(|brokers| async move {
        // Only transaction version 1 adds partitions with a request.
        brokers.respond::<ApiVersionsRequest>([ApiVersionsResponse {
            finalized_features: Vec::new(),
            ..versions()
        }]);
        brokers.respond::<AddPartitionsToTxnRequest>([Default::default()]);
        brokers.respond::<AddOffsetsToTxnRequest>([Default::default()]);
        brokers.respond::<TxnOffsetCommitRequest>([Default::default()]);
        brokers.respond::<EndTxnRequest>([Default::default()]);
        let client = brokers.client().await;
        let group = GroupMetadata {
            coordinator: Coordinator::new(client.clone(), "g"),
            committer: Committer::outsider(),
            topic_ids: Default::default(),
        };
        let config = TransactionalConfig::new("id");
        let mut producer = client.transactional_producer(config).await.unwrap();
        for sends_offsets in [false, true] {
            let transaction = producer.begin().await.unwrap();
            let sent = match sends_offsets {
                true => transaction.send_offsets(&group, [(partition(), 1)]).await,
                false => transaction.send(record()).await.map(drop),
            };
            assert_mentions(&sent.unwrap_err(), "no result");
            let error = transaction.commit().await.unwrap_err();
            assert!(matches!(error, ClientError::TransactionAborted { .. }), "{error}");
        }
        let ended = brokers.sent::<EndTxnRequest>();
        let committed = Vec::from_iter(ended.iter().map(|one| one.request.committed));
        assert_eq!(committed, [false, false]);
    });
}
