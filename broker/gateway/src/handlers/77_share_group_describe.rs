//! ShareGroupDescribe (key 77).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the only one (KIP-932) |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_actors::group::share::DescribedShareMember;
use odeon_model::ErrorCode;
use odeon_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use odeon_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::repeats::retain_first;
use super::{groups, share_groups};
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=1;

/// Describes share groups and their members.
pub async fn handle(
    context: &RequestContext,
    mut request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    retain_first(&mut request.group_ids, String::clone);
    let mut response = ShareGroupDescribeResponse::default();
    for group_id in request.group_ids {
        let described = describe(context, &group_id, request.include_authorized_operations).await;
        response.groups.push(described.unwrap_or_else(|code| DescribedGroup {
            error_code: code.code(),
            error_message: share_groups::message(code),
            group_id,
            ..Default::default()
        }));
    }
    response
}

async fn describe(
    context: &RequestContext,
    group_id: &str,
    with_operations: bool,
) -> Result<DescribedGroup, ErrorCode> {
    let coordinator = share_groups::coordinator(context, Operation::Describe, group_id)?;
    let group = coordinator.describe_share_group(group_id.to_owned()).await?;
    let mut topics = group.members.iter().flat_map(|member| &member.assignment);
    if !topics.all(|(topic, ..)| context.allows_topic(Operation::Describe, topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    Ok(DescribedGroup {
        group_id: group_id.to_owned(),
        group_state: group.state.to_owned(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: "simple".to_owned(),
        members: group.members.into_iter().map(member).collect(),
        authorized_operations: groups::operations(context, group_id, with_operations),
        ..Default::default()
    })
}

fn member(member: DescribedShareMember) -> Member {
    let topic = |(topic_name, topic_id, partitions)| TopicPartitions {
        topic_id,
        topic_name,
        partitions,
        ..Default::default()
    };
    Member {
        member_id: member.member_id,
        rack_id: member.metadata.rack_id,
        member_epoch: member.member_epoch,
        client_id: member.metadata.client_id,
        client_host: member.metadata.client_host,
        subscribed_topic_names: member.metadata.subscribed_topic_names,
        assignment: Assignment {
            topic_partitions: member.assignment.into_iter().map(topic).collect(),
            ..Default::default()
        },
        ..Default::default()
    }
}
