//! Adopts (imports) partition directories that Apache Kafka wrote.
//!
//! A copy has the suffix `-delete` until it is complete, so the next start removes an interrupted one. A moved
//! directory is renamed immediately, and is a stray until its topic exists. Indexes are always rebuilt, because Kafka
//! may not have synced them.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use odeon_kernel::disk::{DiskFile, OpenMode};
use odeon_kernel::locks::{lock, write};
use odeon_model::{Offset, TopicPartition, Uuid};

use super::LogManager;
use super::dir::Dir;
use crate::directories::source::{LogSource, SourceReport, is_taken_over};
use crate::error::{At, LogError, Result};
use crate::file_io::topic_id::write_topic_id;
use crate::format::names::{DELETE_DIR, dir_name, is_legal_topic, retired_dir_name};
use crate::partition::log::Log;
use crate::partition::recovery::{Known, load, remake, replay};

const COPY_BYTES: usize = 1 << 20;

/// A partition to adopt.
#[derive(Debug, Clone)]
pub struct Adoption {
    /// The source directory, which the caller has checked and locked.
    pub source: LogSource,
    /// The result of that check.
    pub report: SourceReport,
    /// The partition's name in this cluster.
    pub partition: TopicPartition,
    /// The id of its topic in this cluster.
    pub topic_id: Uuid,
    /// Whether the directory is moved instead of copied.
    pub moves: bool,
}

/// An adopted partition, with the state that is needed to complete or undo the adoption.
#[derive(Debug)]
pub struct Adopted {
    /// The loaded log. It is a stray until a topic with its id exists.
    pub log: Log,
    /// The original path, if the directory was moved.
    moved_from: Option<PathBuf>,
    /// The source to remove, if a move across file systems fell back to a copy.
    leftover: Option<PathBuf>,
}

impl LogManager {
    /// Durably imports a partition into the directory that a new log would get. `progress` receives increments
    /// in bytes; each byte counts once when it is copied and once when it is verified. The caller must then call
    /// [`LogManager::keep`] or [`LogManager::give_back`]. Blocks.
    ///
    /// # Errors
    /// `BadName`; `Exists` if the partition has a log; `Corrupt` if the imported log ends at another offset than its
    /// source; `NoDirectory`; `Io`.
    pub fn adopt(&self, adoption: &Adoption, progress: &mut dyn FnMut(u64)) -> Result<Adopted> {
        let partition = &adoption.partition;
        if !is_legal_topic(&partition.topic) || partition.partition < 0 {
            let partition = partition.clone();
            return Err(LogError::BadName { partition });
        }
        let dir = self.home_for(adoption)?;
        let target = dir.state.path().join(dir_name(partition));
        self.check_free(partition, &target)?;
        self.forget_earlier_log(dir, partition)?;
        if adoption.moves {
            // The directory must be complete before it leaves its journal behind.
            self.replay_source(&adoption.source, &adoption.source.folder)?;
        }
        let moved = adoption.moves && self.try_move(&adoption.source.folder, &target)?;
        let placed = if moved {
            progress(adoption.source.size_bytes);
            self.convert(&target, adoption, progress)
        } else {
            self.copy(dir, &target, adoption, progress)
        };
        let adopted = placed.and_then(|()| self.install(dir, &target, adoption));
        if adopted.is_err() && moved {
            self.rename_durably(&target, &adoption.source.folder)?;
        }
        let from = adoption.moves.then(|| adoption.source.folder.clone());
        let (moved_from, leftover) = if moved { (from, None) } else { (None, from) };
        Ok(Adopted { log: adopted?, moved_from, leftover })
    }

    /// Completes an adoption after its topic was created. Removes the source if a move fell back to a copy.
    ///
    /// # Errors
    /// `Io`; part of the source then remains.
    pub fn keep(&self, adopted: Adopted) -> Result<()> {
        match adopted.leftover {
            Some(source) => self.disk.remove_dir_all(&source).at("removing", &source),
            None => Ok(()),
        }
    }

    /// Undoes an adoption whose topic could not be created: deletes the copy, or moves the directory back.
    ///
    /// # Errors
    /// `Io`; the directory then remains as a stray.
    pub fn give_back(&self, adopted: Adopted) -> Result<()> {
        let partition = adopted.log.partition().clone();
        match adopted.moved_from {
            Some(source) => {
                let folder = self.set_aside(&partition)?;
                self.rename_durably(&folder, &source)
            }
            None => self.delete(&partition),
        }
    }

    /// Chooses the log directory. A source that is moved from one of this node's log directories stays in it.
    fn home_for(&self, adoption: &Adoption) -> Result<&Dir> {
        let root = adoption.source.root();
        let mut online = self.dirs.iter().filter(|dir| !dir.state.is_offline());
        let own = online.find(|dir| {
            adoption.moves && std::path::absolute(dir.state.path()).is_ok_and(|path| path == root)
        });
        own.map_or_else(|| self.emptiest(), Ok)
    }

    fn check_free(&self, partition: &TopicPartition, target: &Path) -> Result<()> {
        let failed = |dir: &Dir| lock(&dir.failed).contains_key(partition);
        if self.get(partition).is_some() || self.disk.exists(target) || self.dirs.iter().any(failed)
        {
            return Err(LogError::Exists { partition: partition.clone() });
        }
        Ok(())
    }

    /// Renames the directory. Returns `false` if the target is on another file system.
    fn try_move(&self, from: &Path, to: &Path) -> Result<bool> {
        match self.rename_durably(from, to) {
            Err(LogError::Io { source, .. })
                if source.kind() == std::io::ErrorKind::CrossesDevices =>
            {
                Ok(false)
            }
            other => other.map(|()| true),
        }
    }

    fn rename_durably(&self, from: &Path, to: &Path) -> Result<()> {
        self.disk.rename(from, to).at("renaming", from)?;
        for parent in [to.parent(), from.parent()].into_iter().flatten() {
            self.disk.sync_dir(parent).at("syncing", parent)?;
        }
        Ok(())
    }

    fn copy(
        &self,
        dir: &Dir,
        target: &Path,
        adoption: &Adoption,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let name = retired_dir_name(&adoption.partition, self.rng.bytes16(), DELETE_DIR);
        let growing = dir.state.path().join(name);
        let copied = self
            .copy_files(&adoption.source.folder, &growing, progress)
            .and_then(|()| self.replay_source(&adoption.source, &growing))
            .and_then(|()| self.convert(&growing, adoption, progress))
            .and_then(|()| self.rename_durably(&growing, target));
        if copied.is_err() {
            // The caller needs the original error. The next start removes what is left.
            let _ = self.disk.remove_dir_all(&growing);
        }
        copied
    }

    /// Writes the source's journal entries to the segments in `folder`.
    fn replay_source(&self, source: &LogSource, folder: &Path) -> Result<()> {
        let entries = source.journal(&self.disk)?.entries_of(&self.disk, &source.folder)?;
        replay(&self.place(folder.to_owned()), &entries, 0)
    }

    fn copy_files(&self, from: &Path, to: &Path, progress: &mut dyn FnMut(u64)) -> Result<()> {
        self.disk.create_dir_all(to).at("creating", to)?;
        for entry in self.disk.read_dir(from).at("listing", from)? {
            if entry.is_dir || !is_taken_over(&entry.name) {
                continue;
            }
            let (from, to) = (from.join(&entry.name), to.join(&entry.name));
            let source = self.disk.open(&from, OpenMode::Read).at("opening", &from)?;
            let copy = self.disk.open(&to, OpenMode::CreateNew).at("creating", &to)?;
            let mut buffer = vec![0; COPY_BYTES];
            let mut position = 0;
            loop {
                let read = source.read_at(&mut buffer, position).at("reading", &from)?;
                let Some(bytes) = buffer.get(..read).filter(|bytes| !bytes.is_empty()) else {
                    break;
                };
                copy.write_all_at(&[IoSlice::new(bytes)], position).at("writing", &to)?;
                position += read as u64;
                if entry.name.ends_with(crate::format::names::LOG) {
                    progress(read as u64);
                }
            }
            copy.sync_data().at("syncing", &to)?;
        }
        Ok(())
    }

    /// Truncates a torn tail, rebuilds the indexes, writes the new topic id and syncs the directory.
    fn convert(
        &self,
        folder: &Path,
        adoption: &Adoption,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let place = self.place(folder.to_owned());
        let interval = self.defaults.index_interval_bytes;
        let end: Offset = remake(&place, interval, progress)?;
        if end.max(adoption.report.log_start) != adoption.report.log_end {
            let wanted = adoption.report.log_end;
            return Err(LogError::Corrupt {
                path: folder.to_owned(),
                detail: format!(
                    "the imported log ends at offset {end}, but its source ends at {wanted}"
                ),
            });
        }
        let file: std::sync::Arc<dyn DiskFile> =
            write_topic_id(&self.disk, folder, adoption.topic_id)?;
        file.sync_data().at("syncing the metadata in", folder)?;
        self.disk.sync_dir(folder).at("syncing", folder)
    }

    fn install(&self, dir: &Dir, folder: &Path, adoption: &Adoption) -> Result<Log> {
        let _one_at_a_time = lock(&self.changes);
        let report = &adoption.report;
        dir.state.checkpoints.set(&adoption.partition, report.log_start..report.log_end)?;
        let known = Known {
            clean: false,
            recovery_point: Some(report.log_end),
            log_start: Some(report.log_start),
            high_watermark: Some(report.log_end),
            sync_later_bytes: None,
            may_have_gaps: true,
            ..Known::default()
        };
        let place = self.place(folder.to_owned());
        let recovered = load(&place, &self.defaults, known)?;
        let defaults = self.defaults.clone();
        let (partition, topic_id) = (&adoption.partition, adoption.topic_id);
        let log = self.assemble(partition, topic_id, place, dir, defaults, recovered);
        log.mark_imported().inspect_err(|_| dir.state.count_log(-1))?;
        write(&self.logs).insert(partition.clone(), log.clone());
        Ok(log)
    }
}
