//! DeleteShareGroupOffsets (key 92).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the only one (KIP-932) |
//!
//! Deviations: none known.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use odeon_model::ErrorCode;
use odeon_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic;
use odeon_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

use super::repeats::retain_first;
use super::{audited, durable, share_groups};
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Deletes the delivery state of topics from a share group that has no members.
pub async fn handle(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    match delete(context, request).await {
        Ok(responses) => DeleteShareGroupOffsetsResponse { responses, ..Default::default() },
        Err(code) => DeleteShareGroupOffsetsResponse {
            error_code: code.code(),
            error_message: share_groups::message(code),
            ..Default::default()
        },
    }
}

async fn delete(
    context: &RequestContext,
    mut request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<Topic>, ErrorCode> {
    let group_id = request.group_id;
    let coordinator = share_groups::coordinator(context, Operation::Delete, &group_id)?;
    retain_first(&mut request.topics, |topic| topic.topic_name.clone());
    let (mut ids, mut topics) = (BTreeSet::new(), Vec::<Topic>::new());
    for topic in request.topics {
        let id = share_groups::readable_topic(context, &topic.topic_name).map(|found| found.id);
        ids.extend(id.ok());
        topics.push(Topic {
            topic_name: topic.topic_name,
            topic_id: id.unwrap_or_default(),
            error_code: id.err().map_or(0, ErrorCode::code),
            ..Default::default()
        });
    }
    let deleted = coordinator.delete_share_offsets(group_id.clone(), ids).await?;
    for topic in &mut topics {
        if deleted.contains(&topic.topic_id) {
            audited::audit(context, "share_offsets_deleted", ErrorCode::None, |event| {
                event.with("group", &group_id).with("topic", &topic.topic_name)
            });
        } else if topic.error_code == 0 {
            topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
            topic.error_message = Some("The group has no offsets in this topic.".to_owned());
        }
    }
    durable::group(context, &group_id).await?;
    Ok(topics)
}
