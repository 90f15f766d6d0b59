//! Copies a moving log's batches, and finally switches the log to the copy's files. A copy that has missed a removed
//! tombstone or marker starts again.

use std::sync::atomic::Ordering;

use odeon_kernel::locks::{lock, read, write};
use odeon_records::{PreparedBatch, check_crc, split_batches};

use crate::error::{LogError, Result};
use crate::lease::Lease;
use crate::partition::log::Log;
use crate::partition::shared::{Core, Shared, Unsynced};
use crate::partition::writer::{LogWriter, Origin};

/// Whether the copy is a prefix of the log.
pub(super) fn is_prefix_of(copy: &Log, log: &Log) -> bool {
    let (copied, view) = (copy.view().log_end(), log.view());
    if copied < view.local_start() || copied > view.log_end() {
        return false;
    }
    if copy.view().local_start() > view.local_start() || copy.view().log_start() > view.log_start()
    {
        // A power loss removed the copy's unsynced first segment.
        return false;
    }
    let Some(latest) = copy.reader().latest_epoch() else {
        return copy.view().local_start() == copied;
    };
    let same = log.reader().end_offset_for_epoch(latest.epoch);
    same.is_some_and(|(epoch, end)| epoch == latest.epoch && copied <= end)
}

/// Empties the copy, so that it continues at the log's local start.
pub(super) fn restart(log: &Log, writer: &mut LogWriter) -> Result<()> {
    let (start, owner) = (log.view().local_start(), *lock(&log.shared.head.owner));
    match owner.filter(|_| start > log.view().log_start()) {
        Some(owner) => writer.install_head(&log.reader().head_at(owner, start)?),
        None => writer.truncate_fully_and_start_at(log.view().log_start()),
    }
}

/// Copies the next batches. Returns the number of bytes read.
pub(super) fn copy(
    from: &Log,
    to: &Log,
    writer: &mut LogWriter,
    max_bytes: usize,
) -> Result<usize> {
    let reader = from.reader();
    let source = reader.provenance();
    if !writer.continue_from(source)? {
        tracing::warn!(
            partition = %from.partition(),
            "compaction removed tombstones or markers that a moving copy lacks; restarting the move"
        );
        restart(from, writer)?;
        writer.continue_from(source)?;
    }
    let at = to.view().log_end();
    let read = reader.read(at, max_bytes, from.view().log_end(), true)?;
    let bytes = read.records.len();
    if reader.provenance() != source {
        // Compaction replaced a segment during the read. The next step reads again.
        return Ok(bytes);
    }
    let corrupt = |detail: String| {
        reader.note_damage(at);
        let path = from.folder();
        LogError::Corrupt { path, detail }
    };
    for batch in split_batches(read.records) {
        let (header, batch) = batch.map_err(|error| corrupt(error.to_string()))?;
        check_crc(&batch).map_err(|error| corrupt(error.to_string()))?;
        if header.base_offset < at && to.reader().size_bytes() == 0 {
            // The log starts within a batch, and the copy with that batch.
            writer.truncate_fully_and_start_at(header.base_offset)?;
        }
        let batch = PreparedBatch::from_trusted(batch).map_err(|e| corrupt(e.to_string()))?;
        writer.stage(batch, Origin::Replica)?;
    }
    writer.write()?;
    Ok(bytes)
}

/// Discards the staged batches and the unfinished sync of a failed step.
pub(super) fn reset_writer(writer: &mut LogWriter) {
    let held = writer.lease();
    let newer = Lease { incarnation: held.incarnation + 1, ..held };
    // If the copy is closed, the next step fails too.
    if let Ok(newer) = writer.log().take_lease(newer) {
        *writer = newer;
    }
}

/// Makes all that was copied durable.
pub(super) fn sync(writer: &mut LogWriter) -> Result<()> {
    if let Some(job) = writer.sync_job()? {
        writer.complete_sync(job.run())?;
    }
    Ok(())
}

impl Shared {
    /// Switches to the files of a complete and synced copy. The caller holds the writer's lock.
    pub(super) fn adopt_home(&self, core: &mut Core, other: &Log) {
        let mut theirs = lock(&other.shared.core);
        let _writing = lock(&self.head.writing);
        let (adopted, mut copies) = (other.shared.copies(), lock(&self.copies));
        (copies.provenance, copies.is_saved) = (adopted.provenance, false);
        self.bump_generation();
        *write(&self.segments) = other.shared.segments();
        *write(&self.home) = read(&other.shared.home).clone();
        *lock(&self.head.owner) = *lock(&other.shared.head.owner);
        self.head.anchors.is_unsaved.store(true, Ordering::Release);
        let head_end = other.view().head_end.load(Ordering::Acquire);
        self.view.head_end.store(head_end, Ordering::Release);
        self.bump_generation();
        drop(copies);
        core.reserve = std::mem::take(&mut theirs.reserve);
        core.last_snapshot = theirs.last_snapshot;
        core.deletions.clear();
        core.append_copy = None;
        core.touched = true;
        // A sync in flight can no longer publish its result, so leave work for the next one.
        let is_awaited = core.syncing.take().is_some() || !core.unsynced.is_empty();
        core.unsynced = Unsynced::default();
        if is_awaited && let Some(active) = self.segments().last() {
            core.unsynced.add(active);
        }
        let end = self.view.log_end();
        self.view.recovery_point.fetch_max(end, Ordering::AcqRel);
        self.view.flushed.fetch_max(end, Ordering::AcqRel);
        let stored = lock(&other.shared.stored_epochs).clone();
        *lock(&self.stored_epochs) = stored;
        self.project(core);
        other.shared.closed.store(true, Ordering::Release);
    }
}
