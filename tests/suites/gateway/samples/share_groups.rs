//! Requests about the members and offsets of share groups.

use odeon_protocol::messages as m;
use odeon_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use odeon_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use odeon_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};

use super::{Samples, name};

pub(super) fn add(samples: &mut Samples) {
    samples.add(|_, label| join(if label == "wrong" { "" } else { "working" }, &name(label)));
    samples.add(|_, label| describe(if label == "wrong" { "unknown" } else { "working" }));
    samples.add(|_, label| alter_offsets("resting", &name(label)));
    samples.add(|_, label| describe_offsets("resting", &name(label)));
    samples.add(|_, label| delete_offsets("resting", &name(label)));
}

pub fn join(group: &str, topic: &str) -> m::ShareGroupHeartbeatRequest {
    m::ShareGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "member".to_owned(),
        subscribed_topic_names: Some(vec![topic.to_owned()]),
        ..Default::default()
    }
}

pub fn describe(group: &str) -> m::ShareGroupDescribeRequest {
    m::ShareGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() }
}

/// Sets the start offset of partition 0 to 0.
pub fn alter_offsets(group: &str, topic: &str) -> m::AlterShareGroupOffsetsRequest {
    let topic = AlterShareGroupOffsetsRequestTopic {
        topic_name: topic.to_owned(),
        partitions: vec![AlterShareGroupOffsetsRequestPartition::default()],
        ..Default::default()
    };
    m::AlterShareGroupOffsetsRequest {
        group_id: group.to_owned(),
        topics: vec![topic],
        ..Default::default()
    }
}

pub fn describe_offsets(group: &str, topic: &str) -> m::DescribeShareGroupOffsetsRequest {
    let topic = DescribeShareGroupOffsetsRequestTopic {
        topic_name: topic.to_owned(),
        partitions: vec![0],
        ..Default::default()
    };
    let group = DescribeShareGroupOffsetsRequestGroup {
        group_id: group.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    m::DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() }
}

pub fn delete_offsets(group: &str, topic: &str) -> m::DeleteShareGroupOffsetsRequest {
    let topic =
        DeleteShareGroupOffsetsRequestTopic { topic_name: topic.to_owned(), ..Default::default() };
    m::DeleteShareGroupOffsetsRequest {
        group_id: group.to_owned(),
        topics: vec![topic],
        ..Default::default()
    }
}
