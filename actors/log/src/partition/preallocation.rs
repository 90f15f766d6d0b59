//! Disk blocks that a log has before it writes to them: behind its active segment's end, and for its next segment.
//!
//! A file system that looks for a file's blocks holds up appends to that file, and on a busy disk it looks for
//! seconds. So a busy page-cache log has that done for a spare file that nobody writes to yet, on the thread of a
//! sync. The file has no name before it is a segment: no stop, move or recovery has to know of it.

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
/// The same where acknowledgements do not wait for the disk.
const AHEAD_FROM_CACHED_BYTES: u64 = 16 << 20;
/// At least this is reserved for deferred appends, whatever the size of their segment.
const AHEAD_MIN_BYTES: u64 = 256 << 10;
/// At most this is reserved by an append.
const AHEAD_BYTES: u64 = 64 << 20;
/// A log is busy if one sync finds so much.
const BUSY_BYTES: u64 = 4 << 20;
/// Less behind a file's end is the file system's own.
const RESUMED_FROM_BYTES: u64 = 1 << 20;

/// Looks that follow each other sooner say nothing of a log's pace.
const LOOK_SPAN: Duration = Duration::from_secs(5);
/// What would not be filled in this time goes back.
const FILLED_WITHIN: Duration = Duration::from_secs(3600);

/// How fast a log grows, as its upkeep sees it.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// When it was last looked at (monotonic), and what was appended since.
    looked_at: Option<Duration>,
    since_bytes: u64,
    /// Between the last two looks.
    bytes_per_s: Option<u64>,
}

impl Growth {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.since_bytes += bytes;
    }

    pub(crate) fn look(&mut self, now: Duration) {
        let span = self.looked_at.map(|then| now.saturating_sub(then));
        if span.is_none_or(|span| span >= LOOK_SPAN) {
            let bytes = std::mem::take(&mut self.since_bytes);
            self.bytes_per_s = span.map(|span| bytes.div_ceil(span.as_secs()));
            self.looked_at = Some(now);
        }
    }

    fn is_idle(&self) -> bool {
        self.bytes_per_s == Some(0) && self.since_bytes == 0
    }

    /// Whether so much is reserved in vain; not once it has become busy again.
    fn is_too_slow_for(&self, reserved_bytes: u64) -> bool {
        let fills = |bytes_per_s: u64| bytes_per_s.saturating_mul(FILLED_WITHIN.as_secs());
        let is_slow = self.bytes_per_s.is_some_and(|pace| fills(pace) < reserved_bytes);
        is_slow && self.since_bytes < BUSY_BYTES
    }
}

/// Bytes that count among those which a directory reserves ahead, for as long as this is there.
#[derive(Debug)]
pub(crate) struct Claim {
    size_bytes: u64,
    dir: Arc<DirState>,
}

impl Claim {
    /// None where the directory has reserved enough.
    fn take(dir: Arc<DirState>, size_bytes: u64) -> Option<Self> {
        dir.ahead.take(size_bytes).then(|| Self { size_bytes, dir })
    }

    fn shrink_to(&mut self, size_bytes: u64) {
        let less = self.size_bytes.saturating_sub(size_bytes);
        self.dir.ahead.give_back(less);
        self.size_bytes -= less;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A next segment with all its blocks.
#[derive(Debug)]
pub(crate) struct Spare {
    file: Box<dyn SpareFile>,
    claim: Claim,
}

impl Spare {
    /// None where the directory has reserved enough, or its file system makes none: that costs only speed.
    fn make(Home { place, dir }: Home, size_bytes: u64) -> Option<Self> {
        // Somebody else may have filled the disk since its limit was set.
        dir.ahead.follow(place.disk.space_bytes(dir.path()));
        let claim = Claim::take(dir, size_bytes)?;
        let file = place.disk.spare(&place.folder.path(), size_bytes).ok()?;
        Some(Self { file, claim })
    }

    /// Makes it the file at `path`, unless there is one; its blocks if it did.
    pub(crate) fn name(self, path: &Path) -> Option<Claim> {
        self.file.name(path).ok().map(|()| self.claim)
    }
}

/// What is reserved for one log.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    /// Behind the active segment's end.
    active: Option<Claim>,
    /// No append that ends up to here reserves more.
    up_to: u64,
    pub(crate) spare: Option<Spare>,
}

impl Reserve {
    /// Of the active segment.
    pub(crate) fn active_bytes(&self) -> u64 {
        self.active.as_ref().map_or(0, |claim| claim.size_bytes)
    }

    /// Whether the active segment has its blocks up to `position`.
    pub(crate) fn covers(&self, position: u64) -> bool {
        self.active.is_some() && position <= self.up_to
    }

    /// In all.
    pub(crate) fn size_bytes(&self) -> u64 {
        let spare = self.spare.as_ref();
        self.active_bytes() + spare.map_or(0, |spare| spare.claim.size_bytes)
    }

    /// Whether a log that grows so is in no hurry to fill it. Less than whole segments goes back only when the log
    /// idles: its next write would reserve as much again.
    pub(crate) fn is_in_vain(&self, growth: &Growth) -> bool {
        match self.spare.is_some() || self.active_bytes() > AHEAD_BYTES {
            true => growth.is_too_slow_for(self.size_bytes()),
            false => self.active_bytes() > 0 && growth.is_idle(),
        }
    }

    /// The active segment has these blocks from `position` on, and no others.
    pub(crate) fn set_active(&mut self, position: u64, claim: Option<Claim>) {
        self.active = claim;
        self.up_to = position + self.active_bytes();
    }

    /// The active segment has none any more; its file is trimmed by the caller.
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
        // What settles for the page cache only saves processor time by it, and waits behind no sync for that.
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
            // A file system without it costs only speed.
            Err(_) => reserve.up_to = u64::MAX,
        }
    }

    /// Makes the next segment if it will soon be needed, behind a sync of `synced_bytes`. Blocks for as long as
    /// the disk takes; appends go on meanwhile.
    pub(crate) fn prepare_spare(&self, synced_bytes: u64) {
        let config = self.config();
        if config.sync != SyncMode::PageCache {
            return;
        }
        let segment_bytes = u64::from(config.segment_bytes);
        let mut core = lock(&self.core);
        let size_bytes = self.segments().last().map_or(0, |active| active.size());
        // What is written into reserved blocks is no longer ahead.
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

    /// Takes over what a killed process had reserved in the active segment, to use it or to give it back.
    pub(crate) fn resume_reserve(&self) {
        let segments = self.segments();
        let Some(active) = segments.last() else {
            return;
        };
        // A small first segment has none, and most of many logs have no other.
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
    /// Gives reserved blocks back and writes the index's tail; for a log that has been idle.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn trim(&mut self) -> Result<()> {
        // Closing it frees its blocks, which no append shall wait for.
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
        self.shared.judge(trimmed)
    }
}
