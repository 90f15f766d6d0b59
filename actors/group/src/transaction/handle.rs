//! The typed interface to a TransactionCoordinator.

use std::time::Duration;

use odeon_kernel::{Slot, SlotError};
use odeon_model::{ErrorCode, TopicPartition};

use super::command::{Command, Port, TransactionMessage};
use super::message::*;
use crate::producer_ids::Producer;

/// A handle to a coordinator. It is cheap to clone, and stays valid across restarts.
///
/// If no coordinator runs, or it does not reply within `request.timeout.ms`, a method returns
/// `COORDINATOR_NOT_AVAILABLE`, and the outcome is unknown. During the log's replay it returns
/// `COORDINATOR_LOAD_IN_PROGRESS`. All methods are cancel safe: a request that was sent still takes effect.
#[derive(Debug, Clone)]
pub struct TransactionHandle {
    slot: Slot<TransactionMessage>,
    limit: Duration,
}

impl TransactionHandle {
    pub(super) fn new(slot: Slot<TransactionMessage>, limit: Duration) -> Self {
        Self { slot, limit }
    }

    /// InitProducerId, which fences the id's earlier producers.
    ///
    /// # Errors
    /// `CONCURRENT_TRANSACTIONS` while the last transaction ends, and the codes of
    /// [`super::Transactions::init`].
    pub async fn init(&self, request: InitRequest) -> Result<Producer, ErrorCode> {
        self.ask(|port| Command::Init(request, None, port)).await
    }

    /// AddPartitionsToTxn. With `verify_only`, returns the partitions that are not in the transaction.
    ///
    /// # Errors
    /// The code for all partitions.
    pub async fn add(&self, request: AddRequest) -> Result<Vec<TopicPartition>, ErrorCode> {
        self.ask(|port| Command::Add(request, port)).await
    }

    /// EndTxn. Returns once the outcome is committed to the log, without waiting for the markers. The result is the
    /// producer's next id and epoch, or [`Producer::NONE`] in version 1.
    ///
    /// # Errors
    /// The codes of [`super::Transactions::end`].
    pub async fn end(&self, request: EndRequest) -> Result<Producer, ErrorCode> {
        self.ask(|port| Command::End(request, None, port)).await
    }

    /// DescribeTransactions, for one id.
    ///
    /// # Errors
    /// `TRANSACTIONAL_ID_NOT_FOUND`, `INVALID_REQUEST`.
    pub async fn describe(&self, id: String) -> Result<DescribedTransaction, ErrorCode> {
        self.ask(|port| Command::Describe(id, port)).await
    }

    /// ListTransactions: those of this coordinator.
    ///
    /// # Errors
    /// An error that applies to the whole response.
    pub async fn list(&self, filter: ListFilter) -> Result<Vec<ListedTransaction>, ErrorCode> {
        self.ask(|port| Command::List(filter, port)).await
    }

    async fn ask<R: Send + 'static>(
        &self,
        command: impl FnOnce(Port<R>) -> Command,
    ) -> Result<R, ErrorCode> {
        let command = |port| TransactionMessage(command(port));
        let answer = self.slot.call(command, self.limit).await;
        answer.unwrap_or_else(|error: SlotError| {
            tracing::debug!(%error, "a transaction coordinator did not respond");
            Err(ErrorCode::CoordinatorNotAvailable)
        })
    }
}
