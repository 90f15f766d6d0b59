//! Storing, describing and enforcing client quotas.

use odeon_client::TypedRequest;
use odeon_model::ErrorCode;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use odeon_protocol::messages::describe_client_quotas_request::ComponentData;
use odeon_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, MetadataRequest, ProduceResponse,
};
use odeon_tests::node::produce_request;
use odeon_tests::records::batch;
use odeon_tests::requests::fetch_request;
use odeon_tests::{RawConnection, TestNode};
use tokio::sync::oneshot;

/// An entity type and name. `None` is the default entity.
type Part<'a> = (&'a str, Option<&'a str>);

/// Sets a quota, or removes it.
async fn alter(
    c: &mut RawConnection,
    entity: &[Part<'_>],
    (key, value): (&str, Option<f64>),
) -> ErrorCode {
    let entity = entity.iter().map(|(kind, name)| EntityData {
        entity_type: (*kind).to_owned(),
        entity_name: name.map(str::to_owned),
        ..Default::default()
    });
    let op = OpData {
        key: key.to_owned(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..Default::default()
    };
    let entry = EntryData { entity: entity.collect(), ops: vec![op], ..Default::default() };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    let answer = c.call(1, &request).await;
    assert_eq!(answer.entries[0].entity.len(), request.entries[0].entity.len());
    ErrorCode::from_code(answer.entries[0].error_code)
}

/// The quota values of the entities that match strictly, which means that they have no other component.
async fn described(c: &mut RawConnection, kind: &str, name: Option<&str>) -> Vec<f64> {
    let component = ComponentData {
        entity_type: kind.to_owned(),
        match_type: i8::from(name.is_none()),
        r#match: name.map(str::to_owned),
        ..Default::default()
    };
    let request = DescribeClientQuotasRequest {
        components: vec![component],
        strict: true,
        ..Default::default()
    };
    let answer = c.call(1, &request).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let entries = answer.entries.unwrap().into_iter();
    let values = entries.flat_map(|entry| entry.values);
    values.map(|value| value.value).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_are_described_until_they_are_removed() {
    let node = TestNode::start().await;
    let mut c = node.connect().await;
    let (key, ann) = ("producer_byte_rate", ("user", Some("ann")));
    let rate = |value| (key, Some(value));
    assert_eq!(alter(&mut c, &[ann], rate(1_000.0)).await, ErrorCode::None);
    let default = ("user", None);
    let code = alter(&mut c, &[default], rate(2_000.0)).await;
    assert_eq!(code, ErrorCode::None);
    let both = [ann, ("client-id", None)];
    assert_eq!(alter(&mut c, &both, rate(3_000.0)).await, ErrorCode::None);
    let rejected = alter(&mut c, &[ann], rate(0.5)).await;
    assert_eq!(rejected, ErrorCode::InvalidRequest);

    let node = node.restart().await;
    let mut c = node.connect().await;
    assert_eq!(described(&mut c, "user", Some("ann")).await, [1_000.0]);
    assert_eq!(described(&mut c, "user", None).await, [2_000.0]);
    assert_eq!(alter(&mut c, &[ann], (key, None)).await, ErrorCode::None);
    assert!(described(&mut c, "user", Some("ann")).await.is_empty());

    let mut request = DescribeClientQuotasRequest::default();
    let all = c.call(0, &request).await.entries.unwrap();
    assert_eq!(all.len(), 2);
    request.components = vec![ComponentData {
        entity_type: "group".to_owned(),
        match_type: 2,
        r#match: None,
        ..Default::default()
    }];
    let rejected = c.call(0, &request).await;
    let code = ErrorCode::from_code(rejected.error_code);
    assert_eq!((code, rejected.entries), (ErrorCode::UnsupportedVersion, None));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_above_its_byte_rate_is_throttled_and_muted() {
    let node = TestNode::start().await;
    node.create_topic("t", 1, &[]).await;
    let mut admin = node.connect().await;
    let client = [("client-id", Some(odeon_tests::raw::CLIENT_ID))];
    let clock = node.node.handle().clock.clone();
    let large = "x".repeat(150_000);
    let produce = produce_request("t", 0, batch(1_000, &[&large]));

    let produced = ("producer_byte_rate", Some(100_000.0));
    assert_eq!(alter(&mut admin, &client, produced).await, ErrorCode::None);
    let mut c = node.connect().await;
    let answer = c.call(12, &produce).await;
    let answered = clock.monotonic();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    let throttle_ms = answer.throttle_time_ms;
    assert!((400..600).contains(&throttle_ms), "{throttle_ms} ms");
    c.call(12, &MetadataRequest::default()).await;
    let waited = clock.monotonic() - answered;
    assert!(waited.as_millis() >= 400, "{waited:?}");

    let consumed = ("consumer_byte_rate", Some(100_000.0));
    assert_eq!(alter(&mut admin, &client, consumed).await, ErrorCode::None);
    let fetch = fetch_request(("t", 0), 0, 1_000, 1 << 20);
    let throttle_ms = c.call(12, &fetch).await.throttle_time_ms;
    assert!((400..600).contains(&throttle_ms), "{throttle_ms} ms");

    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        alter(&mut admin, &client, (key, None)).await;
    }
    assert_eq!(c.call(12, &produce).await.throttle_time_ms, 0);
    assert_eq!(c.call(12, &fetch).await.throttle_time_ms, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_in_process_client_is_throttled_too() {
    let node = TestNode::start().await;
    node.create_topic("t", 1, &[]).await;
    let mut admin = node.connect().await;
    let client = [("client-id", Some("near"))];
    let produced = ("producer_byte_rate", Some(100_000.0));
    assert_eq!(alter(&mut admin, &client, produced).await, ErrorCode::None);
    let config = node.node.client_config();
    let transport = config.transport.unwrap();
    let session = transport.open(&config.bootstrap[0], &"near".into()).unwrap();
    let large = "x".repeat(150_000);
    let (answer, answered) = oneshot::channel();
    let is_taken = session.submit(TypedRequest {
        api: ApiKey::Produce,
        version: 12,
        bytes: large.len(),
        body: Box::new(produce_request("t", 0, batch(1_000, &[&large]))),
        answer,
    });
    assert!(is_taken);
    let answer = answered.await.unwrap().downcast::<ProduceResponse>();
    let throttle_ms = answer.unwrap().throttle_time_ms;
    assert!((400..600).contains(&throttle_ms), "{throttle_ms} ms");
    node.stop().await;
}
