//! Making a log's start offset durable, so that deleted records do not return after a crash.

use std::sync::atomic::Ordering;

use crate::error::Result;
use crate::partition::sync::sync_all;
use crate::partition::writer::LogWriter;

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
        saved.inspect_err(|error| dir.judge(error))?;
        let _core = self.core()?;
        if shared.generation.load(Ordering::Acquire) == generation {
            view.durable_log_start.fetch_max(start, Ordering::AcqRel);
        }
        Ok(())
    }
}
