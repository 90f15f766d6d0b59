//! The quotas on request time, partition mutations and connections. The byte rates are in `gateway::quotas`.

use odeon_model::ErrorCode;
use odeon_protocol::messages::{ApiVersionsRequest, DeleteTopicsRequest};
use odeon_tests::TestNode;
use odeon_tests::node::{create_topic_request, metadata_request};

/// Sets or removes a quota through the node's own client.
async fn set(node: &TestNode, (kind, name): (&str, &str), key: &str, value: Option<f64>) {
    let entity = [(kind.to_owned(), Some(name.to_owned()))].into();
    let admin = node.node.client().await.unwrap().admin();
    let limits = [(key.to_owned(), value)].into();
    admin.alter_client_quotas(&entity, &limits).await.unwrap();
}

const TEST_CLIENT: (&str, &str) = ("client-id", odeon_tests::raw::CLIENT_ID);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_over_its_request_percentage_is_throttled_for_at_most_a_second() {
    let node = TestNode::start().await;
    // A nanosecond per second is less than any request takes.
    set(&node, TEST_CLIENT, "request_percentage", Some(1e-7)).await;
    let mut connection = node.connect().await;
    let request = ApiVersionsRequest::default();
    connection.call(2, &request).await;
    assert_eq!(connection.call(2, &request).await.throttle_time_ms, 1_000);
    set(&node, TEST_CLIENT, "request_percentage", None).await;
    assert_eq!(node.connect().await.call(2, &request).await.throttle_time_ms, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_may_overdraw_the_mutation_rate_and_the_next_is_rejected_or_slowed() {
    let node = TestNode::start().await;
    set(&node, ("user", "ANONYMOUS"), "controller_mutation_rate", Some(0.001)).await;
    // A throttled connection is muted, so each request has its own.
    let create = async |version, name| {
        let request = create_topic_request(name, 2, &[]);
        let response = node.connect().await.call(version, &request).await;
        (response.topics[0].error_code, response.throttle_time_ms)
    };
    let exceeded = ErrorCode::ThrottlingQuotaExceeded.code();
    assert_eq!(create(6, "first").await, (0, 0));
    assert_eq!(create(6, "second").await, (exceeded, 30_000));
    assert_eq!(create(5, "third").await, (0, 30_000));
    let delete =
        DeleteTopicsRequest { topic_names: vec!["first".to_owned()], ..Default::default() };
    let response = node.connect().await.call(5, &delete).await;
    assert_eq!(response.responses[0].error_code, exceeded);
    node.connect().await.call(12, &metadata_request("automatic")).await;
    let image = node.node.handle().image.get();
    let topics: Vec<_> = image.topics().map(|topic| &*topic.name).collect();
    assert_eq!(topics, ["first", "third"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_over_its_connection_rate_is_disconnected_and_open_connections_stay() {
    let node = TestNode::start().await;
    let request = ApiVersionsRequest::default();
    let mut open = node.connect().await;
    open.call(2, &request).await;
    set(&node, ("ip", "127.0.0.1"), "connection_creation_rate", Some(1.0)).await;
    // One is admitted immediately and one after a second, so this many cannot all be.
    let mut connections = Vec::new();
    for _ in 0..30 {
        connections.push(node.connect().await);
    }
    let mut admitted = Vec::new();
    for connection in &mut connections {
        admitted.push(connection.try_call(2, &request).await.is_ok());
    }
    assert!(admitted.contains(&true) && admitted.contains(&false));
    assert_eq!(open.call(2, &request).await.error_code, 0);
    node.stop().await;
}
