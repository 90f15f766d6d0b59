//! What may be asked of a transaction coordinator, and what it answers.
//!
//! These are the words of Kafka's transaction requests without their versions.

use std::sync::Arc;

use odeon_model::{PartitionId, TopicPartition};
use serde::{Deserialize, Serialize};

pub use crate::coordinators::TransactionVersion;
use crate::producer_ids::Producer;

/// Where a transactional id stands. The numbers are those of Kafka's records.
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
    /// The id is being forgotten. Kafka's name, never a state here: a decision forgets at once.
    Dead = 6,
    /// A producer is being fenced. Kafka's name, never a state here: a decision fences at once.
    PrepareEpochFence = 7,
}

impl TransactionState {
    /// All of them.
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

    /// Whether it is decided how the transaction ends, and not done everywhere.
    pub const fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// InitProducerId with a transactional id: takes the id over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitRequest {
    /// The id.
    pub transactional_id: String,
    /// How long a transaction may take, in ms.
    pub timeout_ms: i32,
    /// Who asks, if it had the id already and wants a newer epoch (KIP-360).
    pub producer: Option<Producer>,
}

/// Takes partitions into a transaction, or asks whether they are in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddRequest {
    /// The id.
    pub transactional_id: String,
    /// Who asks.
    pub producer: Producer,
    /// The partitions.
    pub partitions: Vec<(Arc<str>, PartitionId)>,
    /// Only ask.
    pub verify_only: bool,
    /// The version that the producer follows.
    pub version: TransactionVersion,
}

/// EndTxn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndRequest {
    /// The id.
    pub transactional_id: String,
    /// Who asks.
    pub producer: Producer,
    /// Commit, or abort.
    pub commit: bool,
    /// The version that the producer follows.
    pub version: TransactionVersion,
}

/// A transaction whose end is decided: markers are to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// The id.
    pub transactional_id: Arc<str>,
    /// The producer as the markers name it.
    pub producer: Producer,
    /// Commit, or abort.
    pub commit: bool,
    /// The version that the transaction follows.
    pub version: TransactionVersion,
    /// Where markers are to be written.
    pub partitions: Vec<TopicPartition>,
}

/// A transactional id as administrators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTransaction {
    /// Where it stands.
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
    /// The id.
    pub transactional_id: Arc<str>,
    /// Its producer's id.
    pub producer_id: i64,
    /// Where it stands.
    pub state: TransactionState,
}
