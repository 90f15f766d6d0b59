//! Retries or sets aside the logs that could not be loaded. Their checkpoints and journal entries stay until then.

use std::path::PathBuf;

use odeon_kernel::locks::{lock, write};
use odeon_model::{TopicPartition, Uuid};

use super::LogManager;
use super::dir::{Dir, LoadFailure};
use crate::error::{At, LogError, Result};
use crate::file_io::disk_headroom;
use crate::format::checkpoint::{self, HIGH_WATERMARK, LOST_RECORDS};
use crate::format::names::dir_name;
use crate::partition::log::Log;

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
                dir.state.judge(error);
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
            dir.state.judge(error);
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

pub(super) fn unreachable_link(path: PathBuf) -> LogError {
    let detail = "the target of this symbolic link is missing; mount its disk, or remove the link and restart the node";
    LogError::Corrupt { path, detail: detail.to_owned() }
}
