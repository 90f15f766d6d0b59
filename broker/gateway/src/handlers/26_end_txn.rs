//! EndTxn (key 26).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 2 | PRODUCER_FENCED |
//! | 3 | flexible |
//! | 4 | TRANSACTION_ABORTABLE (KIP-890) |
//! | 5 | transactions version 2: the producer's next id and epoch come back |
//!
//! Deviations: in version 5, a producer that ends a transaction while the previous one's markers are still being
//! written gets CONCURRENT_TRANSACTIONS, and retries. Kafka returns PRODUCER_FENCED, although no other producer has
//! the id.

use std::ops::RangeInclusive;

use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::message::{EndRequest, TransactionVersion};
use odeon_model::ErrorCode;
use odeon_protocol::messages::{EndTxnRequest, EndTxnResponse};

use super::transactions;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// Commits or aborts a transaction.
pub async fn handle(context: &RequestContext, request: EndTxnRequest) -> EndTxnResponse {
    let (code, producer) = match end(context, request).await {
        Ok(producer) => (ErrorCode::None, producer),
        Err(code) => (code, Producer::NONE),
    };
    EndTxnResponse {
        error_code: transactions::fenced(code, context.api_version >= 2).code(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    }
}

async fn end(context: &RequestContext, request: EndTxnRequest) -> Result<Producer, ErrorCode> {
    let id = request.transactional_id;
    let coordinator = transactions::coordinator(context, Operation::Write, &id)?;
    let end = EndRequest {
        transactional_id: id,
        producer: Producer::new(request.producer_id, request.producer_epoch),
        commit: request.committed,
        version: match context.api_version {
            5.. => TransactionVersion::EpochBump,
            _ => TransactionVersion::Classic,
        },
    };
    coordinator.end(end).await
}
