//! Rotates the journal's two files through the states free, active and closed. At most one is active. Closed files are
//! retired oldest first, and become free only after their header is durably erased.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::disk::{DiskFile, OpenMode};
use odeon_kernel::locks::lock;
use odeon_model::{Offset, TopicPartition};

use super::Journal;
use crate::error::{At, Result};
use crate::file_io::dir::DirState;
use crate::file_io::files::{overwrite, remove_if_there};
use crate::format::checkpoint;
use crate::format::journal::{
    FENCES, FILES, HEADER_BYTES, Header, LENGTH_BYTES, REMOVED, Sequence, secret_key,
};
use crate::format::meta::MetaProperties;

/// The most rounds over which a retirement is spread.
const RETIREMENT_ROUNDS: usize = 200;

/// An open journal file whose name is durable.
#[derive(Debug)]
pub(super) struct Slot {
    /// Its index in [`FILES`].
    pub(super) index: usize,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) len: u64,
}

/// The file that commits write to.
#[derive(Debug)]
pub(super) struct ActiveFile {
    pub(super) slot: Slot,
    pub(super) header: Header,
    /// The end of what is committed; 0 before the header is.
    pub(super) position: u64,
    pub(super) last_sequence: Sequence,
}

/// A file that waits for its segments to be synced.
#[derive(Debug)]
struct ClosedFile {
    slot: Slot,
    last_sequence: Sequence,
    /// The logs that may not be synced yet, with the offsets that their segments must reach.
    logs: Vec<(TopicPartition, Offset)>,
    /// Their number when the file was closed.
    log_count: usize,
}

#[derive(Debug, Default)]
pub(super) struct Files {
    /// The maximum size of each file.
    pub(super) limit_bytes: u64,
    /// A random number from which the salts are derived.
    secret: u32,
    is_created: bool,
    free: Vec<Slot>,
    active: Option<ActiveFile>,
    /// Oldest first.
    closed: VecDeque<ClosedFile>,
}

impl Files {
    pub(super) fn new(limit_bytes: u64, secret: u32) -> Self {
        Self { limit_bytes, secret, ..Self::default() }
    }
}

/// The next step in retiring the oldest closed file.
#[derive(Debug)]
pub(crate) enum Retirement {
    /// Sync this log up to the offset, and then call [`Journal::log_synced`].
    Sync(TopicPartition, Offset),
    /// Call [`Journal::retire_oldest`].
    Finish,
}

impl Journal {
    /// Returns the file for a commit of `size_bytes` that starts with `sequence`; `None` if both files are closed.
    pub(super) fn file_for<'a>(
        &self,
        files: &'a mut Files,
        sequence: Sequence,
        size_bytes: u64,
    ) -> Result<Option<&'a mut ActiveFile>> {
        let position = files.active.as_ref().map_or(0, |active| active.position);
        if position > 0 && position + size_bytes > files.limit_bytes {
            self.close(files);
        }
        if files.active.is_none() {
            if !files.is_created {
                files.free = self.create(files.secret)?;
                files.is_created = true;
            }
            files.active = files.free.pop().map(|slot| ActiveFile {
                header: Header {
                    // The file is overwritten in place. A new salt invalidates the entries of its earlier uses.
                    salt: files.secret.wrapping_add(sequence as u32),
                    first_sequence: sequence,
                    synced_len: Some(slot.len as u32),
                },
                slot,
                position: 0,
                last_sequence: sequence,
            });
        }
        Ok(files.active.as_mut())
    }

    /// Durably creates the files, and then the fences that say that they exist.
    fn create(&self, secret: u32) -> Result<Vec<Slot>> {
        let (mut slots, unused) = (Vec::new(), [0; HEADER_BYTES + LENGTH_BYTES]);
        for (index, name) in FILES.iter().enumerate().rev() {
            let path = self.dir.join(name);
            let file = self.disk.open(&path, OpenMode::Create).at("creating", &path)?;
            overwrite(&*file, &path, &unused)?;
            file.sync_data().at("syncing", &path)?;
            slots.push(Slot { index, file, len: unused.len() as u64 });
        }
        self.disk.sync_dir(&self.dir).at("syncing", &self.dir)?;
        remove_if_there(&self.disk, &self.dir.join(REMOVED))?;
        let mut fences = lock(&self.fences);
        MetaProperties::update_version(&self.disk, &self.dir)?;
        fences.insert(secret_key(), i64::from(secret));
        checkpoint::write_offsets(&self.disk, &self.dir.join(FENCES), &fences)?;
        Ok(slots)
    }

    fn close(&self, files: &mut Files) {
        if let Some(active) = files.active.take() {
            let logs = self.logs();
            files.closed.push_back(ClosedFile {
                slot: active.slot,
                last_sequence: active.last_sequence,
                log_count: logs.len(),
                logs,
            });
            self.sync_due.notify();
        }
    }

    /// Closes the active file before it is full, unless the other file is still being retired. Blocks.
    pub(crate) fn close_active(&self) {
        let mut files = lock(&self.files);
        if files.closed.is_empty() {
            self.close(&mut files);
        }
    }

    /// Declines all further entries and ends retirements. Waits for a commit or a retirement step in flight.
    pub(crate) fn stop(&self) {
        *lock(&self.retiring) = true;
        let _no_commit = lock(&self.files);
        lock(&self.queue).is_enabled = false;
        self.is_in_use.store(false, Ordering::Relaxed);
    }

    /// Returns the next step, if a file is closed. The caller holds `retiring` until it has taken the step.
    pub(crate) fn next_retirement_step(&self) -> Option<Retirement> {
        let files = lock(&self.files);
        Some(match files.closed.front()?.logs.last() {
            Some((partition, end)) => Retirement::Sync(partition.clone(), *end),
            None => Retirement::Finish,
        })
    }

    /// Returns how many steps of a retirement to take now. That is enough to finish in [`RETIREMENT_ROUNDS`] calls, and
    /// before the active file is a third full.
    pub(crate) fn retirement_steps_due(&self) -> usize {
        let files = lock(&self.files);
        let Some(oldest) = files.closed.front() else {
            return 0;
        };
        let used_bytes = match files.closed.len() {
            1 => files.active.as_ref().map_or(0, |active| active.position),
            _ => files.limit_bytes,
        };
        let (steps, done) = (oldest.log_count + 1, oldest.log_count - oldest.logs.len());
        // Finishing early leaves a margin for bursts. With both files closed, every log would need its own fsync.
        let due = (3 * used_bytes * steps as u64 / files.limit_bytes.max(1)) as usize;
        due.saturating_sub(done).max(steps.div_ceil(RETIREMENT_ROUNDS))
    }

    /// Completes a [`Retirement::Sync`].
    pub(crate) fn log_synced(&self) {
        if let Some(oldest) = lock(&self.files).closed.front_mut() {
            oldest.logs.pop();
        }
    }

    /// Durably erases the header of the oldest closed file, and frees the file. Commits continue meanwhile. Blocks.
    pub(crate) fn retire_oldest(&self, dir: &DirState) -> Result<()> {
        let file_of = |oldest: &ClosedFile| (oldest.slot.file.clone(), FILES[oldest.slot.index]);
        let Some((file, name)) = lock(&self.files).closed.front().map(file_of) else {
            return Ok(());
        };
        // The erasure must be durable before the queue forgets these entries. A truncation writes no fence for
        // forgotten entries, so replaying them would restore removed records.
        let erased = file.write_all_at(&[IoSlice::new(&[0; HEADER_BYTES])], 0);
        erased.at("writing", &self.dir.join(name))?;
        self.check_synced(dir, name, file.sync_data())?;
        let mut files = lock(&self.files);
        if let Some(retired) = files.closed.pop_front() {
            let mut queue = lock(&self.queue);
            queue.retired_through = retired.last_sequence;
            queue.retain_logs(|_, last| last.sequence > retired.last_sequence);
            files.free.push(retired.slot);
        }
        Ok(())
    }
}
