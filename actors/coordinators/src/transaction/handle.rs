//! What others hold of a TransactionCoordinator.

use std::time::Duration;

use odeon_kernel::{Slot, SlotError};
use odeon_model::{ErrorCode, TopicPartition};

use super::command::{Command, Port, TransactionMessage};
use super::config::TransactionConfig;
use super::message::*;
use crate::coordinators::running::Coordinator;
use crate::producer_ids::Producer;

/// A replaceable handle: it reaches whichever incarnation of the coordinator runs now. Cheap to
/// clone.
///
/// Where no coordinator runs, or it does not answer within `request.timeout.ms`, the answer is
/// `COORDINATOR_NOT_AVAILABLE`: what was asked may have been done or not. While it reads its log
/// the answer is `COORDINATOR_LOAD_IN_PROGRESS`. All methods are cancel safe: what was asked is done
/// without anybody who hears the answer.
#[derive(Debug, Clone)]
pub struct TransactionHandle {
    slot: Slot<TransactionMessage>,
    limit: Duration,
}

impl TransactionHandle {
    pub(super) fn new(slot: Slot<TransactionMessage>, limit: Duration) -> Self {
        Self { slot, limit }
    }

    /// InitProducerId: takes a transactional id over.
    ///
    /// # Errors
    /// `CONCURRENT_TRANSACTIONS` while the last transaction ends, and the codes of
    /// [`super::Transactions::init`].
    pub async fn init(&self, request: InitRequest) -> Result<Producer, ErrorCode> {
        self.ask(|port| Command::Init(request, None, port)).await
    }

    /// AddPartitionsToTxn. Which partitions are not in the transaction, if it was only asked.
    ///
    /// # Errors
    /// The code for all partitions.
    pub async fn add(&self, request: AddRequest) -> Result<Vec<TopicPartition>, ErrorCode> {
        self.ask(|port| Command::Add(request, port)).await
    }

    /// EndTxn: answers once it is certain how the transaction ends; its markers follow. The producer
    /// as it goes on, none in version 1.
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
    /// The code for the whole answer.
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

impl Coordinator for TransactionHandle {
    type Config = TransactionConfig;

    fn configure(&self, config: TransactionConfig) {
        let message = TransactionMessage(Command::Configure(config));
        let _ = self.slot.cast(message);
    }

    fn max_batch_bytes(config: &mut TransactionConfig) -> &mut usize {
        &mut config.max_batch_bytes
    }
}
