//! Groups under the consumer protocol, over the wire.

use odeon_model::{ErrorCode, Uuid};
use odeon_protocol::messages as m;
use odeon_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use odeon_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use odeon_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use odeon_tests::{RawConnection, TestNode};

use super::samples::join_consumers;
use crate::deadlines::in_time;

const GROUP: &str = "g";

/// A member's state, from its last heartbeat response.
struct Member {
    connection: RawConnection,
    id: &'static str,
    epoch: i32,
    owned: Vec<i32>,
}

impl Member {
    async fn join(node: &TestNode, id: &'static str) -> Self {
        let mut member = Self { connection: node.connect().await, id, epoch: 0, owned: Vec::new() };
        member.send_heartbeat(join_consumers(GROUP, id, "t")).await;
        member
    }

    async fn send_heartbeat(&mut self, request: m::ConsumerGroupHeartbeatRequest) {
        let response = self.connection.call(1, &request).await;
        assert_eq!((response.error_code, response.member_id.as_deref()), (0, Some(self.id)));
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.owned = topics.flat_map(|topic| topic.partitions).collect();
        }
    }

    /// Sends a heartbeat with the partitions that the member owns.
    async fn beat(&mut self, topic_id: Uuid) {
        let partitions =
            TopicPartitions { topic_id, partitions: self.owned.clone(), ..Default::default() };
        let request = m::ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.to_owned(),
            member_epoch: self.epoch,
            topic_partitions: Some(vec![partitions]),
            ..Default::default()
        };
        self.send_heartbeat(request).await;
    }

    async fn commit(&mut self, topic_id: Uuid, epoch: i32) -> ErrorCode {
        let partition = OffsetCommitRequestPartition {
            partition_index: self.owned[0],
            committed_offset: 7,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            topic_id,
            partitions: vec![partition],
            ..Default::default()
        };
        let request = m::OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: epoch,
            member_id: self.id.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        let response = self.connection.call(10, &request).await;
        ErrorCode::from_code(response.topics[0].partitions[0].error_code)
    }

    async fn fetch(&mut self, topic_id: Uuid, epoch: i32) -> (ErrorCode, Option<i64>) {
        let topic = OffsetFetchRequestTopics {
            topic_id,
            partition_indexes: vec![self.owned[0]],
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: GROUP.to_owned(),
            member_id: Some(self.id.to_owned()),
            member_epoch: epoch,
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request = m::OffsetFetchRequest { groups: vec![group], ..Default::default() };
        let response = self.connection.call(10, &request).await;
        let group = &response.groups[0];
        let offset = group.topics.first().map(|topic| topic.partitions[0].committed_offset);
        (ErrorCode::from_code(group.error_code), offset)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_consumers_share_a_topic_commit_in_their_epochs_and_are_described() {
    let node = TestNode::start().await;
    let topic_id = node.create_topic("t", 4, &[]).await;
    node.create_group_coordinators().await;
    let mut one = Member::join(&node, "a").await;
    assert_eq!(one.owned.len(), 4);
    let mut other = Member::join(&node, "b").await;
    // Each heartbeat advances the reconciliation by a step. Target assignments are computed a second apart.
    in_time(async {
        while (one.owned.len(), other.owned.len()) != (2, 2) {
            one.beat(topic_id).await;
            other.beat(topic_id).await;
            assert!(one.owned.iter().all(|index| !other.owned.contains(index)));
        }
    })
    .await;

    let (epoch, later) = (one.epoch, one.epoch + 1);
    assert_eq!(one.commit(topic_id, epoch).await, ErrorCode::None);
    assert_eq!(one.commit(topic_id, later).await, ErrorCode::StaleMemberEpoch);
    assert_eq!(one.fetch(topic_id, epoch).await, (ErrorCode::None, Some(7)));
    assert_eq!(one.fetch(topic_id, later).await, (ErrorCode::StaleMemberEpoch, None));

    let groups = vec![GROUP.to_owned(), "unknown".to_owned()];
    let request = m::ConsumerGroupDescribeRequest {
        group_ids: groups,
        include_authorized_operations: true,
        ..Default::default()
    };
    let response = one.connection.call(1, &request).await;
    let [known, unknown] = &response.groups[..] else { panic!("{response:?}") };
    assert_eq!((&*known.group_state, &*known.assignor_name), ("Stable", "uniform"));
    assert_eq!((known.members.len(), known.authorized_operations), (2, 3_400));
    let member = &known.members[0];
    assert_eq!((&*member.member_id, member.member_epoch, member.member_type), ("a", epoch, 1));
    assert_eq!(member.assignment, member.target_assignment);
    assert_eq!(member.assignment.topic_partitions[0].topic_name, "t");
    assert_eq!(ErrorCode::from_code(unknown.error_code), ErrorCode::GroupIdNotFound);

    let request =
        m::ListGroupsRequest { types_filter: vec!["consumer".to_owned()], ..Default::default() };
    let listed = one.connection.call(5, &request).await.groups;
    assert_eq!((&*listed[0].group_state, &*listed[0].group_type), ("Stable", "consumer"));
    node.stop().await;
}
