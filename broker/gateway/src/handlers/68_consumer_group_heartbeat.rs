//! ConsumerGroupHeartbeat (key 68).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-848) |
//! | 1 | subscription by a pattern; a member chooses its own id (KIP-1082) |
//!
//! Deviations: `group.consumer.heartbeat.interval.ms` is the longest interval. A member that waits for partitions
//! gets 0.5 s, and other members of small groups get 1 s.

use std::ops::RangeInclusive;

use odeon_actors::group::message::{ConsumerHeartbeatReply, ConsumerHeartbeatRequest, TopicFilter};
use odeon_model::ErrorCode;
use odeon_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use odeon_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// A member joins a consumer group, follows its assignment, or leaves.
pub async fn handle(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    match heartbeat(context, request).await {
        Ok(reply) => response(reply),
        Err(code) => ConsumerGroupHeartbeatResponse {
            error_code: code.code(),
            error_message: (code == ErrorCode::PolicyViolation)
                .then(|| odeon_actors::limits::GROUPS.reached()),
            ..Default::default()
        },
    }
}

async fn heartbeat(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeatReply, ErrorCode> {
    let coordinator = groups::coordinator(context, Operation::Read, &request.group_id)?;
    let mut names = request.subscribed_topic_names.iter().flatten();
    if !names.all(|name| context.allows_topic(Operation::Describe, name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let asker = context.clone();
    let owned = request.topic_partitions.map(|topics| {
        let topics = topics.into_iter();
        topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect()
    });
    let asked = ConsumerHeartbeatRequest {
        group_id: request.group_id,
        member_id: request.member_id,
        may_lack_id: context.api_version == 0,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack_id: request.rack_id,
        client_id: context.client_id.to_string(),
        client_host: format!("/{}", context.peer.host),
        rebalance_timeout_ms: (request.rebalance_timeout_ms != -1)
            .then_some(request.rebalance_timeout_ms),
        topics: request.subscribed_topic_names.map(|names| names.into_iter().collect()),
        pattern: request.subscribed_topic_regex,
        assignor: request.server_assignor,
        owned,
        may_describe: TopicFilter::new(move |topic| asker.shows_topic(topic)),
    };
    coordinator.consumer_heartbeat(asked).await
}

fn response(reply: ConsumerHeartbeatReply) -> ConsumerGroupHeartbeatResponse {
    let assignment = reply.assignment.map(|topics| {
        let topics = topics.into_iter();
        let topic_partitions = topics.map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        });
        Assignment { topic_partitions: topic_partitions.collect(), ..Default::default() }
    });
    ConsumerGroupHeartbeatResponse {
        member_id: Some(reply.member_id),
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        assignment,
        ..Default::default()
    }
}
