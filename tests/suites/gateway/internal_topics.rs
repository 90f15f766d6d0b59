//! Admin calls cannot break the coordinators' topics, and a missing topic is explained.

use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_model::ErrorCode;
use odeon_protocol::encode_request;
use odeon_protocol::messages::{
    self as m, alter_configs_request as replacing, incremental_alter_configs_request as incremental,
};
use odeon_tests::node::{create_topic_request, produce_request};
use odeon_tests::process::NodeProcess;
use odeon_tests::records::batch;
use odeon_tests::{RawConnection, TestNode};

use super::samples::{self, GROUP, World};

const INTERNAL: [&str; 2] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC];
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// Configs that would break a coordinator.
const UNSUITABLE: [(&str, &str); 7] = [
    ("cleanup.policy", "delete"),
    ("cleanup.policy", "compact, delete"),
    ("cleanup.policy", ""),
    ("retention.ms", "1000"),
    ("retention.bytes", "0"),
    ("max.message.bytes", "100"),
    ("max.message.bytes", " 524287"),
];

/// An error code and its message.
type Outcome = (i16, Option<String>);

#[track_caller]
fn assert_rejected((code, message): Outcome, expected: ErrorCode, cause: &str) {
    assert_eq!(ErrorCode::from_code(code), expected, "{cause}: {message:?}");
    assert!(
        message.as_ref().is_some_and(|message| message.contains(cause)),
        "{cause}: {message:?}"
    );
}

async fn alter(
    connection: &mut RawConnection,
    (resource_type, name): (i8, &str),
    config_operation: i8,
    (key, value): (&str, &str),
) -> Outcome {
    let config = incremental::AlterableConfig {
        name: key.to_owned(),
        config_operation,
        value: Some(value.to_owned()),
        ..Default::default()
    };
    let resource = incremental::AlterConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: vec![config],
        ..Default::default()
    };
    let request =
        m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = connection.call(1, &request).await.responses.remove(0);
    (result.error_code, result.error_message)
}

async fn replace(connection: &mut RawConnection, topic: &str, configs: &[(&str, &str)]) -> Outcome {
    let configs = configs.iter().map(|(key, value)| replacing::AlterableConfig {
        name: (*key).to_owned(),
        value: Some((*value).to_owned()),
        ..Default::default()
    });
    let resource = replacing::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.to_owned(),
        configs: configs.collect(),
        ..Default::default()
    };
    let request = m::AlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = connection.call(2, &request).await.responses.remove(0);
    (result.error_code, result.error_message)
}

async fn create(connection: &mut RawConnection, topic: &str, configs: &[(&str, &str)]) -> Outcome {
    let request = create_topic_request(topic, 2, configs);
    let result = connection.call(7, &request).await.topics.remove(0);
    (result.error_code, result.error_message)
}

/// One config, and `cleanup.policy=compact` unless that is the config.
fn compacted<'a>(config: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
    let mut configs = vec![config, COMPACT];
    configs.dedup_by_key(|(key, _)| *key);
    configs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_growing_and_producing_are_rejected_and_offsets_survive() {
    let node = TestNode::start().await;
    World::make(&node).await;
    let mut connection = node.connect().await;
    let rejected = ErrorCode::InvalidTopicException;
    for topic in INTERNAL {
        let topic_id = node.node.handle().image.get().topic(topic).unwrap().id;
        let by_name =
            m::DeleteTopicsRequest { topic_names: vec![topic.to_owned()], ..Default::default() };
        let by_id = m::DeleteTopicsRequest {
            topics: vec![m::delete_topics_request::DeleteTopicState {
                name: None,
                topic_id,
                ..Default::default()
            }],
            ..Default::default()
        };
        for (version, request) in [(5, by_name), (6, by_id)] {
            let result = connection.call(version, &request).await.responses.remove(0);
            assert_rejected(
                (result.error_code, result.error_message),
                rejected,
                "cannot be deleted",
            );
        }

        let grow = m::CreatePartitionsRequest {
            topics: vec![m::create_partitions_request::CreatePartitionsTopic {
                name: topic.to_owned(),
                count: 7,
                assignments: None,
                ..Default::default()
            }],
            ..Default::default()
        };
        let result = connection.call(3, &grow).await.results.remove(0);
        assert_rejected((result.error_code, result.error_message), rejected, "partition count");

        // Kafka lets a client with this id write to internal topics.
        let produce = produce_request(topic, 0, batch(1, &["a"]));
        let frame = encode_request(1, Some("__admin_client"), 9, &produce).unwrap();
        connection.send_bytes(&frame.concat()).await;
        let (_, mut response) = connection.answer::<m::ProduceRequest>(9).await;
        let result = response.responses[0].partition_responses.remove(0);
        assert_rejected((result.error_code, result.error_message), rejected, "Only coordinators");
    }
    let node = node.restart().await;
    node.create_group_coordinators().await;
    let fetched = node.connect().await.call(7, &samples::all_offsets(7)).await;
    assert_eq!(fetched.topics[0].partitions[0].committed_offset, 5);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsuitable_configs_are_rejected_by_every_api_and_others_are_accepted() {
    let node = TestNode::start().await;
    let connection = &mut node.connect().await;
    let invalid = ErrorCode::InvalidConfig;
    for topic in INTERNAL {
        let similar = topic.replacen('_', ".", 1);
        assert_rejected(
            create(connection, &similar, &[]).await,
            ErrorCode::InvalidTopicException,
            topic,
        );
        assert_rejected(create(connection, topic, &[]).await, invalid, COMPACT.0);
        for config in UNSUITABLE {
            assert_rejected(create(connection, topic, &compacted(config)).await, invalid, config.0);
        }
        assert_eq!(create(connection, topic, &[COMPACT]).await, (0, None));

        let resource = (TOPIC, topic);
        for config in UNSUITABLE.into_iter().chain([("internal.segment.bytes", "100")]) {
            assert_rejected(alter(connection, resource, SET, config).await, invalid, config.0);
            assert_rejected(
                replace(connection, topic, &compacted(config)).await,
                invalid,
                config.0,
            );
        }
        assert_rejected(alter(connection, resource, DELETE, COMPACT).await, invalid, COMPACT.0);
        assert_rejected(
            alter(connection, resource, APPEND, UNSUITABLE[0]).await,
            invalid,
            COMPACT.0,
        );
        assert_rejected(replace(connection, topic, &[]).await, invalid, COMPACT.0);

        for config in [
            ("min.insync.replicas", "2"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("segment.ms", "60000"),
            ("retention.ms", "-1"),
            ("max.message.bytes", "10000000"),
            ("leader.replication.throttled.replicas", "*"),
        ] {
            assert_eq!(alter(connection, resource, SET, config).await.0, 0, "{config:?}");
            assert_eq!(replace(connection, topic, &compacted(config)).await.0, 0, "{config:?}");
        }
        let reassigned = connection.call(0, &samples::reassign(topic)).await;
        assert_eq!(reassigned.responses[0].partitions[0].error_code, 0);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_defaults_do_not_break_a_coordinator() {
    let node = TestNode::start().await;
    let world = World::make(&node).await;
    let connection = &mut node.connect().await;
    for broker in ["", "1"] {
        for config in [
            ("message.max.bytes", "10"),
            ("log.cleanup.policy", "delete"),
            ("log.retention.ms", "1"),
        ] {
            assert_eq!(alter(connection, (BROKER, broker), SET, config).await.0, 0, "{config:?}");
        }
    }
    let node = node.restart().await;
    node.create_group_coordinators().await;
    for topic in INTERNAL {
        let config = node.node.handle().topic_config(topic);
        assert_eq!((config.max_message_bytes, config.cleanup_policy.delete), (524_288, false));
    }
    assert_eq!(node.node.handle().topic_config(samples::TOPIC).max_message_bytes, 10);
    let committed = node.connect().await.call(9, &samples::commit(&world, 9)).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    node.stop().await;
}

#[tokio::test]
async fn too_few_brokers_are_named_to_the_client_and_logged_once() {
    let keys = ["offsets.topic.replication.factor", "transaction.state.log.replication.factor"];
    let node = NodeProcess::start(&keys.map(|key| (key, "3")));
    let mut connection = RawConnection::open(node.address()).await;
    for (key_type, key) in (0..).zip(keys) {
        let one =
            m::FindCoordinatorRequest { key: GROUP.to_owned(), key_type, ..Default::default() };
        let many = m::FindCoordinatorRequest {
            coordinator_keys: vec!["a".to_owned(), "b".to_owned()],
            key_type,
            ..Default::default()
        };
        let unavailable = ErrorCode::CoordinatorNotAvailable;
        for _ in 0..3 {
            let found = connection.call(3, &one).await;
            assert_rejected((found.error_code, found.error_message), unavailable, key);
            let found = connection.call(4, &many).await.coordinators.remove(1);
            assert_rejected((found.error_code, found.error_message), unavailable, "only 1 broker");
        }
        let log = node.log();
        assert_eq!(log.matches(&format!("lower {key}")).count(), 1, "{log}");
    }
}
