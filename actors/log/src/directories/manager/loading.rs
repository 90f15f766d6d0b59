//! Loads the logs of each directory: replays the journal, recovers the logs, saves their losses, and only then replaces
//! the journal and the checkpoints.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use odeon_kernel::disk::DirEntry;
use odeon_kernel::in_parallel;
use odeon_kernel::locks::{lock, write};
use odeon_model::{TopicPartition, Uuid};

use super::LogManager;
use super::dir::{Dir, LoadFailure};
use crate::error::{At, LogError, Result, UnlessCorrupt};
use crate::file_io::dir::DirState;
use crate::file_io::disk_headroom;
use crate::file_io::files::remove_if_there;
use crate::file_io::quarantine::DAMAGED;
use crate::file_io::topic_id::write_topic_id;
use crate::format::checkpoint::{
    self, HIGH_WATERMARK, LEADER_EPOCHS, LOG_START, LOST_RECORDS, PARTITION_METADATA,
    RECOVERY_POINT,
};
use crate::format::names::{
    DELETE_DIR, FUTURE_DIR, INDEX, LOG, SNAPSHOT, STRAY_DIR, TIME_INDEX, TXN_INDEX, dir_name,
    parse_dir_name, parse_offset, parse_retired_dir_name, retired_dir_name,
};
use crate::partition::log::Log;
use crate::partition::recovery::{Known, RecoveryReport, load};

/// Directories that are named like partitions but are not logs of this crate.
const FOREIGN: [&str; 1] = ["__cluster_metadata"];

/// The result of [`LogManager::load_all`].
#[derive(Debug, Default)]
pub struct LoadSummary {
    /// The number of logs that were loaded.
    pub loaded: usize,
    /// The logs that failed to load, with their errors. Their files are kept.
    pub failed: Vec<(TopicPartition, LogError)>,
    /// The number of directories that were not closed cleanly.
    pub unclean_dirs: usize,
    /// The number of logs for which a journal had entries.
    pub journaled: usize,
    /// The reports of the logs that needed recovery.
    pub recovered: Vec<(TopicPartition, RecoveryReport)>,
}

impl LogManager {
    /// Loads the logs of all online directories. A log that fails to load is listed in the summary, and its files are
    /// kept. A disk error takes its directory offline. A log whose recovery lacks disk space is loaded by a later
    /// [`LogManager::create`].
    ///
    /// # Errors
    /// `NoDirectory` if all directories are offline; `Io` if the process runs out of file descriptors.
    pub fn load_all(&self) -> Result<LoadSummary> {
        let mut summary = LoadSummary::default();
        let mut copies = Vec::new();
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            summary.unclean_dirs += usize::from(!dir.clean);
            match self.load_dir(dir, &mut summary) {
                Ok(found) => copies.extend(found.into_iter().map(|(name, path)| (dir, name, path))),
                // The directory works, but the node cannot run without file descriptors.
                Err(error) if error.is_out_of_descriptors() => return Err(error),
                Err(error) => dir.state.fail(&error.to_string()),
            }
        }
        for (dir, partition, path) in copies {
            self.resume_move(&partition, dir, path);
        }
        self.check_any_online()?;
        Ok(summary)
    }

    /// Loads a directory's logs. Returns the copies that unfinished moves have left in it.
    fn load_dir(
        &self,
        dir: &Dir,
        summary: &mut LoadSummary,
    ) -> Result<Vec<(TopicPartition, PathBuf)>> {
        let root = dir.state.path();
        *lock(&dir.unreplayed) = dir.state.journal.read(dir.clean)?;
        let missing = self.find_missing(dir)?;
        self.save_emptied(dir)?;
        summary.journaled += lock(&dir.unreplayed).len();
        self.sync_batch.defer_syncs(dir.tree.as_deref());
        let loaded = self.load_logs(dir, summary);
        let settled = self.sync_batch.sync_deferred(dir.tree.as_deref());
        let copies = loaded?;
        settled.at("syncing", root)?;
        self.note_losses(dir, missing)?;
        self.finish_replay(dir)?;
        // If the journal has to stay, its entries must not overwrite what is appended in place of lost records.
        for log in self.logs_in(dir).iter().filter(|log| log.lost_tail()) {
            dir.state.journal.fence(log.partition())?;
        }
        // No checkpoint may claim more than was found when appends start.
        let saved = self.save_epochs_together(dir);
        match saved.and_then(|()| self.checkpoint_dir(dir)) {
            Err(error) if error.is_out_of_room() && !dir.state.is_offline() => {
                tracing::warn!(
                    dir = %root.display(),
                    %error,
                    "log directory is out of disk space; starting with its old checkpoints"
                );
                for log in self.logs_in(dir) {
                    if let Err(error) = self.correct_checkpoints(dir, &log) {
                        summary.loaded -= 1;
                        summary.failed.push((log.partition().clone(), error));
                    }
                }
            }
            other => other?,
        }
        Ok(copies)
    }

    fn load_logs(
        &self,
        dir: &Dir,
        summary: &mut LoadSummary,
    ) -> Result<Vec<(TopicPartition, PathBuf)>> {
        let root = dir.state.path();
        let (mut partitions, mut copies) = (Vec::new(), Vec::new());
        for entry in self.disk.read_dir(root).at("listing", root)? {
            if !entry.is_dir {
                let path = root.join(&entry.name);
                dir.state
                    .journal
                    .has_quarantine
                    .fetch_or(entry.name.ends_with(DAMAGED), Ordering::AcqRel);
                if let Some(partition) =
                    parse_dir_name(&entry.name).filter(|_| !self.disk.exists(&path))
                {
                    lock(&dir.failed).insert(partition.clone(), LoadFailure::Unreachable);
                    summary.failed.push((partition, unreachable_link(path)));
                }
                continue;
            }
            if parse_retired_dir_name(&entry.name, DELETE_DIR).is_some() {
                self.queue_removal(dir.state.clone(), root.join(&entry.name), 0);
                continue;
            }
            if let Some(partition) = parse_retired_dir_name(&entry.name, FUTURE_DIR) {
                copies.push((partition, root.join(&entry.name)));
                continue;
            }
            let Some(partition) = parse_dir_name(&entry.name) else {
                tracing::debug!(
                    folder = entry.name,
                    "ignoring a directory that is not a partition directory"
                );
                continue;
            };
            if !FOREIGN.contains(&&*partition.topic) {
                partitions.push(partition);
            }
        }
        if self.next_deletion().is_some() && dir.state.is_low_on_space() {
            self.run_deletions();
        }
        let load = |partition| match self.load_one(dir, &partition) {
            Err(error) if error.is_out_of_room() => Ok((partition, Err(error))),
            Err(error @ (LogError::Io { .. } | LogError::Offline { .. })) => Err(error),
            loaded => Ok((partition, loaded)),
        };
        for (partition, loaded) in in_parallel(self.recovery_threads, partitions, load)? {
            match loaded {
                Ok(Some((log, report))) => {
                    if report != RecoveryReport::default() {
                        summary.recovered.push((partition.clone(), report));
                    }
                    self.note_home(&log);
                    write(&self.logs).insert(partition, log);
                    summary.loaded += 1;
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::error!(%partition, %error, "failed to load a partition's log");
                    let failure = match self.get(&partition) {
                        Some(_) => LoadFailure::Displaced,
                        None if error.is_out_of_room() => LoadFailure::OutOfSpace,
                        None => LoadFailure::Corrupt,
                    };
                    lock(&dir.failed).insert(partition.clone(), failure);
                    summary.failed.push((partition, error));
                }
            }
        }
        Ok(copies)
    }

    pub(super) fn load_one(
        &self,
        dir: &Dir,
        partition: &TopicPartition,
    ) -> Result<Option<(Log, RecoveryReport)>> {
        let path = dir.state.path().join(dir_name(partition));
        let mut topic_id = checkpoint::read_topic_id(&self.disk, &path);
        if let Some(known) = dir.known_topic_id(partition) {
            let found = topic_id.unless_corrupt()?.flatten();
            topic_id = Ok(Some(self.restore_topic_id(dir, &path, found, known)?));
        }
        let readable_id = topic_id.as_ref().ok().copied().flatten();
        let journaled_end = self.replay(dir, partition, readable_id)?;
        let other = self.get(partition);
        if let Some(other) = &other
            && readable_id != Some(other.topic_id())
        {
            let detail = format!("{} contains the same partition", other.folder().display());
            return Err(LogError::Corrupt { path, detail });
        }
        if readable_id.is_none() && !self.was_synced(dir, partition) {
            let entries = self.disk.read_dir(&path).at("listing", &path)?;
            if entries.iter().all(is_initial_file) {
                self.disk.remove_dir_all(&path).at("removing", &path)?;
                // Durably, because the partition may be recreated in another directory.
                let parent = dir.state.path();
                self.disk.sync_dir(parent).at("syncing", parent)?;
                return Ok(None);
            }
            if matches!(topic_id, Ok(None)) && !entries.iter().any(is_segment) {
                tracing::warn!(
                    folder = %path.display(),
                    "ignoring a directory that is named like a partition but has no segments or topic id"
                );
                return Ok(None);
            }
        }
        let topic_id = match topic_id {
            // The log gets its id from `create`.
            Err(LogError::Corrupt { .. }) => {
                remove_if_there(&self.disk, &path.join(PARTITION_METADATA))?;
                self.disk.sync_dir(&path).at("syncing", &path)?;
                None
            }
            other => other?,
        };
        let place = self.place(path);
        let checkpoints = &dir.state.checkpoints;
        let summary = checkpoints.summary(partition);
        let known = Known {
            clean: dir.clean && journaled_end.is_none(),
            recovery_point: checkpoints.get(RECOVERY_POINT, partition),
            log_start: checkpoints.get(LOG_START, partition),
            high_watermark: checkpoints.get(HIGH_WATERMARK, partition),
            sync_later_bytes: Some(self.sync_later_bytes),
            // Segments adopted from Kafka are below the recovery points, if those are known.
            may_have_gaps: !checkpoints.has_recovery_points(),
            journaled_end,
            summary: summary.as_ref().filter(|summary| Some(summary.topic_id) == topic_id),
            now_ms: self.clock.now_ms(),
        };
        let mut recovered = dir.state.with_reserve(|| load(&place, &self.defaults, known))?;
        dir.add_known_losses(partition, journaled_end, &mut recovered);
        let report = recovered.report;
        let topic_id = topic_id.unwrap_or(Uuid::ZERO);
        let log = self.assemble(partition, topic_id, place, dir, self.defaults.clone(), recovered);
        if let Some(other) = other {
            return Ok(self.choose(other, log)?.map(|log| (log, report)));
        }
        Ok(Some((log, report)))
    }

    /// Returns a log's topic id, and writes the `known` one if `partition.metadata` is missing or corrupt. A completely
    /// different id means that an operator has replaced the directory.
    fn restore_topic_id(
        &self,
        dir: &Dir,
        path: &Path,
        found: Option<Uuid>,
        known: Uuid,
    ) -> Result<Uuid> {
        if let Some(found) = found {
            let differing = found.0.iter().zip(known.0).filter(|(a, b)| **a != *b);
            // One corrupt character of the text changes at most two bytes.
            if !(1..=2).contains(&differing.count()) {
                return Ok(found);
            }
        }
        tracing::warn!(path = %path.display(), "partition.metadata is missing or corrupt; restoring it");
        let file = dir.state.with_reserve(|| write_topic_id(&self.disk, path, known))?;
        file.sync_data().and_then(|()| self.disk.sync_dir(path)).at("syncing", path)?;
        Ok(known)
    }

    /// Keeps the longer of the two logs that an interrupted move left, and renames the other as a stray. Returns the
    /// second log if it is kept.
    fn choose(&self, first: Log, second: Log) -> Result<Option<Log>> {
        let has = |log: &Log| {
            let latest = log.reader().latest_epoch().map(|latest| latest.epoch);
            (latest, log.view().log_end())
        };
        let second_stays = has(&second) > has(&first);
        let loser = if second_stays { &first } else { &second };
        let dir = loser.directory();
        loser.mark_closed();
        self.keep_as_stray(&dir, loser.partition(), &loser.folder())?;
        dir.count_log(-1);
        Ok(second_stays.then_some(second))
    }

    /// Durably renames a partition directory as a stray.
    pub(super) fn keep_as_stray(
        &self,
        dir: &DirState,
        partition: &TopicPartition,
        folder: &Path,
    ) -> Result<()> {
        let name = retired_dir_name(partition, self.rng.bytes16(), STRAY_DIR);
        tracing::warn!(
            folder = %folder.display(),
            stray = name,
            %partition,
            "found a conflicting directory for a partition; renaming it as a stray"
        );
        let renamed = self.disk.rename(folder, &dir.path().join(name));
        renamed.at("renaming", folder)?;
        self.disk.sync_dir(dir.path()).at("syncing", dir.path())
    }

    fn was_synced(&self, dir: &Dir, partition: &TopicPartition) -> bool {
        let point = dir.state.checkpoints.get(RECOVERY_POINT, partition);
        point.is_some_and(|point| point > 0)
            || dir.state.checkpoints.get(LOST_RECORDS, partition).is_some()
    }
}

/// Returns whether a partition directory whose creation was interrupted can contain this entry.
pub(super) fn is_initial_file(entry: &DirEntry) -> bool {
    let name = entry.name.strip_suffix(".tmp").unwrap_or(&entry.name);
    let of_segments = [INDEX, TIME_INDEX, TXN_INDEX, SNAPSHOT];
    let is_known = [PARTITION_METADATA, LEADER_EPOCHS].contains(&name)
        || of_segments.iter().any(|suffix| parse_offset(name, suffix).is_some());
    is_known && !entry.is_dir
}

pub(super) fn is_segment(entry: &DirEntry) -> bool {
    parse_offset(&entry.name, LOG).is_some() && !entry.is_dir
}

// Retries or sets aside the logs that could not be loaded. Their checkpoints and journal entries stay until then.

impl LogManager {
    /// Retries a partition that failed to load. A log of another topic becomes a stray. A log that was displaced,
    /// unreachable or out of disk space is loaded now.
    pub(super) fn settle_failed(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
    ) -> Result<Option<Log>> {
        let known = |dir: &Dir| lock(&dir.failed).get(partition).copied();
        let mut dirs = self.dirs.iter().filter(|dir| !dir.state.is_offline());
        let Some((dir, failure)) = dirs.find_map(|dir| Some((dir, known(dir)?))) else {
            return Ok(None);
        };
        let path = dir.state.path().join(dir_name(partition));
        let found = checkpoint::read_topic_id(&self.disk, &path);
        if matches!(found, Ok(Some(found)) if found != topic_id) {
            self.keep_as_stray(&dir.state, partition, &path)?;
            lock(&dir.failed).remove(partition);
            return Ok(None);
        }
        if failure == LoadFailure::Corrupt {
            let detail = "the log could not be loaded".to_owned();
            return Err(LogError::Corrupt { path, detail });
        }
        if failure == LoadFailure::Unreachable && !self.disk.exists(&path) {
            return Err(unreachable_link(path));
        }
        if failure == LoadFailure::OutOfSpace {
            // Recovery reads whole segments, which is not worth repeating while the disk is full.
            let space = self.disk.space_bytes(dir.state.path());
            disk_headroom::borrow(1, space).at("recovering", &path)?;
        }
        let loaded = self.load_one(dir, partition).inspect_err(|error| {
            if let LogError::Io { .. } | LogError::Offline { .. } = error {
                dir.state.check_io(error);
            } else {
                lock(&dir.failed).insert(partition.clone(), LoadFailure::Corrupt);
            }
        })?;
        if let Some((log, _)) = &loaded {
            self.correct_checkpoints(dir, log)?;
            self.report_unless_whole(log);
        }
        lock(&dir.failed).remove(partition);
        let log = loaded.map(|(log, _)| log);
        if let Some(log) = &log {
            write(&self.logs).insert(partition.clone(), log.clone());
            self.note_home(log);
        }
        Ok(log)
    }

    /// Lowers the checkpoints that claim more than recovery found in a log. The log must not be appended to before
    /// that, so a failure unloads it until there is space.
    pub(super) fn correct_checkpoints(&self, dir: &Dir, log: &Log) -> Result<()> {
        let (checkpoints, partition) = (&dir.state.checkpoints, log.partition());
        let end = log.view().log_end();
        let correct = || {
            if let Some(lost_end) = log.shared.lost_end() {
                dir.state.journal.fence(partition)?;
                checkpoints.set_one(LOST_RECORDS, partition, lost_end)?;
            }
            if checkpoints.get(HIGH_WATERMARK, partition) > Some(end) {
                checkpoints.set_one(HIGH_WATERMARK, partition, end)?;
            }
            checkpoints.lower(partition, end)
        };
        correct().inspect_err(|error| {
            dir.state.check_io(error);
            log.mark_closed();
            write(&self.logs).remove(partition);
            dir.state.count_log(-1);
            lock(&dir.failed).insert(partition.clone(), LoadFailure::OutOfSpace);
        })
    }

    /// Renames the logs that failed to load as strays, unless `is_wanted` is true for them.
    ///
    /// # Errors
    /// `Io`.
    pub fn set_failed_aside(
        &self,
        is_wanted: impl Fn(&TopicPartition, Uuid) -> bool,
    ) -> Result<()> {
        self.forget_missing(|partition, topic_id| !is_wanted(partition, topic_id));
        self.forget_retired();
        let _one_at_a_time = lock(&self.changes);
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            let mut failed: Vec<_> = lock(&dir.failed).keys().cloned().collect();
            failed.sort();
            for partition in failed {
                let path = dir.state.path().join(dir_name(&partition));
                let found = checkpoint::read_topic_id(&self.disk, &path);
                if let Ok(Some(topic_id)) = found
                    && !is_wanted(&partition, topic_id)
                {
                    self.keep_as_stray(&dir.state, &partition, &path)?;
                    lock(&dir.failed).remove(&partition);
                }
            }
        }
        Ok(())
    }
}

fn unreachable_link(path: PathBuf) -> LogError {
    let detail = "the target of this symbolic link is missing; mount its disk, or remove the link and restart the node";
    LogError::Corrupt { path, detail: detail.to_owned() }
}
