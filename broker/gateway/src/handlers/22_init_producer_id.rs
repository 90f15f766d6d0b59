//! InitProducerId (key 22).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 2 | flexible |
//! | 3 | the producer's own id and epoch (KIP-360) |
//! | 4 | PRODUCER_FENCED |
//! | 5 | TRANSACTION_ABORTABLE (KIP-890) |
//!
//! Deviations: `transaction.two.phase.commit.enable` changes nothing. Version 6, which has two-phase
//! commit (KIP-939), is unstable and refused, as Kafka refuses it.

use std::ops::RangeInclusive;

use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::message::InitRequest;
use odeon_model::ErrorCode;
use odeon_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::transactions;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// Allocates a producer id that was never used, or bumps the epoch of a transactional id.
pub async fn handle(
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (code, producer) = match init(context, request).await {
        Ok(producer) => (ErrorCode::None, producer),
        Err(code) => (code, Producer::NONE),
    };
    InitProducerIdResponse {
        error_code: transactions::fenced(code, context.api_version >= 4).code(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    }
}

async fn init(
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    match request.transactional_id.clone() {
        Some(id) => take_over(context, id, &request).await,
        None => allocate(context).await,
    }
}

async fn take_over(
    context: &RequestContext,
    transactional_id: String,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    let coordinator = transactions::coordinator(context, Operation::Write, &transactional_id)?;
    let producer = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(Producer::new(id, epoch)),
    };
    let init =
        InitRequest { transactional_id, timeout_ms: request.transaction_timeout_ms, producer };
    coordinator.init(init).await
}

/// A producer without a transaction gets a new id for a new epoch, whatever it had before.
async fn allocate(context: &RequestContext) -> Result<Producer, ErrorCode> {
    let node = context.node();
    // The last check repeats the first, so that a denial is audited.
    let may_write = context.holds(Operation::IdempotentWrite, Resource::CLUSTER)
        || context.may_write_some_topic()
        || context.allows_cluster(Operation::IdempotentWrite);
    if !may_write {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let id = node.producer_ids.next(&node.controller).await?;
    Ok(Producer::new(id, 0))
}
