//! The settings of a transaction coordinator.

use std::time::Duration;

use odeon_kernel::Limit;

/// The broker settings for transactions. Each field names its property.
#[derive(Debug, Clone)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`: the longest timeout that a producer may request.
    pub max_timeout_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_check_interval_ms: i64,
    /// `transactional.id.expiration.ms`: how long an id without a transaction is remembered.
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval_ms: i64,
    /// `request.timeout.ms`: how long a reply may wait for its records to be committed.
    pub request_timeout: Duration,
    /// The largest batch that the log of `__transaction_state` takes (`max.message.bytes`), in bytes.
    pub max_batch_bytes: usize,
    /// `odeon.limit.transactions.bytes`, which all coordinators of a node share.
    pub limit: Limit,
    /// `odeon.limit.producers`. A marker adds its producer to a log, and cannot be rejected there.
    pub producer_limit: Limit,
}

/// An upper bound on a batch's header plus the growth of a transaction's record when it is prepared.
const BATCH_OVERHEAD_BYTES: usize = 256;

impl TransactionConfig {
    /// The largest record of an open transaction.
    pub(crate) fn max_record_bytes(&self) -> usize {
        self.max_batch_bytes.saturating_sub(BATCH_OVERHEAD_BYTES)
    }
}

impl Default for TransactionConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            max_timeout_ms: 900_000,
            abort_check_interval_ms: 10_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1_000,
            expiration_check_interval_ms: 3_600_000,
            request_timeout: Duration::from_secs(30),
            max_batch_bytes: 1_048_588,
            limit: Limit::default(),
            producer_limit: Limit::default(),
        }
    }
}
