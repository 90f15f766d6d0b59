//! AlterShareGroupOffsets (key 91).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the only one (KIP-932) |
//!
//! Deviations: a start offset below -1 gets OFFSET_OUT_OF_RANGE. A mirror's request has the tag
//! `odeon_model::tags::MIRROR`.

use std::ops::RangeInclusive;

use odeon_actors::group::share::StartOffsets;
use odeon_model::ErrorCode;
use odeon_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Partition,
    AlterShareGroupOffsetsResponseTopic as Topic,
};
use odeon_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

use super::{audited, durable, groups, share_groups};
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Sets the start offsets of a share group that has no members. With -1, `share.auto.offset.reset` applies again.
pub async fn handle(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    match alter(context, request).await {
        Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
        Err(code) => AlterShareGroupOffsetsResponse {
            error_code: code.code(),
            error_message: share_groups::message(code),
            ..Default::default()
        },
    }
}

async fn alter(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<Topic>, ErrorCode> {
    let mirror = groups::expected_mirror_state(context, &request.unknown_tagged_fields)?;
    let group_id = request.group_id;
    let coordinator = share_groups::coordinator(context, Operation::Read, &group_id)?;
    let (mut offsets, mut topics) = (StartOffsets::new(), Vec::new());
    for topic in request.topics {
        let found = share_groups::readable_topic(context, &topic.topic_name);
        let partitions = topic.partitions.iter().map(|partition| {
            let (index, offset) = (partition.partition_index, partition.start_offset);
            let code = match &found {
                Err(code) => *code,
                Ok(found) if found.partition(index).is_none() => ErrorCode::UnknownTopicOrPartition,
                Ok(_) if offset < -1 => ErrorCode::OffsetOutOfRange,
                Ok(found) => {
                    offsets.insert((found.id, index), (offset >= 0).then_some(offset));
                    ErrorCode::None
                }
            };
            Partition { partition_index: index, error_code: code.code(), ..Default::default() }
        });
        topics.push(Topic {
            partitions: partitions.collect(),
            topic_id: found.map(|found| found.id).unwrap_or_default(),
            topic_name: topic.topic_name,
            ..Default::default()
        });
    }
    coordinator.reset_share_offsets(group_id.clone(), offsets, mirror).await?;
    // A mirror writes every few seconds, and its changes of state are audited.
    for topic in topics.iter().filter(|_| mirror.is_none()) {
        if topic.partitions.iter().any(|one| one.error_code == 0) {
            audited::audit(context, "share_offsets_reset", ErrorCode::None, |event| {
                event.with("group", &group_id).with("topic", &topic.topic_name)
            });
        }
    }
    durable::group(context, &group_id).await?;
    Ok(topics)
}
