//! Creates logs. A new log inherits nothing from an earlier one of its name, except that the replacement of a missing
//! partition directory starts with a lost tail.

use std::path::Path;

use odeon_kernel::locks::{lock, write};
use odeon_model::{TopicPartition, Uuid};

use super::LogManager;
use super::dir::Dir;
use super::loading::is_of_a_beginning;
use crate::config::LogConfig;
use crate::error::{At, LogError, Result};
use crate::file_io::topic_id::write_topic_id;
use crate::format::checkpoint::{LOST_RECORDS, PARTITION_METADATA, topic_id_text};
use crate::format::names::{dir_name, is_legal_topic};
use crate::partition::log::Log;
use crate::partition::recovery::Recovered;

impl LogManager {
    /// Returns a partition's log. A new one is created in the requested directory, or else in the online one with the
    /// fewest partitions, and becomes durable with its first sync.
    ///
    /// # Errors
    /// `WrongTopicId` if the log belongs to another topic of the same name; `BadName`; `NoDirectory`; `Corrupt` if the
    /// log failed to load; `Io`, which takes the directory offline.
    pub fn create(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        config: LogConfig,
    ) -> Result<Log> {
        if !is_legal_topic(&partition.topic) || partition.partition < 0 {
            return Err(LogError::BadName { partition: partition.clone() });
        }
        let _one_at_a_time = lock(&self.changes);
        if let Some(log) = self.get(partition) {
            return self.confirm(log, topic_id, config);
        }
        if let Some(log) = self.settle_failed(partition, topic_id)? {
            return self.confirm(log, topic_id, config);
        }
        let missing_from = self.missing_from(partition, topic_id);
        let dir = match missing_from.or_else(|| self.preferred_dir(partition)) {
            Some(dir) => dir,
            None => self.emptiest()?,
        };
        let path = dir.state.path().join(dir_name(partition));
        self.check_letter_case(dir, &path)?;
        self.make_way(dir, partition)?;
        dir.state.checkpoints.lower(partition, 0)?;
        let mut recovered = self.make_folder(dir, &path, topic_id)?;
        recovered.losses.tail = dir.state.checkpoints.get(LOST_RECORDS, partition).into();
        lock(&dir.missing).remove(partition);
        let place = self.place(path);
        let log = self.assemble(partition, topic_id, place, dir, config, recovered);
        write(&self.logs).insert(partition.clone(), log.clone());
        self.note_home(&log);
        Ok(log)
    }

    /// Checks that an existing log belongs to the topic, and gives it the id if it has none.
    fn confirm(&self, log: Log, topic_id: Uuid, config: LogConfig) -> Result<Log> {
        let found = log.topic_id();
        if found.is_zero() {
            let path = log.folder().join(PARTITION_METADATA);
            let text = topic_id_text(topic_id);
            let written = self.disk.write_atomic(&path, text.as_bytes());
            log.shared.judge(written.at("writing", &path))?;
            *write(&log.shared.topic_id) = topic_id;
        } else if found != topic_id {
            let path = log.folder();
            return Err(LogError::WrongTopicId { path, found, wanted: topic_id });
        }
        log.set_config(config);
        Ok(log)
    }

    /// Returns whether a partition is loaded from `dir`, failed to load from it, or is missing from it.
    pub(super) fn belongs_to(&self, dir: &Dir, partition: &TopicPartition) -> bool {
        self.journaled_log(&dir.state, partition).is_some()
            || lock(&dir.failed).contains_key(partition)
            || lock(&dir.missing).contains_key(partition)
    }

    /// Forgets what the checkpoints and the journal know of an earlier log of that name.
    pub(super) fn make_way(&self, dir: &Dir, partition: &TopicPartition) -> Result<()> {
        let is_there = |known: &_| self.belongs_to(dir, known);
        let fenced = dir.state.journal.fence_with(partition, |known| !is_there(known));
        let result = fenced.and_then(|()| dir.state.checkpoints.make_way(partition, is_there));
        if let Err(error) = &result {
            dir.state.judge(error);
        }
        result
    }

    /// Rejects a path that leads to a directory of another name, as it can on macOS. Two logs would share its files.
    fn check_letter_case(&self, dir: &Dir, path: &Path) -> Result<()> {
        if !self.disk.exists(path) {
            return Ok(());
        }
        let parent = dir.state.path();
        let entries = self.disk.read_dir(parent).at("listing", parent)?;
        if entries.iter().any(|entry| path.ends_with(&entry.name)) {
            return Ok(());
        }
        Err(LogError::Corrupt {
            path: path.to_owned(),
            detail: "this file system ignores letter case, and another topic's name differs only in case".to_owned(),
        })
    }

    /// Creates a partition directory, which becomes durable with the log's first sync.
    pub(super) fn make_folder(&self, dir: &Dir, path: &Path, topic_id: Uuid) -> Result<Recovered> {
        let held = match self.disk.read_dir(path) {
            Err(_) if !self.disk.exists(path) => Vec::new(),
            held => held.at("listing", path).inspect_err(|error| dir.state.judge(error))?,
        };
        if !held.iter().all(is_of_a_beginning) {
            let (path, detail) =
                (path.to_owned(), "the directory of a new partition is not empty".to_owned());
            return Err(LogError::Corrupt { path, detail });
        }
        let made = self.disk.create_dir_all(path).at("creating", path);
        let made = made.and_then(|()| write_topic_id(&self.disk, path, topic_id));
        if let Err(error) = &made {
            dir.state.judge(error);
        }
        made.map(|_| Recovered { made: true, ..Recovered::default() })
    }

    pub(super) fn emptiest(&self) -> Result<&Dir> {
        let online = self.dirs.iter().filter(|dir| !dir.state.is_offline());
        online.min_by_key(|dir| dir.state.logs()).ok_or(LogError::NoDirectory)
    }
}
