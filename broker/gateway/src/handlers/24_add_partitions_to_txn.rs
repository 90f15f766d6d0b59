//! AddPartitionsToTxn (key 24).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served: one transaction, from its producer |
//! | 2 | PRODUCER_FENCED |
//! | 3 | flexible |
//! | 4 | many transactions, from brokers; verify only (KIP-890) |
//! | 5 | TRANSACTION_ABORTABLE |
//!
//! Brokers of this kind ask each other by other means; versions 4 and 5 are for Kafka's.
//!
//! Deviations: none known.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::message::{AddRequest, TransactionVersion};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, PartitionId, is_internal};
use odeon_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use odeon_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use odeon_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::transactions;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// A partition and what became of it.
type Result = ((Arc<str>, PartitionId), ErrorCode);

/// Takes partitions into transactions.
pub async fn handle(
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if context.api_version < 4 {
        let one = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
            ..Default::default()
        };
        return AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: by_topic(add(context, one).await),
            ..Default::default()
        };
    }
    if !context.allows_cluster(Operation::ClusterAction) {
        return AddPartitionsToTxnResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..Default::default()
        };
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        results.push(AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id.clone(),
            topic_results: by_topic(add(context, transaction).await),
            ..Default::default()
        });
    }
    AddPartitionsToTxnResponse { results_by_transaction: results, ..Default::default() }
}

async fn add(context: &RequestContext, transaction: AddPartitionsToTxnTransaction) -> Vec<Result> {
    let partitions = names(transaction.topics);
    let all = |code: ErrorCode| partitions.iter().cloned().map(move |one| (one, code));
    let (id, is_client) = (transaction.transactional_id, context.api_version < 4);
    if is_client && !context.allows(Operation::Write, Resource::transactional_id(&id)) {
        return all(ErrorCode::TransactionalIdAuthorizationFailed).collect();
    }
    let image = context.node().image.get();
    let refused = partitions.iter().map(|(topic, partition)| {
        refusal(context, &image, is_client, topic, *partition).unwrap_or(ErrorCode::None)
    });
    let refused: Vec<ErrorCode> = refused.collect();
    if refused.iter().any(|code| *code != ErrorCode::None) {
        // One that fails is enough: nothing is added.
        let codes = refused.into_iter().map(|code| match code {
            ErrorCode::None => ErrorCode::OperationNotAttempted,
            code => code,
        });
        return partitions.into_iter().zip(codes).collect();
    }
    let request = AddRequest {
        transactional_id: id,
        producer: Producer::new(transaction.producer_id, transaction.producer_epoch),
        partitions: partitions.clone(),
        verify_only: transaction.verify_only,
        version: match is_client {
            true => TransactionVersion::Classic,
            false => TransactionVersion::EpochBump,
        },
    };
    match context.node().transactions.add_here(request).await {
        Ok(missing) => {
            let missing: HashSet<_> =
                missing.into_iter().map(|one| (one.topic, one.partition)).collect();
            let code = |one: &(Arc<str>, PartitionId)| match missing.contains(one) {
                true => ErrorCode::TransactionAbortable,
                false => ErrorCode::None,
            };
            let codes: Vec<ErrorCode> = partitions.iter().map(code).collect();
            partitions.into_iter().zip(codes).collect()
        }
        Err(code) => all(transactions::fenced(code, context.api_version >= 2)).collect(),
    }
}

/// Why a partition cannot be added; none if it can.
fn refusal(
    context: &RequestContext,
    image: &MetadataImage,
    is_client: bool,
    topic: &str,
    partition: PartitionId,
) -> Option<ErrorCode> {
    let may_write = !is_internal(topic) && context.allows_topic(Operation::Write, topic);
    if is_client && !may_write {
        return Some(ErrorCode::TopicAuthorizationFailed);
    }
    let is_known = image.partition(topic, partition).is_some();
    (!is_known).then_some(ErrorCode::UnknownTopicOrPartition)
}

fn names(topics: Vec<AddPartitionsToTxnTopic>) -> Vec<(Arc<str>, PartitionId)> {
    let topics = topics.into_iter().map(|topic| {
        let name: Arc<str> = topic.name.into();
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| (name.clone(), partition))
    });
    topics.flatten().collect()
}

fn by_topic(results: Vec<Result>) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut topics: Vec<AddPartitionsToTxnTopicResult> = Vec::new();
    for ((topic, partition_index), code) in results {
        let result = AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: code.code(),
            ..Default::default()
        };
        match topics.last_mut().filter(|last| *last.name == *topic) {
            Some(last) => last.results_by_partition.push(result),
            None => topics.push(AddPartitionsToTxnTopicResult {
                name: topic.to_string(),
                results_by_partition: vec![result],
                ..Default::default()
            }),
        }
    }
    topics
}
