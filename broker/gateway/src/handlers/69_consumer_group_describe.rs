//! ConsumerGroupDescribe (key 69).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-848) |
//! | 1 | whether a member speaks the classic protocol (KIP-1099) |
//!
//! Deviations: the error message for a classic group says that it was not found; Kafka's says that it is not a
//! consumer group. Clients fall back to DescribeGroups after either.

use std::ops::RangeInclusive;

use odeon_actors::group::GroupHandle;
use odeon_actors::group::message::{DescribedConsumer, DescribedConsumerGroup, NamedPartitions};
use odeon_model::ErrorCode;
use odeon_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use odeon_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use super::groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Describes consumer groups.
pub async fn handle(
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let wanted = request.include_authorized_operations;
    let described =
        groups::describe(context, request.group_ids, GroupHandle::describe_consumers).await;
    let described = described.into_iter().map(|(group_id, found)| match found {
        Ok(group) => one(context, group, wanted),
        Err(code) => refused(group_id, code),
    });
    ConsumerGroupDescribeResponse { groups: described.collect(), ..Default::default() }
}

fn one(
    context: &RequestContext,
    group: DescribedConsumerGroup,
    with_operations: bool,
) -> DescribedGroup {
    if group.error != ErrorCode::None {
        let missing = group.error == ErrorCode::GroupIdNotFound;
        let message = format!("Group {} not found.", group.group_id);
        return DescribedGroup {
            error_message: missing.then(|| brief(message)),
            ..refused(group.group_id, group.error)
        };
    }
    let members = group.members.iter();
    let mut topics = members.flat_map(|member| member.assignment.iter().chain(&member.target));
    if !topics.all(|(topic, ..)| context.allows_topic(Operation::Describe, topic)) {
        return refused(group.group_id, ErrorCode::TopicAuthorizationFailed);
    }
    DescribedGroup {
        authorized_operations: groups::operations(context, &group.group_id, with_operations),
        group_id: group.group_id,
        group_state: group.state.to_owned(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor,
        members: group.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

fn member(member: DescribedConsumer) -> Member {
    Member {
        member_id: member.member_id,
        instance_id: member.instance_id,
        rack_id: member.rack_id,
        member_epoch: member.member_epoch,
        client_id: member.client_id,
        client_host: member.client_host,
        subscribed_topic_names: member.topics,
        subscribed_topic_regex: Some(member.pattern),
        assignment: assignment(member.assignment),
        target_assignment: assignment(member.target),
        member_type: i8::from(!member.is_classic),
        ..Default::default()
    }
}

fn assignment(topics: NamedPartitions) -> Assignment {
    let topics = topics.into_iter();
    let topic_partitions = topics.map(|(topic_name, topic_id, partitions)| TopicPartitions {
        topic_id,
        topic_name,
        partitions,
        ..Default::default()
    });
    Assignment { topic_partitions: topic_partitions.collect(), ..Default::default() }
}

fn refused(group_id: String, code: ErrorCode) -> DescribedGroup {
    DescribedGroup { error_code: code.code(), group_id, ..Default::default() }
}
