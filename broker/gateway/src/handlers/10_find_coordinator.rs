//! FindCoordinator (key 10).
//!
//! | version | changes |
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
//! client ask again. If there is no coordinator, the error message has the cause.
//!
//! Deviations: there is no share coordinator, which only Kafka's brokers look for. Its keys get INVALID_REQUEST.

use std::ops::RangeInclusive;
use std::sync::Arc;

use odeon_actors::controller::Refusal;
use odeon_actors::coordinators::coordinator_for;
use odeon_actors::internal_topics::{OFFSETS, TRANSACTIONS};
use odeon_metadata::TopicImage;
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

/// Returns the coordinator of each key.
pub async fn handle(
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let many = context.api_version >= 4;
    let keys = if many { request.coordinator_keys } else { vec![request.key] };
    let mut coordinators = Vec::with_capacity(keys.len());
    let mut topic = None;
    for key in keys {
        coordinators.push(match find(context, request.key_type, &key, &mut topic).await {
            Ok((node_id, host, port)) => {
                Coordinator { key, node_id, host, port, ..Default::default() }
            }
            Err(Refusal { code, message }) => Coordinator {
                key,
                node_id: -1,
                port: -1,
                error_code: code.code(),
                error_message: Some(message.unwrap_or_else(|| code.message().to_owned())),
                ..Default::default()
            },
        });
    }
    if many {
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let one = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: one.error_code,
        error_message: if context.api_version >= 1 { one.error_message } else { None },
        node_id: one.node_id,
        host: one.host,
        port: one.port,
        ..Default::default()
    }
}

/// The coordinators' topic, or why it is missing. It is looked up once for all keys of a request.
type Topic = Option<Result<Arc<TopicImage>, Refusal>>;

async fn find(
    context: &RequestContext,
    key_type: i8,
    key: &str,
    topic: &mut Topic,
) -> Result<(i32, String, i32), Refusal> {
    let wanted = match key_type {
        GROUP if !context.allows_group(Operation::Describe, key) => {
            return Err(ErrorCode::GroupAuthorizationFailed.into());
        }
        GROUP => &OFFSETS,
        TRANSACTION => {
            transactions::allowed(context, Operation::Describe, key)?;
            &TRANSACTIONS
        }
        _ => {
            let message = "this broker supports only group and transaction coordinators";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    };
    let topic = match topic {
        Some(known) => known.clone()?,
        None => topic.insert(lookup::internal_topic(context, wanted).await).clone()?,
    };
    let partition = coordinator_for(key, topic.partition_count());
    let leader = lookup::leader(context, &topic, partition).id;
    let (image, listener) = (context.node().image.get(), &context.peer.listener);
    if let Some((host, port, _)) = lookup::endpoint(&image, leader, listener) {
        return Ok((leader, host, port));
    }
    let message = match leader {
        ..0 => format!("Partition {partition} of the internal topic {} has no leader.", topic.name),
        _ => format!("The coordinator, broker {leader}, has no listener named {listener}."),
    };
    Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message))
}
