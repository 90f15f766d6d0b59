//! A coordinator's log, one partition of an internal topic, as the coordinator needs it.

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

/// A future that whoever asked may move around.
pub type LogFuture<T> = Pin<Box<dyn Future<Output = Result<T, CoordinatorLogError>> + Send>>;

/// The log of one partition of an internal topic, for the length of one leader epoch.
pub trait CoordinatorLog: Debug + Send + Sync + 'static {
    /// Appends batches behind everything appended before; that place is taken when this returns,
    /// not only when its future is polled. The future gives the offset of the last record once all
    /// are committed. Dropping it takes nothing back. The batches are uncompressed and at offset 0;
    /// each is at most as large as the topic's `max.message.bytes`.
    ///
    /// # Errors
    /// See [`CoordinatorLogError`]. Some of the batches may have been written.
    fn append(&self, batches: Vec<Bytes>) -> LogFuture<Offset>;

    /// Whether an append could be committed now, as far as is known: not while too few replicas are in sync.
    fn accepts(&self) -> bool;

    /// Reads batches, from the start of the log or from an offset that an earlier chunk named. The
    /// last chunk is given only when the log up to there is committed, and there the log ends: it
    /// is read before the first append.
    ///
    /// # Errors
    /// See [`CoordinatorLogError`].
    fn read(&self, from: Option<Offset>) -> LogFuture<LogChunk>;
}

/// Some batches of a log.
#[derive(Debug, Clone, Default)]
pub struct LogChunk {
    /// Whole batches, one after the other; the first may begin before the offset asked for.
    pub batches: Bytes,
    /// Where to read on; none at the end of the log.
    pub next: Option<Offset>,
}

/// Why the log did not do what was asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorLogError {
    /// This node does not lead the partition any more.
    #[error("this node no longer leads the partition")]
    NotLeader,
    /// Something else; whether anything was written is not known.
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
    /// A record that counts at once.
    Record(CoordinatorRecord),
    /// One that counts if the producer's transaction is committed.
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
    // The last batch, and in whose transaction it is.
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
        // Coordinators have no sequences: what they write is not sent again.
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

/// Hands every batch of a log to `take`, checked and in order, until the log ends.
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
