//! DescribeTransactions (key 65).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the only one: KIP-664 |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_model::ErrorCode;
use odeon_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use odeon_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};

use super::repeats::retain_first;
use super::transactions;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Returns the state of transactional ids.
pub async fn handle(
    context: &RequestContext,
    mut request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    retain_first(&mut request.transactional_ids, String::clone);
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    for id in request.transactional_ids {
        let described = describe(context, &id).await;
        transaction_states.push(described.unwrap_or_else(|code| TransactionState {
            error_code: code.code(),
            transactional_id: id,
            ..Default::default()
        }));
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

async fn describe(context: &RequestContext, id: &str) -> Result<TransactionState, ErrorCode> {
    let coordinator = transactions::coordinator(context, Operation::Describe, id)?;
    let described = coordinator.describe(id.to_owned()).await?;
    let mut topics: Vec<TopicData> = Vec::new();
    for partition in described.partitions {
        match topics.last_mut() {
            Some(last) if *last.topic == *partition.topic => {
                last.partitions.push(partition.partition);
            }
            _ => topics.push(TopicData {
                topic: partition.topic.to_string(),
                partitions: vec![partition.partition],
                ..Default::default()
            }),
        }
    }
    topics.retain(|topic| context.shows_topic(&topic.topic));
    Ok(TransactionState {
        transactional_id: id.to_owned(),
        transaction_state: described.state.name().to_owned(),
        transaction_timeout_ms: described.timeout_ms,
        transaction_start_time_ms: described.start_ms,
        producer_id: described.producer.id,
        producer_epoch: described.producer.epoch,
        topics,
        ..Default::default()
    })
}
