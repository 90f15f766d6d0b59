//! SyncGroup (key 14).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 3 | static members (KIP-345) |
//! | 4 | flexible |
//! | 5 | protocol type and name, checked |
//!
//! Deviations: NOT_COORDINATOR where Kafka may say COORDINATOR_NOT_AVAILABLE, which some clients take for the end.

use std::ops::RangeInclusive;

use odeon_actors::group::message::{SyncReply, SyncRequest};
use odeon_model::ErrorCode;
use odeon_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::groups;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// Returns a member's assignment. The leader's request carries those of all members.
pub async fn handle(context: &RequestContext, request: SyncGroupRequest) -> SyncGroupResponse {
    let named = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.api_version >= 5 && !named {
        return response(SyncReply::refused(ErrorCode::InconsistentGroupProtocol));
    }
    let coordinator = match groups::coordinator(context, Operation::Read, &request.group_id) {
        Ok(coordinator) => coordinator,
        Err(code) => return response(SyncReply::refused(code)),
    };
    let reply = coordinator.sync(SyncRequest {
        group_id: request.group_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: request.assignments.into_iter().map(|a| (a.member_id, a.assignment)).collect(),
    });
    let mut reply = reply.await;
    if reply.error == ErrorCode::CoordinatorLoadInProgress {
        // The coordinator no longer knows the join. As in Kafka, this code makes the member rejoin.
        reply.error = ErrorCode::RebalanceInProgress;
    }
    response(reply)
}

fn response(reply: SyncReply) -> SyncGroupResponse {
    SyncGroupResponse {
        error_code: groups::member_error_code(reply.error).code(),
        protocol_type: reply.protocol_type,
        protocol_name: reply.protocol,
        assignment: reply.assignment,
        ..Default::default()
    }
}
