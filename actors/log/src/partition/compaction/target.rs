//! Writes a compacted segment and swaps it for its sources, atomically with respect to crashes.
//!
//! ```text
//! 00.log.cleaned        written and synced              recovery removes it
//! 00.log.swap           synced                          recovery completes the swap
//! 00.log.deleted 10.log.deleted   synced                recovery completes the swap
//! 00.log                synced
//! ```
//!
//! The next segment starts only after that, because recovery treats a `.swap` and a `.cleaned` as one unfinished
//! swap.
//!
//! Readers can use the old segments for `file.delete.delay.ms`.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::SharedDisk;
use odeon_kernel::locks::lock;
use odeon_records::BatchHeader;

use super::filter::{Outcome, end_mark};
use super::{Cleaning, Source};
use crate::error::{At, LogError, Result};
use crate::file_io::dir::DirState;
use crate::file_io::disk_headroom;
use crate::format::names::{CLEANED, SWAP};
use crate::format::provenance::Provenance;
use crate::format::txn_index::AbortedTxn;
use crate::partition::copies::Copies;
use crate::partition::log::Log;
use crate::partition::retention::Deletion;
use crate::partition::segment::Segment;
use crate::partition::shared::{Core, Shared};

/// A segment that is being written.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) segment: Arc<Segment>,
    /// The segments that it replaces.
    sources: Vec<Source>,
    interval: u32,
    /// Batches that are not in the file yet.
    waiting: Vec<(BatchHeader, Bytes)>,
    /// The last batch, if it was removed.
    gone: Option<BatchHeader>,
    is_in_place: bool,
    dir: Arc<DirState>,
    /// The disk whose free space is checked; `None` for an internal topic, which may use all of it.
    disk: Option<SharedDisk>,
}

impl Target {
    pub(super) fn create(log: &Log, base_offset: i64) -> Result<Self> {
        let place = log.shared.place();
        let (segment, _) = Segment::create_in(&place, base_offset, CLEANED, None)?;
        Ok(Self {
            disk: (!log.partition().is_internal()).then(|| place.disk.clone()),
            segment,
            sources: Vec::new(),
            interval: log.config().index_interval_bytes,
            waiting: Vec::new(),
            gone: None,
            is_in_place: false,
            dir: log.directory(),
        })
    }

    pub(super) fn add_source(&mut self, source: Source) {
        self.sources.push(source);
    }

    /// Buffers what is kept of a batch.
    pub(super) fn take(
        &mut self,
        header: &BatchHeader,
        batch: Bytes,
        outcome: Outcome,
        aborted: Option<AbortedTxn>,
    ) -> Result<()> {
        if let Some(txn) = aborted {
            self.segment.txn_index.push(txn)?;
        }
        match outcome {
            Outcome::Remove => self.gone = Some(*header),
            Outcome::Keep => self.push(batch)?,
            Outcome::Rewrite(changed) => self.push(changed)?,
        }
        Ok(())
    }

    fn push(&mut self, batch: Bytes) -> Result<()> {
        let header = BatchHeader::parse(&batch).map_err(|error| LogError::Corrupt {
            path: self.segment.log.path(),
            detail: error.to_string(),
        })?;
        self.gone = None;
        self.waiting.push((header, batch));
        Ok(())
    }

    /// Writes the buffered batches and returns their size.
    pub(super) fn write(&mut self) -> Result<usize> {
        let start = self.segment.size();
        if let Some(disk) = &self.disk {
            let (dir, waiting) = (self.dir.path(), self.waiting.iter());
            let size_bytes = waiting.map(|(_, batch)| batch.len() as u64).sum();
            disk_headroom::borrow(size_bytes, disk.space_bytes(dir)).at("writing to", dir)?;
        }
        let slices: Vec<_> = self.waiting.iter().map(|(_, b)| IoSlice::new(b)).collect();
        let (file, path) = (self.segment.log.get()?, self.segment.log.path());
        file.write_all_at(&slices, start).at("writing", &path)?;
        let mut position = start;
        for (header, batch) in self.waiting.drain(..) {
            self.segment.note(position, &header, self.interval)?;
            position += batch.len() as u64;
        }
        self.segment.set_size(position);
        Ok(usize::try_from(position - start).unwrap_or(usize::MAX))
    }

    /// Replaces the sources durably. Returns the log's new generation and the segment's size, or `None` if the log
    /// has changed.
    pub(super) fn swap_in(mut self, cleaning: &Cleaning) -> Result<Option<(u64, u64)>> {
        let (log, clock) = (&cleaning.log, &cleaning.clock);
        let dir = log.directory();
        // A stopping node defers the syncs that a swap depends on.
        let is_over = lock(&dir.swaps_are_over);
        if *is_over {
            return Ok(None);
        }
        if let Some(gone) = self.gone {
            let mark = end_mark(&gone).map_err(|error| LogError::Corrupt {
                path: self.segment.log.path(),
                detail: error.to_string(),
            })?;
            self.push(Bytes::from(mark))?;
        }
        self.write()?;
        if let Some(last) = self.sources.last() {
            // Compaction must not restart the retention time of records without a timestamp.
            let modified_ms = last.segment.modified_ms().ok();
            let file = self.segment.log.get()?;
            let _ = modified_ms.map(|modified_ms| file.set_modified_ms(modified_ms));
        }
        self.segment.seal(true)?;
        self.assert_complete(cleaning);
        let mut core = lock(&log.shared.core);
        let generation = log.shared.generation.load(Ordering::Acquire);
        if log.shared.check_usable().is_err()
            || generation != cleaning.generation
            || !self.may_replace(&log.shared)
        {
            return Ok(None);
        }
        // Journal entries name positions in the old files, so replay would corrupt the new one.
        log.shared.leave_journal(&mut core)?;
        let Copies { mut provenance, hold, .. } = log.shared.copies();
        // Saved before the swap. A crash in between may rebuild a copy needlessly, but no copy can miss a removed
        // tombstone unnoticed.
        if cleaning.filter.removed_to > 0 {
            provenance.removed_to = provenance.removed_to.max(cleaning.filter.removed_to);
            provenance.removal_id = cleaning.rng.next_u64() as i64;
            log.shared.write_provenance(provenance, hold)?;
        }
        let delay_ms = log.config().file_delete_delay_ms.max(0).unsigned_abs();
        let due = clock.monotonic() + Duration::from_millis(delay_ms);
        // Set first, so that `Drop` keeps the output after a failure: its sources may already be gone.
        self.is_in_place = true;
        if let Err(error) = self.replace(&log.shared, &mut core, provenance, due) {
            // Which segments exist is unknown until the next recovery.
            match error.is_out_of_descriptors() {
                true => log.shared.closed.store(true, Ordering::Release),
                false => dir.fail(&format!("cannot replace segments: {error}")),
            }
            return Err(error);
        }
        let generation = log.shared.generation.load(Ordering::Acquire);
        drop(core);
        let folder = log.folder();
        let disk = log.shared.place().disk;
        disk.sync_dir(&folder).at("syncing", &folder)?;
        Ok(Some((generation, self.segment.size())))
    }

    /// Asserts that the segment has everything that the pass keeps of its sources.
    fn assert_complete(&self, cleaning: &Cleaning) {
        let partition = cleaning.partition();
        assert!(
            self.sources.last().is_some_and(|last| cleaning.position >= last.size),
            "compaction would replace a segment of {partition} that it has not read to its end"
        );
        assert!(
            self.waiting.is_empty() && self.gone.is_none(),
            "compaction would replace segments of {partition} before it has written their last batch"
        );
    }

    /// Whether the sources are still consecutive closed segments of the log.
    fn may_replace(&self, shared: &Shared) -> bool {
        let listed = shared.segments();
        let is_first = |s: &Arc<Segment>| s.base_offset == self.segment.base_offset;
        let at = listed.iter().position(is_first).unwrap_or(listed.len());
        let there = listed.iter().skip(at);
        let same =
            self.sources.iter().zip(there).take_while(|(source, s)| {
                Arc::ptr_eq(&source.segment, s) && source.size == s.size()
            });
        same.count() == self.sources.len() && at + self.sources.len() < listed.len()
    }

    fn replace(
        &self,
        shared: &Shared,
        core: &mut Core,
        provenance: Provenance,
        due: Duration,
    ) -> Result<()> {
        let place = shared.place();
        let folder = place.folder.path();
        let sync = || place.disk.sync_dir(&folder).at("syncing", &folder);
        // The commit point: once this rename is durable, recovery completes the swap.
        self.segment.rename(SWAP)?;
        sync()?;
        let olds: Vec<_> = self.sources.iter().map(|s| s.segment.clone()).collect();
        olds.iter().try_for_each(|old| old.mark_deleted())?;
        sync()?;
        // Only the `.swap` name makes recovery remove the sources, so it stays until their removal is durable.
        self.segment.rename("")?;
        let is_old = |s: &Arc<Segment>| olds.iter().any(|old| Arc::ptr_eq(old, s));
        let mut copies = lock(&shared.copies);
        copies.provenance = provenance;
        shared.bump_generation();
        shared.change_segments(|segments| {
            let at = segments.iter().position(&is_old).unwrap_or(0);
            segments.retain(|segment| !is_old(segment));
            segments.insert(at, self.segment.clone());
        });
        shared.bump_generation();
        drop(copies);
        core.unsynced.segments.retain(|segment| !is_old(segment));
        core.unsynced.sealed.retain(|segment| !is_old(segment));
        let deletion = |segment| Deletion { segment, due };
        core.deletions.extend(olds.into_iter().map(deletion));
        Ok(())
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if !self.is_in_place
            && let Err(error) = self.segment.remove()
        {
            self.dir.check_io(&error);
        }
    }
}
