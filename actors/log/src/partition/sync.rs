//! Makes appends durable without blocking the writer.
//!
//! The writer takes a [`SyncJob`], another thread runs it, and the writer publishes the result. One job runs at a time,
//! so the published part is always a prefix of the log. A job publishes nothing if its writer was fenced or its log was
//! truncated meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::Offset;

use crate::error::{At, Result, later_if_full};
use crate::file_io::dir::DirState;
use crate::partition::segment::Segment;
use crate::partition::shared::{Shared, Unsynced};
use crate::partition::writer::LogWriter;

/// The unsynced work that no [`SyncJob`] has taken yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    /// The size of the appended batches.
    pub size_bytes: u64,
    /// Whether a segment was closed. Syncing it shortens the next recovery.
    pub has_closed: bool,
}

/// One sync of a log. It blocks, so run it on a blocking thread.
#[derive(Debug)]
#[must_use = "a sync that does not run makes nothing durable, and no other can start"]
pub struct SyncJob {
    shared: Arc<Shared>,
    ticket: u64,
    target: Offset,
    work: Unsynced,
    /// The directory that a failure takes offline, even if the log has moved meanwhile.
    dir: Arc<DirState>,
}

/// The outcome of a [`SyncJob`] or of [`LogWriter::sync_in_journal`], for [`LogWriter::complete_sync`].
#[derive(Debug)]
#[must_use = "pass it to `LogWriter::complete_sync`"]
pub struct SyncDone {
    ticket: u64,
    target: Offset,
    result: Result<Medium>,
}

/// Where a sync has made its appends durable.
#[derive(Debug, Clone, Copy)]
enum Medium {
    Segments,
    Journal,
    /// The journal declined them, or the disk had no space for those that were deferred.
    Nowhere,
}

impl SyncDone {
    /// Returns whether nothing became durable and the log needs another sync.
    pub fn is_declined(&self) -> bool {
        matches!(self.result, Ok(Medium::Nowhere))
    }

    pub(crate) fn of_journal(ticket: u64, target: Offset, is_durable: bool) -> Self {
        let medium = match is_durable {
            true => Medium::Journal,
            false => Medium::Nowhere,
        };
        Self { ticket, target, result: Ok(medium) }
    }
}

impl SyncJob {
    /// Returns the offset up to which the job makes the log durable.
    pub fn target(&self) -> Offset {
        self.target
    }

    /// Syncs the files and the partition directory. A failure immediately takes the log directory offline and is never
    /// retried, because the kernel may have dropped the unwritten pages. The exception is a lack of file descriptors:
    /// no fsync has failed then, and the next writer's sync covers the files.
    pub fn run(self) -> SyncDone {
        let mut result = sync_all(&self.shared, &self.dir, &self.work);
        if result.is_ok() && self.work.made {
            let saved = self.dir.checkpoints.save_created(&self.shared.partition);
            result = later_if_full(saved).inspect_err(|error| self.dir.check_io(error));
        }
        if result.is_ok() {
            self.shared.prepare_spare(self.work.size_bytes);
        }
        SyncDone {
            ticket: self.ticket,
            target: self.target,
            result: match result {
                Err(error) if error.is_out_of_room() && !self.dir.is_offline() => {
                    Ok(Medium::Nowhere)
                }
                result => result.map(|()| Medium::Segments),
            },
        }
    }
}

/// Syncs `work` and the records that only the journal has made durable, after any other sync of the log. A failed
/// fsync, whatever its code, takes `dir` offline before the next one starts, because that one would succeed without
/// writing the pages.
pub(crate) fn sync_all(shared: &Shared, dir: &DirState, work: &Unsynced) -> Result<()> {
    let _one_at_a_time = lock(&shared.fsync);
    dir.check()?;
    shared.check_usable()?;
    // A full disk here is no failed fsync.
    shared.write_deferred()?;
    let (began, bytes) = (shared.clock.monotonic(), shared.dirty_bytes.swap(0, Ordering::Relaxed));
    let result = sync_files(shared, work);
    dir.note_sync(began, shared.clock.monotonic(), bytes);
    if let Err(error) = &result
        && !error.is_out_of_descriptors()
    {
        // The files of a log that was deleted in the meantime are missing, which is no fault of the disk.
        shared.check_usable()?;
        dir.fail(&format!("fsync failed: {error}"));
    }
    result
}

/// Syncs in the order that recovery relies on: data and indexes, then their directory entries. The epochs need no sync
/// here: they are saved before the recovery point is, and recovery reads later ones from the batches.
fn sync_files(shared: &Shared, work: &Unsynced) -> Result<()> {
    // A journal commit took these segments off the unsynced list without syncing them. The recovery point is about to
    // pass their records, and replay skips the entries below it.
    let mut journaled = shared.journaled_segments();
    journaled.retain(|one| !work.segments.iter().any(|other| Arc::ptr_eq(one, other)));
    for segment in journaled.iter().chain(&work.segments) {
        let sync = || {
            let (file, path) = (segment.log.get()?, segment.log.path());
            if work.is_paced {
                file.write_back().at("syncing", &path)?;
            } else if is_planted(Bug::UnsyncedSegment) {
                return Ok(());
            }
            file.sync_data().at("syncing", &path)
        };
        unless_removed(shared, segment, sync())?;
    }
    // The active segment's indexes need no sync, because recovery rebuilds them after a crash.
    for segment in &work.sealed {
        let closed = segment.release_surplus().and_then(|()| segment.seal_indexes(true));
        unless_removed(shared, segment, closed)?;
    }
    for snapshot in &work.snapshots {
        snapshot.sync_data().at("syncing a snapshot in", &shared.place().folder.path())?;
    }
    if work.made {
        shared.place().sync_made()?;
    }
    if work.folder || work.inherited_names {
        let folder = shared.place().folder.path();
        shared.place().disk.sync_dir(&folder).at("syncing", &folder)?;
    }
    Ok(())
}

/// Ignores the error of a segment that retention or truncation removed during its sync.
fn unless_removed(shared: &Shared, segment: &Arc<Segment>, result: Result<()>) -> Result<()> {
    let listed = || shared.segments().iter().any(|other| Arc::ptr_eq(other, segment));
    if result.is_err() && !listed() { Ok(()) } else { result }
}

impl LogWriter {
    /// The work that makes everything written so far durable; `None` if there is none, or while an
    /// earlier job has not been completed.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn sync_job(&mut self) -> Result<Option<SyncJob>> {
        let mut core = self.core()?;
        if core.syncing.is_some() || core.unsynced.is_empty() {
            return Ok(None);
        }
        let target = self.shared.view.log_end();
        let (ticket, work) = core.begin_sync();
        Ok(Some(SyncJob {
            shared: self.shared.clone(),
            ticket,
            target,
            work: work.clone(),
            dir: self.shared.dir(),
        }))
    }

    /// Whether something was written that no job has taken yet.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn needs_sync(&self) -> Result<bool> {
        Ok(!self.core()?.unsynced.is_empty())
    }

    /// Returns the unsynced work that no job has taken yet.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`.
    pub fn backlog(&self) -> Result<Backlog> {
        let unsynced = &self.core()?.unsynced;
        Ok(Backlog { size_bytes: unsynced.size_bytes, has_closed: !unsynced.sealed.is_empty() })
    }

    /// Publishes a finished job and returns the offset up to which the log is on disk, whatever its
    /// mode.
    ///
    /// # Errors
    /// `Fenced`, in which case the newer writer syncs again. The job's own error, after which the directory is offline
    /// or the caller must take a new lease.
    pub fn complete_sync(&mut self, done: SyncDone) -> Result<Offset> {
        // The job's own error is more specific than the `Offline` that it causes.
        let medium = done.result?;
        let mut core = self.core()?;
        let view = &self.shared.view;
        let is_it = |(ticket, _): &mut (u64, Unsynced)| *ticket == done.ticket;
        let Some((_, work)) = core.syncing.take_if(is_it) else {
            // The log was truncated or moved meanwhile, so the job's target is stale.
            return Ok(view.durable_end());
        };
        // A journal commit must not advance the recovery point, or replay would skip its entry.
        let reached = match medium {
            Medium::Segments => &view.recovery_point,
            Medium::Journal => &view.journaled,
            Medium::Nowhere => {
                core.unsynced.merge(work);
                return Ok(view.durable_end());
            }
        };
        reached.fetch_max(done.target, Ordering::AcqRel);
        view.flushed.fetch_max(done.target, Ordering::AcqRel);
        self.shared.assert_order(&core);
        if matches!(medium, Medium::Segments) {
            self.shared.dir().note_recovery_point(work.size_bytes, !work.sealed.is_empty());
        }
        Ok(view.durable_end())
    }
}
