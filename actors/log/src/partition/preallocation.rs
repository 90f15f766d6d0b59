//! Preallocates disk blocks after the end of a log's active segment, and for its next segment.
//!
//! Block allocation stalls appends to the same file, for seconds on a busy disk. A busy `page-cache` log therefore
//! allocates its next segment in advance, on the thread of a sync. This *spare* file has no name until it becomes a
//! segment, so shutdown, moves and recovery can ignore it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::disk::{DiskFile, SpareFile};
use odeon_kernel::locks::{lock, read};

use crate::config::{LogConfig, SyncMode};
use crate::error::{At, Result};
use crate::file_io::dir::DirState;
use crate::partition::shared::{Home, Shared};
use crate::partition::writer::LogWriter;

/// An append reserves blocks only for segments of at least this size.
const AHEAD_FROM_BYTES: u64 = 1 << 20;
/// The same limit for `page-cache` logs.
const AHEAD_FROM_CACHED_BYTES: u64 = 16 << 20;
/// At least this is reserved for deferred appends, whatever the size of their segment.
const AHEAD_MIN_BYTES: u64 = 256 << 10;
/// At most this is reserved by an append.
const AHEAD_BYTES: u64 = 64 << 20;
/// A log is busy if one sync covers this many bytes.
const BUSY_BYTES: u64 = 4 << 20;
/// Fewer reserved bytes after a file's end are attributed to the file system itself.
const RESUMED_FROM_BYTES: u64 = 1 << 20;

/// The minimum interval between samples. A shorter one gives no reliable rate.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Blocks that the log would not fill in this time are released.
const FILLED_WITHIN: Duration = Duration::from_secs(3600);

/// A log's growth rate, which log maintenance samples.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// The monotonic time of the last sample. `since_bytes` were appended after it.
    sampled_at: Option<Duration>,
    since_bytes: u64,
    /// The rate between the last two samples.
    bytes_per_s: Option<u64>,
}

impl Growth {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.since_bytes += bytes;
    }

    pub(crate) fn sample(&mut self, now: Duration) {
        let span = self.sampled_at.map(|then| now.saturating_sub(then));
        if span.is_none_or(|span| span >= SAMPLE_INTERVAL) {
            let bytes = std::mem::take(&mut self.since_bytes);
            self.bytes_per_s = span.map(|span| bytes.div_ceil(span.as_secs()));
            self.sampled_at = Some(now);
        }
    }

    fn is_idle(&self) -> bool {
        self.bytes_per_s == Some(0) && self.since_bytes == 0
    }

    /// Whether the log would not fill `reserved_bytes` in time. False as soon as it is busy again.
    fn is_too_slow_for(&self, reserved_bytes: u64) -> bool {
        let fills = |bytes_per_s: u64| bytes_per_s.saturating_mul(FILLED_WITHIN.as_secs());
        let is_slow = self.bytes_per_s.is_some_and(|pace| fills(pace) < reserved_bytes);
        is_slow && self.since_bytes < BUSY_BYTES
    }
}

/// Bytes that count against a directory's preallocation limit until this is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    size_bytes: u64,
    dir: Arc<DirState>,
}

impl Claim {
    /// Returns `None` if the directory's limit would be exceeded.
    fn take(dir: Arc<DirState>, size_bytes: u64) -> Option<Self> {
        dir.ahead.take(size_bytes).then(|| Self { size_bytes, dir })
    }

    fn shrink_to(&mut self, size_bytes: u64) {
        let less = self.size_bytes.saturating_sub(size_bytes);
        self.dir.ahead.release(less);
        self.size_bytes -= less;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A preallocated, unnamed file for the next segment.
#[derive(Debug)]
pub(crate) struct Spare {
    file: Box<dyn SpareFile>,
    claim: Claim,
}

impl Spare {
    /// Returns `None` at the directory's limit, or if the file cannot be created. That costs only speed.
    fn make(Home { place, dir }: Home, size_bytes: u64) -> Option<Self> {
        // Another program may have filled the disk since the limit was set.
        dir.ahead.follow(place.disk.space_bytes(dir.path()));
        let claim = Claim::take(dir, size_bytes)?;
        let file = place.disk.spare(&place.folder.path(), size_bytes).ok()?;
        Some(Self { file, claim })
    }

    /// Links the file at `path` and returns its claim. Returns `None` if that fails, as it does if `path` exists.
    pub(crate) fn name(self, path: &Path) -> Option<Claim> {
        self.file.name(path).ok().map(|()| self.claim)
    }
}

/// The preallocated blocks of one log.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    /// The blocks after the active segment's end.
    active: Option<Claim>,
    /// An append that ends at or before this position reserves nothing more.
    up_to: u64,
    pub(crate) spare: Option<Spare>,
}

impl Reserve {
    /// The bytes that are reserved in the active segment.
    pub(crate) fn active_bytes(&self) -> u64 {
        self.active.as_ref().map_or(0, |claim| claim.size_bytes)
    }

    /// Whether the active segment has its blocks up to `position`.
    pub(crate) fn covers(&self, position: u64) -> bool {
        self.active.is_some() && position <= self.up_to
    }

    /// The bytes that are reserved in the active segment and the spare.
    pub(crate) fn size_bytes(&self) -> u64 {
        let spare = self.spare.as_ref();
        self.active_bytes() + spare.map_or(0, |spare| spare.claim.size_bytes)
    }

    /// Whether the log grows too slowly to need its blocks. A small reservation is released only when the log is idle,
    /// because the next write would make it again.
    pub(crate) fn is_excessive(&self, growth: &Growth) -> bool {
        match self.spare.is_some() || self.active_bytes() > AHEAD_BYTES {
            true => growth.is_too_slow_for(self.size_bytes()),
            false => self.active_bytes() > 0 && growth.is_idle(),
        }
    }

    /// Records that the active segment's reserved blocks are exactly `claim`, from `position` on.
    pub(crate) fn set_active(&mut self, position: u64, claim: Option<Claim>) {
        self.active = claim;
        self.up_to = position + self.active_bytes();
    }

    /// Releases the active segment's claim. The caller trims the file.
    pub(crate) fn release_active(&mut self) {
        self.set_active(0, None);
    }
}

impl Shared {
    /// Reserves blocks for an append of `bytes` at `start` and for what follows, growing with the segment.
    pub(crate) fn reserve_ahead(
        &self,
        reserve: &mut Reserve,
        file: &dyn DiskFile,
        (start, bytes): (u64, u64),
        config: &LogConfig,
        is_deferred: bool,
    ) {
        if (start < AHEAD_FROM_BYTES && !is_deferred) || start + bytes <= reserve.up_to {
            return;
        }
        // A `page-cache` log only saves CPU time by preallocating, which is not worth waiting for a sync.
        let is_worth_it = || start >= AHEAD_FROM_CACHED_BYTES && self.dir().is_quiet();
        if config.sync == SyncMode::PageCache && !is_worth_it() {
            return;
        }
        reserve.release_active();
        let room = u64::from(config.segment_bytes).saturating_sub(start);
        let want = start.clamp(AHEAD_MIN_BYTES, AHEAD_BYTES).min(room);
        let claim = (want >= bytes).then(|| Claim::take(self.dir(), want));
        let Some(claim) = claim.flatten() else {
            return;
        };
        match file.allocate(start, want) {
            Ok(()) => reserve.set_active(start, Some(claim)),
            // The file system may not support preallocation, which costs only speed.
            Err(_) => reserve.up_to = u64::MAX,
        }
    }

    /// After a sync of `synced_bytes`, preallocates the next segment if it will soon be needed. Blocks, while appends
    /// continue.
    pub(crate) fn prepare_spare(&self, synced_bytes: u64) {
        let config = self.config();
        if config.sync != SyncMode::PageCache {
            return;
        }
        let segment_bytes = u64::from(config.segment_bytes);
        let mut core = lock(&self.core);
        let size_bytes = self.segments().last().map_or(0, |active| active.size());
        // Blocks that have been written no longer count as preallocated.
        let left = core.reserve.up_to.saturating_sub(size_bytes);
        if let Some(claim) = &mut core.reserve.active {
            claim.shrink_to(left);
        }
        // As much again may be written before the next sync is over.
        let is_soon = synced_bytes >= BUSY_BYTES && size_bytes + synced_bytes >= segment_bytes / 2;
        if core.reserve.spare.is_some() || !is_soon {
            return;
        }
        let home = read(&self.home).clone();
        drop(core);
        let Some(spare) = Spare::make(home, segment_bytes) else {
            return;
        };
        let mut core = lock(&self.core);
        // The log may have been closed or moved meanwhile.
        let is_its = self.check_usable().is_ok() && Arc::ptr_eq(&spare.claim.dir, &self.dir());
        if is_its && core.reserve.spare.is_none() {
            core.reserve.spare = Some(spare);
        }
    }

    /// Claims the blocks that a killed process had reserved in the active segment, so that they are used or released.
    pub(crate) fn resume_reserve(&self) {
        let segments = self.segments();
        let Some(active) = segments.last() else {
            return;
        };
        // A small first segment has too few to matter. On a node with many logs, this skips most of them.
        if active.base_offset == 0 && active.size() < AHEAD_FROM_BYTES {
            return;
        }
        let file = active.log.get().ok();
        let reserved = file.and_then(|file| file.reserved_bytes().ok());
        if let Some(size_bytes) = reserved.filter(|bytes| *bytes >= RESUMED_FROM_BYTES) {
            let dir = self.dir();
            dir.ahead.count(size_bytes);
            let reserve = &mut lock(&self.core).reserve;
            reserve.set_active(active.size(), Some(Claim { size_bytes, dir }));
        }
    }
}

impl LogWriter {
    /// Releases the reserved blocks of an idle log, and writes its pending index entries.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn trim(&mut self) -> Result<()> {
        // Closing the file frees its blocks, which is slow, so it happens outside the lock.
        let spare = self.core()?.reserve.spare.take();
        drop(spare);
        let mut core = self.core()?;
        if core.reserve.active_bytes() == 0 {
            return Ok(());
        }
        core.reserve.release_active();
        let Some(active) = self.shared.segments().last().cloned() else {
            return Ok(());
        };
        let trimmed = active.log.get().and_then(|file| {
            file.set_len(active.size()).at("trimming", &active.log.path())?;
            active.index.flush()?;
            active.time_index.flush()?;
            active.txn_index.flush()
        });
        self.shared.check_io(trimmed)
    }
}
