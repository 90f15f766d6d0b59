//! The transaction coordinator's mailbox messages.

use std::sync::Arc;

use odeon_model::{ErrorCode, ProducerId, TopicPartition};
use ractor::RpcReplyPort;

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

/// The port for a reply.
pub(super) type Port<T> = RpcReplyPort<Result<T, ErrorCode>>;

/// The actor sends `Loaded` and the later variants to itself.
#[derive(Debug)]
pub(super) enum Command {
    /// InitProducerId, with an unused producer id if an earlier attempt needed one.
    Init(InitRequest, Option<ProducerId>, Port<Producer>),
    /// AddPartitionsToTxn.
    Add(AddRequest, Port<Vec<TopicPartition>>),
    /// EndTxn, with a fresh producer id like `Init`.
    End(EndRequest, Option<ProducerId>, Port<Producer>),
    /// DescribeTransactions, one id.
    Describe(String, Port<DescribedTransaction>),
    /// ListTransactions, those of this coordinator.
    List(ListFilter, Port<Vec<ListedTransaction>>),
    /// The log was read.
    Loaded(Result<Box<Transactions>, CoordinatorLogError>),
    /// Append the staged records.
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
    /// Whether the request needs an append. It is rejected while the log cannot commit, or each retry would add to the
    /// staged decisions.
    pub(super) fn must_write(&self) -> bool {
        match self {
            Self::Init(..) | Self::End(..) => true,
            Self::Add(request, _) => !request.verify_only,
            _ => false,
        }
    }

    /// Fails a request that can write. Does nothing for other messages.
    pub(super) fn refuse(self, error: ErrorCode) {
        match self {
            Self::Init(_, _, port) | Self::End(_, _, port) => drop(port.send(Err(error))),
            Self::Add(_, port) => drop(port.send(Err(error))),
            _ => {}
        }
    }
}
