//! AddOffsetsToTxn (key 25).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 2 | PRODUCER_FENCED |
//! | 3 | flexible |
//! | 4 | TRANSACTION_ABORTABLE (KIP-890) |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_actors::coordinators::coordinator_for;
use odeon_actors::internal_topics::OFFSETS;
use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::message::{AddRequest, TransactionVersion};
use odeon_model::ErrorCode;
use odeon_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{lookup, transactions};
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=4;

/// Takes the partition with a group's offsets into a transaction.
pub async fn handle(
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let code = add(context, request).await.err().unwrap_or(ErrorCode::None);
    AddOffsetsToTxnResponse {
        error_code: transactions::fenced(code, context.api_version >= 2).code(),
        ..Default::default()
    }
}

async fn add(context: &RequestContext, request: AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let id = request.transactional_id;
    transactions::allowed(context, Operation::Write, &id)?;
    if !context.allows_group(Operation::Read, &request.group_id) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    // Producers ask for the group's coordinator only after this.
    let topic = lookup::internal_topic(context, &OFFSETS).await;
    let topic = topic.map_err(|refusal| refusal.code)?;
    let partition = coordinator_for(&request.group_id, topic.partition_count());
    let request = AddRequest {
        transactional_id: id,
        producer: Producer::new(request.producer_id, request.producer_epoch),
        partitions: vec![(topic.name.clone(), partition)],
        verify_only: false,
        version: TransactionVersion::Classic,
    };
    context.node().transactions.add_here(request).await.map(drop)
}
