//! Finds remote records by timestamp. The manifest selects a segment and its index a block, so a search usually makes
//! two requests.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odeon_log::FoundTimestamp;
use odeon_model::Offset;
use odeon_records::{Limits, RecordsError, records, split_batches};

use super::cache::Cache;
use super::span::Span;
use super::{RemoteSegment, RemoteStorage, TieringError};
use crate::partition::PartitionView;

/// A search in progress.
#[derive(Debug, Clone)]
struct Search {
    offsets: Range<Offset>,
    min_timestamp: i64,
    /// Whether the largest timestamp wins, instead of the lowest offset.
    wants_largest: bool,
    best: Option<FoundTimestamp>,
}

impl Search {
    /// The lowest rank wins.
    fn rank(&self, timestamp: i64, offset: Offset) -> (Reverse<i64>, Offset) {
        (Reverse(if self.wants_largest { timestamp } else { 0 }), offset)
    }

    /// Returns whether records with these offsets and at most this timestamp can improve the result.
    fn may_improve(&self, timestamp: i64, offsets: Range<Offset>) -> bool {
        timestamp >= self.min_timestamp
            && offsets.start < self.offsets.end
            && offsets.end > self.offsets.start
            && self.best.is_none_or(|best| {
                self.rank(timestamp, offsets.start) < self.rank(best.timestamp, best.offset)
            })
    }

    fn scan(mut self, batches: Bytes) -> Result<Self, RecordsError> {
        for batch in split_batches(batches) {
            let (header, bytes) = batch?;
            if !self.may_improve(header.max_timestamp, header.base_offset..header.next_offset()) {
                continue;
            }
            for record in records(&bytes, Limits::default()) {
                let (timestamp, offset) = record.map(|record| (record.timestamp, record.offset))?;
                if self.may_improve(timestamp, offset..offset.saturating_add(1)) {
                    self.best = Some(FoundTimestamp {
                        timestamp,
                        offset,
                        leader_epoch: header.partition_leader_epoch,
                    });
                }
            }
        }
        Ok(self)
    }
}

impl RemoteStorage {
    /// Returns the first record below `bound` and the local start whose timestamp is at least `timestamp`. Cancel safe.
    ///
    /// # Errors
    /// An object could not be downloaded.
    pub async fn offset_for_timestamp(
        &self,
        view: &Arc<PartitionView>,
        timestamp: i64,
        bound: Offset,
    ) -> Result<Option<FoundTimestamp>, TieringError> {
        self.search(view, timestamp, false, bound).await
    }

    /// Returns the first record with the largest timestamp below `bound` and the local start, if that timestamp is at
    /// least `at_least`. Cancel safe.
    ///
    /// # Errors
    /// An object could not be downloaded.
    pub async fn max_timestamp(
        &self,
        view: &Arc<PartitionView>,
        at_least: i64,
        bound: Offset,
    ) -> Result<Option<FoundTimestamp>, TieringError> {
        self.search(view, at_least, true, bound).await
    }

    async fn search(
        &self,
        view: &PartitionView,
        min_timestamp: i64,
        wants_largest: bool,
        bound: Offset,
    ) -> Result<Option<FoundTimestamp>, TieringError> {
        let end = view.reader.view().local_start().min(bound);
        if end <= view.log_start_offset() {
            return Ok(None);
        }
        let (manifest, cache) = self.until_source(view).await?;
        if manifest.next_offset() < end {
            return Err(TieringError::Missing(manifest.next_offset()));
        }
        let offsets = view.log_start_offset().max(manifest.log_start)..end;
        let mut search = Search { offsets, min_timestamp, wants_largest, best: None };
        let mut segments: Vec<&RemoteSegment> = manifest.segments.iter().collect();
        segments.sort_by_key(|one| search.rank(one.max_timestamp, one.base_offset));
        for segment in segments {
            if search.may_improve(segment.max_timestamp, segment.base_offset..segment.end_offset) {
                let offset = segment.base_offset.max(search.offsets.start);
                let searched = self.search_segment(&cache, view, segment, search).await;
                search = searched.inspect_err(|error| cache.report(view, offset, error))?;
            }
        }
        Ok(search.best)
    }

    async fn search_segment(
        &self,
        cache: &Cache,
        view: &PartitionView,
        segment: &RemoteSegment,
        mut search: Search,
    ) -> Result<Search, TieringError> {
        let _permit = cache.downloads.permit().await;
        let meta = cache.index(view, segment).await?;
        let (mut blocks, mut start) = (Vec::new(), segment.base_offset);
        for block in &meta.blocks {
            blocks.push((block.max_timestamp, start, block.end_offset));
            start = block.end_offset;
        }
        blocks.sort_by_key(|&(timestamp, start, _)| search.rank(timestamp, start));
        for (timestamp, start, end) in blocks {
            if search.may_improve(timestamp, start..end) {
                let block =
                    cache.download(view, segment, Span::new(segment, &meta, start, 0)).await?;
                let scanned = cache.blocking.run(move || search.scan(block.bytes)).await;
                search = scanned.map_err(|error| {
                    TieringError::corrupt(&self.partition(view).log_key(segment), error)
                })?;
            }
        }
        Ok(search)
    }
}
