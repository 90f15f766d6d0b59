//! The end of a transaction, which transaction coordinators write and group coordinators apply.

use std::sync::Arc;

use odeon_model::{LeaderEpoch, PartitionId};
use odeon_records::ControlRecord;
use serde::{Deserialize, Serialize};

use crate::producer_ids::Producer;

/// How a producer takes part in transactions (`transaction.version`, KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum TransactionVersion {
    /// Levels 0 and 1: the epoch stays from one transaction to the next.
    #[default]
    Classic,
    /// Level 2: each end raises the epoch.
    EpochBump,
}

impl TransactionVersion {
    /// Converts a level of the feature `transaction.version`.
    pub const fn of_level(level: i16) -> Self {
        if level >= 2 { Self::EpochBump } else { Self::Classic }
    }

    /// The level as Kafka's records and requests have it.
    pub const fn level(self) -> i16 {
        match self {
            Self::Classic => 0,
            Self::EpochBump => 2,
        }
    }
}

/// The commit or abort of a producer's transaction, for some of its partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The producer.
    pub producer: Producer,
    /// Whether the transaction is committed or aborted.
    pub commit: bool,
    /// The coordinator's epoch. A partition rejects one that is older than the last.
    pub coordinator_epoch: LeaderEpoch,
    /// The version that the transaction follows.
    pub version: TransactionVersion,
    /// The partitions.
    pub partitions: Vec<(Arc<str>, PartitionId)>,
}

impl Marker {
    /// Returns the control record.
    pub(crate) fn record(&self) -> ControlRecord {
        let coordinator_epoch = self.coordinator_epoch;
        match self.commit {
            true => ControlRecord::Commit { coordinator_epoch },
            false => ControlRecord::Abort { coordinator_epoch },
        }
    }
}
