//! The second step of an append: writes the staged batches to their segments.

use std::io::IoSlice;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::locks::read;
use odeon_model::Offset;

use crate::config::{LogConfig, SyncMode};
use crate::error::{At, Result};
use crate::file_io::tail::TAIL_BYTES;
use crate::format::producer_snapshot;
use crate::partition::log::Log;
use crate::partition::positions::Access;
use crate::partition::preallocation::Spare;
use crate::partition::segment::Segment;
use crate::partition::shared::{Core, Shared, StagedBatch};
use crate::partition::writer::LogWriter;

/// What [`LogWriter::write`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Written {
    /// The log end, published.
    pub log_end: Offset,
    /// Bytes written.
    pub bytes: u64,
}

/// Whether a write may leave its batches in the process's memory. Readers see them in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deferral {
    /// No batch is acknowledged before [`LogView::flushed`](crate::LogView::flushed) has passed it.
    Allowed,
    /// The whole log reaches the kernel, so that it survives the end of the process.
    Forbidden,
}

impl Log {
    /// Passes any [deferred](Deferral) appends to the kernel.
    ///
    /// # Errors
    /// `Io`.
    pub fn write_deferred(&self) -> Result<()> {
        self.shared.write_deferred()
    }
}

impl Shared {
    /// Only the active segment can have a tail, because a roll writes it.
    pub(crate) fn write_deferred(&self) -> Result<()> {
        self.check_io(self.segments().last().map_or(Ok(()), |active| active.log.flush()))
    }
}

impl LogWriter {
    /// Drops all batches that are staged but not written.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn discard_staged(&mut self) -> Result<()> {
        let mut core = self.core()?;
        self.shared.unstage(&mut core);
        Ok(())
    }

    /// Writes the staged batches and publishes the new log end. Blocks on the page cache, but does not sync.
    ///
    /// # Errors
    /// `Fenced`: this call wrote nothing. `Io`: the unwritten batches are dropped, and any cause but a lack of space or
    /// file descriptors takes the directory offline. Earlier batches may be in the log, so the outcome is unknown to
    /// their clients. The disk counts as full when only its headroom is left.
    pub fn write(&mut self) -> Result<Written> {
        self.write_with(Deferral::Forbidden)
    }

    /// As [`LogWriter::write`], which it equals with [`Deferral::Forbidden`].
    ///
    /// # Errors
    /// As [`LogWriter::write`].
    pub fn write_with(&mut self, deferral: Deferral) -> Result<Written> {
        let config = self.shared.config();
        let mut core = self.core()?;
        let core = &mut *core;
        let mut written = Written { log_end: self.shared.view.log_end(), ..Written::default() };
        if core.staged.is_empty() {
            // The caller may acknowledge a duplicate of a deferred batch.
            // A retry is also what shows the caller that a full disk blocks its syncs.
            if deferral == Deferral::Forbidden || self.shared.dir().ran_out.load(Ordering::Relaxed)
            {
                self.shared.write_deferred()?;
            }
            return Ok(written);
        }
        if let Err(error) = self.take_space(&core.staged) {
            self.shared.unstage(core);
            return self.shared.check_io(Err(error));
        }
        let batches = std::mem::take(&mut core.staged);
        let mut rest = batches.as_slice();
        let outcome = loop {
            let Some((first, others)) = rest.split_first() else {
                break Ok(());
            };
            let more = others.iter().take_while(|batch| batch.opens.is_none()).count();
            let (group, later) = rest.split_at(more + 1);
            match self.write_group(core, first, group, &config, deferral) {
                Ok(bytes) => written.bytes += bytes,
                Err(error) => break Err(error),
            }
            rest = later;
        };
        let unwritten = rest.len();
        written.log_end = self.shared.view.log_end();
        if let Err(error) = outcome {
            let at = batches.len() - unwritten;
            core.staged = batches.into_iter().skip(at).collect();
            self.shared.unstage(core);
            return self.shared.check_io(Err(error));
        }
        core.projected.batches = 0;
        assert_eq!(
            written.log_end, core.next_offset,
            "a write must end where the staged batches do"
        );
        self.shared.assert_order(core);
        Ok(written)
    }

    /// Takes the space for records. Internal topics may use more of the disk, and transaction markers all of it, so
    /// that consumers can still commit and open transactions can end when a topic has filled it.
    fn take_space(&self, staged: &[StagedBatch]) -> Result<()> {
        let records = staged.iter().filter(|staged| !staged.batch.header().is_control());
        let bytes = records.map(|staged| staged.batch.size_bytes() as u64).sum();
        let home = read(&self.shared.home);
        let dir = home.dir.path();
        let space = || home.place.disk.space_bytes(dir);
        let limit = match self.shared.partition.is_internal() {
            true => &home.dir.internal_headroom,
            false => &home.dir.headroom,
        };
        limit.take(bytes, space).at("writing to", dir)
    }

    /// Writes batches of one segment.
    fn write_group(
        &self,
        core: &mut Core,
        first: &StagedBatch,
        group: &[StagedBatch],
        config: &LogConfig,
        deferral: Deferral,
    ) -> Result<u64> {
        let shared = &*self.shared;
        let first_offset = first.batch.header().base_offset;
        assert!(
            first_offset >= shared.view.log_end(),
            "a write would reuse offset {first_offset} of {}",
            shared.partition
        );
        if let Some(opening) = &first.opens {
            let spare = core.reserve.spare.take();
            self.open_segment(core, opening.base_offset, opening.snapshot.as_deref(), spare)?;
        }
        let Some(active) = shared.segments().last().cloned() else {
            unreachable!("the first batch of a log opens a segment")
        };
        let start = active.size();
        if start == 0 {
            active.note_first_append(shared.clock.now_ms());
        }
        let bytes: u64 = group.iter().map(|staged| staged.batch.size_bytes() as u64).sum();
        let (file, dir) = (active.log.get()?, shared.dir());
        // Deferring saves a write only if the journal makes the batch durable. After the disk ran full, the batch is
        // written now, so that its producer gets the error.
        let defers = deferral == Deferral::Allowed
            && config.sync == SyncMode::Durable
            && dir.journal.is_in_use()
            && !dir.ran_out.load(Ordering::Relaxed)
            && core.append_rate.note(bytes, shared.clock.monotonic());
        shared.reserve_ahead(&mut core.reserve, &*file, (start, bytes), config, defers);
        let mut slices = Vec::with_capacity(group.len() * 2);
        for staged in group {
            slices.push(IoSlice::new(staged.batch.head()));
            slices.push(IoSlice::new(staged.batch.body()));
        }
        // Without its blocks, the later write could find the disk full after the acknowledgement.
        let is_deferred = defers
            && core.reserve.covers(start + bytes)
            && active.log.defer(&slices, start, &dir.tails)?;
        if !is_deferred {
            // A failure here needs no rollback.
            active.log.flush()?;
        }
        core.touched = true;
        core.unsynced.add(&active);
        core.unsynced.size_bytes += bytes;
        core.growth.add(bytes);
        dir.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
        shared.dirty_bytes.fetch_add(bytes, Ordering::Relaxed);
        if !is_deferred && let Err(error) = file.write_all_at(&slices, start) {
            // Remove the partial write. A shorter next write would leave the rest of it after the log end.
            if let Err(worse) = file.set_len(start) {
                shared.dir().fail(&format!("cannot roll back a failed write: {worse}"));
            }
            core.reserve.release_active();
            return Err(error).at("writing", &active.log.path());
        }
        let mut position = start;
        let mut end = shared.view.log_end();
        let generation = shared.generation.load(Ordering::Acquire);
        shared.positions.put(Access::Append, generation, first_offset, active.base_offset, start);
        for staged in group {
            let header = staged.batch.header();
            let noted = active.note(position, header, config.index_interval_bytes);
            let noted = noted.and_then(|()| match staged.txn {
                Some(step) => shared.note_txn(&active, step),
                None => Ok(()),
            });
            if let Err(error) = noted {
                // The batches are already in the file, so only recovery can make the indexes agree with it.
                shared.dir().fail(&format!("cannot update an index: {error}"));
                return Err(error);
            }
            shared.assign_epoch(header.partition_leader_epoch, header.base_offset);
            position += header.size_bytes() as u64;
            end = header.next_offset();
        }
        let (place, offsets) = ((active.base_offset, start), shared.view.log_end()..end);
        shared.copy_for_journal(core, config, place, offsets, &slices);
        // Readers do not take the writer's lock, so the log end is published last: the bytes, epochs and transactions
        // below it must already be visible.
        active.set_size(position);
        shared.positions.put(Access::Append, generation, end, active.base_offset, position);
        shared.view.log_end.store(end, Ordering::Release);
        if config.sync == SyncMode::PageCache {
            // This mode acknowledges unsynced data. The recovery point still waits for a sync.
            shared.view.flushed.store(end, Ordering::Release);
        }
        Ok(bytes)
    }

    /// Closes the active segment, if there is one, and opens the next, in the `spare` file if it can.
    pub(crate) fn open_segment(
        &self,
        core: &mut Core,
        base_offset: Offset,
        snapshot: Option<&[u8]>,
        spare: Option<Spare>,
    ) -> Result<()> {
        let shared = &*self.shared;
        let old = shared.segments().last().cloned();
        if let Some(old) = &old {
            // After a kill, a gap here would cost the records of the next segment.
            old.log.flush()?;
            old.finish(false)?;
        }
        // The snapshot comes first, so that its failure leaves no new segment file while appends continue in the old
        // one.
        let save = |bytes| shared.place().save_snapshot(base_offset, bytes);
        let snapshot = snapshot.map(save).transpose()?;
        let (segment, claim) = Segment::create_in(&shared.place(), base_offset, "", spare)?;
        if let Some(snapshot) = snapshot {
            core.unsynced.snapshots.push(snapshot);
            core.last_snapshot = Some(base_offset);
        }
        // From here on the old one is closed.
        if let Some(old) = old {
            if core.reserve.active_bytes() > 0 {
                old.note_surplus();
            }
            core.unsynced.add(&old);
            core.unsynced.sealed.push(old);
            if shared.config().compact {
                shared.dir().note_grown(&shared.partition);
            }
        }
        core.reserve.set_active(0, claim);
        core.unsynced.add(&segment);
        core.unsynced.folder = true;
        core.touched = true;
        shared.change_segments(|segments| segments.push(segment));
        Ok(())
    }

    /// Closes the active segment unless it is empty, so that the next batch opens a new one.
    /// True if it did.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn roll(&mut self) -> Result<bool> {
        let mut core = self.core()?;
        let rolled = self.roll_locked(&mut core);
        self.shared.check_io(rolled)
    }

    pub(crate) fn roll_locked(&self, core: &mut Core) -> Result<bool> {
        if !core.staged.is_empty() {
            // The staged batches have already been assigned to segments.
            return Ok(false);
        }
        let end = self.shared.view.log_end();
        match self.shared.segments().last() {
            Some(active) if active.size() > 0 => {}
            _ => return Ok(false),
        }
        let snapshot = producer_snapshot::encode(&core.producers);
        self.open_segment(core, end, Some(&snapshot), None)?;
        self.shared.project(core);
        Ok(true)
    }
}

// Decides which appends stay in their segment's tail. Pure; times are monotonic.

/// Copying a larger append would cost about as much as its write.
const APPEND_BYTES_MAX: u64 = TAIL_BYTES as u64 / 4;
/// Appends that are further apart would not share a write.
const MAX_GAP: Duration = Duration::from_millis(250);
/// A log is busy after this number of appends without such a gap.
const BUSY_APPENDS: u32 = 16;

/// A log's latest appends.
#[derive(Debug, Default)]
pub(crate) struct AppendRate {
    last_at: Duration,
    count: u32,
}

impl AppendRate {
    /// Records an append, and returns whether deferring it is likely to save a write.
    pub(crate) fn note(&mut self, size_bytes: u64, now: Duration) -> bool {
        let continues = now <= self.last_at + MAX_GAP;
        self.count = if continues { self.count.saturating_add(1) } else { 1 };
        self.last_at = now;
        self.count > BUSY_APPENDS && size_bytes <= APPEND_BYTES_MAX
    }
}
