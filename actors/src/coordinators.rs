//! The coordinators of a node: which run here, and what all kinds of them share.
//!
//! | file | what |
//! |---|---|
//! | `groups`, `transactions` | [`GroupRouter`], [`TransactionRouter`]: which run here, and the way to them |
//! | `running` | starting, finding, configuring and stopping coordinators of one kind |
//! | `life` | what each begins and ends with: its log |
//! | `placement` | [`coordinator_for`]: which partition a name belongs to |
//! | `log`, `leader_log` | [`CoordinatorLog`]: what is asked of the partition's log, and its replay |
//! | `journal` | appending what was decided, replies after the commit |
//! | `time` | both clocks, and the sleep until the next deadline |
//! | `record` | how Kafka lays records of internal topics out |

mod groups;
pub(crate) mod journal;
mod leader_log;
pub(crate) mod life;
pub(crate) mod log;
#[cfg(test)]
pub(crate) mod memory;
mod placement;
pub(crate) mod record;
pub(crate) mod running;
pub(crate) mod time;
mod transactions;

pub use groups::GroupRouter;
pub use log::{CoordinatorLog, CoordinatorLogError, LogChunk, LogFuture};
pub use placement::coordinator_for;
pub use record::CoordinatorRecord;
pub use time::Now;
pub use transactions::TransactionRouter;

use std::sync::Arc;

use odeon_model::PartitionId;
use odeon_model::config::TopicConfig;

use crate::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::partition::Route;

/// The coordinators of all kinds on this node: one beside each leader of an internal topic's
/// partition.
#[derive(Debug, Clone)]
pub struct Coordinators {
    /// Those of `__consumer_offsets`.
    pub groups: Arc<GroupRouter>,
    /// Those of `__transaction_state`.
    pub transactions: Arc<TransactionRouter>,
}

impl Coordinators {
    /// Starts the coordinator that belongs beside a leader, if one does, in place of an older epoch's.
    pub(crate) async fn lead(&self, route: &Route) {
        let partition = route.view.partition;
        match &*route.view.topic {
            OFFSETS_TOPIC => self.groups.lead(partition, route.clone()).await,
            TRANSACTIONS_TOPIC => self.transactions.lead(partition, route.clone()).await,
            _ => {}
        }
    }

    /// Stops the coordinator of a partition that is not led here any more.
    pub(crate) async fn resign(&self, topic: &str, partition: PartitionId) {
        match topic {
            OFFSETS_TOPIC => self.groups.running().stop(partition).await,
            TRANSACTIONS_TOPIC => self.transactions.running().stop(partition).await,
            _ => {}
        }
    }

    /// Whether a coordinator that belongs beside a leader is missing.
    pub(crate) fn misses(&self, topic: &str, partition: PartitionId) -> bool {
        match topic {
            OFFSETS_TOPIC => self.groups.running().get(partition).is_none(),
            TRANSACTIONS_TOPIC => self.transactions.running().get(partition).is_none(),
            _ => false,
        }
    }

    /// Takes over changed settings of an internal topic.
    pub(crate) fn configure(&self, topic: &str, config: &TopicConfig) {
        // The log also rejects a batch that is larger than a segment.
        let bytes = config.max_message_bytes.min(config.segment_bytes);
        match topic {
            OFFSETS_TOPIC => self.groups.running().set_max_batch_bytes(bytes),
            TRANSACTIONS_TOPIC => self.transactions.running().set_max_batch_bytes(bytes),
            _ => {}
        }
    }

    /// Forgets the coordinators that ended with their supervisor.
    pub(crate) async fn forget_the_dead(&self) {
        self.groups.running().forget_the_dead().await;
        self.transactions.running().forget_the_dead().await;
    }
}
