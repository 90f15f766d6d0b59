//! Settings of a broker that change while it runs, and those that do not.

use std::time::Duration;

use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, MetadataRequest,
};
use odeon_tests::records::batch;
use odeon_tests::{RawConnection, TestNode};

/// Sets a config for all brokers, and returns the error code.
async fn set(connection: &mut RawConnection, name: &str, value: &str) -> ErrorCode {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            resource_name: String::new(),
            configs: vec![AlterableConfig {
                name: name.to_owned(),
                config_operation: 0,
                value: Some(value.to_owned()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(1, &request).await;
    ErrorCode::from_code(response.responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_connection_limits_apply_to_new_connections() {
    let node = TestNode::start().await;
    let mut first = node.connect().await;
    let code = set(&mut first, "max.connections.per.ip", "1").await;
    assert_eq!(code, ErrorCode::None);
    let mut rejected = node.connect().await;
    assert!(rejected.is_closed_by_node().await, "a second one is too many");
    let code = set(&mut first, "max.connections.per.ip.overrides", "127.0.0.1:2").await;
    assert_eq!(code, ErrorCode::None);
    let mut second = node.connect().await;
    second.call(12, &MetadataRequest::default()).await;
    let code = set(&mut first, "max.connections", "2").await;
    assert_eq!(code, ErrorCode::None);
    let code = set(&mut first, "max.connections.per.ip.overrides", "").await;
    assert_eq!(code, ErrorCode::None);
    let code = set(&mut first, "max.connections.per.ip", "100").await;
    assert_eq!(code, ErrorCode::None);
    let mut third = node.connect().await;
    assert!(third.is_closed_by_node().await, "two in all");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_above_the_creation_rate_are_delayed_and_then_served() {
    let node = TestNode::start().await;
    let mut first = node.connect().await;
    let code = set(&mut first, "max.connection.creation.rate", "2").await;
    assert_eq!(code, ErrorCode::None);
    let clock = node.node.handle().clock.clone();
    let begun = clock.monotonic();
    for _ in 0..4 {
        let mut next = node.connect().await;
        next.call(12, &MetadataRequest::default()).await;
    }
    let took = clock.monotonic() - begun;
    assert!(took.as_millis() > 700, "two a second: {took:?}");
}

/// Kafka 4.4 reads these once, at the start (`DynamicBrokerConfig`).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configs_that_are_static_in_kafka_are_rejected_at_run_time() {
    let node = TestNode::start().await;
    let mut connection = node.connect().await;
    for name in [
        "group.initial.rebalance.delay.ms",
        "group.min.session.timeout.ms",
        "group.max.session.timeout.ms",
        "group.max.size",
        "offset.metadata.max.bytes",
        "offsets.retention.minutes",
        "offsets.retention.check.interval.ms",
        "log.retention.check.interval.ms",
        "log.flush.offset.checkpoint.interval.ms",
        "log.flush.scheduler.interval.ms",
        "connections.max.idle.ms",
        "queued.max.request.bytes",
    ] {
        let code = set(&mut connection, name, "7000").await;
        assert_eq!(code, ErrorCode::InvalidRequest, "{name}");
    }
    for (name, value) in [
        ("log.flush.interval.messages", "10"),
        ("log.flush.interval.ms", "1000"),
        ("producer.id.expiration.ms", "5000"),
        ("message.max.bytes", "2000000"),
    ] {
        let code = set(&mut connection, name, value).await;
        assert_eq!(code, ErrorCode::None, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_config_that_is_unsafe_to_ignore_is_rejected_at_run_time() {
    let node = TestNode::start().await;
    let mut connection = node.connect().await;
    for (name, value, expected) in [
        ("config.providers", "env", ErrorCode::InvalidRequest),
        ("Authorizer.class.name", "x", ErrorCode::InvalidRequest),
        ("num.io.threads", "9", ErrorCode::None),
    ] {
        assert_eq!(set(&mut connection, name, value).await, expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_in_force_are_described() {
    let node = odeon_node::Node::builder()
        .set("controller.quorum.election.timeout.ms", "20")
        .set("socket.send.buffer.bytes", "65536");
    let nodes = node.start_cluster(2).await.unwrap();
    let mut connection = RawConnection::open(nodes[0].bootstrap().parse().unwrap()).await;
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: 4,
            resource_name: "1".to_owned(),
            configuration_keys: None,
            ..Default::default()
        }],
        ..Default::default()
    };
    let configs = connection.call(4, &request).await.results.remove(0).configs;
    let budget = |divisor: u64| {
        (odeon_actors::settings::memory_limit_bytes() / divisor).min(512 << 20).to_string()
    };
    for (name, expected) in [
        ("broker.session.timeout.ms", "1500"),
        ("broker.heartbeat.interval.ms", "150"),
        ("controller.quorum.election.timeout.ms", "150"),
        ("socket.send.buffer.bytes", "65536"),
        ("socket.receive.buffer.bytes", "-1"),
        ("group.coordinator.rebalance.protocols", "classic,consumer,streams"),
        ("queued.max.request.bytes", &budget(4)),
        ("odeon.queued.max.response.bytes", &budget(8)),
    ] {
        let config = configs.iter().find(|config| config.name == name).unwrap();
        assert_eq!(config.value.as_deref(), Some(expected), "{name}");
    }
    for node in nodes {
        node.abandon().await;
    }
}

/// The recovery point of a topic's only partition.
fn on_disk(node: &TestNode, topic: &str) -> i64 {
    let partition = TopicPartition::new(topic, 0);
    let log = node.node.handle().logs.get(&partition).unwrap();
    log.view().recovery_point()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flush_messages_and_flush_ms_sync_a_page_cache_topic() {
    let node = TestNode::start().await;
    let cached = ("odeon.acks.durability", "page-cache");
    let messages = [cached, ("flush.messages", "3")];
    node.create_topic("messages", 1, &messages).await;
    for end in (2..40).step_by(2) {
        let response = node.produce("messages", 0, batch(1_000, &["a", "b"])).await;
        assert_eq!(response.error_code, 0);
        let ahead = end - on_disk(&node, "messages");
        assert!(ahead < 3, "{ahead} of {end} are acknowledged and not on disk");
    }

    node.create_topic("never", 1, &[cached]).await;
    node.produce("never", 0, batch(1_000, &["a"])).await;
    let time = [cached, ("flush.ms", "20")];
    node.create_topic("time", 1, &time).await;
    for end in 1..5 {
        node.produce("time", 0, batch(1_000, &["a"])).await;
        until_on_disk(&node, "time", end).await;
    }
    assert_eq!(on_disk(&node, "never"), 0);

    // A segment that is closed is synced in any case.
    let small = [cached, ("segment.bytes", "1048576")];
    node.create_topic("closed", 1, &small).await;
    let value = "x".repeat(600_000);
    for _ in 0..2 {
        let response = node.produce("closed", 0, batch(1_000, &[&value])).await;
        assert_eq!(response.error_code, 0);
    }
    until_on_disk(&node, "closed", 2).await;
}

async fn until_on_disk(node: &TestNode, topic: &str, end: i64) {
    for _ in 0..2_000 {
        if on_disk(node, topic) == end {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{topic} is on disk up to {}", on_disk(node, topic));
}
