//! Adding many records at a time, and offsets with metadata, to a transaction.

use std::collections::BTreeMap;

use odeon_model::TopicPartition;

use super::Transaction;
use crate::{ClientError, CommittedOffset, Deliveries, GroupMetadata, RecordRef};

impl Transaction<'_> {
    /// Enqueues records for one partition, like [`Producer::enqueue_all`](crate::Producer::enqueue_all).
    ///
    /// # Errors
    /// As [`Transaction::send`].
    pub async fn enqueue_all<'a>(
        &self,
        partition: &TopicPartition,
        records: impl IntoIterator<Item = RecordRef<'a>>,
    ) -> Result<Deliveries, ClientError> {
        let (owner, mut records) = (&*self.owner, records.into_iter().peekable());
        let enqueue = async {
            owner.producer.check_exists(partition).await?;
            owner.add_partition(partition.clone()).await?;
            owner.producer.append_all(partition, &mut records).await
        };
        owner.surely(enqueue).await
    }

    /// As [`send_offsets`](Self::send_offsets), with a leader epoch and metadata for each offset.
    ///
    /// # Errors
    /// As `send_offsets`.
    pub async fn send_offsets_with_metadata(
        &self,
        group: &GroupMetadata,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        self.owner.surely(self.owner.send_offsets(group, offsets)).await
    }
}
