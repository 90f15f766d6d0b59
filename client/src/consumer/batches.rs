//! Polling for undecoded batches, and changing single partitions of a manual assignment.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::clock;
use odeon_model::{Offset, TopicPartition};
use odeon_records::{Limits, RecordView, RecordsError, check_crc, records};

use super::fetch::{Fetched, Transactions, Whole};
use super::{Consumer, Isolation, Position, Start, UNRESPONSIVE_WAIT};
use crate::ClientError;

/// What one fetch returned for one partition. The batches are checked and decoded only as they are read, which
/// another thread can do. See [`Consumer::poll_batches`].
#[derive(Debug)]
pub struct FetchedBatches {
    partition: TopicPartition,
    batches: std::vec::IntoIter<Whole>,
    transactions: Transactions,
    position: Offset,
    size_bytes: usize,
    check_crcs: bool,
    limits: Limits,
}

impl FetchedBatches {
    /// Returns the topic and partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Returns the size of the batches as they were fetched, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Returns the offset after the batches that have been read so far.
    pub fn position(&self) -> Offset {
        self.position
    }

    /// Returns whether all batches have been read.
    pub fn is_exhausted(&self) -> bool {
        self.batches.len() == 0
    }

    /// Decodes the next batch and passes its records to `each`. A transaction marker or an aborted batch has no
    /// records and only advances the [position](Self::position). Does nothing if no batch is left.
    ///
    /// # Errors
    /// [`ClientError::Damaged`]. Some records of the corrupt batch may have been passed on.
    pub fn read_batch(&mut self, each: impl FnMut(RecordView)) -> Result<(), ClientError> {
        self.decode(each).map_err(|source| ClientError::Damaged {
            partition: self.partition.clone(),
            offset: self.position,
            source,
        })
    }

    fn decode(&mut self, mut each: impl FnMut(RecordView)) -> Result<(), RecordsError> {
        let Some((header, batch)) = self.batches.next().transpose()? else {
            return Ok(());
        };
        if self.check_crcs {
            check_crc(&batch)?;
        }
        if header.last_offset() < self.position {
            return Ok(());
        }
        if self.transactions.is_visible(&header, &batch, self.limits)? {
            for record in records(&batch, self.limits) {
                let record = record?;
                if record.offset >= self.position {
                    each(record);
                }
            }
        }
        self.position = header.next_offset();
        Ok(())
    }
}

impl Consumer {
    /// Adds a partition to a manual assignment, or moves its position. Unlike [`assign`](Self::assign), this keeps
    /// what was prefetched for the other partitions.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`] if the consumer is in a group.
    pub fn add_partition(
        &mut self,
        partition: TopicPartition,
        start: Start,
    ) -> Result<(), ClientError> {
        self.remove_partition(&partition)?;
        self.positions.insert(partition, Position::new(Some(start)));
        Ok(())
    }

    /// Removes a partition from a manual assignment, if it is there.
    ///
    /// # Errors
    /// [`ClientError::InvalidConfig`] if the consumer is in a group.
    pub fn remove_partition(&mut self, partition: &TopicPartition) -> Result<(), ClientError> {
        self.check_manual()?;
        self.positions.remove(partition);
        self.buffered.retain(|one| one.partition != *partition);
        Ok(())
    }

    /// Returns the number of offsets between a partition's position and its readable end as of the last fetch. With
    /// [`Isolation::ReadCommitted`], the end is the last stable offset.
    pub fn readable_lag(&self, partition: &TopicPartition) -> Option<u64> {
        let position = self.positions.get(partition)?;
        let end = match self.config.isolation {
            Isolation::ReadCommitted => position.last_stable_offset.or(position.high_watermark),
            Isolation::ReadUncommitted => position.high_watermark,
        };
        Some(u64::try_from(end? - position.next?).unwrap_or(0))
    }

    /// Returns the next batches of one manually assigned partition without decoding them, and moves its position
    /// past them. Unlike [`poll`](Self::poll), it also returns batches that have only transaction markers.
    ///
    /// Returns `None` after `max_wait`, or earlier after a fetch without batches, which may have changed a
    /// [`readable_lag`](Self::readable_lag).
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// As `poll`, except that [`FetchedBatches::read_batch`] reports corrupt batches.
    /// [`ClientError::InvalidConfig`] if the consumer is in a group.
    pub async fn poll_batches(
        &mut self,
        max_wait: Duration,
    ) -> Result<Option<FetchedBatches>, ClientError> {
        self.check_manual()?;
        let clock = Arc::clone(self.client.clock());
        let mut has_waited = false;
        loop {
            while let Ok(done) = self.done.try_recv() {
                self.take(done)?;
                has_waited = true;
            }
            let asked = clock::timeout(&*clock, max_wait.max(UNRESPONSIVE_WAIT), self.ask()).await;
            let next_try = asked.unwrap_or(Ok(Duration::ZERO))?;
            while let Some(fetched) = self.next_fetched() {
                if let Some(batches) = self.pass(fetched) {
                    return Ok(Some(batches));
                }
                has_waited = true;
            }
            if has_waited || max_wait.is_zero() {
                return Ok(None);
            }
            if let Ok(done) =
                clock::timeout(&*clock, max_wait.min(next_try), self.done.recv()).await
            {
                self.take(done.ok_or(ClientError::Closed)?)?;
            }
            has_waited = true;
        }
    }

    /// Moves the position past a fetch's batches. Returns `None` if the fetch is stale.
    fn pass(&mut self, fetched: Fetched) -> Option<FetchedBatches> {
        let position = self.positions.get_mut(&fetched.partition)?;
        if position.next != Some(fetched.asked) {
            return None;
        }
        let end = fetched.end();
        if end.offset > fetched.asked {
            (position.next, position.epoch) = (Some(end.offset), end.epoch);
        }
        self.metrics.size_bytes += fetched.size_bytes as u64;
        Some(FetchedBatches {
            transactions: Transactions::new(&fetched, self.config.isolation),
            partition: fetched.partition,
            batches: fetched.batches.into_iter(),
            position: fetched.asked,
            size_bytes: fetched.size_bytes,
            check_crcs: self.config.check_crcs,
            limits: self.config.limits,
        })
    }

    fn check_manual(&self) -> Result<(), ClientError> {
        if self.group.is_some() || self.former.is_some() {
            let message = "this call requires a consumer that is not a member of a group";
            return Err(ClientError::InvalidConfig(message.to_owned()));
        }
        Ok(())
    }
}
