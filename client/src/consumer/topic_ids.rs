//! Detects a topic that was deleted and created again.
//!
//! Cached metadata may be stale, so a position takes a topic id only from a fetch that the leader accepted.

use odeon_model::{ErrorCode, TopicId, TopicPartition};

use super::fetch::Fetched;
use super::{Consumer, OffsetReset, Start};
use crate::committed::TopicIds;
use crate::{ClientError, Cluster, OffsetSpec};

impl Consumer {
    /// Returns the id of the topic that a partition's position and its last polled records belong to. It changes when
    /// the topic is recreated, so store it with offsets that you keep elsewhere. Returns `None` before the first
    /// fetch, or if the broker reports no ids.
    pub fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.positions.get(partition)?.topic_id
    }

    pub(super) fn topic_ids(&self) -> TopicIds {
        let positions = self.positions.iter();
        positions.filter_map(|(partition, one)| Some((partition.clone(), one.topic_id?))).collect()
    }

    /// Removes the results that come from another topic than their positions, and resets those positions. `cluster`
    /// is the metadata that the request was built from.
    pub(super) fn check_topic_ids(
        &mut self,
        results: &mut Vec<Fetched>,
        cluster: &Cluster,
    ) -> Result<(), ClientError> {
        let mut failure = None;
        results.retain(|Fetched { partition, code, .. }| {
            if matches!(code, ErrorCode::None | ErrorCode::OffsetOutOfRange)
                && let Some(id) = cluster.topic_id(&partition.topic)
                && let Some(position) = self.positions.get_mut(partition)
                && *position.topic_id.get_or_insert(id) != id
            {
                failure = self.follow_recreated(partition, id).err();
                return false;
            }
            true
        });
        failure.map_or(Ok(()), Err)
    }

    /// All records of the new topic are newer than the position, so even `Latest` starts at the earliest one.
    fn follow_recreated(
        &mut self,
        partition: &TopicPartition,
        id: TopicId,
    ) -> Result<(), ClientError> {
        if self.config.reset == OffsetReset::Error {
            self.put_off(partition, self.client.config().retry_backoff_max);
            return Err(ClientError::refused(
                format!("read {partition}"),
                ErrorCode::OffsetOutOfRange.code(),
                Some("the topic was deleted and created again".to_owned()),
            ));
        }
        tracing::warn!(
            %partition,
            group = self.group_id(),
            "the topic was deleted and created again; the consumer reads the new topic from its beginning"
        );
        self.seek(partition, Start::Find(OffsetSpec::Earliest));
        if let Some(position) = self.positions.get_mut(partition) {
            position.topic_id = Some(id);
            position.is_recreated = true;
            position.must_commit_start = self.commits_starts;
        }
        Ok(())
    }
}
