//! The built-in authorizer and the ACL APIs.

use std::sync::Arc;

use odeon_client::AclOperation::{All, Delete, Describe, Read, Write};
use odeon_client::AclResourceType::{Cluster, Group, Topic, TransactionalId};
use odeon_client::{Acl, AclFilter, AclOperation, AclResourceType, Admin, Client, NewTopic};
use odeon_model::ErrorCode::{self, ClusterAuthorizationFailed, TopicAuthorizationFailed};
use odeon_node::{Authorizer, Node, Operation, Requester, Resource, ResourceKind};
use odeon_protocol::messages as m;
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_tests::node::{metadata_request, produce};
use odeon_tests::records::batch;
use odeon_tests::{NodeBuilder, RawConnection, TestNode};

pub const CLASS_KEY: &str = "authorizer.class.name";
pub const CLASS: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A node with the built-in authorizer.
pub fn with_acls() -> NodeBuilder {
    NodeBuilder::default().set(CLASS_KEY, CLASS)
}

/// An ACL for the principal of plaintext connections.
pub fn allow(operation: AclOperation, resource_type: AclResourceType, name: &str) -> Acl {
    Acl::allow("User:ANONYMOUS", operation, resource_type, name)
}

/// ACLs with which plaintext connections may do everything.
pub fn allow_everything() -> Vec<Acl> {
    let named = [Topic, Group, TransactionalId].map(|kind| allow(All, kind, "*"));
    [&named[..], &[allow(All, Cluster, "kafka-cluster")]].concat()
}

/// The node's own client, which is a super user, after it has created these topics.
pub async fn admin_with_topics(node: &Node, topics: &[&str]) -> Admin {
    let admin = node.client().await.unwrap().admin();
    let topics: Vec<_> = topics.iter().map(|name| NewTopic::named(*name)).collect();
    for (_, created) in admin.create_topics(&topics, false).await.unwrap() {
        created.unwrap();
    }
    admin
}

/// The result of writing one record.
pub async fn write(connection: &mut RawConnection, topic: &str) -> ErrorCode {
    let response = produce(connection, topic, 0, batch(1, &["x"])).await;
    ErrorCode::from_code(response.error_code)
}

fn fetch(topic: &str) -> m::FetchRequest {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    m::FetchRequest {
        session_epoch: 0,
        topics: vec![FetchTopic {
            topic: topic.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

async fn start(topics: &[&str]) -> (TestNode, Admin, RawConnection) {
    let node = with_acls().start().await;
    let admin = admin_with_topics(&node.node, topics).await;
    let connection = node.connect().await;
    (node, admin, connection)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_applies_to_open_connections_and_fetch_sessions() {
    let (node, admin, mut connection) = start(&["orders"]).await;
    assert_eq!(write(&mut connection, "orders").await, TopicAuthorizationFailed);
    let acls = [allow(Write, Topic, "ord").prefixed(), allow(Read, Topic, "orders")];
    admin.create_acls(&acls).await.unwrap();
    assert_eq!(write(&mut connection, "orders").await, ErrorCode::None);
    let first = connection.call(12, &fetch("orders")).await;
    assert_eq!(first.responses[0].partitions[0].high_watermark, 1);

    admin.delete_acls(&[acls[1].clone().into()]).await.unwrap();
    let incremental =
        m::FetchRequest { session_id: first.session_id, session_epoch: 1, ..Default::default() };
    // A replica id gives a client no rights.
    for request in [incremental, m::FetchRequest { replica_id: 1, ..fetch("orders") }] {
        let response = connection.call(12, &request).await;
        let partition = &response.responses[0].partitions[0];
        assert_eq!(partition.error_code, TopicAuthorizationFailed.code());
        assert!(partition.records.as_ref().is_none_or(|records| records.is_empty()));
    }
    assert_eq!(write(&mut connection, "orders").await, ErrorCode::None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_response_after_a_restart_applies_the_acls() {
    let builder = with_acls().set("allow.everyone.if.no.acl.found", "true");
    let node = builder.start().await;
    let admin = admin_with_topics(&node.node, &["open", "closed"]).await;
    let acl = Acl::allow("User:bob", Read, Topic, "closed");
    admin.create_acls(&[acl]).await.unwrap();
    let node = node.restart().await;
    let mut connection = node.connect().await;
    for (topic, code) in [("closed", TopicAuthorizationFailed.code()), ("open", 0)] {
        let response = connection.call(12, &metadata_request(topic)).await;
        assert_eq!(response.topics[0].error_code, code);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_topics_are_not_listed_and_not_named() {
    let (node, admin, mut connection) = start(&["seen", "hidden"]).await;
    admin.create_acls(&[allow(Read, Topic, "seen")]).await.unwrap();
    let all = m::MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let topics = connection.call(12, &all).await.topics;
    let listed: Vec<_> =
        (topics.iter()).map(|one| (one.name.as_deref(), one.topic_authorized_operations)).collect();
    assert_eq!(listed, [(Some("seen"), 1 << Read.code() | 1 << Describe.code())]);

    let id = node.node.handle().image.get().topic("hidden").unwrap().id;
    let mut by_id = metadata_request("");
    let topic = &mut by_id.topics.as_mut().unwrap()[0];
    (topic.name, topic.topic_id) = (None, id);
    let topic = connection.call(12, &by_id).await.topics.remove(0);
    assert_eq!((topic.error_code, topic.name), (TopicAuthorizationFailed.code(), None));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_on_any_pattern_gives_a_producer_id_and_delete_on_the_cluster_deletes_topics() {
    let (node, admin, mut connection) = start(&["orders"]).await;
    let init = m::InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let delete =
        m::DeleteTopicsRequest { topic_names: vec!["orders".to_owned()], ..Default::default() };
    let denied = (ClusterAuthorizationFailed.code(), TopicAuthorizationFailed.code());
    for expected in [denied, (0, 0)] {
        let init = connection.call(4, &init).await.error_code;
        let delete = connection.call(5, &delete).await.responses[0].error_code;
        assert_eq!((init, delete), expected);
        let acls = [allow(Write, Topic, "future"), allow(Delete, Cluster, "kafka-cluster")];
        admin.create_acls(&acls).await.unwrap();
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transactional_batch_needs_write_on_a_transactional_id() {
    let (node, admin, mut connection) = start(&["orders"]).await;
    admin.create_acls(&[allow(Write, Topic, "orders")]).await.unwrap();
    let builder = odeon_records::BatchBuilder::new().producer(5, 0, 0);
    let records = odeon_tests::records::batch_from(builder.transactional(true), 1, &["x"]);
    for id in [None, Some("payments".to_owned())] {
        let mut request = odeon_tests::node::produce_request("orders", 0, records.clone());
        request.transactional_id = id;
        let response = connection.call(12, &request).await;
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, ErrorCode::TransactionalIdAuthorizationFailed.code());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_acls_are_rejected_one_by_one_and_duplicates_become_one() {
    let (node, admin, mut connection) = start(&[]).await;
    admin.create_acls(&allow_everything()).await.unwrap();
    let mut request = crate::gateway::samples::acls::create("a");
    request.creations = vec![request.creations[0].clone(); 7];
    request.creations[2].principal = "alice".to_owned();
    request.creations[3].resource_name.clear();
    request.creations[4].operation = 1;
    request.creations[5].resource_pattern_type = 2;
    request.creations[6].resource_type = Cluster.code();
    for version in 1..=3 {
        let results = connection.call(version, &request).await.results;
        let codes: Vec<_> = results.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [0, 0, 42, 42, 42, 42, 42]);
    }
    let filter = AclFilter { name: Some("a".to_owned()), ..AclFilter::default() };
    let created = [Acl::allow("User:*", All, Topic, "a")];
    assert_eq!(admin.acls(&filter).await.unwrap(), created);
    assert_eq!(admin.delete_acls(&[filter.clone(), filter]).await.unwrap(), created);
    assert_eq!(admin.acls(&AclFilter::default()).await.unwrap().len(), 4);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_change_reaches_every_node_whole_and_a_larger_one_changes_nothing() {
    let builder = Node::builder()
        .set(CLASS_KEY, CLASS)
        .set("super.users", "User:x; User:ANONYMOUS")
        // An unoptimized controller takes longer for such a change than the default timeout of a cluster in memory.
        .set("controller.quorum.election.timeout.ms", "10000");
    let nodes = builder.start_cluster(2).await.unwrap();
    let is_follower =
        |node: &&Node| node.handle().quorum.status().leader_id != node.handle().node_id;
    let follower = nodes.iter().find(is_follower).unwrap().handle();
    let acl = |number| Acl::allow("User:a", Read, Topic, format!("{number:074}"));
    let acls: Vec<_> = (0..=10_000).map(acl).collect();
    let rejected = follower.controller.create_acls(acls.clone()).await;
    assert_eq!(rejected.unwrap_err().code, ErrorCode::InvalidRequest);
    follower.controller.create_acls(acls[1..].to_vec()).await.unwrap();
    for node in &nodes {
        let mut image = node.handle().image.clone();
        let first = image.wait_for(|image| image.acls().next().is_some()).await;
        assert_eq!(first.unwrap().acls().count(), 10_000);
    }
    let admin = Client::connect(&nodes[0].bootstrap()).await.unwrap().admin();
    admin.create_acls(&acls[..1]).await.unwrap();
    let all = || follower.controller.delete_acls(vec![AclFilter::default()]);
    assert_eq!(all().await.unwrap_err().code, ErrorCode::InvalidRequest);
    admin.delete_acls(&[acl(0).into()]).await.unwrap();
    assert_eq!(all().await.unwrap()[0].len(), 10_000);
    for node in nodes {
        node.abandon().await;
    }
}

/// Allows everything except on topics, as an authorizer written for the first release might.
#[derive(Debug)]
struct NoTopics;

impl Authorizer for NoTopics {
    fn allows(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        assert_eq!(requester.principal, "User:ANONYMOUS");
        resource.kind != ResourceKind::Topic || operation == Operation::Describe
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_authorizer_keeps_its_verdicts_and_has_no_acl_apis() {
    let node = Node::builder().authorizer(Arc::new(NoTopics)).start().await.unwrap();
    let admin = admin_with_topics(&node, &["orders"]).await;
    let deleted = admin.delete_topics(&["orders"]).await.unwrap().remove(0).1;
    assert_eq!(deleted.unwrap_err().code(), Some(TopicAuthorizationFailed));
    let errors = [
        admin.acls(&AclFilter::default()).await.unwrap_err(),
        admin.create_acls(&allow_everything()).await.unwrap_err(),
        admin.delete_acls(&[AclFilter::default()]).await.unwrap_err(),
    ];
    assert_eq!(errors.map(|error| error.code()), [Some(ErrorCode::SecurityDisabled); 3]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_local_client_can_be_given_a_principal() {
    let builder = with_acls().set("odeon.acl.local.principal", "User:billing");
    let node = builder.start().await;
    let admin = node.node.client().await.unwrap().admin();
    let identity = admin.identity().await.unwrap().unwrap();
    assert_eq!((&*identity.principal, identity.acl_settings), ("User:billing", None));
    let error = admin.acls(&AclFilter::default()).await.unwrap_err();
    assert_eq!(error.code(), Some(ClusterAuthorizationFailed));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_that_cannot_be_honoured_stop_the_start() {
    let acls = || Node::builder().set(CLASS_KEY, CLASS);
    let table = [
        (Node::builder().set(CLASS_KEY, "com.example.Ranger"), CLASS_KEY),
        (Node::builder().set("odeon.acl.mode", "log"), "odeon.acl.mode"),
        (acls().authorizer(Arc::new(NoTopics)), "custom authorizer"),
        (acls().set("super.users", "User:a;b"), "super.users"),
        (acls().set("odeon.acl.local.principal", "a"), "odeon.acl.local.principal"),
        (acls().set("odeon.audit.log.file", "/dev/null/audit"), "odeon.audit.log.file"),
    ];
    for (builder, expected) in table {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
