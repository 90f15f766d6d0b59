//! Finds the logs that are not whole at a start, including those whose partition directory is missing or emptied.
//!
//! A lost tail is saved in `lost-records-checkpoint` before the recovery points and the journal that prove it are
//! replaced. A deleted log is not missing: its `-delete` directory stays until they no longer name it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{Offset, TopicPartition, Uuid};

use super::LogManager;
use super::dir::Dir;
use super::loading::is_segment;
use crate::error::{At, Result};
use crate::file_io::quarantine;
use crate::format::checkpoint::{
    LOST_RECORDS, PARTITION_METADATA, RECOVERY_POINT, Table, read_topic_id,
};
use crate::format::names::{
    DELETE_DIR, FUTURE_DIR, STRAY_DIR, dir_name, parse_dir_name, parse_retired_dir_name,
};
use crate::partition::log::Log;
use crate::partition::recovery::Recovered;

impl Dir {
    /// Returns the recovery points of the logs that may have had records. After a crash, that is every log that a
    /// checkpoint or a summary names, even if its recovery point is still 0.
    fn maybe_written(&self) -> Table {
        let mut points = self.state.checkpoints.table(RECOVERY_POINT);
        for partition in self.state.checkpoints.summarized() {
            points.entry(partition).or_default();
        }
        points.retain(|_, point| *point > 0 || !self.clean);
        points
    }

    /// Adds what the directory knows about a log's lost tail to what its recovery found.
    pub(super) fn add_known_losses(
        &self,
        partition: &TopicPartition,
        journaled_end: Option<Offset>,
        log: &mut Recovered,
    ) {
        let journal = &self.state.journal;
        if journaled_end > Some(log.log_end) || (journaled_end.is_some() && log.damage.is_some()) {
            journal.keep_files();
        }
        // A log without a segment cannot have had journal entries.
        let suspected = journal
            .lost_end(partition)
            .filter(|_| !log.segments.is_empty())
            .map(|end| end.max(log.log_end));
        let mut tail = lock(&log.losses.tail);
        *tail = (*tail).max(suspected).max(self.state.checkpoints.get(LOST_RECORDS, partition));
        if is_planted(Bug::UnreportedLoss) {
            (*tail, log.damage) = (None, None);
        }
    }
}

impl LogManager {
    /// Returns the logs that were not whole or were missing when they were loaded, until [`LogManager::losses_told`].
    /// A topic id is zero if it is unknown.
    pub fn losses(&self) -> Vec<(TopicPartition, Uuid)> {
        lock(&self.unreported).clone().into_iter().collect()
    }

    /// Notes that the controller knows of these losses. It then needs the logs' locations again.
    pub fn losses_told(&self, told: &[(TopicPartition, Uuid)]) {
        for (partition, _) in told {
            lock(&self.unreported).remove(partition);
            if let Some(log) = self.get(partition) {
                self.note_home(&log);
            }
        }
    }

    /// Adds a log that was just loaded to [`LogManager::losses`], unless it is whole.
    pub(super) fn report_unless_whole(&self, log: &Log) {
        if !log.is_whole() {
            tracing::error!(
                partition = %log.partition(),
                end = log.view().log_end(),
                synced_end = log.shared.lost_end(),
                corrupt_from = log.damage(),
                "possible data loss: this replica's log may lack records that were synced to disk"
            );
            lock(&self.unreported).insert(log.partition().clone(), log.topic_id());
        }
    }

    /// Returns the partitions that may have had records in `dir` and have no directory anywhere, with their known ends.
    pub(super) fn find_missing(&self, dir: &Dir) -> Result<BTreeMap<TopicPartition, Offset>> {
        let checkpoints = &dir.state.checkpoints;
        let mut missing = dir.maybe_written();
        let journal = lock(&dir.unreplayed);
        let last_entries = journal.values().filter_map(|entries| entries.last());
        let ends = last_entries.map(|entry| (entry.partition.clone(), entry.end_offset));
        for (partition, end) in ends.chain(checkpoints.table(LOST_RECORDS)) {
            let known = missing.entry(partition).or_default();
            *known = end.max(*known);
        }
        drop(journal);
        for other in std::iter::once(dir).chain(&self.dirs) {
            if missing.is_empty() || is_planted(Bug::UnreportedLoss) {
                return Ok(BTreeMap::new());
            }
            let root = other.state.path();
            let entries = match self.disk.read_dir(root) {
                // Its own loading reports the failure.
                Err(_) if !std::ptr::eq(other, dir) => continue,
                listed => listed.at("listing", root)?,
            };
            // A move or an earlier topic of the same name also leaves a `-delete` directory.
            let is_deletion =
                |name: &str, partition: &TopicPartition| match std::ptr::eq(other, dir) {
                    true => {
                        let found = read_topic_id(&self.disk, &root.join(name)).ok().flatten();
                        found
                            .zip(dir.known_topic_id(partition))
                            .is_none_or(|(found, known)| found == known)
                    }
                    false => checkpoints.topic_id(partition).is_none(),
                };
            let deleted = |name: &str| {
                parse_retired_dir_name(name, DELETE_DIR)
                    .filter(|partition| is_deletion(name, partition))
            };
            let parse = |name: &str| parse_dir_name(name).or_else(|| deleted(name));
            for partition in entries.iter().filter_map(|entry| parse(&entry.name)) {
                missing.remove(&partition);
            }
            // A recovery point of 0 without a summary may be that of a log that was moving here, or had just moved
            // here when it was set aside.
            let unused = |name: &str| {
                parse_retired_dir_name(name, STRAY_DIR)
                    .or_else(|| parse_retired_dir_name(name, FUTURE_DIR))
            };
            for partition in entries.iter().filter_map(|entry| unused(&entry.name)) {
                if std::ptr::eq(other, dir)
                    && missing.get(&partition) == Some(&0)
                    && checkpoints.topic_id(&partition).is_none()
                    && checkpoints.get(LOST_RECORDS, &partition).is_none()
                {
                    missing.remove(&partition);
                }
            }
        }
        Ok(missing)
    }

    /// Gives a lost tail to each log whose directory was emptied while its recovery point was 0. That is saved before
    /// loading restores the topic id, after which the log would look unwritten.
    pub(super) fn save_emptied(&self, dir: &Dir) -> Result<()> {
        let is_emptied = |partition: &TopicPartition| {
            let folder = dir.state.path().join(dir_name(partition));
            !self.disk.exists(&folder.join(PARTITION_METADATA))
                && self.disk.read_dir(&folder).is_ok_and(|entries| !entries.iter().any(is_segment))
        };
        let mut lost = dir.maybe_written();
        lost.retain(|partition, point| *point == 0 && is_emptied(partition));
        if lost.is_empty() {
            return Ok(());
        }
        lost.extend(dir.state.checkpoints.table(LOST_RECORDS));
        dir.state.checkpoints.update(LOST_RECORDS, |_| lost)
    }

    /// Reports and saves the losses of a directory that was just loaded.
    pub(super) fn note_losses(
        &self,
        dir: &Dir,
        mut lost: BTreeMap<TopicPartition, Offset>,
    ) -> Result<()> {
        let (checkpoints, journal) = (&dir.state.checkpoints, &dir.state.journal);
        for (partition, end) in &lost {
            tracing::error!(%partition, end, "possible data loss: this replica's partition directory is missing");
            let topic_id = dir.known_topic_id(partition).unwrap_or(Uuid::ZERO);
            lock(&dir.missing).insert(partition.clone(), topic_id);
            lock(&self.unreported).insert(partition.clone(), topic_id);
            if lock(&dir.unreplayed).contains_key(partition) {
                journal.keep_files();
            }
        }
        for log in self.logs_in(dir) {
            self.report_unless_whole(&log);
            lost.extend(log.shared.lost_end().map(|end| (log.partition().clone(), end)));
        }
        for partition in lock(&dir.failed).keys() {
            let end = checkpoints.get(LOST_RECORDS, partition).or(journal.lost_end(partition));
            lost.extend(end.map(|end| (partition.clone(), end)));
        }
        checkpoints.update(LOST_RECORDS, |_| lost)
    }

    /// Returns the log directory from which a partition of this topic is missing. Forgets one of another topic.
    pub(super) fn missing_from(&self, partition: &TopicPartition, topic_id: Uuid) -> Option<&Dir> {
        self.forget_missing(|name, id| name == partition && id != topic_id && !id.is_zero());
        self.dirs.iter().find(|dir| lock(&dir.missing).contains_key(partition))
    }

    /// Stops tracking the missing partitions for which `is_gone` is true.
    pub(super) fn forget_missing(&self, is_gone: impl Fn(&TopicPartition, Uuid) -> bool) {
        for dir in &self.dirs {
            lock(&dir.missing).retain(|partition, id| {
                let is_gone = is_gone(partition, *id);
                if is_gone {
                    lock(&self.unreported).remove(partition);
                    lock(&self.retired).insert(partition.clone());
                }
                !is_gone
            });
        }
    }

    /// Removes deleted logs from the checkpoints and journals, so that the next start does not miss them.
    pub(super) fn forget_retired(&self) {
        let _no_log_is_created = lock(&self.changes);
        let retired = std::mem::take(&mut *lock(&self.retired));
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            let mut gone = retired.iter().filter(|partition| !self.belongs_to(dir, partition));
            if let Err(error) =
                gone.try_for_each(|partition| self.forget_earlier_log(dir, partition))
            {
                tracing::warn!(%error, "failed to remove deleted logs from the checkpoints; will retry");
                lock(&self.retired).extend(retired.iter().cloned());
            }
        }
    }

    /// Removes the quarantined files that are old enough and whose log is whole, or all if space is low.
    pub(super) fn expire_quarantine(&self, dir: &Dir) {
        let expire = |has_files: &AtomicBool, folder: &Path, is_needed: bool| {
            if has_files.swap(false, Ordering::AcqRel) {
                let before_ms = match dir.state.is_low_on_space() {
                    true => i64::MAX,
                    false if is_needed => i64::MIN,
                    false => self.clock.now_ms() - quarantine::KEEP_MS,
                };
                // The log may have just moved. The next call tries again.
                let has_more = quarantine::expire(&self.disk, folder, before_ms).unwrap_or(true);
                has_files.fetch_or(has_more, Ordering::AcqRel);
            }
        };
        expire(&dir.state.journal.has_quarantine, dir.state.path(), false);
        for log in self.logs_in(dir) {
            expire(&log.shared.losses.has_quarantine, &log.folder(), !log.is_whole());
        }
    }
}
