//! Truncates a log, as a follower does if it has diverged from its leader or is damaged.
//!
//! A log always ends after its last batch or at the base offset of an empty segment. A damaged log quarantines what
//! it removes, and has a lost tail from before the first change until it has caught up again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::{lock, write};
use odeon_model::Offset;

use crate::error::{LogError, Result, UnlessCorrupt, later_if_full};
use crate::file_io::quarantine;
use crate::format::head::LogHead;
use crate::partition::recovery::rebuild_producers;
use crate::partition::retention::drop_snapshots;
use crate::partition::segment::Segment;
use crate::partition::shared::{Core, Unsynced};
use crate::partition::writer::LogWriter;

impl LogWriter {
    /// Durably truncates the log after the last intact batch that ends at `offset` or before. Drops staged batches.
    /// Returns the log end.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Corrupt`, `Closed`, `Offline`.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<Offset> {
        let mut core = self.core()?;
        self.shared.unstage(&mut core);
        if offset >= self.shared.view.log_end() {
            // A leader requests this if it does not know the last epoch.
            self.log().reader().check_last_epoch(self.lease.leader_epoch)?;
            return Ok(self.shared.view.log_end());
        }
        // Replay would otherwise restore the removed batches, or write them over their replacements.
        self.shared.check_io(self.shared.leave_journal(&mut core))?;
        // Local retention may be advancing the local start.
        drop(lock(&self.shared.head.writing));
        let view = &self.shared.view;
        let head_end = view.head_end.load(Ordering::Acquire);
        let first = self.shared.segments().first().map_or(0, |first| first.base_offset);
        if offset < first.max(head_end) {
            self.shared.check_io(self.begin_repair())?;
            // A higher log start would delete the records in the store, if this replica became the leader.
            let start = if head_end > 0 { offset.min(view.log_start()) } else { offset };
            let result = self.reset_to(&mut core, start.max(0), None);
            return self.check_truncation(result);
        }
        self.assert_detached(&core);
        // The generation is odd in between, which makes concurrent reads retry. It must become even after an error too.
        self.shared.bump_generation();
        let result = self.cut(&mut core, offset);
        self.shared.bump_generation();
        self.check_truncation(result)
    }

    /// Asserts that nothing can write the removed offsets again. It runs before the generation becomes odd, so that a
    /// panic leaves the log readable.
    fn assert_detached(&self, core: &Core) {
        let partition = &self.shared.partition;
        assert!(core.staged.is_empty(), "{partition} would be truncated with staged batches");
        let dir = self.shared.dir();
        // During a replay, the quick check is true for every partition.
        let is_journaled = dir.journal.may_have_entries(partition)
            && dir.journal.logs().iter().any(|(other, _)| other == partition);
        assert!(!is_journaled, "a replay of the journal would undo the truncation of {partition}");
    }

    /// A partly truncated log is unusable. A disk error takes its directory offline, and a lack of file descriptors
    /// closes only the log.
    fn check_truncation(&self, result: Result<Offset>) -> Result<Offset> {
        if matches!(&result, Err(error) if error.is_out_of_descriptors()) {
            tracing::error!(
                partition = %self.shared.partition,
                "log truncation failed partway; the log is closed until the node restarts"
            );
            self.shared.closed.store(true, Ordering::Release);
        }
        self.shared.check_io(result)
    }

    fn cut(&self, core: &mut Core, offset: Offset) -> Result<Offset> {
        let shared = &*self.shared;
        if offset < shared.view.high_watermark() {
            // This may remove the markers of transactions that readers have seen as complete.
            shared.view.unstable.invalidate();
        }
        let segments = shared.segments();
        let keep = segments.partition_point(|s| s.base_offset <= offset).max(1);
        let Some(active) = segments.get(keep - 1) else {
            return self.finish_truncation(core, offset, None);
        };
        let (position, end) = self.find_cut(active, offset)?;
        if self.begin_repair()? {
            // A full disk must not prevent the repair.
            later_if_full(quarantine::copy_tail(
                &shared.place().disk,
                &active.log.path(),
                position,
                shared.clock.now_ms(),
            ))?;
        }
        // If this is interrupted, recovery reads everything after the new end again.
        shared.dir().checkpoints.lower(&shared.partition, end)?;
        active.truncate(position, end)?;
        shared.change_segments(|segments| segments.truncate(keep));
        self.discard(&segments[keep..])?;
        let remake_from = active.is_damaged().then_some(active.base_offset);
        active.set_damaged(false);
        self.finish_truncation(core, end, remake_from)
    }

    /// Returns the position and the offset after the leading intact batches that end at `offset` or before.
    fn find_cut(&self, segment: &Segment, offset: Offset) -> Result<(u64, Offset)> {
        if self.shared.damage().is_none() {
            let by_headers = segment.find(offset).and_then(|found| {
                let position = found.map_or(segment.size(), |(position, _)| position);
                Ok((position, segment.offset_before(position)?))
            });
            match by_headers.unless_corrupt()? {
                Some(cut) => return Ok(cut),
                None => self.log().reader().note_damage(offset),
            }
        }
        let mut cut = (0, segment.base_offset);
        segment.scan_intact(Offset::MAX, Offset::MAX, |position, header, batch| {
            if position == cut.0 && header.next_offset() <= offset {
                cut = (position + batch.len() as u64, header.next_offset());
            }
            Ok(())
        })?;
        Ok(cut)
    }

    /// Durably notes that a damaged log is about to lose its tail. Returns whether the log is damaged.
    fn begin_repair(&self) -> Result<bool> {
        let shared = &*self.shared;
        let is_damaged = shared.damage().is_some();
        if is_damaged {
            shared.set_lost_end(shared.lost_end().max(Some(shared.view.log_end())))?;
        }
        Ok(is_damaged)
    }

    /// Removes segments, or quarantines them if the log is damaged or being repaired.
    fn discard(&self, segments: &[Arc<Segment>]) -> Result<()> {
        let shared = &*self.shared;
        let is_damaged = shared.damage().is_some() || shared.lost_end().is_some();
        shared.losses.has_quarantine.fetch_or(is_damaged, Ordering::AcqRel);
        segments.iter().try_for_each(|segment| match is_damaged {
            true => segment.quarantine(&shared.place().disk, shared.clock.now_ms()),
            false => segment.remove(),
        })
    }

    /// Sets everything that depends on the log end, durably.
    fn finish_truncation(
        &self,
        core: &mut Core,
        end: Offset,
        remake_from: Option<Offset>,
    ) -> Result<Offset> {
        let shared = &*self.shared;
        let view = &shared.view;
        let forgiven = |from| (from >= end).then_some(i64::MAX);
        let _ = shared.damaged_from.fetch_update(Ordering::AcqRel, Ordering::Acquire, forgiven);
        // Before the end is published, so that readers see consistent offsets.
        view.log_start.fetch_min(end, Ordering::AcqRel);
        view.durable_log_start.fetch_min(end, Ordering::AcqRel);
        view.tiered_end.fetch_min(end, Ordering::AcqRel);
        // The log has left the journal, so none of its entries counts any more.
        view.journaled.store(0, Ordering::Release);
        view.log_end.store(end, Ordering::Release);
        view.flushed.fetch_min(end, Ordering::AcqRel);
        view.recovery_point.fetch_min(end, Ordering::AcqRel);
        view.high_watermark.fetch_min(end, Ordering::AcqRel);
        write(&shared.epochs).truncate_end(end);
        shared.lower_anchors(end)?;
        drop_snapshots(shared, |offset| offset > end)?;
        core.reserve.release_active();
        // A sync in progress will publish nothing, and this one covers what it would have.
        let mut work = std::mem::take(&mut core.unsynced);
        if let Some((_, unfinished)) = core.syncing.take() {
            work.merge(unfinished);
        }
        let segments = shared.segments();
        let kept = |s: &Arc<Segment>| segments.iter().any(|kept| Arc::ptr_eq(kept, s));
        work.segments.retain(kept);
        work.sealed.retain(kept);
        segments.last().into_iter().for_each(|active| work.add(active));
        work.folder = true;
        self.sync_now(work)?;
        // The epochs are saved before the recovery point. On a full disk the old point stays, which is not after the
        // new end, and the next checkpoint saves both.
        let saved = shared.save_epochs().and_then(|()| {
            let log = view.log_start()..end;
            shared.dir().checkpoints.set(&shared.partition, log)
        });
        later_if_full(saved)?;
        view.flushed.store(end, Ordering::Release);
        view.recovery_point.store(end, Ordering::Release);
        self.rebuild_state(core, remake_from)?;
        if shared.damage().is_none() {
            // Reading the remaining batches may have found more.
            shared.reset_damage();
        }
        shared.assert_order(core);
        Ok(end)
    }

    /// Rebuilds the writer's state from the segments, and the transaction indexes from `remake_from` on.
    pub(super) fn rebuild_state(&self, core: &mut Core, remake_from: Option<Offset>) -> Result<()> {
        let (shared, view) = (&*self.shared, &self.shared.view);
        let end = view.log_end();
        core.touched = true;
        let rebuilt = rebuild_producers(
            &shared.place(),
            &shared.segments(),
            view.log_start()..end,
            end,
            remake_from,
        )?;
        core.producers = rebuilt.producers;
        core.charge_producers();
        view.unstable.reset(rebuilt.undecided, end);
        view.unstable.replicated(view.high_watermark());
        core.last_snapshot = rebuilt.last_snapshot;
        core.next_offset = end;
        shared.project(core);
        Ok(())
    }

    pub(crate) fn sync_now(&self, work: Unsynced) -> Result<()> {
        crate::partition::sync::sync_all(&self.shared, &self.shared.dir(), &work)
    }

    /// Removes all segments and continues at `offset` in an empty one. For a follower whose leader no longer has any of
    /// its offsets.
    ///
    /// # Errors
    /// `OffsetOutOfRange` if `offset` is negative; `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<()> {
        if offset < 0 {
            return Err(LogError::OffsetOutOfRange {
                partition: self.shared.partition.clone(),
                offset,
                log_start: 0,
                log_end: Offset::MAX,
            });
        }
        let mut core = self.core()?;
        self.shared.unstage(&mut core);
        self.shared.check_io(self.shared.leave_journal(&mut core))?;
        let result = self.reset_to(&mut core, offset, None);
        self.check_truncation(result).map(|_| ())
    }

    /// Durably replaces the log with one whose records before `head.local_start` are in the remote store. After a
    /// crash, the log is either that or a prefix of the old one.
    ///
    /// # Errors
    /// `Corrupt` if the head is invalid; `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn install_head(&mut self, head: &LogHead) -> Result<()> {
        if !head.is_valid() {
            let (path, detail) = (self.log().folder(), "the head to install is invalid".to_owned());
            return Err(LogError::Corrupt { path, detail });
        }
        let mut core = self.core()?;
        self.shared.unstage(&mut core);
        self.shared.check_io(self.shared.leave_journal(&mut core))?;
        if head.local_start < self.shared.view.log_end() {
            self.shared.check_io(self.begin_repair())?;
        }
        // On a full disk, this fails while the log is still usable. Removing the segments then frees space.
        self.shared.check_io(self.shared.dir().checkpoints.lower(&self.shared.partition, 0))?;
        let result = self.reset_to(&mut core, head.local_start, Some(head));
        if let Err(error) = &result {
            let partition = &self.shared.partition;
            tracing::error!(%partition, %error, "failed to replace a log; it is closed until the node restarts");
            self.shared.closed.store(true, Ordering::Release);
        }
        self.shared.check_io(result).map(|_| ())
    }

    fn reset_to(&self, core: &mut Core, offset: Offset, head: Option<&LogHead>) -> Result<Offset> {
        self.assert_detached(core);
        self.shared.bump_generation();
        let result = self.replace_all(core, offset, head);
        self.shared.bump_generation();
        result
    }

    fn replace_all(
        &self,
        core: &mut Core,
        offset: Offset,
        head: Option<&LogHead>,
    ) -> Result<Offset> {
        let shared = &*self.shared;
        let writing = lock(&shared.head.writing);
        let is_tiered =
            head.is_some() || shared.owner().is_some() || lock(&shared.head.owner).is_some();
        // After a crash partway, the old recovery point would make the removed segments look like lost data.
        shared.dir().checkpoints.lower(&shared.partition, 0)?;
        shared.lower_anchors(0)?;
        let removed = shared.segments();
        shared.change_segments(Vec::clear);
        // A tiered log loses its first segment last, or recovery would take a later one for the log start.
        let (first, others) = removed.split_at(removed.len().min(usize::from(is_tiered)));
        self.discard(others)?;
        if is_tiered {
            shared.place().sync_folder()?;
        }
        self.discard(first)?;
        shared.reset_damage();
        drop_snapshots(shared, |_| true)?;
        write(&shared.epochs).truncate_end(0);
        if is_tiered {
            shared.place().sync_folder()?;
            shared.save_epochs()?;
            shared.dir().with_reserve(|| shared.save_head(&writing, head))?;
        }
        // The old files need no sync any more, but a new partition directory still does.
        core.unsynced = Unsynced { made: core.unsynced.made, ..Unsynced::default() };
        let segment = shared.dir().with_reserve(|| Segment::create(&shared.place(), offset))?;
        core.unsynced.add(&segment);
        shared.change_segments(|segments| segments.push(segment));
        let view = &shared.view;
        view.log_end.store(offset, Ordering::Release);
        let log_start = head.map_or(offset, |head| head.log_start);
        view.log_start.store(log_start, Ordering::Release);
        if let Some(head) = head {
            view.durable_log_start.store(log_start, Ordering::Release);
            *write(&shared.epochs) = head.epochs_with(&[]);
        }
        view.high_watermark.store(offset, Ordering::Release);
        view.flushed.store(offset, Ordering::Release);
        view.recovery_point.store(offset, Ordering::Release);
        core.producers.clear();
        core.charge_producers();
        self.finish_truncation(core, offset, None)
    }
}
