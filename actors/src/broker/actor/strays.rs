//! Sets aside the logs that a starting broker finds, but that the metadata does not assign to it.

use std::sync::Arc;

use odeon_metadata::MetadataImage;

use super::BrokerState;
use crate::broker::logs::set_aside;
use crate::broker::reconcile::{Which, is_stray};

impl BrokerState {
    /// Renames the directories of logs that belong to no partition of this broker. Like Kafka, it does not delete them.
    pub(super) async fn set_strays_aside(
        &mut self,
        image: &Arc<MetadataImage>,
        unchecked: Vec<odeon_log::Log>,
    ) {
        let (node, logs, known) = (self.arguments.node_id, &self.arguments.logs, image.clone());
        let logs = logs.clone();
        let is_wanted = move |name: &_, topic_id| !is_stray(node, &known, name, topic_id);
        let sort_out = move || logs.set_failed_aside(is_wanted);
        if let Err(error) = self.arguments.blocking.run(sort_out).await {
            tracing::error!(%error, "failed to set aside logs that could not be loaded; they stay in place");
        }
        for log in unchecked {
            let (name, topic_id) = (log.partition(), log.topic_id());
            if is_stray(self.arguments.node_id, image, name, topic_id) {
                let which = Which {
                    topic: name.topic.clone(),
                    topic_id,
                    partition: name.partition,
                };
                self.stop(&which).await;
                let (logs, partition) = (self.arguments.logs.clone(), name.clone());
                let summaries = self.summaries.clone();
                let moved = move || set_aside(&logs, &partition, topic_id, &summaries);
                if let Err(error) = self.arguments.blocking.run(moved).await {
                    tracing::error!(partition = %name, %error, "failed to rename a stray log; it stays in place");
                }
            }
        }
    }
}
