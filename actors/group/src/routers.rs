//! Starts and stops the coordinators of both kinds as the leaders of their partitions change.

use std::sync::Arc;

use odeon_model::PartitionId;
use odeon_model::config::TopicConfig;

use crate::group::GroupRouter;
use crate::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::partition::{Event, Route, Summaries};
use crate::transaction::TransactionRouter;

/// The coordinators on this node: one for each partition of an internal topic that it leads.
#[derive(Debug, Clone)]
pub struct Coordinators {
    /// The coordinators of `__consumer_offsets`.
    pub groups: Arc<GroupRouter>,
    /// The coordinators of `__transaction_state`.
    pub transactions: Arc<TransactionRouter>,
}

impl Coordinators {
    /// Starts the coordinator of a newly led partition, if its topic has coordinators. It replaces an older epoch's.
    pub async fn lead(&self, route: &Route, summaries: &Summaries) {
        let partition = route.view.partition;
        match &*route.view.topic {
            OFFSETS_TOPIC => self.groups.lead(partition, route.clone()).await,
            TRANSACTIONS_TOPIC => self.transactions.lead(partition, route.clone()).await,
            _ => return,
        }
        let event =
            Event::Info("started group or transaction coordinators, which load their partitions");
        summaries.note(event, route.view.reader.partition());
    }

    /// Stops the coordinator of a partition that this node no longer leads.
    pub async fn resign(&self, topic: &str, partition: PartitionId) {
        match topic {
            OFFSETS_TOPIC => self.groups.running().stop(partition).await,
            TRANSACTIONS_TOPIC => self.transactions.running().stop(partition).await,
            _ => {}
        }
    }

    /// Whether a led partition needs a coordinator and has none.
    pub fn misses(&self, topic: &str, partition: PartitionId) -> bool {
        match topic {
            OFFSETS_TOPIC => self.groups.running().get(partition).is_none(),
            TRANSACTIONS_TOPIC => self.transactions.running().get(partition).is_none(),
            _ => false,
        }
    }

    /// Applies the changed settings of an internal topic.
    pub fn configure(&self, topic: &str, config: &TopicConfig) {
        // The log also rejects a batch that is larger than a segment.
        let bytes = config.max_message_bytes.min(config.segment_bytes);
        match topic {
            OFFSETS_TOPIC => self.groups.running().set_max_batch_bytes(bytes),
            TRANSACTIONS_TOPIC => self.transactions.running().set_max_batch_bytes(bytes),
            _ => {}
        }
    }

    /// Removes the handles of coordinators that stopped with their supervisor.
    pub async fn remove_stopped(&self) {
        self.groups.running().remove_stopped().await;
        self.transactions.running().remove_stopped().await;
    }
}
