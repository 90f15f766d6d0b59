//! Deletes a log's oldest records by age, by size or on request.
//!
//! Segments are removed oldest first and only below the high watermark. Their leader epochs and producer state are made
//! durable first. One segment always remains, so that offsets are never reused.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::locks::{lock, write};
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{Offset, Uuid};

use crate::config::LogConfig;
use crate::error::{At, LogError, Result, later_if_full};
use crate::file_io::files::{remove_if_there, rewrite};
use crate::format::names::{SNAPSHOT, file_name, parse_offset};
use crate::format::producer_snapshot;
use crate::partition::reader::LogReader;
use crate::partition::segment::Segment;
use crate::partition::shared::{Core, Shared};
use crate::partition::sync::sync_all;
use crate::partition::writer::LogWriter;

/// A removed segment whose files wait for `file.delete.delay.ms`.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub(crate) segment: Arc<Segment>,
    pub(crate) due: Duration,
}

/// The result of [`LogWriter::apply_retention`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retained {
    /// The number of removed segments.
    pub segments: usize,
    /// Their size in bytes.
    pub bytes: u64,
    /// The new log start offset.
    pub log_start: Offset,
}

impl LogWriter {
    /// Removes the oldest segments that are entirely below `high_watermark` and exceed `retention.ms` (by their largest
    /// timestamp), exceed `retention.bytes`, or are below the log start. Rolls the active segment first if it is due
    /// too. `file.delete.delay.ms` counts from the monotonic time `now`. A tiered log applies its local limits instead,
    /// only below its tiered end, and keeps its log start.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Corrupt`, `Closed`, `Offline`.
    pub fn apply_retention(
        &mut self,
        now_ms: i64,
        now: Duration,
        high_watermark: Offset,
    ) -> Result<Retained> {
        let folder = self.shared.place().folder;
        // Retention frees space, but first needs some.
        let retain = || self.retain(now_ms, now, high_watermark);
        let retained = self.shared.dir().with_reserve(retain);
        if let Err(LogError::Io { .. }) = &retained {
            // If the log was deleted or moved meanwhile, its missing files are not a disk failure.
            self.shared.check_usable()?;
            if !Arc::ptr_eq(&folder, &self.shared.place().folder) {
                return Ok(Retained::default());
            }
        }
        self.shared.check_io(retained)
    }

    fn retain(&self, now_ms: i64, now: Duration, high_watermark: Offset) -> Result<Retained> {
        let shared = &*self.shared;
        let mut core = self.core()?;
        let bounds = Bounds::of(shared, high_watermark);
        let owner = bounds.config.tiering.map(|tiering| tiering.owner);
        if shared.is_roll_due(now_ms)? {
            self.roll_locked(&mut core)?;
        }
        let mut due = count_due(shared, now_ms, &bounds)?;
        // The log continues in an empty segment, so that offsets are never reused.
        if due > 0 && due == shared.segments().len() && !self.roll_locked(&mut core)? {
            due -= 1;
        }
        let segments = shared.segments();
        if due > 0 {
            bounds.assert_removable(shared, segments[due].base_offset);
        }
        if due > 0 && owner.is_none() {
            shared.raise_log_start(segments[due].base_offset);
        }
        drop(core);
        self.remove_oldest(&segments[..if due > 0 { due + 1 } else { 0 }], owner, now)
    }

    /// Removes all but the last of `oldest`. Their records are deleted, or in the store under `owner`. Holds the log's
    /// lock only for the quick steps, so that appends continue on a busy disk.
    pub(super) fn remove_oldest(
        &self,
        oldest: &[Arc<Segment>],
        owner: Option<Uuid>,
        now: Duration,
    ) -> Result<Retained> {
        let shared = &*self.shared;
        shared.save_anchors()?;
        let mut done = Retained { log_start: shared.view.log_start(), ..Retained::default() };
        let Some((kept, removed)) = oldest.split_last() else {
            return Ok(done);
        };
        let next = kept.base_offset;
        // These must be durable first. The epochs or the head show recovery that the segments were removed on purpose,
        // the snapshot or the head has their producers, and the last segment's name gives the log end.
        shared.save_epochs()?;
        let head = match owner.filter(|_| next > done.log_start) {
            Some(owner) => Some(shared.head_at(owner, next)?),
            None => self.keep_producers(next).map(|()| None)?,
        };
        let core = self.core()?;
        let writing = lock(&shared.head.writing);
        if !shared.segments().iter().any(|segment| Arc::ptr_eq(segment, kept))
            || next < shared.view.head_end.load(Ordering::Acquire)
        {
            // The log was truncated, compacted or moved meanwhile. The next call starts again.
            return Ok(done);
        }
        drop(core);
        shared.save_head(&writing, head.as_ref())?;
        shared.drop_disowned_records();
        drop(writing);
        shared.place().sync_folder()?;
        drop_snapshots(shared, |offset| offset < next)?;
        let delay_ms = match shared.dir().is_low_on_space() {
            true => 0,
            false => shared.config().file_delete_delay_ms.max(0).unsigned_abs(),
        };
        let due = now + Duration::from_millis(delay_ms);
        for segment in removed {
            let bytes = segment.size();
            if !self.retire(segment.clone(), due)? {
                // The log was truncated or compacted meanwhile. The next call continues.
                break;
            }
            done.bytes += bytes;
            done.segments += 1;
            // One at a time, because recovery would take a gap after a power loss for lost records.
            shared.place().sync_folder()?;
        }
        Ok(done)
    }

    /// Takes `segment` out of the log if it is still the oldest. Its files are removed later.
    pub(crate) fn retire(&self, segment: Arc<Segment>, due: Duration) -> Result<bool> {
        let mut core = self.core()?;
        let shared = &self.shared;
        let stays = |other: &Arc<Segment>| !Arc::ptr_eq(other, &segment);
        if shared.segments().first().is_none_or(stays) {
            return Ok(false);
        }
        // A truncation since the decision may have made it the active segment again.
        if shared.segments().get(1).is_none_or(|next| next.base_offset > shared.view.local_start())
        {
            return Ok(false);
        }
        segment.mark_deleted()?;
        shared.change_segments(|segments| segments.retain(stays));
        let first = shared.segments().first().map(|first| first.base_offset);
        if shared.damage().is_some_and(|damage| Some(damage) < first) {
            shared.reset_damage();
        }
        core.unsynced.segments.retain(stays);
        core.unsynced.sealed.retain(stays);
        core.unsynced.folder = true;
        core.deletions.push(Deletion { segment, due });
        Ok(true)
    }

    /// Makes sure that the producers' state survives without the segments before `start`.
    fn keep_producers(&self, start: Offset) -> Result<()> {
        let shared = &*self.shared;
        let has_any = |core: &Core| !core.producers.is_empty() || core.last_snapshot.is_some();
        if !has_any(&*self.core()?) {
            return Ok(());
        }
        let disk = &shared.place().disk;
        let path = shared.place().folder.join(&file_name(start, SNAPSHOT));
        if disk.exists(&path) {
            let bytes = disk.read(&path).at("reading", &path)?;
            // An earlier sync of it may have failed.
            if producer_snapshot::decode(&bytes).is_ok()
                && let Some(file) = rewrite(disk, &path)?
            {
                return file.sync_data().at("syncing", &path);
            }
        }
        // The snapshot was lost in a crash. One at the log end replaces it, once the log is synced up to there.
        let mut core = self.core()?;
        let end = shared.view.log_end();
        let mut producers = core.producers.clone();
        for staged in core.staged.iter().rev() {
            // Staged batches are not in the log yet.
            if let Some((id, previous)) = &staged.undo {
                producers.restore(*id, previous.clone());
            }
        }
        let bytes = producer_snapshot::encode(&producers);
        let mut work = core.all_unsynced();
        work.snapshots.push(shared.place().save_snapshot(end, &bytes)?);
        core.last_snapshot = Some(end);
        self.sync_now(work)
    }

    /// Advances the log start to `offset`. Earlier records are no longer served, and the next
    /// [`LogWriter::apply_retention`] removes their segments. Returns the log start, which is durable after
    /// [`LogWriter::save_log_start`].
    ///
    /// # Errors
    /// `OffsetOutOfRange` if `offset` is negative or above `high_watermark`; `Fenced`, `Closed`, `Offline`.
    pub fn delete_records(&mut self, offset: Offset, high_watermark: Offset) -> Result<Offset> {
        let _core = self.core()?;
        let view = &self.shared.view;
        if offset > high_watermark || offset < 0 {
            return Err(LogError::OffsetOutOfRange {
                partition: self.shared.partition.clone(),
                offset,
                log_start: view.log_start(),
                log_end: high_watermark,
            });
        }
        self.shared.raise_log_start(offset);
        Ok(view.log_start())
    }

    /// Removes the files of the deleted segments whose delay has passed. Returns the number of segments.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn run_deletions(&mut self, now: Duration) -> Result<usize> {
        let due: Vec<Deletion> = {
            let mut core = self.core()?;
            let is_due = |deletion: &mut Deletion| deletion.due <= now;
            core.deletions.extract_if(.., is_due).collect()
        };
        // Without the lock, because removing large files is slow on a busy disk.
        let removed = due.iter().try_for_each(|deletion| deletion.segment.remove());
        self.shared.check_io(removed)?;
        Ok(due.len())
    }

    /// Whether [`LogWriter::run_maintenance`] has something to do.
    ///
    /// # Errors
    /// `Fenced`, `Corrupt`, `Closed`, `Offline`.
    pub fn needs_maintenance(
        &mut self,
        now_ms: i64,
        now: Duration,
        high_watermark: Offset,
    ) -> Result<bool> {
        let mut core = self.core()?;
        core.growth.sample(now);
        let is_due = core.deletions.iter().any(|deletion| deletion.due <= now);
        Ok(is_due
            || core.has_excess_reserve()
            || self.shared.head.anchors.needs_saving()
            || self.shared.is_roll_due(now_ms)?
            || count_due(&self.shared, now_ms, &Bounds::of(&self.shared, high_watermark))? > 0)
    }

    /// Runs [`LogWriter::apply_retention`], [`LogWriter::run_deletions`] and, if the log is too slow to fill its
    /// reserved blocks, [`LogWriter::trim`]. Postpones work that lacks disk space or file descriptors. Blocks, while
    /// appends continue.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Corrupt`, `Closed`, `Offline`.
    pub fn run_maintenance(
        &mut self,
        now_ms: i64,
        now: Duration,
        high_watermark: Offset,
    ) -> Result<Retained> {
        let retained = later_if_full(self.apply_retention(now_ms, now, high_watermark))?;
        self.run_deletions(now)?;
        if self.core()?.has_excess_reserve() {
            later_if_full(self.trim())?;
        }
        Ok(retained)
    }

    /// The former name of [`LogWriter::needs_maintenance`].
    ///
    /// # Errors
    /// As [`LogWriter::needs_maintenance`].
    #[deprecated(note = "use `needs_maintenance`")]
    pub fn needs_upkeep(
        &mut self,
        now_ms: i64,
        now: Duration,
        high_watermark: Offset,
    ) -> Result<bool> {
        self.needs_maintenance(now_ms, now, high_watermark)
    }

    /// The former name of [`LogWriter::run_maintenance`].
    ///
    /// # Errors
    /// As [`LogWriter::run_maintenance`].
    #[deprecated(note = "use `run_maintenance`")]
    pub fn upkeep(
        &mut self,
        now_ms: i64,
        now: Duration,
        high_watermark: Offset,
    ) -> Result<Retained> {
        self.run_maintenance(now_ms, now, high_watermark)
    }

    /// When [`LogWriter::run_deletions`] has something to do next (monotonic time).
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn next_deletion(&self) -> Result<Option<Duration>> {
        Ok(self.core()?.deletions.iter().map(|deletion| deletion.due).min())
    }
}

impl Shared {
    pub(super) fn raise_log_start(&self, offset: Offset) {
        let before = self.view.log_start.fetch_max(offset, Ordering::AcqRel);
        self.view.high_watermark.fetch_max(offset, Ordering::AcqRel);
        if before < offset {
            write(&self.epochs).truncate_start(offset);
            self.dir().checkpoints.note_start(&self.partition, offset);
        }
    }
}

impl LogReader {
    /// Returns whether the log is known to have nothing to sync, expire, trim, roll or delete now. May read an index or
    /// a segment's batch headers, but does not wait for the writer.
    pub fn is_at_rest(&self, now_ms: i64) -> bool {
        let shared = &*self.shared;
        let expiration_ms = shared.config().producer_id_expiration_ms;
        let is_settled = shared.core.try_lock().is_ok_and(|core| {
            core.unsynced.is_empty()
                && core.deletions.is_empty()
                && core.reserve.size_bytes() == 0
                && !core.producers.needs_expiry(now_ms, expiration_ms)
        });
        // Also for a busy log: what this reads is cached, so the writer's own check need not wait for the disk.
        shared.check_usable().is_ok()
            && matches!(count_due(shared, now_ms, &Bounds::of(shared, Offset::MAX)), Ok(0))
            && matches!(shared.is_roll_due(now_ms), Ok(false))
            && !shared.head.anchors.needs_saving()
            && is_settled
    }
}

/// What limits one pass of retention. It is read once, because these values change without the log's lock.
struct Bounds {
    config: Arc<LogConfig>,
    local_start: Offset,
    tiered_end: Offset,
    high_watermark: Offset,
}

impl Bounds {
    fn of(shared: &Shared, high_watermark: Offset) -> Self {
        Self {
            config: shared.config(),
            local_start: shared.view.local_start(),
            tiered_end: shared.view.tiered_end().unwrap_or(0),
            high_watermark,
        }
    }

    /// Asserts that the segments before `end` may be removed.
    fn assert_removable(&self, shared: &Shared, end: Offset) {
        let partition = &shared.partition;
        assert!(
            end <= self.high_watermark,
            "retention would remove uncommitted records of {partition}, up to {end}"
        );
        if end <= self.local_start {
            return;
        }
        if self.config.tiering.is_some() {
            // The store must have these records before their last local copy goes. The planted bug is left for the
            // simulation's own check to find.
            assert!(
                end <= self.tiered_end || is_planted(Bug::EarlyLocalDeletion),
                "retention would remove records of {partition} before their upload, up to {end}"
            );
        } else {
            assert!(
                self.config.delete,
                "retention would remove records of {partition} against its cleanup policy"
            );
        }
    }
}

/// Returns the number of oldest segments that retention may remove.
fn count_due(shared: &Shared, now_ms: i64, bounds: &Bounds) -> Result<usize> {
    let config = &bounds.config;
    let start = bounds.local_start;
    let log_end = shared.view.log_end();
    let segments = shared.segments();
    let size: u64 = segments.iter().map(|segment| segment.size()).sum();
    let (limit_ms, limit_bytes) = match config.tiering {
        Some(tiering) => (tiering.local_retention_ms, tiering.local_retention_bytes),
        None if config.delete => (config.retention_ms, config.retention_bytes),
        None => (-1, -1),
    };
    let bound = match config.tiering.is_some() && !is_planted(Bug::EarlyLocalDeletion) {
        true => bounds.high_watermark.min(bounds.tiered_end.max(start)),
        false => bounds.high_watermark,
    };
    let limit = u64::try_from(limit_bytes).ok();
    let mut excess = limit.map_or(0, |limit| size.saturating_sub(limit));
    for (count, segment) in segments.iter().enumerate() {
        let end = segments.get(count + 1).map_or(log_end, |next| next.base_offset);
        let is_active = count + 1 == segments.len();
        if end > bound || (is_active && segment.size() == 0) {
            return Ok(count);
        }
        let below_start = end <= start;
        let too_many = excess > 0 && excess >= segment.size() && limit.is_some();
        let too_old = limit_ms >= 0 && {
            let newest_ms = segment.newest_ms(now_ms, limit_ms, config)?;
            now_ms.saturating_sub(newest_ms) > limit_ms
                && (config.tiering.is_some() || !shared.dir().keeps_restored(newest_ms, now_ms))
        };
        if !(below_start || too_many || too_old) {
            return Ok(count);
        }
        excess = excess.saturating_sub(segment.size());
    }
    Ok(segments.len())
}

/// Removes producer snapshots by their offset.
pub(crate) fn drop_snapshots(shared: &Shared, which: impl Fn(Offset) -> bool) -> Result<()> {
    let place = &shared.place();
    let folder = place.folder.path();
    for entry in place.disk.read_dir(&folder).at("listing", &folder)? {
        if let Some(offset) = parse_offset(&entry.name, SNAPSHOT).filter(|offset| which(*offset)) {
            remove_if_there(&place.disk, &folder.join(file_name(offset, SNAPSHOT)))?;
        }
    }
    Ok(())
}

// Making a log's start offset durable, so that deleted records do not return after a crash.

impl LogWriter {
    /// Saves the current log start offset and publishes it as
    /// [`LogView::durable_log_start`](crate::LogView::durable_log_start). Nothing is published if the log was
    /// truncated, compacted or moved in the meantime; call it again then. Blocks, while appends continue.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn save_log_start(&self) -> Result<()> {
        let (shared, view) = (&*self.shared, &self.shared.view);
        let core = self.core()?;
        let (start, dir) = (view.log_start(), shared.dir());
        let generation = shared.generation.load(Ordering::Acquire);
        dir.checkpoints.note_start(&shared.partition, start);
        // A page-cache log must not end before its start after a power loss, or lose its directory.
        let work = (view.recovery_point() < start).then(|| core.all_unsynced());
        drop(core);
        if let Some(work) = work {
            sync_all(shared, &dir, &work)?;
        }
        let saved = dir.checkpoints.save_start(&shared.partition, start);
        saved.inspect_err(|error| dir.check_io(error))?;
        let _core = self.core()?;
        if shared.generation.load(Ordering::Acquire) == generation {
            view.durable_log_start.fetch_max(start, Ordering::AcqRel);
        }
        Ok(())
    }
}
