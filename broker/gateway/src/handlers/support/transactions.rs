//! What the handlers of transaction APIs share: authorizing and finding the coordinator, and verifying a transaction
//! with it before a partition accepts the first records.

use std::time::Duration;

use odeon_actors::producer_ids::Producer;
use odeon_actors::transaction::TransactionHandle;
use odeon_actors::transaction::message::{AddRequest, TransactionVersion};
use odeon_model::{ErrorCode, TopicPartition};

use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The coordinator of a transactional id, if the requester may do `operation` to the id.
///
/// # Errors
/// `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`, `COORDINATOR_NOT_AVAILABLE`, `NOT_COORDINATOR`.
pub fn coordinator(
    context: &RequestContext,
    operation: Operation,
    id: &str,
) -> Result<TransactionHandle, ErrorCode> {
    allowed(context, operation, id)?;
    context.node().transactions.coordinator(id)
}

/// Whether the requester may do `operation` to a transactional id.
///
/// # Errors
/// `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
pub fn allowed(context: &RequestContext, operation: Operation, id: &str) -> Result<(), ErrorCode> {
    match context.allows(operation, Resource::transactional_id(id)) {
        true => Ok(()),
        false => Err(ErrorCode::TransactionalIdAuthorizationFailed),
    }
}

/// Replaces `PRODUCER_FENCED` for a version that does not have that code.
pub fn fenced(code: ErrorCode, is_known: bool) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if !is_known => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// The client's transaction protocol, as the version of Produce or TxnOffsetCommit implies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// It has added the partitions to the transaction itself.
    Adds,
    /// The same, and it knows `TRANSACTION_ABORTABLE`.
    Aborts,
    /// It leaves adding them to the broker (transactions version 2).
    Implicit,
}

impl Support {
    /// The version of transactions that it follows.
    pub fn version(self) -> TransactionVersion {
        match self {
            Self::Implicit => TransactionVersion::EpochBump,
            _ => TransactionVersion::Classic,
        }
    }

    /// The code for a partition that is not in the transaction.
    fn missing(self) -> ErrorCode {
        match self {
            Self::Adds => ErrorCode::InvalidTxnState,
            _ => ErrorCode::TransactionAbortable,
        }
    }
}

/// Whether leaders verify transactions with the coordinator. They always do if it must add the partitions.
pub fn asks(context: &RequestContext, support: Support) -> bool {
    const SETTING: &str = "transaction.partition.verification.enable";
    support == Support::Implicit || context.node().broker_text(SETTING).as_deref() != Some("false")
}

/// Verifies with the coordinator that these partitions are in a producer's transaction, or adds them if the client
/// leaves that to the broker. Returns a code for each that the client's version understands.
pub async fn verify(
    context: &RequestContext,
    transactional_id: &str,
    producer: Producer,
    partitions: &[TopicPartition],
    support: Support,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let names = partitions.iter();
    let request = AddRequest {
        transactional_id: transactional_id.to_owned(),
        producer,
        partitions: names.map(|one| (one.topic.clone(), one.partition)).collect(),
        verify_only: support != Support::Implicit,
        version: support.version(),
    };
    let missing = context.node().transactions.add(request).await;
    let missing = missing.map_err(|code| fenced(code, false))?;
    let codes = partitions.iter().map(|one| match missing.contains(one) {
        true => support.missing(),
        false => ErrorCode::None,
    });
    Ok(codes.collect())
}

/// How long a verification is retried while the producer's previous transaction is ending, and the backoff. The
/// broker retries because a client's own backoff is longer.
pub fn retry_settings(context: &RequestContext) -> (Duration, Duration) {
    let setting = |name: &str| {
        let ms = context.node().broker_number(name).unwrap_or(0);
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    };
    (
        setting("add.partitions.to.txn.retry.backoff.max.ms"),
        setting("add.partitions.to.txn.retry.backoff.ms"),
    )
}
