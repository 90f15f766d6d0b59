//! Subscriptions for the metrics of clients: from `kafka-client-metrics.sh` to the console.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use odeon_model::{ErrorCode, Uuid};
use odeon_node::Node;
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_protocol::messages::{
    DescribeConfigsRequest, GetTelemetrySubscriptionsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, PushTelemetryRequest,
};
use odeon_tests::RawConnection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::samples;

const CLIENT_METRICS: i8 = 16;

/// Sets a subscription's keys, or removes those without a value.
async fn alter(c: &mut RawConnection, name: &str, configs: &[(&str, Option<&str>)]) -> ErrorCode {
    let configs = configs.iter().map(|(name, value)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.map(str::to_owned),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: name.to_owned(),
        configs: configs.collect(),
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = c.call(1, &request).await;
    ErrorCode::from_code(response.responses[0].error_code)
}

/// A subscription's configs, including defaults.
async fn described(c: &mut RawConnection, name: &str) -> Vec<(String, String, i8)> {
    let resource = DescribeConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: name.to_owned(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut response = c.call(4, &request).await;
    let configs = response.results.remove(0).configs.into_iter();
    configs.map(|one| (one.name, one.value.unwrap(), one.config_source)).collect()
}

/// The names of resources of some kinds.
async fn listed(c: &mut RawConnection, version: i16, kinds: &[i8]) -> Vec<(i8, String)> {
    let request =
        ListConfigResourcesRequest { resource_types: kinds.to_vec(), ..Default::default() };
    let response = c.call(version, &request).await;
    assert_eq!(response.error_code, 0);
    let resources = response.config_resources.into_iter();
    resources.map(|one| (one.resource_type, one.resource_name)).collect()
}

async fn page(console: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(console).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// A gauge in OpenTelemetry's protobuf.
fn gauge(name: &str, value: f64) -> Bytes {
    let field = |number: u8, bytes: &[u8]| {
        let mut field = vec![(number << 3) | 2, u8::try_from(bytes.len()).unwrap()];
        field.extend_from_slice(bytes);
        field
    };
    let mut point = vec![(4 << 3) | 1];
    point.extend_from_slice(&value.to_le_bytes());
    let data = field(5, &field(1, &point));
    let metric = [field(1, name.as_bytes()), data].concat();
    field(1, &field(2, &field(2, &metric))).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_brings_clients_metrics_to_the_console() {
    let node = Node::builder().console(0).start().await.unwrap();
    let address = node.bootstrap().parse().unwrap();
    let mut c = RawConnection::open(address).await;
    c.call(4, &samples::api_versions()).await;

    let ours = [
        ("metrics", Some("org.apache.kafka.producer.")),
        ("match", Some("client_software_name=odeon-.*")),
    ];
    assert_eq!(alter(&mut c, "ours", &ours).await, ErrorCode::None);
    let others = [("metrics", Some("*")), ("match", Some("client_id=another"))];
    assert_eq!(alter(&mut c, "others", &others).await, ErrorCode::None);
    let interval = ("interval.ms".to_owned(), "300000".to_owned(), 5);
    let configs = described(&mut c, "ours").await;
    assert_eq!((configs.len(), &configs[0]), (3, &interval));

    let request = GetTelemetrySubscriptionsRequest::default();
    let told = c.call(0, &request).await;
    assert_eq!((told.error_code, told.push_interval_ms), (0, 300_000));
    assert_eq!(told.requested_metrics, ["org.apache.kafka.producer."]);
    assert_ne!(told.client_instance_id, Uuid::ZERO);
    let push = PushTelemetryRequest {
        client_instance_id: told.client_instance_id,
        subscription_id: told.subscription_id,
        metrics: gauge("org.apache.kafka.producer.depth", 7.0),
        ..Default::default()
    };
    assert_eq!(c.call(0, &push).await.error_code, 0);
    let early = c.call(0, &push).await.error_code;
    assert_eq!(ErrorCode::from_code(early), ErrorCode::ThrottlingQuotaExceeded);
    let shown = page(node.console().unwrap(), "/clients").await;
    let sample = shown.lines().find(|line| line.ends_with("} 7"));
    let sample = sample.unwrap_or_else(|| panic!("{shown}"));
    assert!(sample.starts_with("org_apache_kafka_producer_depth{client_id=\"odeon-tests\""));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_counts_slow_writes_as_well_as_requests() {
    let node = Node::builder().console(0).start().await.unwrap();
    let dir = node.gateway().node.logs.directories().next().unwrap();
    dir.stalls().note(Duration::ZERO, Duration::from_secs(1));
    let shown = page(node.console().unwrap(), "/metrics").await;
    assert!(shown.contains("\nodeon_log_slow_writes_total 1\n"), "{shown}");
    assert!(shown.contains("\nodeon_protocol_errors_total 0\n"), "{shown}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_are_listed_by_kind_until_their_last_setting_is_removed() {
    let node = odeon_tests::TestNode::start().await;
    node.create_topic("t", 1, &[]).await;
    let mut c = node.connect().await;
    let set = [("interval.ms", Some("1000"))];
    assert_eq!(alter(&mut c, "m", &set).await, ErrorCode::None);
    let subscription = (CLIENT_METRICS, "m".to_owned());
    assert_eq!(listed(&mut c, 0, &[]).await, std::slice::from_ref(&subscription));
    let all = [subscription, (8, "1".to_owned()), (4, "1".to_owned()), (2, "t".to_owned())];
    assert_eq!(listed(&mut c, 1, &[]).await, all);
    assert_eq!(listed(&mut c, 1, &[2, 32]).await, all[3..]);

    assert_eq!(alter(&mut c, "m", &[("interval.ms", None)]).await, ErrorCode::None);
    assert!(listed(&mut c, 0, &[]).await.is_empty());
    for (name, value, code) in [
        ("interval.ms", "99", ErrorCode::InvalidRequest),
        ("retention.ms", "99", ErrorCode::InvalidRequest),
        ("match", "client_id", ErrorCode::InvalidConfig),
    ] {
        let rejected = alter(&mut c, "m", &[(name, Some(value))]).await;
        assert_eq!(rejected, code, "{name}");
    }
    let unknown = ListConfigResourcesRequest { resource_types: vec![2, 99], ..Default::default() };
    let rejected = c.call(1, &unknown).await.error_code;
    assert_eq!(ErrorCode::from_code(rejected), ErrorCode::UnsupportedVersion);
    node.stop().await;
}
