//! Deletes logs and sets strays aside. Both start with a durable rename of the partition directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Signal;
use odeon_kernel::locks::{lock, write};
use odeon_model::TopicPartition;

use super::LogManager;
use super::dir::LoadFailure;
use crate::error::{At, LogError, Result, later_if_full};
use crate::file_io::dir::DirState;
use crate::format::names::{DELETE_DIR, STRAY_DIR, dir_name, retired_dir_name};

/// The partition directories to remove, by due time (monotonic) and path, with their log directories.
pub(super) type Dead = BTreeMap<(Duration, PathBuf), Arc<DirState>>;

impl LogManager {
    /// Deletes a log. Its directory is renamed, and its writer and readers get `Closed`. [`LogManager::run_deletions`]
    /// removes the files after `file.delete.delay.ms`, or immediately if the disk is low on space.
    ///
    /// Files in an offline directory stay there, and the partition can be recreated in another one.
    ///
    /// # Errors
    /// `NoSuchLog`; `Io`, which takes the directory offline.
    pub fn delete(&self, partition: &TopicPartition) -> Result<()> {
        let delay_ms = self.get(partition).map_or(0, |log| log.config().file_delete_delay_ms);
        let (dir, path) = self.retire(partition, DELETE_DIR)?;
        let delay_ms = if !dir.is_offline() && dir.is_low_on_space() { 0 } else { delay_ms };
        self.queue_removal(dir, path, delay_ms);
        Ok(())
    }

    /// Queues an unused partition directory for removal.
    pub(super) fn queue_removal(&self, dir: Arc<DirState>, path: PathBuf, delay_ms: i64) {
        let delay = Duration::from_millis(delay_ms.max(0).unsigned_abs());
        let due = self.clock.monotonic() + delay;
        lock(&self.dead).insert((due, path), dir);
        self.deletions.notify();
    }

    /// Notified when [`LogManager::next_deletion`] may have changed.
    pub fn deletions(&self) -> &Signal {
        &self.deletions
    }

    /// When [`LogManager::run_deletions`] has something to do next (monotonic time).
    pub fn next_deletion(&self) -> Option<Duration> {
        let dead = lock(&self.dead);
        dead.first_key_value().map(|((due, _), _)| *due)
    }

    /// Unloads a log that belongs to no topic, and gives its directory the suffix `-stray`. Returns the new path. Only
    /// an operator removes it.
    ///
    /// # Errors
    /// `NoSuchLog`; `Io`, which takes the directory offline.
    pub fn set_aside(&self, partition: &TopicPartition) -> Result<PathBuf> {
        // Replay does not reach a stray, so its segments must not depend on the journal.
        if let Some(log) = self.get(partition).filter(|log| log.shared.check_usable().is_ok()) {
            log.write_deferred()?;
            later_if_full(log.sync_segments(log.view().durable_end()))?;
        }
        let (_, path) = self.retire(partition, STRAY_DIR)?;
        self.forget_retired();
        Ok(path)
    }

    /// Unloads a log and durably adds `suffix` to the name of its directory.
    fn retire(&self, partition: &TopicPartition, suffix: &str) -> Result<(Arc<DirState>, PathBuf)> {
        let _one_at_a_time = lock(&self.changes);
        self.drop_future(partition);
        self.forget_missing(|missing, _| missing == partition);
        lock(&self.unreported).remove(partition);
        lock(&self.retired).insert(partition.clone());
        let Some(log) = self.get(partition) else {
            return self.retire_unloaded(partition, suffix);
        };
        log.mark_closed();
        let dir = log.directory();
        dir.checkpoints.drop_noted_start(partition);
        let from = log.folder();
        if dir.is_offline() {
            // The files are unreachable. If they are back at the next start, they become a stray.
            write(&self.logs).remove(partition);
            dir.count_log(-1);
            return Ok((dir, from));
        }
        let name = retired_dir_name(partition, self.rng.bytes16(), suffix);
        let to = dir.path().join(name);
        // The longer name may need another block of the directory.
        let moved = dir
            .with_reserve(|| self.disk.rename(&from, &to).at("renaming", &from))
            .and_then(|()| {
                log.shared.place().folder.moved_to(to.clone());
                self.disk.sync_dir(dir.path()).at("syncing", dir.path())
            });
        log.shared.check_io(moved)?;
        write(&self.logs).remove(partition);
        dir.count_log(-1);
        Ok((dir, to))
    }

    /// Renames the directory of a log that is not loaded because its disk is full or not mounted.
    fn retire_unloaded(
        &self,
        partition: &TopicPartition,
        suffix: &str,
    ) -> Result<(Arc<DirState>, PathBuf)> {
        let mut dirs = self.dirs.iter();
        let found = dirs.find(|dir| {
            matches!(
                lock(&dir.failed).get(partition),
                Some(LoadFailure::OutOfSpace | LoadFailure::Unreachable)
            )
        });
        let dir = found.ok_or_else(|| LogError::NoSuchLog { partition: partition.clone() })?;
        let root = dir.state.path();
        let from = root.join(dir_name(partition));
        let to = root.join(retired_dir_name(partition, self.rng.bytes16(), suffix));
        let rename = || self.disk.rename(&from, &to).at("renaming", &from);
        dir.state.with_reserve(rename)?;
        lock(&dir.failed).remove(partition);
        self.disk.sync_dir(root).at("syncing", root)?;
        Ok((dir.state.clone(), to))
    }

    /// Removes the directories of deleted logs whose delay has passed. Returns their number.
    pub fn run_deletions(&self) -> usize {
        self.run_some_deletions(Duration::MAX)
    }

    /// As [`LogManager::run_deletions`], but stops after about `longest`, because removing large files stalls a disk.
    pub fn run_some_deletions(&self, longest: Duration) -> usize {
        let began = self.clock.monotonic();
        let is_over = || self.clock.monotonic().saturating_sub(began) >= longest;
        let mut gone = 0;
        self.forget_retired();
        loop {
            let first =
                lock(&self.dead).first_key_value().map(|(key, dir)| (key.clone(), dir.clone()));
            let Some(((due, path), dir)) = first.filter(|((due, _), _)| *due <= began) else {
                return gone;
            };
            let is_gone = match dir.is_offline() {
                true => Ok(true),
                false => self.remove_folder(&path, &is_over),
            };
            let is_gone = is_gone.at("removing", &path).unwrap_or_else(|error| {
                dir.check_io(&error);
                true
            });
            if is_gone {
                lock(&self.dead).remove(&(due, path));
                gone += 1;
            }
            if is_over() {
                return gone;
            }
        }
    }

    /// Removes a directory one file at a time, until `is_over` is true. Returns whether it is gone.
    fn remove_folder(&self, folder: &Path, is_over: &dyn Fn() -> bool) -> io::Result<bool> {
        let removed = self.disk.read_dir(folder).and_then(|entries| {
            for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
                self.disk.remove_file(&folder.join(&entry.name))?;
                if is_over() {
                    return Ok(false);
                }
            }
            self.disk.remove_dir_all(folder).map(|()| true)
        });
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            removed => removed,
        }
    }
}
