//! The transaction coordinator's requests and replies, without API versions.

use std::sync::Arc;

use odeon_model::{PartitionId, TopicPartition};
use serde::{Deserialize, Serialize};

pub use crate::coordinators::TransactionVersion;
use crate::producer_ids::Producer;

/// The state of a transactional id. The numbers are those of Kafka's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionState {
    /// Its producer is known and has no transaction yet.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// It will be committed, whatever happens.
    PrepareCommit = 2,
    /// It will be aborted, whatever happens.
    PrepareAbort = 3,
    /// It is committed in all its partitions.
    CompleteCommit = 4,
    /// It is aborted in all its partitions.
    CompleteAbort = 5,
    /// The id is being deleted. Only Kafka enters this state; Odeon deletes an id in one decision.
    Dead = 6,
    /// A producer is being fenced. Only Kafka enters this state; Odeon fences in one decision.
    PrepareEpochFence = 7,
}

impl TransactionState {
    /// All states.
    pub const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// Kafka's name of the state.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// Whether a commit or abort is prepared, but not yet complete in all partitions.
    pub const fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// InitProducerId with a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitRequest {
    /// The transactional id.
    pub transactional_id: String,
    /// How long a transaction may take, in ms.
    pub timeout_ms: i32,
    /// The sender's current id and epoch, if it requests an epoch bump (KIP-360).
    pub producer: Option<Producer>,
}

/// Adds partitions to a transaction, or verifies that they are in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddRequest {
    /// The transactional id.
    pub transactional_id: String,
    /// The sender's producer id and epoch.
    pub producer: Producer,
    /// The partitions.
    pub partitions: Vec<(Arc<str>, PartitionId)>,
    /// Whether to verify the partitions without adding them.
    pub verify_only: bool,
    /// The version that the producer follows.
    pub version: TransactionVersion,
}

/// EndTxn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndRequest {
    /// The transactional id.
    pub transactional_id: String,
    /// The sender's producer id and epoch.
    pub producer: Producer,
    /// Commit, or abort.
    pub commit: bool,
    /// The version that the producer follows.
    pub version: TransactionVersion,
}

/// A prepared transaction, whose markers must be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer as the markers name it.
    pub producer: Producer,
    /// Commit, or abort.
    pub commit: bool,
    /// The version that the transaction follows.
    pub version: TransactionVersion,
    /// The partitions that need a marker.
    pub partitions: Vec<TopicPartition>,
}

/// A transactional id in the response to DescribeTransactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTransaction {
    /// Its state.
    pub state: TransactionState,
    /// Its producer.
    pub producer: Producer,
    /// How long a transaction may take, in ms.
    pub timeout_ms: i32,
    /// When its transaction began, in ms since 1970; -1 for none.
    pub start_ms: i64,
    /// The partitions of its transaction, in order.
    pub partitions: Vec<TopicPartition>,
}

/// Which transactional ids to list. An empty filter lets all pass.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListFilter {
    /// States.
    pub states: Vec<TransactionState>,
    /// Producer ids.
    pub producer_ids: Vec<i64>,
    /// Only transactions that began longer ago than this, in ms.
    pub duration_ms: Option<i64>,
}

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// Its producer's id.
    pub producer_id: i64,
    /// Its state.
    pub state: TransactionState,
}
