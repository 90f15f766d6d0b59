//! DescribeShareGroupOffsets (key 90).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-932) |
//! | 1 | lag (KIP-1226) |
//!
//! Deviations: if a partition's leader does not respond, the start offset is returned with an unknown lag.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use odeon_actors::group::share::ShareOffsets;
use odeon_actors::lag::high_watermarks;
use odeon_model::{ErrorCode, PartitionId, TopicId};
use odeon_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use odeon_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use odeon_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};

use super::repeats::{SeenPartitions, retain_first};
use super::share_groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

type RequestedTopic = DescribeShareGroupOffsetsRequestTopic;

/// Returns the start offsets and lag of share groups.
pub async fn handle(
    context: &RequestContext,
    mut request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    retain_first(&mut request.groups, |group| group.group_id.clone());
    let mut response = DescribeShareGroupOffsetsResponse::default();
    for group in request.groups {
        let (topics, code) = match describe(context, &group.group_id, group.topics).await {
            Ok(topics) => (topics, ErrorCode::None),
            Err(code) => (Vec::new(), code),
        };
        response.groups.push(Group {
            group_id: group.group_id,
            topics,
            error_code: code.code(),
            error_message: share_groups::message(code),
            ..Default::default()
        });
    }
    response
}

async fn describe(
    context: &RequestContext,
    group_id: &str,
    requested: Option<Vec<RequestedTopic>>,
) -> Result<Vec<Topic>, ErrorCode> {
    let coordinator = share_groups::coordinator(context, Operation::Describe, group_id)?;
    let offsets = coordinator.share_offsets(group_id.to_owned()).await?;
    let ends = high_watermarks(context.node(), started_partitions(&offsets)).await;

    let mut requested = requested.unwrap_or_else(|| visible_topics(context, &offsets));
    let mut seen = SeenPartitions::default();
    requested.retain_mut(|topic| seen.retain_new_indexes(&topic.topic_name, &mut topic.partitions));
    let image = context.node().image.get();
    let topics = requested.into_iter().map(|topic| {
        let name = topic.topic_name.as_str();
        let is_allowed = context.allows_topic(Operation::Describe, name);
        let partitions = topic.partitions.iter().map(|&index| {
            let mut partition = Partition {
                partition_index: index,
                start_offset: -1,
                leader_epoch: -1,
                lag: -1,
                ..Default::default()
            };
            if !is_allowed {
                partition.error_code = ErrorCode::TopicAuthorizationFailed.code();
            } else if let Some(Some(progress)) =
                offsets.get(name).and_then(|known| known.get(&index))
            {
                partition.start_offset = progress.start_offset;
                partition.leader_epoch = progress.leader_epoch;
                let end = ends.get(&(progress.topic_id, index));
                partition.lag = end.map_or(-1, |end| (*end - progress.position).max(0));
            }
            partition
        });
        Topic {
            topic_name: name.to_owned(),
            topic_id: image
                .topic(name)
                .filter(|_| is_allowed)
                .map_or(TopicId::ZERO, |topic| topic.id),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    Ok(topics.collect())
}

/// The partitions that have a start offset.
fn started_partitions(offsets: &ShareOffsets) -> BTreeSet<(TopicId, PartitionId)> {
    let partitions = offsets.values().flatten();
    partitions.filter_map(|(index, progress)| Some((progress.as_ref()?.topic_id, *index))).collect()
}

/// The group's topics that the requester may describe.
fn visible_topics(context: &RequestContext, offsets: &ShareOffsets) -> Vec<RequestedTopic> {
    let visible = offsets.iter().filter(|(name, _)| context.shows_topic(name));
    let topics = visible.map(|(name, partitions)| RequestedTopic {
        topic_name: name.to_string(),
        partitions: partitions.keys().copied().collect(),
        ..Default::default()
    });
    topics.collect()
}
