//! Detects directories that were removed, emptied or unmounted. Writes to their open files would still succeed.

use std::io::ErrorKind;
use std::path::Path;

use odeon_kernel::disk::OpenMode;
use odeon_kernel::locks::{lock, read};

use super::LogManager;
use crate::file_io::dir::DirState;
use crate::format::checkpoint::LOST_RECORDS;
use crate::format::meta::META;
use crate::partition::log::Log;

/// The most partition directories that one round checks.
const LOGS_PER_ROUND: usize = 1_000;

impl LogManager {
    /// Returns whether a directory that this node has claimed has vanished. Blocks.
    pub fn has_vanished(&self, dir: &Path) -> bool {
        // A rewrite replaces the file by a rename, so it is never absent.
        self.is_absent(&dir.join(META))
    }

    /// Takes each log directory offline that has vanished, or has lost a partition's directory. Consecutive values of
    /// `round` cover all partitions. Blocks.
    pub fn fail_vanished(&self, round: usize) {
        for dir in self.directories() {
            if !dir.is_offline() && self.has_vanished(dir.path()) {
                dir.fail("its meta.properties is gone: it was removed, emptied or unmounted");
            }
        }
        let logs = read(&self.logs);
        let first = (round % logs.len().div_ceil(LOGS_PER_ROUND).max(1)) * LOGS_PER_ROUND;
        let due: Vec<Log> = logs.values().skip(first).take(LOGS_PER_ROUND).cloned().collect();
        drop(logs);
        let is_lost = |log: &Log| !log.directory().is_offline() && self.is_absent(&log.folder());
        for suspect in due.into_iter().filter(is_lost) {
            let _no_log_moves_or_goes = lock(&self.changes);
            if let Some(log) = self.get(suspect.partition()).filter(is_lost) {
                log.directory().fail(&format!("{} was removed", log.folder().display()));
                self.save_removed(&log.directory());
            }
        }
    }

    /// Saves the ends of all logs that were removed from `dir`, so that the next start reports them. The recovery
    /// points may be older, or may not name these logs yet.
    fn save_removed(&self, dir: &DirState) {
        let mut removed = self.logs();
        removed.retain(|log| {
            log.directory().id() == dir.id()
                && log.view().log_end() > 0
                && self.is_absent(&log.folder())
        });
        let saved = dir.checkpoints.update(LOST_RECORDS, |known| {
            let mut lost = known.clone();
            for log in &removed {
                let end = lost.entry(log.partition().clone()).or_default();
                *end = log.view().log_end().max(*end);
            }
            lost
        });
        if let Err(error) = saved {
            tracing::error!(%error, "failed to save the loss of removed partitions; the next start may not report it");
        }
    }

    /// `exists` is also false after an error, which may be temporary.
    fn is_absent(&self, path: &Path) -> bool {
        !self.disk.exists(path)
            && self
                .disk
                .open(path, OpenMode::Read)
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }
}
