//! A log directory's checkpoint files and their last written content.
//!
//! Besides the periodic writes, a checkpoint is written whenever it would otherwise claim too much. A recovery point
//! above a truncated log's end would make recovery trust unsynced data, and a deleted log's entry would apply to the
//! next log of that name.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use odeon_kernel::disk::{SharedDisk, SpaceReserve};
use odeon_kernel::locks::lock;
use odeon_model::{Offset, TopicPartition, Uuid};

use crate::error::{At, LogError, Result, UnlessCorrupt};
use crate::format::checkpoint::{
    self, CLEANED_TO, HIGH_WATERMARK, LOG_START, LOST_RECORDS, RECOVERY_POINT, Table,
};
use crate::format::summary::{SUMMARIES, Summaries, Summary};

const ALL: [&str; 5] = [RECOVERY_POINT, LOG_START, HIGH_WATERMARK, CLEANED_TO, LOST_RECORDS];

#[derive(Debug)]
pub(crate) struct Checkpoints {
    disk: SharedDisk,
    dir: PathBuf,
    reserve: Arc<SpaceReserve>,
    written: Mutex<HashMap<&'static str, Table>>,
    /// Log start offsets that have advanced. One write of the file saves them all.
    starts: Mutex<Table>,
    /// The new logs that are not in `summaries` yet. Locked before those.
    created: Mutex<Summaries>,
    summaries: Mutex<Summaries>,
}

impl Checkpoints {
    pub(crate) fn new(disk: SharedDisk, dir: PathBuf, reserve: Arc<SpaceReserve>) -> Self {
        Self {
            disk,
            dir,
            reserve,
            written: Mutex::default(),
            starts: Mutex::default(),
            created: Mutex::default(),
            summaries: Mutex::default(),
        }
    }

    /// Reads all files, and ignores corrupt ones. Returns `false` if recovery relies on a corrupt one.
    pub(crate) fn load(&self) -> Result<bool> {
        let mut sound = true;
        let mut written = lock(&self.written);
        for name in ALL {
            let path = self.dir.join(name);
            if name == RECOVERY_POINT && !self.disk.exists(&path) {
                // Not the same as an empty one, which the first start writes.
                continue;
            }
            let table = match checkpoint::read_offsets(&self.disk, &path) {
                Err(LogError::Corrupt { path, detail }) => {
                    tracing::warn!(path = %path.display(), detail, "ignoring a corrupt checkpoint file");
                    sound &= name == CLEANED_TO;
                    continue;
                }
                other => other?,
            };
            written.insert(name, table);
        }
        let path = self.dir.join(SUMMARIES);
        match checkpoint::read_lines(&self.disk, &path, Summary::parse).unless_corrupt()? {
            Some(summaries) => *lock(&self.summaries) = summaries,
            None => tracing::warn!(path = %path.display(), "ignoring a corrupt checkpoint file"),
        }
        Ok(sound)
    }

    pub(crate) fn summary(&self, partition: &TopicPartition) -> Option<Summary> {
        lock(&self.summaries).get(partition).cloned()
    }

    /// Returns the topic id in a partition's summary, if it has a summary.
    pub(crate) fn topic_id(&self, partition: &TopicPartition) -> Option<Uuid> {
        Some(lock(&self.summaries).get(partition)?.topic_id)
    }

    /// Returns the partitions that have a summary.
    pub(crate) fn summarized(&self) -> Vec<TopicPartition> {
        lock(&self.summaries).keys().cloned().collect()
    }

    /// Durably replaces the summaries with `new` and the old ones for which `keep` is true.
    pub(crate) fn set_summaries(
        &self,
        mut new: Summaries,
        keep: impl Fn(&TopicPartition) -> bool,
    ) -> Result<()> {
        let mut old = lock(&self.summaries);
        let kept = old.iter().filter(|(partition, _)| keep(partition));
        new.extend(kept.map(|(partition, summary)| (partition.clone(), summary.clone())));
        if new.keys().any(|partition| !old.contains_key(partition)) {
            // After a power loss, a summary without its partition directory would count as a loss.
            self.disk.sync_dir(&self.dir).at("syncing", &self.dir)?;
        }
        if *old != new {
            let lines = || new.iter().map(|(partition, summary)| summary.render(partition));
            let write = || checkpoint::write_lines(&self.disk, &self.dir.join(SUMMARIES), lines());
            self.reserve.retry(LogError::is_out_of_room, write)?;
            *old = new;
        }
        Ok(())
    }

    /// Returns whether the file of recovery points exists and is readable.
    pub(crate) fn has_recovery_points(&self) -> bool {
        lock(&self.written).contains_key(RECOVERY_POINT)
    }

    /// Returns a copy of a file's entries.
    pub(crate) fn table(&self, name: &'static str) -> Table {
        lock(&self.written).get(name).cloned().unwrap_or_default()
    }

    /// Returns a partition's entry in a file.
    pub(crate) fn get(&self, name: &'static str, partition: &TopicPartition) -> Option<Offset> {
        lock(&self.written).get(name)?.get(partition).copied()
    }

    /// Durably replaces a file's entries with the result of `make`, if they differ. Excludes concurrent updates.
    pub(crate) fn update(
        &self,
        name: &'static str,
        make: impl FnOnce(&Table) -> Table,
    ) -> Result<()> {
        let mut written = lock(&self.written);
        let old = written.get(name);
        let new = make(old.unwrap_or(&Table::new()));
        if old == Some(&new) {
            return Ok(());
        }
        let write = || checkpoint::write_offsets(&self.disk, &self.dir.join(name), &new);
        self.reserve.retry(LogError::is_out_of_room, write)?;
        written.insert(name, new);
        Ok(())
    }

    /// Notes a new log for [`Checkpoints::save_created`]. Does no I/O.
    pub(crate) fn note_created(&self, partition: &TopicPartition, summary: Summary) {
        lock(&self.created).insert(partition.clone(), summary);
    }

    /// Saves a new log's summary, so that a start notices if the log is gone. One write covers all new logs.
    pub(crate) fn save_created(&self, partition: &TopicPartition) -> Result<()> {
        let mut created = lock(&self.created);
        if created.contains_key(partition) {
            self.set_summaries(created.clone(), |_| true)?;
            created.clear();
        }
        Ok(())
    }

    /// Drops what [`Checkpoints::note_created`] noted, once the summaries of all logs are saved.
    pub(crate) fn drop_created(&self) {
        lock(&self.created).clear();
    }

    /// Notes a log's new start offset for [`Checkpoints::save_start`]. Does no I/O.
    pub(crate) fn note_start(&self, partition: &TopicPartition, start: Offset) {
        lock(&self.starts).insert(partition.clone(), start);
    }

    /// Drops what [`Checkpoints::note_start`] noted for a log that was truncated, moved or deleted.
    pub(crate) fn drop_noted_start(&self, partition: &TopicPartition) {
        lock(&self.starts).remove(partition);
    }

    /// Makes all noted start offsets durable, unless the file already has `start` for this partition.
    pub(crate) fn save_start(&self, partition: &TopicPartition, start: Offset) -> Result<()> {
        if self.get(LOG_START, partition).unwrap_or(0) >= start {
            return Ok(());
        }
        self.update(LOG_START, |table| {
            let mut table = table.clone();
            for (partition, start) in lock(&self.starts).iter() {
                let saved = table.entry(partition.clone()).or_default();
                *saved = (*saved).max(*start);
            }
            table
        })
    }

    /// Lowers the recovery point, the log start and the cleaner's offset to at most `end`.
    pub(crate) fn lower(&self, partition: &TopicPartition, end: Offset) -> Result<()> {
        if let Some(start) = lock(&self.starts).get_mut(partition) {
            *start = end.min(*start);
        }
        for name in [RECOVERY_POINT, LOG_START, CLEANED_TO] {
            if self.get(name, partition).is_some_and(|offset| offset > end) {
                self.set_one(name, partition, end)?;
            }
        }
        Ok(())
    }

    /// Durably sets a log's start offset and recovery point.
    pub(crate) fn set(&self, partition: &TopicPartition, log: Range<Offset>) -> Result<()> {
        self.set_one(LOG_START, partition, log.start)?;
        self.set_one(RECOVERY_POINT, partition, log.end)
    }

    /// Durably sets a partition's entry in a file.
    pub(crate) fn set_one(
        &self,
        name: &'static str,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<()> {
        self.update(name, |table| {
            let mut table = table.clone();
            table.insert(partition.clone(), offset);
            table
        })
    }

    /// If a file names `partition`, removes all its entries for which `is_there` is false. One write then suffices for
    /// all partitions of a topic.
    pub(crate) fn forget_earlier_log(
        &self,
        partition: &TopicPartition,
        is_there: impl Fn(&TopicPartition) -> bool,
    ) -> Result<()> {
        lock(&self.created).remove(partition);
        for name in ALL {
            if self.get(name, partition).is_some() {
                self.update(name, |table| {
                    let there = table.iter().filter(|(known, _)| is_there(known));
                    there.map(|(known, offset)| (known.clone(), *offset)).collect()
                })?;
            }
        }
        match self.topic_id(partition) {
            Some(_) => self.set_summaries(Summaries::new(), is_there),
            None => Ok(()),
        }
    }

    /// Removes a partition from all files.
    pub(crate) fn forget(&self, partition: &TopicPartition) -> Result<()> {
        self.drop_noted_start(partition);
        self.forget_earlier_log(partition, |other| other != partition)
    }
}
