//! Makes a log's small appends durable through its directory's [journal](crate::file_io::journal).
//!
//! An entry always continues what is already durable. A log must leave the journal before its segments are truncated or
//! replaced.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::{lock, read};
use odeon_model::Offset;

use crate::config::{LogConfig, SyncMode};
use crate::error::Result;
use crate::file_io::journal::JournalCommit;
use crate::file_io::write_path::entry_bytes_max;
use crate::format::journal::Entry;
use crate::partition::log::Log;
use crate::partition::segment::Segment;
use crate::partition::shared::{Core, Shared, Unsynced};
use crate::partition::sync::{SyncDone, sync_all};
use crate::partition::writer::LogWriter;

/// A copy of consecutive appends to one segment that no sync has taken yet.
#[derive(Debug)]
pub(crate) struct AppendCopy {
    segment: Offset,
    position: u64,
    offsets: Range<Offset>,
    bytes: Vec<u8>,
}

/// The result of [`LogWriter::sync_in_journal`].
#[derive(Debug)]
#[must_use = "a new commit must be run"]
pub enum Journaled {
    /// Nothing was submitted. Use [`LogWriter::sync_job`].
    No,
    /// The appends were submitted, and a commit that is already running will take them.
    Queued,
    /// The appends were submitted, and the caller must run this commit.
    Commit(JournalCommit),
}

impl Shared {
    /// Keeps a copy of what was just written at `position` of `segment`, if the journal is likely to take it.
    pub(crate) fn copy_for_journal(
        &self,
        core: &mut Core,
        config: &LogConfig,
        (segment, position): (Offset, u64),
        offsets: Range<Offset>,
        slices: &[IoSlice<'_>],
    ) {
        let earlier = core.append_copy.take();
        let dir = &read(&self.home).dir;
        let dirty_bytes = self.dirty_bytes.load(Ordering::Relaxed);
        if config.sync != SyncMode::Durable
            || core.unsynced.size_bytes > entry_bytes_max(dir.bypasses_journal(), dirty_bytes)
            || !dir.journal.is_in_use()
        {
            return;
        }
        let continues = |copy: &AppendCopy| {
            copy.segment == segment && copy.position + copy.bytes.len() as u64 == position
        };
        let mut copy = earlier.filter(continues).unwrap_or(AppendCopy {
            segment,
            position,
            offsets: offsets.clone(),
            bytes: Vec::new(),
        });
        copy.offsets.end = offsets.end;
        copy.bytes.reserve(slices.iter().map(|slice| slice.len()).sum());
        for slice in slices {
            copy.bytes.extend_from_slice(slice);
        }
        core.append_copy = Some(copy);
    }

    /// Returns the segments with records that are durable only through the journal.
    pub(crate) fn journaled_segments(&self) -> Vec<Arc<Segment>> {
        let (synced, durable) = (self.view.recovery_point(), self.view.durable_end());
        if synced >= durable {
            return Vec::new();
        }
        let segments = self.segments();
        let first = segments.partition_point(|segment| segment.base_offset <= synced);
        let from_first = segments.iter().skip(first.saturating_sub(1));
        let journaled = from_first.take_while(|segment| segment.base_offset < durable);
        journaled.cloned().collect()
    }

    /// Syncs the log and invalidates its journal entries, so that its segments may be truncated or replaced. Blocks.
    pub(crate) fn leave_journal(&self, core: &mut Core) -> Result<()> {
        self.write_deferred()?;
        core.append_copy = None;
        let dir = self.dir();
        if !dir.journal.may_have_entries(&self.partition) {
            return Ok(());
        }
        sync_all(self, &dir, &core.all_unsynced())?;
        dir.journal.fence(&self.partition)
    }
}

impl Unsynced {
    /// Returns whether this consists of appends to one segment whose name is durable.
    fn is_only_appends(&self) -> bool {
        self.segments.len() == 1
            && self.sealed.is_empty()
            && self.snapshots.is_empty()
            && !(self.folder || self.made || self.inherited_names)
    }
}

impl LogWriter {
    /// Submits everything written so far to the directory's journal, if it consists of small appends and other logs
    /// of the directory are syncing too. Does no I/O.
    ///
    /// `on_done` receives the result for [`LogWriter::complete_sync`]. If the journal declines the appends, that
    /// call publishes nothing and the log needs a sync again.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn sync_in_journal(
        &mut self,
        on_done: impl FnOnce(SyncDone) + Send + 'static,
    ) -> Result<Journaled> {
        let mut core = self.core()?;
        let (shared, view) = (&*self.shared, &self.shared.view);
        let is_idle = core.syncing.is_none() && !core.unsynced.is_empty();
        if !is_idle || shared.config().sync != SyncMode::Durable {
            return Ok(Journaled::No);
        }
        let dir = shared.dir();
        dir.journal.note_sync(shared.jitter_seed);
        let target = view.log_end();
        let is_complete = |copy: &AppendCopy| {
            copy.offsets.start <= view.durable_end()
                && copy.offsets.end == target
                && core.unsynced.is_only_appends()
        };
        if !core.append_copy.as_ref().is_some_and(is_complete) {
            return Ok(Journaled::No);
        }
        let entry = core.append_copy.take().and_then(|copy| {
            Some(Entry {
                sequence: 0,
                partition: shared.partition.clone(),
                topic_id: *read(&shared.topic_id),
                segment: copy.segment,
                position: u32::try_from(copy.position).ok()?,
                end_offset: target,
                batches: copy.bytes.into(),
            })
        });
        let Some(entry) = entry else {
            return Ok(Journaled::No);
        };
        let (ticket, _) = core.begin_sync();
        let on_commit = move |is_durable| on_done(SyncDone::of_journal(ticket, target, is_durable));
        // Under the log's lock, so that a later fence covers the entry.
        Ok(match dir.journal.submit(entry, Box::new(on_commit)) {
            true => Journaled::Commit(JournalCommit::new(dir, shared.clock.clone())),
            false => Journaled::Queued,
        })
    }
}

impl Log {
    /// Syncs the segments unless they are already synced up to `offset`, and advances the recovery point. Blocks,
    /// while appends and journal commits continue.
    pub(crate) fn sync_segments(&self, offset: Offset) -> Result<()> {
        let (shared, view) = (&*self.shared, self.view());
        let core = lock(&shared.core);
        if view.recovery_point() >= offset {
            return Ok(());
        }
        let (mut work, end, dir) = (core.all_unsynced(), view.log_end(), shared.dir());
        work.is_paced = true;
        let generation = shared.generation.load(Ordering::Acquire);
        drop(core);
        sync_all(shared, &dir, &work)?;
        let _core = lock(&shared.core);
        if shared.generation.load(Ordering::Acquire) == generation {
            view.flushed.fetch_max(end, Ordering::AcqRel);
            view.recovery_point.fetch_max(end, Ordering::AcqRel);
        }
        Ok(())
    }
}
