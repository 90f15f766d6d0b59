//! Keeps the copies of a log consistent with it: other replicas, and a copy in another log directory.
//!
//! A copy that has a record but never receives its tombstone or transaction marker would serve a deleted key or an
//! aborted record. Two rules prevent that:
//!
//! 1. Compaction removes tombstones and markers only below [`Log::removable_to`], until a time limit passes.
//! 2. A copy checks its source's [`Provenance`] before each append, and starts again if it has missed a removal.
//!    Correctness depends only on this rule, which also covers a copy that was truncated or rolled back.
//!
//! The provenance changes only under the writer's lock. It is on disk before the segments that it describes, and is
//! published together with them. Batches therefore match a provenance that was the same before and after the read.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use odeon_kernel::Rng;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::Offset;

use crate::error::{At, Result};
use crate::format::checkpoint::{CLEANED_TO, read_text};
use crate::format::provenance::{self, Hold, PROVENANCE, Provenance};
use crate::partition::log::Log;
use crate::partition::reader::LogReader;
use crate::partition::shared::Shared;
use crate::partition::writer::LogWriter;

/// A log's provenance, and the progress of its copies.
#[derive(Debug, Default, Clone)]
pub(crate) struct Copies {
    pub(crate) provenance: Provenance,
    pub(crate) hold: Hold,
    /// Whether the file contains `provenance` and `hold`.
    pub(crate) is_saved: bool,
    /// The copy in another log directory, during a move.
    pub(crate) moving: Weak<Shared>,
    /// Every replica has the log up to this offset; 0 until the leader reports it.
    copied_to: Offset,
}

impl Shared {
    pub(crate) fn copies(&self) -> Copies {
        lock(&self.copies).clone()
    }

    /// Writes the file durably, without publishing its values. The caller holds the writer's lock.
    pub(crate) fn write_provenance(&self, provenance: Provenance, hold: Hold) -> Result<()> {
        let place = self.place();
        let (path, text) = (place.folder.join(PROVENANCE), provenance::render(provenance, hold));
        let write = || place.disk.write_atomic(&path, text.as_bytes());
        self.dir().with_reserve(|| write().at("writing", &path))
    }

    /// Writes the file if it differs, and publishes its values. The caller holds the writer's lock.
    pub(crate) fn save_provenance(&self, provenance: Provenance, hold: Hold) -> Result<()> {
        let old = self.copies();
        if !old.is_saved || (old.provenance, old.hold) != (provenance, hold) {
            self.write_provenance(provenance, hold)?;
            let mut copies = lock(&self.copies);
            (copies.provenance, copies.hold, copies.is_saved) = (provenance, hold, true);
        }
        Ok(())
    }
}

impl Log {
    /// Reads the file. If it is missing, assumes removals up to the cleaner's checkpoint, and if it is corrupt, up to
    /// the high watermark. The end of imported batches is unknown in both cases.
    pub(crate) fn load_provenance(&self, rng: &Rng) {
        let place = self.shared.place();
        let path = place.folder.join(PROVENANCE);
        // Older releases compact without writing the file.
        let cleaned_to = self.directory().checkpoints.get(CLEANED_TO, self.partition());
        let mut removed_to = cleaned_to.unwrap_or(0).min(self.view().log_end());
        // The same at each start, so that a restart does not interrupt a copy.
        let mut removal_id = i128::from_le_bytes(self.directory().id().0) as i64;
        let found =
            read_text(&place.disk, &path).map(|text| text.as_deref().map(provenance::parse));
        let mut copies = lock(&self.shared.copies);
        match found {
            Ok(Some(Some((provenance, hold)))) => {
                (copies.provenance, copies.hold, copies.is_saved) = (provenance, hold, true);
                return;
            }
            Ok(None) => {}
            Ok(Some(None)) | Err(_) => {
                removed_to = removed_to.max(self.view().high_watermark());
                removal_id = rng.next_u64() as i64;
                tracing::warn!(
                    path = %path.display(),
                    offset = removed_to,
                    "a log's provenance file is unreadable; copies that end below the offset will be rebuilt"
                );
            }
        }
        if removed_to > 0 {
            copies.provenance.removed_to = removed_to;
            copies.provenance.removal_id = removal_id;
        }
    }

    /// Records that all batches of the log were imported.
    pub(crate) fn mark_imported(&self) -> Result<()> {
        let _core = lock(&self.shared.core);
        let provenance =
            Provenance { imported_to: self.view().log_end(), ..self.shared.copies().provenance };
        self.shared.save_provenance(provenance, Hold::default())
    }

    /// Sets the offset up to which every replica has the log. It decreases when a replica is added or loses records.
    pub fn set_copied_to(&self, offset: Offset) {
        lock(&self.shared.copies).copied_to = offset;
    }

    /// Returns the offset below which no copy needs the log's tombstones and markers.
    pub(crate) fn removable_to(&self) -> Offset {
        if is_planted(Bug::EarlyTombstoneRemoval) {
            return Offset::MAX;
        }
        let copies = self.shared.copies();
        let moving = copies.moving.upgrade().filter(|copy| !copy.closed.load(Ordering::Acquire));
        let moved_to = moving.map_or(Offset::MAX, |copy| copy.view.log_end());
        let slowest = copies.copied_to.min(moved_to).min(self.view().log_end());
        // Any removal would restart a copy that has not passed the earlier removals.
        if slowest < copies.provenance.removed_to { 0 } else { slowest }
    }

    /// Returns the provenance that the log needs before it appends batches of `source`, or `None` if it must be
    /// emptied first. Does no I/O.
    pub fn provenance_after(&self, source: Provenance) -> Option<Provenance> {
        let log_end = self.view().log_end();
        let is_empty = self.shared.segments().iter().all(|segment| segment.size() == 0);
        let is_empty = is_empty || is_planted(Bug::EarlyTombstoneRemoval);
        self.shared.copies().provenance.continued_from(source, log_end, is_empty)
    }
}

impl LogReader {
    /// Returns the log's provenance. It describes the batches of a read if it is the same before and after the read.
    pub fn provenance(&self) -> Provenance {
        lock(&self.shared.copies).provenance
    }

    /// Returns the offset of [`Log::set_copied_to`].
    pub fn copied_to(&self) -> Offset {
        lock(&self.shared.copies).copied_to
    }
}

impl LogWriter {
    /// Prepares the log for the batches of `source`; a leader passes the default. Returns `false` if the log must be
    /// emptied first. Blocks on the disk only if the provenance changes.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn continue_from(&mut self, source: Provenance) -> Result<bool> {
        let _core = self.core()?;
        let Some(next) = self.log().provenance_after(source) else {
            return Ok(false);
        };
        if next != self.shared.copies().provenance {
            self.shared.check_io(self.shared.save_provenance(next, Hold::default()))?;
        }
        Ok(true)
    }
}
