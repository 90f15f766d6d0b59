//! Voters, observers and partition reassignments.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use odeon_kernel::disk::Disk;
use odeon_model::{ErrorCode, NodeId, Uuid};
use odeon_protocol::messages as m;
use odeon_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use odeon_protocol::messages::describe_quorum_request;
use odeon_protocol::messages::describe_quorum_response::PartitionData;
use odeon_protocol::messages::elect_leaders_request::TopicPartitions;
use odeon_tests::cluster::ClusterBuilder;
use odeon_tests::{ClusterClient, TestCluster};

use crate::durability::simulate;

/// Polls a node with DescribeQuorum until the response meets the condition.
async fn quorum(
    client: &mut ClusterClient,
    via: NodeId,
    condition: impl Fn(&PartitionData) -> bool,
) -> PartitionData {
    let request = m::DescribeQuorumRequest {
        topics: vec![describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".to_owned(),
            partitions: vec![describe_quorum_request::PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut last = None;
    for _ in 0..2_000 {
        if let Ok(mut response) = client.call(via, 2, &request).await {
            let partition = response.topics.remove(0).partitions.remove(0);
            if partition.error_code == 0 && condition(&partition) {
                return partition;
            }
            last = Some(partition);
        }
        client.cluster().clock().sleep(Duration::from_millis(10)).await;
    }
    panic!("in vain: {last:?}");
}

fn ids(replicas: &[m::describe_quorum_response::ReplicaState]) -> Vec<NodeId> {
    replicas.iter().map(|replica| replica.replica_id).collect()
}

/// Reassigns a topic's first partition, or cancels the reassignment if `replicas` is `None`.
pub async fn reassign(
    client: &mut ClusterClient,
    via: NodeId,
    topic: &str,
    replicas: Option<&[NodeId]>,
) -> ErrorCode {
    let partition =
        ReassignablePartition { replicas: replicas.map(<[_]>::to_vec), ..Default::default() };
    let request = m::AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = client.call(via, 1, &request).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
    ErrorCode::from_code(response.responses[0].partitions[0].error_code)
}

pub async fn until_on(cluster: &TestCluster, topic: &str, replicas: &[NodeId]) {
    let what = format!("{topic}-0 on {replicas:?}");
    cluster
        .until(&what, |image| {
            let partition = image.partition(topic, 0);
            partition.is_some_and(|partition| {
                let mut isr = partition.isr.clone();
                let mut expected = replicas.to_vec();
                isr.sort_unstable();
                expected.sort_unstable();
                partition.replicas == replicas && !partition.is_reassigning() && isr == expected
            })
        })
        .await;
}

#[test]
fn a_node_that_is_only_a_broker_follows_the_quorum_and_takes_replicas() {
    simulate(ClusterBuilder::new(4).voters(3), |cluster| async move {
        let mut client = cluster.client("admin");
        for via in cluster.ids() {
            let status = quorum(&mut client, via, |status| ids(&status.observers) == [4]).await;
            assert_eq!(ids(&status.current_voters), [1, 2, 3]);
        }
        let topic = cluster.create_topic("orders", 1, 1).await;
        let first = topic.produce(0, "a").await;
        for replicas in [&[4, 1, 2][..], &[4], &[2, 3, 1]] {
            let code = reassign(&mut client, 4, "orders", Some(replicas)).await;
            assert_eq!(code, ErrorCode::None);
            topic.produce(0, "b").await;
            until_on(&cluster, "orders", replicas).await;
        }
        topic.produce(0, "c").await;
        assert_eq!(topic.fetch(0, first).await, ["a", "b", "b", "b", "c"]);
        let none = reassign(&mut client, 1, "orders", None).await;
        assert_eq!(none, ErrorCode::NoReassignmentInProgress);
        cluster.shutdown().await;
    });
}

/// Nothing is appended, so the new replica's position never changes, and its first report reaches a leader that does
/// not know the replica yet.
#[test]
fn a_replica_that_fetches_before_its_leader_knows_it_joins_the_isr() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let quiet = cluster.create_topic("quiet", 1, 1).await;
        let mut client = cluster.client("admin");
        let controller = cluster.controller().expect("a controller");
        let other = cluster.ids().find(|id| *id != controller).unwrap();
        let third = 6 - controller - other;
        let code = reassign(&mut client, controller, "quiet", Some(&[other])).await;
        assert_eq!(code, ErrorCode::None);
        until_on(&cluster, "quiet", &[other]).await;
        assert_eq!(quiet.leader(0).await, other);
        cluster.cut(other, controller);
        let code = reassign(&mut client, controller, "quiet", Some(&[other, third])).await;
        assert_eq!(code, ErrorCode::None);
        while !has_log(&mut client, third, "quiet").await {
            cluster.clock().sleep(Duration::from_millis(1)).await;
        }
        // The new replica sends its first fetch in this simulated time.
        cluster.clock().sleep(Duration::from_millis(50)).await;
        assert_eq!(cluster.image(other).unwrap().partition("quiet", 0).unwrap().replicas, [other]);
        cluster.heal();
        until_on(&cluster, "quiet", &[other, third]).await;
        cluster.shutdown().await;
    });
}

async fn has_log(client: &mut ClusterClient, node: NodeId, topic: &str) -> bool {
    let request = m::DescribeLogDirsRequest { topics: None, ..Default::default() };
    let response = client.call(node, 4, &request).await.unwrap();
    let mut topics = response.results.iter().flat_map(|dir| &dir.topics);
    topics.any(|found| found.name == topic)
}

#[test]
fn a_separate_metadata_directory_has_its_own_id() {
    let builder = ClusterBuilder::new(3).set("metadata.log.dir", "/metadata");
    simulate(builder, |cluster| async move {
        let mut client = cluster.client("admin");
        let directories = |status: &PartitionData| -> Vec<Uuid> {
            let voters = status.current_voters.iter();
            voters.map(|voter| voter.replica_directory_id).collect()
        };
        let all = |status: &PartitionData| status.current_voters.len() == 3;
        let before = directories(&quorum(&mut client, 1, all).await);
        assert!(before.iter().all(|id| !id.is_zero()));
        cluster.kill(2);
        cluster.restart(2).await;
        let status =
            quorum(&mut client, 2, |status| all(status) && directories(status) == before).await;
        assert!(status.observers.is_empty());
        cluster.shutdown().await;
    });
}

#[test]
fn a_stuck_reassignment_is_listed_and_can_be_cancelled() {
    simulate(ClusterBuilder::new(4).voters(3), |cluster| async move {
        let topic = cluster.create_topic("orders", 1, 1).await;
        let mut client = cluster.client("admin");
        // The only replica must not be on the node that is killed.
        let leader = 3;
        assert_eq!(reassign(&mut client, 1, "orders", Some(&[leader])).await, ErrorCode::None);
        until_on(&cluster, "orders", &[leader]).await;
        let first = topic.produce(0, "a").await;
        cluster.kill(4);
        let code = reassign(&mut client, 1, "orders", Some(&[4])).await;
        assert_eq!(code, ErrorCode::None);
        let request = m::ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
        let listed = client.call(1, 0, &request).await.unwrap();
        let moving = &listed.topics[0].partitions[0];
        assert_eq!(
            (&*moving.adding_replicas, &*moving.removing_replicas),
            (&[4][..], &[leader][..])
        );
        assert_eq!(reassign(&mut client, 2, "orders", None).await, ErrorCode::None);
        until_on(&cluster, "orders", &[leader]).await;
        topic.produce(0, "b").await;
        assert_eq!(topic.fetch(0, first).await, ["a", "b"]);
        cluster.shutdown().await;
    });
}

#[test]
fn a_preferred_leader_is_elected_on_request() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let topic = cluster.create_topic("orders", 1, 3).await;
        let preferred = topic.leader(0).await;
        topic.produce(0, "a").await;
        cluster.kill(preferred);
        topic.produce(0, "b").await;
        cluster.restart(preferred).await;
        cluster
            .until("all in sync", |image| {
                image.partition("orders", 0).is_some_and(|p| p.isr.len() == 3)
            })
            .await;
        assert_ne!(topic.leader(0).await, preferred);
        let request = m::ElectLeadersRequest {
            topic_partitions: Some(vec![TopicPartitions {
                topic: "orders".to_owned(),
                partitions: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        };
        let mut client = cluster.client("admin");
        let response = client.call(preferred, 2, &request).await.unwrap();
        let result = &response.replica_election_results[0].partition_result[0];
        assert_eq!(ErrorCode::from_code(result.error_code), ErrorCode::None);
        assert_eq!(cluster.leader_of("orders", 0).unwrap().0, preferred);
        topic.produce(0, "c").await;
        cluster.shutdown().await;
    });
}

#[test]
fn a_node_that_lost_its_disk_rejoins_as_a_new_voter_and_gets_its_replicas() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let topic = cluster.create_topic("orders", 1, 3).await;
        let first = topic.produce(0, "a").await;
        let mut client = cluster.client("admin");
        let all = |status: &PartitionData| status.current_voters.len() == 3;
        let before = quorum(&mut client, 1, all).await;
        let lost = topic.leader(0).await;
        cluster.kill(lost);
        topic.produce(0, "b").await;
        cluster.disk(lost).remove_dir_all(Path::new("/data")).unwrap();
        cluster.restart(lost).await;
        let others: Vec<NodeId> = cluster.ids().filter(|id| *id != lost).collect();
        let directory = |status: &PartitionData, id: NodeId| {
            let voters = status.current_voters.iter();
            let mut of = voters.filter(|voter| voter.replica_id == id);
            of.next().map(|voter| voter.replica_directory_id)
        };
        let old = directory(&before, lost);
        // All voters must have the change. Until then, an election would wait for the replaced voter.
        let is_known = |status: &PartitionData| {
            let ends = status.current_voters.iter().map(|one| one.log_end_offset);
            ends.collect::<BTreeSet<_>>().len() == 1
        };
        let votes_again = |status: &PartitionData| {
            all(status) && directory(status, lost) != old && is_known(status)
        };
        let after = quorum(&mut client, others[0], votes_again).await;
        for id in &others {
            assert_eq!(directory(&after, *id), directory(&before, *id));
        }
        cluster
            .until("all in sync", |image| {
                image.partition("orders", 0).is_some_and(|p| p.isr.len() == 3)
            })
            .await;
        // The cluster now depends on the node's vote and replicas.
        cluster.kill(others[0]);
        topic.produce(0, "c").await;
        assert_eq!(topic.fetch(0, first).await, ["a", "b", "c"]);
        cluster.shutdown().await;
    });
}
