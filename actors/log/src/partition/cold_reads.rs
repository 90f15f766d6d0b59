//! Loads a backlog into the page cache, within its directory's [read window](crate::file_io::read_window).
//!
//! The kernel does not read ahead in segments, because syncs would queue behind megabytes for each partition. A load
//! only fills the cache. The read that follows it returns the records, or reports the error that ended the load.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::disk::DiskFile;
use odeon_kernel::{Blocking, spawn};
use odeon_model::Offset;

use crate::error::{At, Result};
use crate::file_io::buffers::Buffer;
use crate::file_io::dir::Lane;
use crate::file_io::read_window::{WINDOW_BYTES_MAX, WINDOW_BYTES_MIN};
use crate::partition::reader::{LogRead, LogReader};
use crate::partition::segment::Segment;
use crate::partition::shared::Shared;

/// The page cache is sampled at multiples of this size. A sample may load its page, so loads end just before one.
const SAMPLE_BYTES: u64 = 128 << 10;

/// Why a [`ColdRange`] is loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadPriority {
    /// No request waits for it.
    Background,
    /// A request waits for it, so it passes the queue of background loads.
    Requested,
    /// As `Background`, but it has the largest window even if that delays writes.
    Urgent,
}

/// The result of [`LogReader::read_unless_cold`].
#[derive(Debug)]
pub enum Located {
    /// The records were in the page cache, or at the log's end.
    Read(LogRead),
    /// The records should be loaded before they are read.
    Cold(ColdRange),
}

/// Bytes of a segment, of which some are not in the page cache.
#[derive(Debug, Clone)]
pub struct ColdRange {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    bytes: Range<u64>,
}

impl ColdRange {
    /// Extends the range to at least `bytes`, or to the end of its segment.
    pub fn at_least(mut self, bytes: u64) -> Self {
        let end = self.bytes.end.max(self.bytes.start.saturating_add(bytes));
        let size = self.segment.size();
        self.bytes.end = end.min(size).next_multiple_of(WINDOW_BYTES_MIN).min(size);
        self
    }

    /// Reads the range into the page cache. Cancel safe.
    pub async fn load(mut self, blocking: Blocking, priority: LoadPriority) {
        let dir = self.shared.dir();
        let _turn = match priority {
            LoadPriority::Requested => None,
            LoadPriority::Background => Some(dir.slots(Lane::ReadAhead).acquire(1).await),
            // It runs alone, so that a request waits for only one of its large steps.
            LoadPriority::Urgent => Some(dir.slots(Lane::ReadAhead).acquire(u64::MAX).await),
        };
        while !self.bytes.is_empty() {
            let window = match priority {
                LoadPriority::Urgent => WINDOW_BYTES_MAX,
                _ => dir.read_window_bytes(),
            };
            let start = self.bytes.start;
            let end = self.bytes.end.min(start - start % WINDOW_BYTES_MIN + window);
            self.bytes.start = end;
            let step = Self { bytes: start..end, ..self.clone() };
            // The lane's size is fixed, so a byte takes more of it in a smaller window.
            let share = (end - start).max(SAMPLE_BYTES) * WINDOW_BYTES_MAX / window;
            let permit = dir.slots(Lane::Read).acquire(share).await;
            let read = move || {
                let _permit = permit;
                step.read()
            };
            if blocking.run(read).await.is_err() {
                return;
            }
        }
    }

    /// Reads the whole range into the page cache. Blocks.
    fn read(&self) -> Result<()> {
        self.shared.check_usable()?;
        let (file, path) = (self.segment.log.get()?, self.segment.log.path());
        let (Range { start, end }, clock) = (self.bytes.clone(), &self.shared.clock);
        let began = clock.monotonic();
        for at in (start..end).step_by(WINDOW_BYTES_MIN as usize) {
            file.prefetch(at, WINDOW_BYTES_MIN.min(end - at));
        }
        if !has_page(&*file, end - 1).at("reading", &path)? {
            file.read_at(&mut [0], end - 1).at("reading", &path)?;
            self.shared.dir().note_read(began, clock.monotonic(), end - start);
        }
        Ok(())
    }
}

impl LogReader {
    /// As [`LogReader::read`] without `min_one_batch`, on the blocking pool, unless the records are a backlog that must
    /// come from the disk. Cancel safe.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub async fn read_unless_cold(
        &self,
        blocking: Blocking,
        (offset, max_bytes): (Offset, usize),
        upper_bound: Offset,
    ) -> Result<Located> {
        Buffer::provide(max_bytes);
        let reader = self.clone();
        let locate = move || match reader.cold_range(offset, max_bytes as u64) {
            Some(range) => Ok(Located::Cold(range)),
            None => reader.read(offset, max_bytes, upper_bound, false).map(Located::Read),
        };
        blocking.run(locate).await
    }

    /// Starts to load `bytes` from `offset` on, where a read has just ended. Does nothing if they are cached, or while
    /// the log has such a load. Does not wait for the disk.
    pub fn read_ahead(&self, blocking: Blocking, offset: Offset, bytes: u64) {
        let is_loading = &self.shared.is_reading_ahead;
        let cold = || {
            let range = self.backlog(offset, bytes, |one| self.known_position(one, offset)?)?;
            let last_sample = (range.bytes.end - 1) / SAMPLE_BYTES * SAMPLE_BYTES;
            (!has_page(&*range.segment.log.get().ok()?, last_sample).ok()?).then_some(range)
        };
        if !is_loading.load(Ordering::Relaxed)
            && let Some(range) = cold()
            && !is_loading.swap(true, Ordering::Relaxed)
        {
            let shared = self.shared.clone();
            spawn(async move {
                range.load(blocking, LoadPriority::Background).await;
                shared.is_reading_ahead.store(false, Ordering::Relaxed);
            });
        }
    }

    /// Returns `bytes` of backlog from `offset` on, unless they are cached. May read an index. Blocks.
    fn cold_range(&self, offset: Offset, bytes: u64) -> Option<ColdRange> {
        let range = self.backlog(offset, bytes, |segment| {
            let search = || Some(segment.find(offset).ok()??.0);
            self.known_position(segment, offset).unwrap_or_else(search)
        })?;
        (!is_cached(&*range.segment.log.get().ok()?, range.bytes.clone()).ok()?).then_some(range)
    }

    /// Returns `bytes` from `offset` on, unless few are left in its segment. A consumer at the tail thus never queues
    /// behind a backlog, even on a file system that does not say what is cached.
    fn backlog(
        &self,
        offset: Offset,
        bytes: u64,
        position: impl FnOnce(&Segment) -> Option<u64>,
    ) -> Option<ColdRange> {
        let segments = self.shared.segments();
        let index = segments.partition_point(|one| one.base_offset <= offset).checked_sub(1)?;
        let segment = segments.get(index).filter(|one| one.size() > WINDOW_BYTES_MIN)?.clone();
        let start = position(&segment).filter(|at| at + WINDOW_BYTES_MIN < segment.size())?;
        let range = ColdRange { shared: self.shared.clone(), segment, bytes: start..start };
        Some(range.at_least(bytes)).filter(|range| !range.bytes.is_empty())
    }
}

/// Samples whether a range is in the page cache.
pub(super) fn is_cached(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<bool> {
    let first = bytes.start.next_multiple_of(SAMPLE_BYTES);
    for position in (first..bytes.end).step_by(SAMPLE_BYTES as usize) {
        if !has_page(file, position)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a byte is in the page cache. If it is not, Linux may start to read its page.
pub(super) fn has_page(file: &dyn DiskFile, position: u64) -> io::Result<bool> {
    Ok(file.read_cached_at(&mut [0], position)?.is_some())
}
