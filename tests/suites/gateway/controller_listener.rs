//! A controller listener serves the controller's APIs and no others (KIP-919).

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_client::Client;
use odeon_gateway::authorizer::{Authorizer, Operation, Requester, Resource};
use odeon_model::ErrorCode;
use odeon_protocol::ApiKey;
use odeon_protocol::messages::{ApiVersionsRequest, DescribeClusterRequest, MetadataRequest};
use odeon_tests::process::free_port_pairs;
use odeon_tests::raw::{RESPONSE_TIMEOUT, Reply};
use odeon_tests::{NodeBuilder, RawConnection, TestNode};

use super::samples::{self, MISSING, TOPIC, World};

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// A node whose controller port is known in advance, as it is in a cluster.
fn builder() -> NodeBuilder {
    let [port] = free_port_pairs();
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    NodeBuilder::default()
        .set("listeners", &listeners)
        .set("controller.quorum.voters", &format!("1@127.0.0.1:{port}"))
}

async fn connect(node: &TestNode) -> RawConnection {
    RawConnection::open(node.address_of("CONTROLLER")).await
}

fn describe(endpoint_type: i8) -> DescribeClusterRequest {
    DescribeClusterRequest { endpoint_type, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advertised_apis_get_a_response_and_all_others_close_the_connection() {
    let node = builder().start().await;
    let world = World::make(&node).await;
    let versions = connect(&node).await.call(0, &ApiVersionsRequest::default()).await;
    let keys = versions.api_keys.iter().filter_map(|api| ApiKey::from_code(api.api_key));
    let advertised: BTreeSet<_> = keys.collect();
    for key in [
        ApiKey::DescribeQuorum,
        ApiKey::AddRaftVoter,
        ApiKey::UpdateFeatures,
        ApiKey::DescribeConfigs,
    ] {
        assert!(advertised.contains(&key), "{key}");
    }
    for key in [
        ApiKey::Produce,
        ApiKey::Fetch,
        ApiKey::ListOffsets,
        ApiKey::JoinGroup,
        ApiKey::DeleteRecords,
    ] {
        assert!(!advertised.contains(&key), "{key}");
    }
    for sample in samples::all(&world).iter().filter(|sample| sample.label == "sensible") {
        let mut connection = connect(&node).await;
        connection.send_bytes(&sample.frame).await;
        match (connection.receive(RESPONSE_TIMEOUT).await, advertised.contains(&sample.key)) {
            (Reply::Frame(frame), true) => {
                assert_eq!((sample.decode)(frame, sample.version).err(), None, "{sample}");
            }
            (Reply::Closed, false) => {}
            other => panic!("{sample}: {other:?}"),
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_listener_describes_its_own_kind_of_node() {
    let node = builder().start().await;
    let (mut broker, mut controller) = (node.connect().await, connect(&node).await);
    let described = controller.call(1, &describe(CONTROLLERS)).await;
    assert_eq!(
        (described.error_code, described.endpoint_type, described.controller_id),
        (0, CONTROLLERS, 1)
    );
    let nodes = described.brokers.iter();
    let nodes: Vec<_> =
        nodes.map(|one| format!("{}@{}:{}", one.broker_id, one.host, one.port)).collect();
    assert_eq!(nodes, [format!("1@{}", node.address_of("CONTROLLER"))]);

    let codes = [
        broker.call(1, &describe(CONTROLLERS)).await.error_code,
        controller.call(1, &describe(BROKERS)).await.error_code,
        controller.call(0, &describe(BROKERS)).await.error_code,
        controller.call(1, &describe(3)).await.error_code,
    ];
    let expected = [
        ErrorCode::MismatchedEndpointType,
        ErrorCode::MismatchedEndpointType,
        ErrorCode::InvalidRequest,
        ErrorCode::UnsupportedEndpointType,
    ];
    assert_eq!(codes.map(ErrorCode::from_code), expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_has_no_topics_and_suffices_to_find_the_voters() {
    let node = builder().start().await;
    node.create_topic(TOPIC, 1, &[]).await;
    let mut controller = connect(&node).await;
    let all = MetadataRequest { topics: None, ..Default::default() };
    let mut creating = samples::metadata(12);
    creating.allow_auto_topic_creation = true;
    creating.topics.as_mut().unwrap()[0].name = Some(MISSING.to_owned());
    for request in [all, samples::metadata(12), creating] {
        assert_eq!(controller.call(12, &request).await.topics, []);
    }
    assert!(node.node.handle().image.get().topic(MISSING).is_none());

    let address = node.address_of("CONTROLLER").to_string();
    let client = Client::connect(&address).await.unwrap();
    let quorum = client.admin().quorum().await.unwrap();
    let voters: Vec<_> =
        quorum.addresses.into_iter().map(|(id, at)| (id, at.to_string())).collect();
    assert_eq!(voters, [(1, address)]);
    node.stop().await;
}

#[derive(Debug)]
struct OnlyDescribe;

impl Authorizer for OnlyDescribe {
    fn allows(&self, _: Requester<'_>, operation: Operation, _: Resource<'_>) -> bool {
        operation == Operation::Describe
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describing_the_controllers_requires_alter_on_the_cluster() {
    let node = builder().authorizer(Arc::new(OnlyDescribe)).start().await;
    let described = connect(&node).await.call(1, &describe(CONTROLLERS)).await;
    assert_eq!(described.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    assert_eq!(described.brokers, []);
    node.stop().await;
}
