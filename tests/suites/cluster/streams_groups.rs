//! A streams group on three nodes, through the loss of its coordinator.

use std::time::Duration;

use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use odeon_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use odeon_tests::{ClusterBuilder, ClusterClient};

use crate::durability::simulate;
use crate::gateway::samples::streams;

/// Repeats a heartbeat until a coordinator responds without a status.
async fn until_ready(
    client: &mut ClusterClient,
    request: &StreamsGroupHeartbeatRequest,
) -> (NodeId, StreamsGroupHeartbeatResponse) {
    for _ in 0..3_000 {
        let via = client.cluster().running()[0];
        if let Ok(node) = client.find_coordinator(via, "app").await
            && let Ok(response) = client.call(node, 0, request).await
        {
            let code = ErrorCode::from_code(response.error_code);
            assert!(!code.is_error() || code.is_retriable(), "{response:?}");
            if !code.is_error() && response.status.as_ref().unwrap().is_empty() {
                return (node, response);
            }
        }
        client.cluster().clock().sleep(Duration::from_millis(20)).await;
    }
    panic!("the group does not become ready");
}

#[test]
fn a_streams_member_keeps_its_epoch_and_tasks_when_the_coordinator_is_killed() {
    let builder = ClusterBuilder::new(3)
        .set("group.streams.initial.rebalance.delay.ms", "0")
        .set("group.streams.assignment.interval.ms", "0");
    simulate(builder, |cluster| async move {
        cluster.create_topic("t", 2, 3).await;
        let mut subtopology = streams::reading("t");
        subtopology.state_changelog_topics.push(TopicInfo {
            name: "app-changelog".to_owned(),
            replication_factor: 3,
            ..Default::default()
        });
        let mut request = streams::join("app", "a", vec![subtopology]);
        let mut client = cluster.client("app");
        let (first, joined) = until_ready(&mut client, &request).await;
        assert_eq!(joined.active_tasks.as_ref().unwrap()[0].partitions, [0, 1]);

        cluster.kill(first);
        (request.member_epoch, request.topology) = (joined.member_epoch, None);
        let (second, response) = until_ready(&mut client, &request).await;
        assert_eq!(
            (response.member_epoch, response.active_tasks),
            (joined.member_epoch, joined.active_tasks)
        );
        let member = Some(("a", joined.member_epoch));
        client.commit(second, "app", member, ("t", 0, 1)).await.unwrap();
        let group =
            client.call(second, 0, &streams::describe("app")).await.unwrap().groups.remove(0);
        assert_eq!(group.group_state, "Stable");
        assert_eq!(
            group.topology.unwrap().subtopologies.unwrap()[0].state_changelog_topics[0].partitions,
            2
        );
        cluster.shutdown().await;
    });
}
