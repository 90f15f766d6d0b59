//! The rights that a streams group needs, and how the admin client shows it.

use std::sync::{Arc, Mutex};

use odeon_client::Client;
use odeon_gateway::authorizer::Requester;
use odeon_gateway::{Authorizer, Operation, Resource, ResourceKind};
use odeon_model::{ErrorCode, TopicPartition};
use odeon_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use odeon_tests::NodeBuilder;

use super::samples::streams;

/// Denies one operation on the changelog topic and on the cluster.
#[derive(Debug, Default)]
struct Denial(Mutex<Option<Operation>>);

impl Authorizer for Denial {
    fn allows(&self, _: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        let is_guarded = resource.name == "changelog" || resource.kind == ResourceKind::Cluster;
        !is_guarded || *self.0.lock().unwrap() != Some(operation)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_topics_of_a_streams_group_are_created_and_shown_with_the_callers_rights() {
    let denial = Arc::new(Denial::default());
    let deny = |operation| *denial.0.lock().unwrap() = operation;
    let node = NodeBuilder::default()
        .set("group.streams.initial.rebalance.delay.ms", "0")
        .set("group.streams.assignment.interval.ms", "0")
        .authorizer(denial.clone())
        .start()
        .await;
    node.create_topic("t", 1, &[]).await;
    node.create_group_coordinators().await;
    let mut connection = node.connect().await;
    let join = |group: &str, replication_factor: i16| {
        let mut subtopology = streams::reading("t");
        subtopology.state_changelog_topics.push(TopicInfo {
            name: "changelog".to_owned(),
            replication_factor,
            ..Default::default()
        });
        streams::join(group, "a", vec![subtopology])
    };
    for (denied, request, reason) in [
        (None, join("other", 9), "INVALID_REPLICATION_FACTOR"),
        (Some(Operation::Create), join("app", 0), "not authorized to create topic changelog"),
    ] {
        deny(denied);
        let statuses = connection.call(0, &request).await.status.unwrap();
        assert!(statuses[0].status_detail.contains(reason), "{statuses:?}");
        assert!(node.node.handle().image.get().topic("changelog").is_none());
    }

    deny(Some(Operation::Describe));
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(connection.call(0, &join("app", 0)).await.error_code, denied);
    let group = connection.call(0, &streams::describe("app")).await.groups.remove(0);
    assert_eq!((group.error_code, group.topology), (denied, None));

    deny(None);
    connection.call(0, &join("app", 0)).await;
    assert_eq!(connection.call(0, &join("app", 0)).await.status, Some(Vec::new()));
    let admin = Client::with_config(node.node.client_config()).await.unwrap().admin();
    assert_eq!(admin.list_groups().await.unwrap()[0].kind, "streams");
    let group = admin.describe_group("app").await.unwrap();
    assert_eq!(group.members[0].assignment, [TopicPartition::new("t", 0)]);
    node.stop().await;
}
