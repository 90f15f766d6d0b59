//! Rewrites the data that an earlier process may have failed to sync.
//!
//! When an fsync fails, Linux reports the error once and marks the pages clean. They stay readable, so recovery
//! finds valid data, but no later fsync writes them. The next power loss or eviction would leave a gap before
//! records that were acknowledged since. Recovery cannot tell such pages from others, so it writes everything after
//! the recovery point again.

use std::io::IoSlice;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::Offset;
use odeon_records::BatchHeader;

use super::Loading;
use crate::error::{At, Result};
use crate::file_io::files::{keep_modified, rewrite};
use crate::format::checkpoint::PARTITION_METADATA;
use crate::format::names::{SNAPSHOT, parse_offset};
use crate::partition::segment::Segment;

/// The number of bytes that are collected for one write.
const WRITE_BYTES: usize = 1 << 20;

/// Writes a segment's batches from the recovery point on back to their positions.
///
/// It writes the bytes that were verified. A second read could find that a clean page has been evicted.
pub(super) struct TailRewriter<'a> {
    segment: &'a Segment,
    recovery_point: Offset,
    /// The position of `buffer` in the file.
    position: u64,
    buffer: Vec<u8>,
}

impl<'a> TailRewriter<'a> {
    pub(super) fn new(segment: &'a Segment, recovery_point: Offset) -> Self {
        Self { segment, recovery_point, position: 0, buffer: Vec::new() }
    }

    /// Takes the segment's next batch.
    pub(super) fn visit(
        &mut self,
        position: u64,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<()> {
        if header.next_offset() <= self.recovery_point || is_planted(Bug::TrustedPageCache) {
            return Ok(());
        }
        if position != self.position + self.buffer.len() as u64 {
            self.flush()?;
            self.position = position;
        }
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= WRITE_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes the collected batches, without syncing them.
    pub(super) fn flush(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let file = self.segment.log.get()?;
        let write = || file.write_all_at(&[IoSlice::new(&self.buffer)], self.position);
        keep_modified(&*file, write).at("rewriting", &self.segment.log.path())?;
        self.position += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl Loading<'_> {
    /// Rewrites the producer snapshots from the recovery point on, and the topic id of a log that was never synced.
    pub(super) fn rewrite_small_files(
        &self,
        recovery_point: Offset,
        log_end: Offset,
    ) -> Result<()> {
        let (disk, folder) = (&self.place.disk, &self.place.folder);
        if recovery_point == 0 {
            // The log's first sync includes it.
            rewrite(disk, &folder.join(PARTITION_METADATA))?;
        }
        let unsynced = recovery_point..=log_end;
        for name in self.names {
            if parse_offset(name, SNAPSHOT).is_some_and(|offset| unsynced.contains(&offset)) {
                let path = folder.join(name);
                let file = rewrite(disk, &path)?;
                // An idle log costs no sync: it can replay its batches, and retention syncs the snapshot it needs.
                if let Some(file) = file.filter(|_| log_end > recovery_point) {
                    file.sync_data().at("syncing", &path)?;
                }
            }
        }
        Ok(())
    }
}
