//! The next segment of a busy page-cache log, made ahead with all its blocks.
//!
//! A file system that looks for a file's blocks holds up appends to that file, and on a busy disk it looks for
//! seconds. So it does that for a file that nobody writes to yet, on the thread of a sync. The file has no name
//! before it is a segment: no stop, move or recovery has to know of it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::disk::SpareFile;

use crate::config::SyncMode;
use crate::dir::DirState;
use crate::files::{lock, read};
use crate::shared::{Core, Home, Shared};

/// A log is busy if one sync finds so much.
const BUSY_BYTES: u64 = 4 << 20;
/// Less behind a file's end is the file system's own.
const RESERVE_FROM_BYTES: u64 = 1 << 20;

/// Looks that follow each other sooner say nothing of a log's pace.
const LOOK_SPAN: Duration = Duration::from_secs(5);
/// What would not be filled in this time goes back.
const FILLED_WITHIN: Duration = Duration::from_secs(3600);

/// How fast a log grows, as its upkeep sees it.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// When it was last looked at (monotonic), and what was appended since.
    looked_at: Duration,
    since_bytes: u64,
    /// Up to then; none before the first look.
    bytes_per_s: Option<u64>,
}

impl Growth {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.since_bytes += bytes;
    }

    pub(crate) fn look(&mut self, now: Duration) {
        let span = now.saturating_sub(self.looked_at);
        if span >= LOOK_SPAN {
            // The first span began before the log did.
            let is_first = std::mem::replace(&mut self.looked_at, now).is_zero();
            let bytes = std::mem::take(&mut self.since_bytes);
            self.bytes_per_s = (!is_first).then_some(bytes.div_ceil(span.as_secs()));
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.bytes_per_s == Some(0) && self.since_bytes == 0
    }

    /// Whether so much is reserved in vain; not once it has become busy again.
    pub(crate) fn is_too_slow_for(&self, reserved_bytes: u64) -> bool {
        let fills = |bytes_per_s: u64| bytes_per_s.saturating_mul(FILLED_WITHIN.as_secs());
        let is_slow = self
            .bytes_per_s
            .is_some_and(|pace| fills(pace) < reserved_bytes);
        is_slow && self.since_bytes < BUSY_BYTES
    }
}

/// Its blocks count among those that the directory reserves ahead.
#[derive(Debug)]
pub(crate) struct Spare {
    file: Box<dyn SpareFile>,
    size_bytes: u64,
    dir: Arc<DirState>,
}

impl Spare {
    /// None where the directory has reserved enough, or its file system makes none: that costs only speed.
    fn make(Home { place, dir }: Home, size_bytes: u64) -> Option<Self> {
        // Somebody else may have filled the disk since its limit was set.
        dir.ahead.follow(place.disk.space_bytes(dir.path()));
        if !dir.ahead.take(size_bytes) {
            return None;
        }
        let Ok(file) = place.disk.spare(&place.folder.path(), size_bytes) else {
            dir.ahead.give_back(size_bytes);
            return None;
        };
        Some(Self {
            file,
            size_bytes,
            dir,
        })
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Makes it the file at `path`, unless there is one; whether it did.
    pub(crate) fn name(&self, path: &Path) -> bool {
        self.file.name(path).is_ok()
    }

    /// Leaves the account of its blocks to the segment that it has become.
    pub(crate) fn into_reserved_bytes(mut self) -> u64 {
        std::mem::take(&mut self.size_bytes)
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        self.dir.ahead.give_back(self.size_bytes);
    }
}

impl Shared {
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
        self.settle_reserve(&mut core, size_bytes);
        // As much again may be written before the next sync is over.
        let is_soon = synced_bytes >= BUSY_BYTES && size_bytes + synced_bytes >= segment_bytes / 2;
        if core.spare.is_some() || !is_soon {
            return;
        }
        let home = read(&self.home).clone();
        drop(core);
        let Some(spare) = Spare::make(home, segment_bytes) else {
            return;
        };
        let mut core = lock(&self.core);
        // The log may have been closed or moved meanwhile.
        let is_its = self.check_usable().is_ok() && Arc::ptr_eq(&spare.dir, &self.dir());
        if is_its && core.spare.is_none() {
            core.spare = Some(spare);
        }
    }

    /// Takes over what a killed process had reserved in the active segment, to use it or to give it back.
    pub(crate) fn resume_reserve(&self) {
        let segments = self.segments();
        let Some(active) = segments.last() else {
            return;
        };
        let file = active.log.get().ok();
        let reserved = file.and_then(|file| file.reserved_bytes().ok());
        if let Some(reserved) = reserved.filter(|bytes| *bytes >= RESERVE_FROM_BYTES) {
            self.dir().ahead.count(reserved);
            let mut core = lock(&self.core);
            (core.reserved, core.reserved_to) = (reserved, active.size() + reserved);
        }
    }

    /// What is written into reserved blocks is no longer ahead.
    fn settle_reserve(&self, core: &mut Core, size_bytes: u64) {
        let left = core.reserved_to.saturating_sub(size_bytes);
        let used = core.reserved.saturating_sub(left);
        self.dir().ahead.give_back(used);
        core.reserved -= used;
    }
}
