//! A producer's batch, which is filled, built, sent and possibly retried.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::Permit;
use odeon_model::{ProducerEpoch, ProducerId, TopicPartition};
use odeon_records::{
    BatchBuilder, BatchHeader, Codec, HEADER_BYTES, Limits, RecordsError, batch_crc, records,
};

use super::record::{Completion, Delivery, Outcome, RecordRef};
use crate::ClientError;

/// The producer id and epoch, by which a broker recognizes duplicate batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) producer_id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    /// The transaction protocol, if the producer is transactional.
    pub(super) transactions: Option<TransactionVersion>,
}

/// How partitions get into a transaction (`transaction.version` of the cluster).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionVersion {
    /// The producer adds each before it writes there, and keeps its epoch.
    Classic,
    /// The brokers add them, and each transaction has an epoch of its own (KIP-890).
    EpochBump,
}

/// The identity and sequence number that a batch was built with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) identity: Identity,
    pub(super) sequence: i32,
}

/// Sequence numbers go from 0 to 2^31 - 1 and round again.
pub(super) fn next_sequence(sequence: i32, records: i32) -> i32 {
    let next = i64::from(sequence) + i64::from(records);
    let wrapped = next % (i64::from(i32::MAX) + 1);
    i32::try_from(wrapped).unwrap_or(0)
}

/// A batch's position among those of its producer. The first number increases with each new batch. The second orders
/// the parts of a split batch: it is the index of the part's first record.
pub(super) type Order = (u64, i32);

/// The limits for reading this producer's own batches, which are trusted.
const OWN: Limits = Limits {
    max_records: i32::MAX as usize,
    max_headers: i32::MAX as usize,
    max_record_bytes: i32::MAX as usize,
    max_decompressed_bytes: i32::MAX as usize,
};

/// A batch of one partition.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) partition: TopicPartition,
    pub(super) order: Order,
    /// When its first record came.
    pub(super) created: Duration,
    /// How often it was sent.
    pub(super) attempts: u32,
    /// Not to be sent again before this.
    pub(super) not_before: Duration,
    pub(super) stamp: Option<Stamp>,
    /// A broker has confirmed that nothing was written under the stamp.
    pub(super) is_unwritten: bool,
    /// An attempt to write its records had an unknown outcome. Only the stamp then prevents a duplicate, so the batch
    /// never gets another one.
    pub(super) may_be_stored: bool,
    /// The error of the last attempt.
    pub(super) last_error: Option<String>,
    records: i32,
    builder: BatchBuilder,
    /// No more records: full, or sent once.
    sealed: bool,
    built: Option<Bytes>,
    /// Its size before compression, once it is built.
    pub(super) unpacked_bytes: usize,
    completion: Arc<Completion>,
    /// What its bytes are charged to.
    memory: Vec<Permit>,
}

impl Batch {
    pub(super) fn new(
        partition: TopicPartition,
        order: Order,
        created: Duration,
        memory: Vec<Permit>,
        buffer: Vec<u8>,
    ) -> Self {
        Self {
            completion: Arc::new(Completion::new(partition.clone())),
            partition,
            order,
            created,
            attempts: 0,
            not_before: Duration::ZERO,
            stamp: None,
            is_unwritten: false,
            may_be_stored: false,
            last_error: None,
            records: 0,
            builder: BatchBuilder::reusing(buffer),
            sealed: false,
            built: None,
            unpacked_bytes: 0,
            memory,
        }
    }

    /// The extra memory needed for a record of `bytes`. The memory doubles, up to `limit`.
    pub(super) fn lack(&self, bytes: usize, limit: usize) -> usize {
        let has = self.memory.iter().map(Permit::bytes).sum::<u64>() as usize;
        let lack = (self.builder.size_bytes() + bytes).saturating_sub(has);
        match lack {
            0 => 0,
            _ => lack.max(has.min(limit.saturating_sub(has))),
        }
    }

    /// Gives it more memory.
    pub(super) fn grow(&mut self, permit: Permit) {
        self.memory.push(permit);
    }

    /// Whether a record of `bytes` may be added. The first record always may.
    pub(super) fn has_room(&self, bytes: usize, limit: usize) -> bool {
        !self.sealed
            && (self.records == 0 || self.builder.size_bytes().saturating_add(bytes) <= limit)
    }

    pub(super) fn push(&mut self, record: RecordRef<'_>) -> Result<Delivery, RecordsError> {
        self.builder.push(record.timestamp_ms, record.key, record.value, record.headers)?;
        let index = self.records;
        self.records += 1;
        Ok(Delivery { batch: self.completion(), index })
    }

    /// The records in it.
    pub(super) fn len(&self) -> i32 {
        self.records
    }

    /// Closes the batch to further records.
    pub(super) fn seal(&mut self) {
        self.sealed = true;
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.sealed
    }

    /// The size on the wire; before the batch is built, that without compression.
    pub(super) fn size_bytes(&self) -> usize {
        self.built.as_ref().map_or(self.builder.size_bytes(), Bytes::len)
    }

    /// The bytes to send, built at the first call. A new stamp is patched into built bytes.
    pub(super) fn bytes(
        &mut self,
        stamp: Option<Stamp>,
        codec: Codec,
    ) -> Result<Bytes, RecordsError> {
        self.sealed = true;
        if let Some(built) = &self.built {
            if stamp == self.stamp {
                return Ok(built.clone());
            }
            let patched = restamp(built, stamp)?;
            self.stamp = stamp;
            self.built = Some(patched.clone());
            return Ok(patched);
        }
        self.unpacked_bytes = self.builder.size_bytes();
        let mut builder = std::mem::take(&mut self.builder).codec(codec);
        if let Some(Stamp { identity, sequence }) = stamp {
            builder = builder
                .producer(identity.producer_id, identity.epoch, sequence)
                .transactional(identity.transactions.is_some());
        }
        let built = Bytes::from(builder.build()?);
        self.stamp = stamp;
        self.built = Some(built.clone());
        Ok(built)
    }

    /// The bytes of a batch that was built.
    pub(super) fn built(&self) -> Option<&Bytes> {
        self.built.as_ref()
    }

    /// The records of a built batch in smaller ones: of up to `limit` bytes before compression, or of one
    /// record. They keep their sequence numbers.
    pub(super) fn split(&mut self, limit: usize) -> Result<Vec<Self>, RecordsError> {
        let built = self.built.clone().unwrap_or_default();
        let mut parts: Vec<Self> = Vec::new();
        for (index, record) in (0..).zip(records(&built, OWN)) {
            let record = record?;
            let mut part = match parts.pop() {
                Some(last) if last.size_bytes() + record.size_bytes <= limit => last,
                full => {
                    parts.extend(full);
                    self.part(index)
                }
            };
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            part.builder.push(record.timestamp, key, value, &record.headers)?;
            part.records += 1;
            parts.push(part);
        }
        if let Some(last) = parts.last_mut() {
            // The last part finishes last, so the memory stays charged for all parts until then.
            last.memory = std::mem::take(&mut self.memory);
        }
        Ok(parts)
    }

    /// A batch for the records from `index` on.
    fn part(&self, index: i32) -> Self {
        let (order, first) = self.order;
        let order = (order, first + index);
        let (partition, created) = (self.partition.clone(), self.created);
        let mut part = Self::new(partition, order, created, Vec::new(), Vec::new());
        part.sealed = true;
        part.may_be_stored = self.may_be_stored;
        part.stamp = self
            .stamp
            .map(|stamp| Stamp { sequence: next_sequence(stamp.sequence, index), ..stamp });
        part
    }

    /// The shared handle on which the batch's outcome is published.
    pub(super) fn completion(&self) -> Arc<Completion> {
        Arc::clone(&self.completion)
    }

    /// Publishes the outcome to the records' senders. Returns the buffer for reuse, unless it is still shared.
    pub(super) fn settle(mut self, outcome: Outcome) -> Option<Vec<u8>> {
        self.completion.settle(outcome);
        let mut buffer = self.built.take()?.try_into_mut().ok()?;
        buffer.clear();
        Some(buffer.into())
    }
}

impl Drop for Batch {
    /// Fails the records of an unfinished batch, which will never be sent.
    fn drop(&mut self) {
        self.completion.settle(Outcome::Over(Err(ClientError::Closed)));
    }
}

/// The same records under another identity.
fn restamp(batch: &Bytes, stamp: Option<Stamp>) -> Result<Bytes, RecordsError> {
    let mut header = BatchHeader::parse(batch)?;
    (header.producer_id, header.producer_epoch, header.base_sequence) = match stamp {
        Some(Stamp { identity, sequence }) => (identity.producer_id, identity.epoch, sequence),
        None => (-1, -1, -1),
    };
    let mut bytes = batch.to_vec();
    bytes[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    let crc = batch_crc(&bytes);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Ok(bytes.into())
}
