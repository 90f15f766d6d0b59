//! The checkpoints of one directory: what was last written of them, and changing them.
//!
//! Apart from the regular ones, a checkpoint is written whenever it would otherwise claim too much:
//! a recovery point above a cut log's end would let recovery trust what was never synced, and the
//! entry of a deleted log would be taken for one of the next log of that name, before which it goes.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use odeon_kernel::disk::{SharedDisk, SpaceReserve};
use odeon_kernel::locks::lock;
use odeon_model::{Offset, TopicPartition};

use crate::error::{LogError, Result};
use crate::format::checkpoint::{
    self, CLEANED_TO, HIGH_WATERMARK, LOG_START, LOST_RECORDS, RECOVERY_POINT, Table,
};

const ALL: [&str; 5] = [
    RECOVERY_POINT,
    LOG_START,
    HIGH_WATERMARK,
    CLEANED_TO,
    LOST_RECORDS,
];

/// The checkpoint files of a directory.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    disk: SharedDisk,
    dir: PathBuf,
    reserve: Arc<SpaceReserve>,
    written: Mutex<HashMap<&'static str, Table>>,
    /// Log start offsets that have advanced. One write of the file saves them all.
    starts: Mutex<Table>,
}

impl Checkpoints {
    pub(crate) fn new(disk: SharedDisk, dir: PathBuf, reserve: Arc<SpaceReserve>) -> Self {
        Self {
            disk,
            dir,
            reserve,
            written: Mutex::default(),
            starts: Mutex::default(),
        }
    }

    /// Reads all; false if one that recovery relies on is damaged. It is then taken for empty.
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
                    sound &= [CLEANED_TO, LOST_RECORDS].contains(&name);
                    continue;
                }
                other => other?,
            };
            written.insert(name, table);
        }
        Ok(sound)
    }

    /// Whether there are recovery points at all. Without their file nobody knows what a directory held.
    pub(crate) fn has_recovery_points(&self) -> bool {
        lock(&self.written).contains_key(RECOVERY_POINT)
    }

    /// The partitions that a file names.
    pub(crate) fn partitions(&self, name: &'static str) -> Vec<TopicPartition> {
        let written = lock(&self.written);
        let known = written.get(name).into_iter().flat_map(Table::keys);
        known.cloned().collect()
    }

    /// What the file says of a partition.
    pub(crate) fn get(&self, name: &'static str, partition: &TopicPartition) -> Option<Offset> {
        lock(&self.written).get(name)?.get(partition).copied()
    }

    /// Makes the file say what `make` makes of its content, durably, unless it does already. Nothing
    /// else changes it meanwhile.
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

    /// Sees to it that neither recovery point nor log start nor what is clean is above `end`.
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

    /// Notes where a log begins and up to where it is on disk.
    pub(crate) fn set(&self, partition: &TopicPartition, log: Range<Offset>) -> Result<()> {
        self.set_one(LOG_START, partition, log.start)?;
        self.set_one(RECOVERY_POINT, partition, log.end)
    }

    /// Has one of the files say this of a partition.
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

    /// Sees to it that nothing is known of a partition whose log begins, by forgetting all that are not
    /// there any more: of a topic's many partitions the first does it for the others.
    pub(crate) fn make_way(
        &self,
        partition: &TopicPartition,
        is_there: impl Fn(&TopicPartition) -> bool,
    ) -> Result<()> {
        for name in ALL {
            if self.get(name, partition).is_some() {
                self.update(name, |table| {
                    let there = table.iter().filter(|(known, _)| is_there(known));
                    there
                        .map(|(known, offset)| (known.clone(), *offset))
                        .collect()
                })?;
            }
        }
        Ok(())
    }

    /// Sees to it that nothing is known of a partition.
    pub(crate) fn forget(&self, partition: &TopicPartition) -> Result<()> {
        self.drop_noted_start(partition);
        for name in ALL {
            self.update(name, |table| {
                let mut table = table.clone();
                table.remove(partition);
                table
            })?;
        }
        Ok(())
    }
}
