//! Rebuilding the transactional ids from one partition of `__transaction_state`.

use std::sync::Arc;

use odeon_records::{Limits, records};

use super::config::TransactionConfig;
use super::state::Transactions;
use crate::coordinators::log::replay;
use crate::coordinators::{CoordinatorLog, CoordinatorLogError};

/// Rebuilds all ids from the log.
pub(super) async fn load(
    partition: i32,
    log: Arc<dyn CoordinatorLog>,
    config: TransactionConfig,
) -> Result<Transactions, CoordinatorLogError> {
    let mut transactions = Transactions::new(config);
    replay(&*log, |header, batch| {
        if header.is_control() {
            return Ok(());
        }
        for record in records(batch, Limits::default()) {
            let record = record?;
            let Some(key) = record.key else { continue };
            // As with groups, one foreign record must not make all other ids of the partition unavailable.
            if let Err(error) = transactions.apply(&key, record.value.as_ref()) {
                tracing::warn!(%error, partition, "skipped an unreadable record in __transaction_state");
            }
        }
        Ok(())
    })
    .await?;
    tracing::debug!(
        partition,
        transactional_ids = transactions.len(),
        "transaction coordinator loaded a partition of __transaction_state"
    );
    Ok(transactions)
}
