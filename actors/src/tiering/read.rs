//! Reads the records below a leader's local start. A failure is an error, and never looks like an absence of records.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Waiter;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_log::{AbortedTxn, LogError, LogRead};
use odeon_model::Offset;

use super::cache::Cache;
use super::{Manifest, RemoteStorage, TieringError};
use crate::partition::PartitionView;

/// How often a waiting reader repeats its request, which keeps its chunk from being evicted.
const POLL: Duration = Duration::from_millis(500);

/// The result of [`RemoteStorage::try_read`].
#[derive(Debug)]
pub enum RemoteRead {
    /// Batches, and the aborted transactions among them.
    Records(LogRead, Vec<AbortedTxn>),
    /// The records are being downloaded. The view's signal is notified when they arrive.
    Pending,
    /// The next record is in the local log, at this offset or after it.
    Local(Offset),
}

/// A partition's manifest, and the cache through which its segments are read.
pub(super) type Source = (Arc<Manifest>, Arc<Cache>);

impl RemoteStorage {
    /// Returns the cached batches from `offset` on that end before `bound` and fit into `max_bytes`. Never waits.
    ///
    /// # Errors
    /// The manifest or the records could not be downloaded. A later call retries.
    pub fn try_read(
        &self,
        view: &Arc<PartitionView>,
        offset: Offset,
        max_bytes: usize,
        bound: Offset,
    ) -> Result<RemoteRead, TieringError> {
        let (mut read, mut aborted) = match self.read_chunk(view, offset, max_bytes, bound)? {
            RemoteRead::Records(read, aborted) if !read.records.is_empty() => (read, aborted),
            other => return Ok(other),
        };
        let (mut bytes, mut pieces) = (read.records.len(), vec![read.records]);
        // The next call reports the failure of a later chunk.
        while bytes < max_bytes
            && read.next_offset < bound
            && let Ok(RemoteRead::Records(more, more_aborted)) =
                self.read_chunk(view, read.next_offset, max_bytes - bytes, bound)
            && !more.records.is_empty()
        {
            aborted.extend(more_aborted);
            (bytes, read.next_offset) = (bytes + more.records.len(), more.next_offset);
            pieces.push(more.records);
        }
        // A transaction can span several chunks.
        aborted.sort_by_key(|txn| txn.last_offset);
        aborted.dedup_by_key(|txn| txn.last_offset);
        // A response that its client does not read must not keep whole chunks in memory.
        read.records = pieces.concat().into();
        Ok(RemoteRead::Records(read, aborted))
    }

    /// As [`RemoteStorage::try_read`], but returns a slice of one chunk.
    fn read_chunk(
        &self,
        view: &Arc<PartitionView>,
        mut offset: Offset,
        max_bytes: usize,
        bound: Offset,
    ) -> Result<RemoteRead, TieringError> {
        while offset < view.reader.view().local_start() {
            let Some((manifest, cache)) = self.source(view)? else {
                return Ok(RemoteRead::Pending);
            };
            if offset < manifest.log_start {
                // The Archiver is about to raise the log start.
                return Ok(RemoteRead::Pending);
            }
            let segment =
                manifest.segments_from(offset).first().ok_or(TieringError::Missing(offset))?;
            let Some(content) = cache.get(view, segment, offset)? else {
                return Ok(RemoteRead::Pending);
            };
            // After a divergence, the segment's later records may be another log's.
            let local_start = view.reader.view().local_start();
            let read = content.read(offset, max_bytes, bound.min(local_start));
            if read.records.is_empty()
                && read.too_large_bytes.is_none()
                && local_start <= bound
                && content.has_records_from(offset)
            {
                return Ok(RemoteRead::Local(local_start));
            }
            cache.advance(view, &manifest, offset, !content.has_records_from(read.next_offset));
            if content.has_records_from(offset) {
                let aborted = content.aborted(offset..read.next_offset);
                return Ok(RemoteRead::Records(read, aborted));
            }
            offset = content.span.end;
        }
        Ok(RemoteRead::Local(offset))
    }

    /// Reads up to the high watermark, and waits for the download. The first batch may exceed `max_bytes`. Cancel safe.
    ///
    /// # Errors
    /// As [`RemoteStorage::try_read`], and if the offset is not in the log.
    pub async fn read(
        &self,
        view: &Arc<PartitionView>,
        offset: Offset,
        mut max_bytes: usize,
    ) -> Result<LogRead, TieringError> {
        let (_, cache) = self.until_source(view).await?;
        let mut waiter = Waiter::new();
        waiter.register(&view.signal);
        loop {
            let (log_start, log_end) = (view.log_start_offset(), view.high_watermark());
            if offset < log_start {
                let partition = view.reader.partition().clone();
                return Err(
                    LogError::OffsetOutOfRange { partition, offset, log_start, log_end }.into()
                );
            }
            match self.try_read(view, offset, max_bytes, log_end)? {
                RemoteRead::Records(LogRead { too_large_bytes: Some(bytes), .. }, _) => {
                    max_bytes = bytes
                }
                RemoteRead::Records(read, _) => return Ok(read),
                RemoteRead::Local(offset) => {
                    return Ok(view
                        .reader
                        .read_aside(cache.blocking, (offset, max_bytes), log_end, true)
                        .await?);
                }
                RemoteRead::Pending => {
                    let _ = timeout(&*self.0.clock, POLL, waiter.wait()).await;
                }
            }
        }
    }

    /// Returns the offset after the last uploaded one, or `None` if there is none. Waits for the manifest. Cancel safe.
    ///
    /// # Errors
    /// The manifest could not be loaded.
    pub async fn uploaded_end(&self, view: &PartitionView) -> Result<Option<Offset>, TieringError> {
        self.until_source(view).await?;
        Ok(self.published(view).uploaded_end)
    }

    fn source(&self, view: &PartitionView) -> Result<Option<Source>, TieringError> {
        if view.is_closed() {
            return Err(TieringError::NotLeader);
        }
        let published = self.published(view);
        match (published.manifest, published.error) {
            (None, Some(error)) => Err(error),
            (manifest, _) => Ok(manifest.zip(lock(&self.0.cache).upgrade())),
        }
    }

    pub(super) async fn until_source(&self, view: &PartitionView) -> Result<Source, TieringError> {
        let mut waiter = Waiter::new();
        waiter.register(&view.signal);
        loop {
            if let Some(source) = self.source(view)? {
                return Ok(source);
            }
            let _ = timeout(&*self.0.clock, POLL, waiter.wait()).await;
        }
    }
}
