//! Cutting a log's end, as a follower does whose leader has another history.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::write;
use odeon_model::Offset;

use crate::error::{Result, later_if_full};
use crate::partition::recovery::rebuild_producers;
use crate::partition::retention::drop_snapshots;
use crate::partition::segment::Segment;
use crate::partition::shared::{Core, Unsynced};
use crate::partition::writer::LogWriter;

impl LogWriter {
    /// Cuts the log so that it ends at `offset`, or before the batch that contains it. What is staged
    /// is dropped. The cut is durable when this returns: nothing of the old tail can come back under
    /// what is appended next. Returns the log end.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Corrupt`, `Closed`, `Offline`.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<Offset> {
        let mut core = self.core()?;
        self.shared.unstage(&mut core);
        if offset >= self.shared.view.log_end() {
            return Ok(self.shared.view.log_end());
        }
        self.shared.judge(self.shared.leave_journal(&mut core))?;
        if offset
            < self
                .shared
                .segments()
                .first()
                .map_or(0, |first| first.base_offset)
        {
            let result = self.start_anew(&mut core, offset.max(0));
            return self.judge_cut(result);
        }
        self.shared.turn();
        let result = self.cut(&mut core, offset);
        self.shared.turn();
        self.judge_cut(result)
    }

    /// A log that was cut in part is no log any more: where the disk is to blame its directory ends,
    /// without descriptors only the log.
    fn judge_cut(&self, result: Result<Offset>) -> Result<Offset> {
        if matches!(&result, Err(error) if error.is_out_of_descriptors()) {
            tracing::error!(
                partition = %self.shared.partition,
                "log truncation failed partway; the log is closed until the node restarts"
            );
            self.shared.closed.store(true, Ordering::Release);
        }
        self.shared.judge(result)
    }

    fn cut(&self, core: &mut Core, offset: Offset) -> Result<Offset> {
        let shared = &*self.shared;
        if offset < shared.view.high_watermark() {
            // Markers go that had decided what readers see.
            shared.view.unstable.doubt();
        }
        // Should this be interrupted, recovery reads everything behind the cut again.
        shared.dir().checkpoints.lower(&shared.partition, offset)?;
        let segments = shared.segments();
        let keep = segments.partition_point(|s| s.base_offset <= offset).max(1);
        let removed: Vec<_> = segments.iter().skip(keep).cloned().collect();
        let mut end = offset;
        if let Some(active) = segments.get(keep - 1)
            && let Some((position, header)) = active.find(offset)?
        {
            end = offset.min(header.base_offset.max(active.base_offset));
            active.truncate(position, end)?;
        }
        shared.change_segments(|segments| segments.truncate(keep));
        for segment in &removed {
            segment.remove()?;
        }
        self.settle(core, end)
    }

    /// Sets everything that depends on the log end, durably.
    fn settle(&self, core: &mut Core, end: Offset) -> Result<Offset> {
        let shared = &*self.shared;
        let view = &shared.view;
        let forgiven = |from| (from >= end).then_some(i64::MAX);
        let _ = shared
            .damaged_from
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, forgiven);
        // Before the end is published: whoever reads below it must find it steady.
        view.log_start.fetch_min(end, Ordering::AcqRel);
        view.durable_log_start.fetch_min(end, Ordering::AcqRel);
        view.journaled.store(0, Ordering::Release);
        view.log_end.store(end, Ordering::Release);
        view.flushed.fetch_min(end, Ordering::AcqRel);
        view.recovery_point.fetch_min(end, Ordering::AcqRel);
        view.high_watermark.fetch_min(end, Ordering::AcqRel);
        write(&shared.epochs).truncate_end(end);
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
        segments
            .last()
            .into_iter()
            .for_each(|active| work.add(active));
        work.folder = true;
        self.sync_now(work)?;
        // A recovery point never gets ahead of the epochs. Without room for these the old point stays,
        // which is not behind the cut: a crash then costs reading, and the next checkpoint saves both.
        let saved = shared.save_epochs().and_then(|()| {
            let log = view.log_start()..end;
            shared.dir().checkpoints.set(&shared.partition, log)
        });
        later_if_full(saved)?;
        view.flushed.store(end, Ordering::Release);
        view.recovery_point.store(end, Ordering::Release);
        core.touched = true;
        let rebuilt = rebuild_producers(
            &shared.place(),
            &shared.segments(),
            view.log_start()..end,
            end,
            None,
        )?;
        core.producers = rebuilt.producers;
        view.unstable.reset(rebuilt.undecided, end);
        view.unstable.replicated(view.high_watermark());
        core.last_snapshot = rebuilt.last_snapshot;
        core.next_offset = end;
        shared.project(core);
        Ok(end)
    }

    pub(crate) fn sync_now(&self, work: Unsynced) -> Result<()> {
        crate::partition::sync::sync_all(&self.shared, &self.shared.dir(), &work)
    }

    /// Drops everything and goes on at `offset`, in an empty segment. For a follower whose leader has
    /// none of its offsets any more.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<()> {
        let mut core = self.core()?;
        self.shared.unstage(&mut core);
        self.shared.judge(self.shared.leave_journal(&mut core))?;
        let result = self.start_anew(&mut core, offset);
        self.judge_cut(result).map(|_| ())
    }

    fn start_anew(&self, core: &mut Core, offset: Offset) -> Result<Offset> {
        self.shared.turn();
        let result = self.replace_all(core, offset);
        self.shared.turn();
        result
    }

    fn replace_all(&self, core: &mut Core, offset: Offset) -> Result<Offset> {
        let shared = &*self.shared;
        shared.dir().checkpoints.lower(&shared.partition, 0)?;
        let removed = shared.segments();
        shared.change_segments(Vec::clear);
        for segment in removed.iter() {
            segment.remove()?;
        }
        drop_snapshots(shared, |_| true)?;
        core.unsynced = Unsynced {
            made: core.unsynced.made,
            ..Unsynced::default()
        };
        let segment = shared
            .dir()
            .with_reserve(|| Segment::create(&shared.place(), offset))?;
        core.unsynced.add(&segment);
        shared.change_segments(|segments| segments.push(segment));
        let view = &shared.view;
        view.log_end.store(offset, Ordering::Release);
        view.log_start.store(offset, Ordering::Release);
        view.high_watermark.store(offset, Ordering::Release);
        view.flushed.store(offset, Ordering::Release);
        view.recovery_point.store(offset, Ordering::Release);
        core.producers.clear();
        write(&shared.epochs).truncate_end(0);
        self.settle(core, offset)
    }
}
