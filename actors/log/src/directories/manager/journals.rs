//! Replays the directories' journals at start-up, retires their files, and removes them at a clean shutdown. A file is
//! retired or removed only after the segments of its entries have been synced.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{Offset, TopicPartition, Uuid};

use super::LogManager;
use super::dir::Dir;
use crate::error::{LogError, Result};
use crate::file_io::dir::DirState;
use crate::file_io::journal::{Phase, Retirement};
use crate::format::checkpoint::RECOVERY_POINT;
use crate::format::names::dir_name;
use crate::partition::log::Log;
use crate::partition::recovery::replay;

/// A round of early syncs continues after a log that had this much to write. A retirement, or a switch to direct
/// syncs, would otherwise find a backlog that stalls the disk.
const BACKLOG_BYTES: u64 = 512 << 10;
/// The most early syncs of a round, so that a retirement gets its turn.
const ROUND_SYNCS: usize = 32;

impl LogManager {
    /// Replays a partition's entries, if the journal has any. Returns the offset that its log must then reach.
    pub(super) fn replay(
        &self,
        dir: &Dir,
        partition: &TopicPartition,
        topic_id: Option<Uuid>,
    ) -> Result<Option<Offset>> {
        let Some(mut entries) = lock(&dir.unreplayed).get(partition).cloned() else {
            return Ok(None);
        };
        let path = dir.state.path().join(dir_name(partition));
        // Fences already exclude an earlier log's entries. This covers a directory that an operator has replaced.
        if let Some(topic_id) = topic_id {
            entries.retain(|entry| entry.topic_id == topic_id || entry.topic_id.is_zero());
        }
        let recovery_point = dir.state.checkpoints.get(RECOVERY_POINT, partition);
        let place = self.place(path);
        let write = || replay(&place, &entries, recovery_point.unwrap_or(0));
        dir.state.with_reserve(write)?;
        lock(&dir.unreplayed).remove(partition);
        Ok(entries.last().map(|entry| entry.end_offset))
    }

    /// Removes the journal of an earlier process and starts a new one, unless a log still lacks the disk space for
    /// its replay. All that was replayed must have been synced.
    pub(super) fn finish_replay(&self, dir: &Dir) -> Result<()> {
        let journal = &dir.state.journal;
        let is_stopping = lock(&journal.retiring);
        if *is_stopping || journal.phase() != Phase::Replaying {
            return Ok(());
        }
        let _no_log_is_loading = lock(&self.changes);
        let mut unreplayed = lock(&dir.unreplayed);
        unreplayed.retain(|partition, _| lock(&dir.failed).contains_key(partition));
        if unreplayed.is_empty() {
            dir.state.check()?;
            journal.remove(self.clock.now_ms())?;
            journal.enable(self.journal_bytes, self.rng.next_u64() as u32);
        }
        Ok(())
    }

    /// Closes the active file of a directory's journal before it is full, so that the recovery points of slow logs
    /// advance too. Call it periodically. Blocks.
    pub fn rotate_journal(&self, state: &Arc<DirState>) {
        if let Some(dir) = self.dirs.iter().find(|dir| Arc::ptr_eq(&dir.state, state))
            && let Err(error) = self.finish_replay(dir)
        {
            state.check_io(&error);
        }
        state.journal.close_active();
        // An idle directory has no sync that would return it to the journal.
        let now = self.clock.monotonic();
        state.note_sync(now, now, 0);
    }

    /// Runs one round of the syncs behind a directory's journal: a share of a retirement, or else early syncs.
    /// Returns whether to call it again after a pause. See [`DirState::sync_due`]. Blocks.
    pub fn sync_journaled(&self, dir: &Arc<DirState>) -> bool {
        let steps = dir.journal.retirement_steps_due();
        if steps > 0 {
            let is_complete = (0..steps).all(|_| self.retire_journal_step(dir));
            return is_complete || dir.journal.retirement_steps_due() == 0;
        }
        for count in 0..ROUND_SYNCS {
            let is_stopping = lock(&dir.journal.retiring);
            let next = dir.journal.next_early_sync().filter(|_| !*is_stopping);
            let Some((partition, end)) = next else {
                return count > 0;
            };
            let log = self.journaled_log(dir, &partition);
            if let Some(log) = log.filter(|log| log.view().recovery_point() < end) {
                let bytes = log.shared.dirty_bytes.load(Ordering::Relaxed);
                // A disk error takes the directory offline, and the retirement retries after any other error.
                if log.sync_segments(end).is_err() || bytes < BACKLOG_BYTES {
                    break;
                }
            }
        }
        true
    }

    /// Takes one step towards freeing a closed file of a directory's journal: syncs one log, or retires the file.
    /// Returns whether it did. Blocks.
    pub(crate) fn retire_journal_step(&self, dir: &Arc<DirState>) -> bool {
        let is_stopping = lock(&dir.journal.retiring);
        if *is_stopping || dir.is_offline() {
            return false;
        }
        let result = match dir.journal.next_retirement_step() {
            None => return false,
            Some(Retirement::Sync(partition, end)) => {
                let log = self.journaled_log(dir, &partition);
                let log = log.filter(|_| !is_planted(Bug::EarlyJournalReuse));
                let synced = log.map_or(Ok(()), |log| log.sync_segments(end));
                synced.map(|()| dir.journal.log_synced())
            }
            // A checkpoint of the new recovery points shortens the next recovery.
            Some(Retirement::Finish) => {
                let retired = dir.journal.retire_oldest(dir);
                retired.map(|()| dir.sealed().notify())
            }
        };
        if let Err(error) = &result {
            // A closed log is usually being deleted, and is gone at the next attempt.
            if !matches!(error, LogError::Closed { .. }) {
                tracing::warn!(dir = %dir.path().display(), %error, "failed to retire a journal file");
            }
            dir.check_io(error);
        }
        result.is_ok()
    }

    /// Returns a partition's log if it is still in `dir`. If not, its deletion or its move is durable.
    pub(super) fn journaled_log(
        &self,
        dir: &Arc<DirState>,
        partition: &TopicPartition,
    ) -> Option<Log> {
        let log = self.get(partition);
        log.filter(|log| Arc::ptr_eq(&log.directory(), dir))
    }

    /// Removes the journal of a directory whose logs have been closed. Returns whether it is gone.
    pub(super) fn remove_journal(&self, dir: &Dir) -> Result<bool> {
        let journal = &dir.state.journal;
        dir.state.check()?;
        let is_synced = |(partition, end): &(TopicPartition, Offset)| {
            let log = self.journaled_log(&dir.state, partition);
            log.is_none_or(|log| log.view().recovery_point() >= *end)
        };
        match journal.phase() {
            Phase::Unread => Ok(!journal.has_files()),
            Phase::Open if journal.logs().iter().all(is_synced) => {
                journal.remove(self.clock.now_ms()).map(|()| true)
            }
            Phase::Open | Phase::Replaying => Ok(false),
        }
    }
}
