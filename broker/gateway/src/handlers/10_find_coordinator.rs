//! FindCoordinator (key 10).
//!
//! | version | what it brought |
//! |---|---|
//! | 0 | the oldest served: one group |
//! | 1 | key type (group or transaction), error message |
//! | 3 | flexible |
//! | 4 | many keys in one request (KIP-699) |
//! | 5 | transactions version 2 (KIP-890) |
//! | 6 | share groups (KIP-932) |
//!
//! The first request for a group creates `__consumer_offsets`, the first for a transaction
//! `__transaction_state`, as in Kafka; it is answered once the partitions are led, where Kafka lets the
//! client ask again.
//!
//! Deviations: share groups are not served yet; their keys get INVALID_REQUEST and a message that says
//! so.

use std::ops::RangeInclusive;

use odeon_actors::coordinators::coordinator_for;
use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_model::ErrorCode;
use odeon_protocol::messages::find_coordinator_response::Coordinator;
use odeon_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use super::{lookup, transactions};
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=6;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// Says which node coordinates each key.
pub async fn handle(
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let many = context.api_version >= 4;
    let keys = if many {
        request.coordinator_keys
    } else {
        vec![request.key]
    };
    let mut coordinators = Vec::with_capacity(keys.len());
    for key in keys {
        coordinators.push(match find(context, request.key_type, &key).await {
            Ok((node_id, host, port)) => Coordinator {
                key,
                node_id,
                host,
                port,
                ..Default::default()
            },
            Err(code) => Coordinator {
                key,
                node_id: -1,
                port: -1,
                error_code: code.code(),
                error_message: Some(message(request.key_type, code).to_owned()),
                ..Default::default()
            },
        });
    }
    if many {
        return FindCoordinatorResponse {
            coordinators,
            ..Default::default()
        };
    }
    let one = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: one.error_code,
        error_message: if context.api_version >= 1 {
            one.error_message
        } else {
            None
        },
        node_id: one.node_id,
        host: one.host,
        port: one.port,
        ..Default::default()
    }
}

fn message(key_type: i8, code: ErrorCode) -> &'static str {
    match key_type {
        GROUP | TRANSACTION => code.message(),
        _ => "this broker supports only group and transaction coordinators",
    }
}

async fn find(
    context: &RequestContext,
    key_type: i8,
    key: &str,
) -> Result<(i32, String, i32), ErrorCode> {
    let topic = match key_type {
        GROUP if !context.allows_group(Operation::Describe, key) => {
            return Err(ErrorCode::GroupAuthorizationFailed);
        }
        GROUP => OFFSETS_TOPIC,
        TRANSACTION => {
            transactions::allowed(context, Operation::Describe, key)?;
            TRANSACTIONS_TOPIC
        }
        _ => return Err(ErrorCode::InvalidRequest),
    };
    let topic = lookup::internal_topic(context, topic).await?;
    let leader = lookup::leader(&topic, coordinator_for(key, topic.partition_count()));
    let image = context.node().image.get();
    let endpoint = lookup::endpoint(&image, leader.id, &context.peer.listener);
    let (host, port, _) = endpoint.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    Ok((leader.id, host, port))
}
