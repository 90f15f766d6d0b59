//! ShareAcknowledge (key 79).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the first stable version (KIP-932) |
//! | 2 | renewal (KIP-1222) |
//!
//! Deviations: an offset that was never delivered always gives `INVALID_RECORD_STATE`. While the group's coordinator is
//! unavailable, an acknowledgement stays applied, and gives `REQUEST_TIMED_OUT` if it is not stored in time. A release
//! with a tagged field of Odeon's own does not count as a delivery, here and in ShareFetch.

use std::ops::RangeInclusive;

use odeon_actors::controller::Refusal;
use odeon_kernel::locks::lock;
use odeon_model::ErrorCode;
use odeon_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use odeon_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use super::share_request::{Redirects, ShareRequest, error_fields};
use crate::context::RequestContext;
use crate::share_sessions::{OPEN_EPOCH, session_key};

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=2;

/// Acknowledges records, and responds when that is stored.
pub async fn handle(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    match resolve(context, request) {
        Ok(mut share) => {
            share.synchronize().await;
            respond(context, share)
        }
        Err(refusal) => ShareAcknowledgeResponse {
            error_code: refusal.code.code(),
            error_message: refusal.message,
            ..Default::default()
        },
    }
}

fn resolve(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareRequest, Refusal> {
    let key = session_key(context, request.group_id, request.member_id)?;
    let (mut share, epoch) = (ShareRequest::default(), request.share_session_epoch);
    if epoch == OPEN_EPOCH {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    for topic in request.topics {
        for partition in topic.partitions {
            let part = share.named((topic.topic_id, partition.partition_index))?;
            for batch in partition.acknowledgement_batches {
                part.add_batch(
                    batch.first_offset,
                    batch.last_offset,
                    &batch.acknowledge_types,
                    &batch.unknown_tagged_fields,
                    request.is_renew_ack,
                );
            }
        }
    }
    let session = context.gateway.share_sessions.advance(context, key, epoch)?;
    share.resolve(context, &mut lock(&session), epoch, false);
    Ok(share)
}

fn respond(context: &RequestContext, share: ShareRequest) -> ShareAcknowledgeResponse {
    let (mut topics, mut redirects) =
        (Vec::<ShareAcknowledgeTopicResponse>::new(), Redirects::default());
    for (key, part) in share.parts {
        let leader = redirects.add(context, key, &part);
        let (error_code, error_message) = error_fields(part.acknowledge_error.or(part.error));
        let data = PartitionData {
            partition_index: key.1,
            error_code,
            error_message,
            current_leader: LeaderIdAndEpoch {
                leader_id: leader.id,
                leader_epoch: leader.epoch,
                ..Default::default()
            },
            ..Default::default()
        };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == key.0 => topic.partitions.push(data),
            _ => topics.push(ShareAcknowledgeTopicResponse {
                topic_id: key.0,
                partitions: vec![data],
                ..Default::default()
            }),
        }
    }
    let endpoint = |(node_id, (host, port, rack))| NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    };
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: share.lock_duration_ms,
        responses: topics,
        node_endpoints: redirects.endpoints(context).map(endpoint).collect(),
        ..Default::default()
    }
}
