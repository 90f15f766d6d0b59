//! What the coordinator's mailbox holds.

use std::sync::Arc;

use odeon_model::{ErrorCode, ProducerId, TopicPartition};
use ractor::RpcReplyPort;

use super::config::TransactionConfig;
use super::message::*;
use super::state::Transactions;
use crate::coordinators::CoordinatorLogError;
use crate::coordinators::journal::Appended;
use crate::producer_ids::Producer;

/// A message of `TransactionCoordinator`; only [`super::TransactionHandle`] makes
/// them.
#[derive(Debug)]
pub struct TransactionMessage(pub(super) Command);

impl ractor::Message for TransactionMessage {}

/// Where an answer goes.
pub(super) type Port<T> = RpcReplyPort<Result<T, ErrorCode>>;

/// The vocabulary. The last five are the actor's own.
#[derive(Debug)]
pub(super) enum Command {
    /// InitProducerId. The id is a fresh one, if the request was here before and wants it.
    Init(InitRequest, Option<ProducerId>, Port<Producer>),
    /// AddPartitionsToTxn.
    Add(AddRequest, Port<Vec<TopicPartition>>),
    /// EndTxn, with a fresh producer id like `Init`.
    End(EndRequest, Option<ProducerId>, Port<Producer>),
    /// DescribeTransactions, one id.
    Describe(String, Port<DescribedTransaction>),
    /// ListTransactions, those of this coordinator.
    List(ListFilter, Port<Vec<ListedTransaction>>),
    /// The settings changed.
    Configure(TransactionConfig),
    /// The log was read.
    Loaded(Result<Box<Transactions>, CoordinatorLogError>),
    /// Append what was decided.
    Flush,
    /// An append is committed, or failed.
    Committed(Appended),
    /// Markers of these transactions may be written now.
    WriteMarkers(Vec<Ending>),
    /// All markers of this id's transaction are written.
    Marked(Arc<str>),
    /// A deadline may be due.
    Wake,
}

impl Command {
    /// Whether it comes to nothing without a record. Decisions that cannot be written yet are kept, so it is
    /// better refused than kept each time that it is tried again.
    pub(super) fn must_write(&self) -> bool {
        match self {
            Self::Init(..) | Self::End(..) => true,
            Self::Add(request, _) => !request.verify_only,
            _ => false,
        }
    }

    /// Answers a request that has to write with an error; does nothing for all else.
    pub(super) fn refuse(self, error: ErrorCode) {
        match self {
            Self::Init(_, _, port) | Self::End(_, _, port) => drop(port.send(Err(error))),
            Self::Add(_, port) => drop(port.send(Err(error))),
            _ => {}
        }
    }
}
