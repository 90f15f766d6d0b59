//! A coordinator's interface to its log, which is one partition of an internal topic.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use odeon_model::Offset;
use odeon_records::{
    BatchBuilder, BatchHeader, ControlRecord, RecordsError, check_crc, control_batch, split_batches,
};

use super::record::CoordinatorRecord;
use crate::producer_ids::Producer;

/// The result of a log operation. It does not borrow the log.
pub type LogFuture<T> = Pin<Box<dyn Future<Output = Result<T, CoordinatorLogError>> + Send>>;

/// The log of one partition of an internal topic, for the length of one leader epoch.
pub trait CoordinatorLog: Debug + Send + Sync + 'static {
    /// Appends batches after all earlier ones. Their order is fixed when this returns, before the future is polled. The
    /// future returns the offset of the last record once all are committed. Dropping it does not cancel the append. The
    /// batches must be uncompressed, start at offset 0, and each fit in [`Self::max_batch_bytes`].
    ///
    /// # Errors
    /// See [`CoordinatorLogError`]. Some of the batches may have been written.
    fn append(&self, batches: Vec<Bytes>) -> LogFuture<Offset>;

    /// The smaller of the topic's current `max.message.bytes` and `segment.bytes`. A coordinator reads it for each
    /// message, so that it cannot miss a change while it restarts.
    fn max_batch_bytes(&self) -> usize;

    /// Whether enough replicas are known to be in sync to commit an append.
    fn accepts(&self) -> bool;

    /// Reads batches, from the log start or from the previous chunk's `next`. The last chunk is returned only once the
    /// whole log is committed. The caller must finish reading before its first append.
    ///
    /// # Errors
    /// See [`CoordinatorLogError`].
    fn read(&self, from: Option<Offset>) -> LogFuture<LogChunk>;
}

/// Some batches of a log.
#[derive(Debug, Clone, Default)]
pub struct LogChunk {
    /// Complete, consecutive batches. The first may begin before the requested offset.
    pub batches: Bytes,
    /// The offset for the next read, or `None` at the log end.
    pub next: Option<Offset>,
}

/// The reason why a log operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorLogError {
    /// This node no longer leads the partition.
    #[error("this node no longer leads the partition")]
    NotLeader,
    /// Any other failure. The outcome of a write is unknown.
    #[error("{0}")]
    Failed(String),
}

impl From<RecordsError> for CoordinatorLogError {
    fn from(error: RecordsError) -> Self {
        Self::Failed(format!("the log has an unreadable batch: {error}"))
    }
}

/// Something to append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entry {
    /// A record that takes effect immediately.
    Record(CoordinatorRecord),
    /// A record that takes effect if the producer's transaction commits.
    InTransaction(Producer, CoordinatorRecord),
    /// The end of a producer's transaction.
    Marker(Producer, ControlRecord),
}

/// Puts entries into as few batches as their size allows. `timestamp_ms` is since 1970.
pub(crate) fn encode_batches(
    entries: &[Entry],
    timestamp_ms: i64,
    max_batch_bytes: usize,
) -> Result<Vec<Bytes>, RecordsError> {
    let mut batches = Vec::new();
    // The last batch, with its producer if it is transactional.
    let mut open: Option<(Option<Producer>, BatchBuilder)> = None;
    for entry in entries {
        let (producer, record) = match entry {
            Entry::Record(record) => (None, record),
            Entry::InTransaction(producer, record) => (Some(*producer), record),
            Entry::Marker(Producer { id, epoch }, marker) => {
                close(&mut open, &mut batches)?;
                batches.push(control_batch(*marker, *id, *epoch, timestamp_ms)?.to_bytes());
                continue;
            }
        };
        let fits = |(within, builder): &(Option<Producer>, BatchBuilder)| {
            *within == producer && builder.size_bytes() + record.size_bytes() <= max_batch_bytes
        };
        if !open.as_ref().is_some_and(fits) {
            close(&mut open, &mut batches)?;
        }
        let (_, builder) = open.get_or_insert_with(|| (producer, builder_for(producer)));
        let (key, value) = (Some(&*record.key), record.value.as_deref());
        builder.push(timestamp_ms, key, value, &[])?;
    }
    close(&mut open, &mut batches)?;
    Ok(batches)
}

fn builder_for(producer: Option<Producer>) -> BatchBuilder {
    let builder = BatchBuilder::new();
    match producer {
        None => builder,
        // A coordinator never resends a batch, so it needs no sequence numbers.
        Some(Producer { id, epoch }) => builder.producer(id, epoch, -1).transactional(true),
    }
}

fn close(
    open: &mut Option<(Option<Producer>, BatchBuilder)>,
    batches: &mut Vec<Bytes>,
) -> Result<(), RecordsError> {
    if let Some((_, builder)) = open.take() {
        batches.push(Bytes::from(builder.build()?));
    }
    Ok(())
}

/// Verifies the checksum of each batch of a log, and passes the batches to `take` in order.
pub(crate) async fn replay(
    log: &dyn CoordinatorLog,
    mut take: impl FnMut(&BatchHeader, &Bytes) -> Result<(), CoordinatorLogError>,
) -> Result<(), CoordinatorLogError> {
    let mut from = None;
    loop {
        let chunk = log.read(from).await?;
        for batch in split_batches(chunk.batches) {
            let (header, batch) = batch?;
            if from.is_none_or(|from| header.last_offset() >= from) {
                check_crc(&batch)?;
                take(&header, &batch)?;
            }
        }
        if chunk.next.is_some() && chunk.next <= from {
            return Err(CoordinatorLogError::Failed("reading the log made no progress".to_owned()));
        }
        from = chunk.next;
        if from.is_none() {
            return Ok(());
        }
    }
}
