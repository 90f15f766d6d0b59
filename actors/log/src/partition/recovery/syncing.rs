//! What recovery found goes to disk: before the log is served, or while it is.

use std::sync::Arc;

use super::Loading;
use crate::error::{At, Result};
use crate::partition::segment::Segment;
use crate::partition::shared::Unsynced;

impl Loading<'_> {
    /// Whether what was read is so much that the log had better be served before it is on disk, which
    /// would take seconds. Not if it was cut: what is gone must not come back behind new records.
    pub(super) fn may_sync_later(&self, from_bytes: Option<u64>) -> bool {
        let bytes: u64 = self.scanned().map(|segment| segment.size()).sum();
        self.report.cut_bytes == 0 && from_bytes.is_some_and(|from| bytes >= from)
    }

    /// The segments that were read as a whole, newest first.
    fn scanned(&self) -> impl Iterator<Item = &Arc<Segment>> {
        let scanned = self.report.scanned_segments.max(1);
        self.segments.iter().rev().take(scanned)
    }

    /// What the next writer has to sync.
    pub(super) fn sync_later(&self) -> Result<Unsynced> {
        let closed = self.scanned().skip(1).cloned();
        let unsynced = Unsynced {
            segments: self.scanned().cloned().collect(),
            sealed: closed.collect(),
            folder: true,
            ..Unsynced::default()
        };
        unsynced.sealed.iter().try_for_each(|one| one.seal(false))?;
        Ok(unsynced)
    }

    /// Makes what was found durable, so that it may be served as such; the folder's own name too if
    /// nothing of it was ever synced.
    pub(super) fn sync(&self, with_folder: bool) -> Result<()> {
        for (at, segment) in self.scanned().enumerate() {
            if at == 0 {
                segment.log.get()?.sync_data().at("syncing", &segment.log.path())?;
            } else {
                segment.seal(true)?;
            }
        }
        let (disk, folder) = (&self.place.disk, self.place.folder.path());
        disk.sync_dir(&folder).at("syncing", &folder)?;
        match with_folder {
            true => self.place.sync_made(),
            false => Ok(()),
        }
    }
}
