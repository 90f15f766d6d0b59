//! Finds and validates a partition directory that Apache Kafka or another node wrote, for
//! [`LogManager::adopt`](crate::LogManager::adopt). It never changes the partition's files.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use odeon_kernel::disk::{DirLock, OpenMode, SharedDisk};
use odeon_model::{LeaderEpoch, Offset, TopicPartition, Uuid};

use crate::directories::journal_view::JournalView;
use crate::error::{At, LogError, Result};
use crate::format::checkpoint::{self, LOG_START, RECOVERY_POINT};
use crate::format::head::LOG_HEAD;
use crate::format::meta::{CLEAN_SHUTDOWN, LOCK};
use crate::format::names::{
    LOG, SNAPSHOT, SWAP, TXN_INDEX, parse_dir_name, parse_offset, parse_stray_dir_name,
};
use crate::format::scan::scan;

/// A partition directory outside this node's log directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSource {
    /// The directory's path.
    pub folder: PathBuf,
    /// The partition in the directory's name.
    pub partition: TopicPartition,
    /// The topic id in `partition.metadata`, if that file exists.
    pub topic_id: Option<Uuid>,
    /// The total size of the segments, without records that only a journal has.
    pub size_bytes: u64,
    /// Whether the broker shut down cleanly, so that no write may be incomplete.
    clean: bool,
    recovery_point: Offset,
    log_start: Option<Offset>,
    is_tiered: bool,
    /// Shared by the sources that were found together. It is read at its first use, when the directory is locked.
    journal: Arc<OnceLock<JournalView>>,
    /// Whether the other partitions of the log directory were left out.
    is_alone: bool,
}

/// What [`LogSource::check`] found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceReport {
    /// The first offset that may be read.
    pub log_start: Offset,
    /// One past the last offset.
    pub log_end: Offset,
    /// The newest leader epoch of a batch or of the checkpoint.
    pub latest_epoch: Option<LeaderEpoch>,
    /// The number of valid batches.
    pub batches: u64,
    /// The bytes of an incomplete write after the last valid batch.
    pub torn_bytes: u64,
    /// Whether the offsets have gaps, as after compaction.
    pub compacted: bool,
    /// The largest timestamp of each closed segment, milliseconds since 1970; -1 for none.
    pub closed_segments_ms: Vec<i64>,
}

/// Locks a log directory until it is dropped.
#[derive(Debug)]
pub struct SourceLock {
    _lock: Option<Box<dyn DirLock>>,
}

impl LogSource {
    /// Returns the partitions at `path`, which is a partition directory or a log directory. Stray
    /// partitions are included, and deleted ones are not.
    ///
    /// # Errors
    /// `Io`; `Corrupt` for a damaged `partition.metadata` or checkpoint.
    pub fn find(disk: &SharedDisk, path: &Path) -> Result<Vec<Self>> {
        let path = std::path::absolute(path).at("finding", path)?;
        let name = path.file_name().map(|name| name.to_string_lossy());
        let own = name.as_deref().and_then(partition_of);
        let entries = disk.read_dir(&path).at("listing", &path)?;
        let holds_files = entries.iter().any(|entry| {
            entry.name == checkpoint::PARTITION_METADATA || parse_offset(&entry.name, LOG).is_some()
        });
        let journal = Arc::new(OnceLock::new());
        match own.filter(|_| holds_files) {
            Some(partition) => {
                Ok(vec![Self { is_alone: true, ..Self::read(disk, path, partition, journal)? }])
            }
            None => entries
                .into_iter()
                .filter(|entry| entry.is_dir)
                .filter_map(|entry| Some((partition_of(&entry.name)?, entry.name)))
                .map(|(partition, name)| {
                    Self::read(disk, path.join(name), partition, journal.clone())
                })
                .collect(),
        }
    }

    fn read(
        disk: &SharedDisk,
        folder: PathBuf,
        partition: TopicPartition,
        journal: Arc<OnceLock<JournalView>>,
    ) -> Result<Self> {
        let root = folder.parent().unwrap_or(Path::new("/")).to_owned();
        let known = |name: &str| -> Result<Option<Offset>> {
            let table = checkpoint::read_offsets(disk, &root.join(name))?;
            Ok(table.get(&partition).copied())
        };
        let mut size_bytes = 0;
        for (_, path) in segments(disk, &folder)? {
            let file = disk.open(&path, OpenMode::Read).at("opening", &path)?;
            size_bytes += file.len().at("reading the size of", &path)?;
        }
        Ok(Self {
            topic_id: checkpoint::read_topic_id(disk, &folder)?,
            clean: disk.exists(&root.join(CLEAN_SHUTDOWN)),
            recovery_point: known(RECOVERY_POINT)?.unwrap_or(0),
            log_start: known(LOG_START)?,
            is_tiered: disk.exists(&folder.join(LOG_HEAD)),
            journal,
            is_alone: false,
            size_bytes,
            partition,
            folder,
        })
    }

    /// The log directory that contains the partition.
    pub fn root(&self) -> &Path {
        self.folder.parent().unwrap_or(Path::new("/"))
    }

    /// Prevents a broker from using the log directory until the lock is dropped.
    ///
    /// # Errors
    /// `Locked` while a broker, Apache Kafka's or ours, uses its log directory; `Io`.
    pub fn lock(&self, disk: &SharedDisk) -> Result<SourceLock> {
        let path = self.root().join(LOCK);
        if !disk.exists(&path) {
            return Ok(SourceLock { _lock: None });
        }
        match disk.lock(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                Err(LogError::Locked { dir: self.root().to_owned() })
            }
            other => Ok(SourceLock { _lock: Some(other.at("locking", &path)?) }),
        }
    }

    /// Returns the journal that a killed Odeon node has left in the log directory. Lock the directory first.
    ///
    /// # Errors
    /// See [`JournalView::read`].
    pub fn journal(&self, disk: &SharedDisk) -> Result<&JournalView> {
        if let Some(journal) = self.journal.get() {
            return Ok(journal);
        }
        let mut journal = JournalView::read(disk, self.root())?;
        if self.is_alone {
            journal.keep_only(&self.partition);
        }
        Ok(self.journal.get_or_init(|| journal))
    }

    /// Validates every batch and its CRC, also in the journal. `progress` receives the bytes read since its last call.
    ///
    /// # Errors
    /// `Corrupt` for anything that a crash cannot cause, that is, all but an incomplete last write after
    /// the recovery point. Also for batches older than format 2. `Io`.
    pub fn check(&self, disk: &SharedDisk, progress: &mut dyn FnMut(u64)) -> Result<SourceReport> {
        let journal = self.journal(disk)?;
        let disk = &journal.overlay(disk, &self.folder)?;
        let segments = segments(disk, &self.folder)?;
        let mut report = SourceReport::default();
        let mut end = segments.first().map_or(0, |(base, _)| *base);
        report.log_start = self.log_start.unwrap_or(end).max(end);
        for (at, (base, path)) in segments.iter().enumerate() {
            let corrupt = |detail: String| LogError::Corrupt { path: path.clone(), detail };
            if *base < end {
                return Err(corrupt(format!("the previous segment ends at offset {end}")));
            }
            let file = disk.open(path, OpenMode::Read).at("opening", path)?;
            let len = file.len().at("reading the size of", path)?;
            let (mut newest, mut next) = (-1, *base);
            let offsets = *base..=base.saturating_add(i64::from(i32::MAX));
            let found = scan(&*file, path, 0, offsets, |_, header, batch| {
                newest = newest.max(header.max_timestamp);
                report.batches += 1;
                let count = i64::from(header.last_offset_delta) + 1;
                report.compacted |=
                    header.base_offset != next || i64::from(header.record_count) != count;
                next = header.next_offset();
                let epoch = header.partition_leader_epoch;
                report.latest_epoch = report.latest_epoch.max(Some(epoch).filter(|e| *e >= 0));
                progress(batch.len() as u64);
                Ok(())
            })?;
            end = found.next_offset;
            let is_last = at + 1 == segments.len();
            if let Some(fault) = found.fault {
                let detail = format!("at byte {}: {fault}", found.valid_bytes);
                if self.clean || !is_last || end < self.recovery_point {
                    return Err(corrupt(detail));
                }
                report.torn_bytes = len - found.valid_bytes;
                progress(report.torn_bytes);
            }
            if !is_last {
                report.closed_segments_ms.push(newest);
            }
        }
        report.log_end = end.max(report.log_start);
        if let Some(last) = journal.entries_of(disk, &self.folder)?.pop()
            && last.end_offset > report.log_end
        {
            let detail = format!(
                "the valid batches end at offset {end}, but the journal has records up to offset {}",
                last.end_offset
            );
            return Err(LogError::Corrupt { path: self.folder.clone(), detail });
        }
        report.latest_epoch = report.latest_epoch.max(self.checkpointed_epoch(disk)?);
        Ok(report)
    }

    /// Returns whether Odeon's remote storage may have records before the start in `report`. They are not imported.
    pub fn has_remote_records(&self, report: &SourceReport) -> bool {
        self.is_tiered && self.log_start.unwrap_or(0) < report.log_start
    }

    /// Returns whether [`LogSource::check`] found a damaged journal, so that the newest records may be missing.
    pub fn has_damaged_journal(&self) -> bool {
        self.journal.get().is_some_and(JournalView::is_damaged)
    }

    fn checkpointed_epoch(&self, disk: &SharedDisk) -> Result<Option<LeaderEpoch>> {
        let path = self.folder.join(checkpoint::LEADER_EPOCHS);
        let Some(text) = checkpoint::read_text(disk, &path)?.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let epochs = crate::format::epoch_cache::EpochCache::parse(&text)
            .map_err(|bad| LogError::Corrupt { path, detail: bad.to_string() })?;
        Ok(epochs.latest().map(|entry| entry.epoch))
    }
}

fn partition_of(name: &str) -> Option<TopicPartition> {
    parse_dir_name(name).or_else(|| parse_stray_dir_name(name))
}

/// Returns the segments in order. A finished compaction's output replaces its sources only once
/// recovery has renamed it; until then the sources are returned.
fn segments(disk: &SharedDisk, folder: &Path) -> Result<Vec<(Offset, PathBuf)>> {
    let entries = disk.read_dir(folder).at("listing", folder)?;
    Ok(entries
        .iter()
        .filter_map(|entry| Some((parse_offset(&entry.name, LOG)?, folder.join(&entry.name))))
        .collect())
}

/// Whether a file is imported. Indexes are rebuilt from the batches.
pub(crate) fn is_taken_over(name: &str) -> bool {
    let plain = name.strip_suffix(SWAP).unwrap_or(name);
    [LOG, SNAPSHOT, TXN_INDEX].iter().any(|suffix| parse_offset(plain, suffix).is_some())
        || name == checkpoint::LEADER_EPOCHS
}
