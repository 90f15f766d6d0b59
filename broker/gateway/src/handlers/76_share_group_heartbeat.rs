//! ShareGroupHeartbeat (key 76).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the only one (KIP-932) |
//!
//! Deviations: `share.heartbeat.interval.ms` is the longest interval, as in ConsumerGroupHeartbeat. The first response
//! already assigns partitions, because the coordinator initializes their state itself.

use std::ops::RangeInclusive;

use odeon_actors::group::message::ConsumerHeartbeatReply;
use odeon_actors::group::share::ShareHeartbeatRequest;
use odeon_model::ErrorCode;
use odeon_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use odeon_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::share_groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=1;

/// A member joins a share group, receives its assignment, or leaves.
pub async fn handle(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let topic =
        |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
    match heartbeat(context, request).await {
        Ok(reply) => ShareGroupHeartbeatResponse {
            member_id: Some(reply.member_id),
            member_epoch: reply.member_epoch,
            heartbeat_interval_ms: reply.heartbeat_interval_ms,
            assignment: reply.assignment.map(|topics| Assignment {
                topic_partitions: topics.into_iter().map(topic).collect(),
                ..Default::default()
            }),
            ..Default::default()
        },
        Err(code) => ShareGroupHeartbeatResponse {
            error_code: code.code(),
            error_message: share_groups::message(code),
            ..Default::default()
        },
    }
}

async fn heartbeat(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeatReply, ErrorCode> {
    let coordinator = share_groups::coordinator(context, Operation::Read, &request.group_id)?;
    let mut names = request.subscribed_topic_names.iter().flatten();
    if !names.all(|name| context.allows_topic(Operation::Describe, name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let request = ShareHeartbeatRequest {
        group_id: request.group_id,
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        rack_id: request.rack_id,
        client_id: context.client_id.to_string(),
        client_host: format!("/{}", context.peer.host),
        topics: request.subscribed_topic_names.map(|names| names.into_iter().collect()),
    };
    coordinator.share_heartbeat(request).await
}
