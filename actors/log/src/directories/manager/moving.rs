//! Moves a log to another log directory while it is being written and read.
//!
//! ```text
//! D1/orders-0                          D2/orders-0.<hex>-future
//!   read ----------------------------->  append, concurrently with the log's writer
//!   finally, with the writer blocked:    the rest is copied and everything synced
//!                                        renamed to D2/orders-0
//!   renamed to ...-delete
//! ```
//!
//! The handles of the readers and the writer stay valid. After a crash, the move resumes from the copy. A crash between
//! the two renames leaves two equal logs, and loading renames one of them as a stray.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use odeon_kernel::Signal;
use odeon_kernel::locks::{lock, read, write};
use odeon_model::TopicPartition;

use super::LogManager;
use super::dir::Dir;
use crate::error::{At, LogError, Result};
use crate::format::checkpoint::HIGH_WATERMARK;
use crate::format::names::{DELETE_DIR, FUTURE_DIR, dir_name, retired_dir_name};
use crate::lease::Lease;
use crate::partition::log::Log;
use crate::partition::losses::save_lost_ranges;
use crate::partition::peer_losses::save_peer_losses;
use crate::partition::recovery::{Known, Recovered, load};
use crate::partition::segment::Place;
use crate::partition::writer::LogWriter;

mod copying;

use copying::{copy, is_prefix_of, reset_writer, restart, sync};

/// The maximum number of bytes that are copied while the writer is blocked.
const HELD_UP_BYTES: usize = 1 << 20;
/// The maximum number of partitions that [`LogManager::prefer`] remembers.
const PREFERRED_MAX: usize = 10_000;

/// The copy of a moving log, which Kafka calls a future replica.
#[derive(Debug)]
pub(super) struct Future {
    log: Log,
    writer: Mutex<LogWriter>,
}

/// A move in progress.
#[derive(Debug, Clone)]
pub struct Move {
    /// The log that is being served.
    pub current: Log,
    /// The copy that will replace it.
    pub future: Log,
}

/// The result of one step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveStep {
    /// The step copied this number of bytes, and the move continues.
    Copied(usize),
    /// The copy has caught up, but the log is being written or is not whole. Retry soon.
    Waits,
    /// The log is in its new directory.
    Done,
    /// The move was cancelled, or the log was deleted.
    Gone,
}

impl LogManager {
    /// Starts to move a log to `target`, and cancels any move to another directory. Both changes are durable on return.
    /// Returns `false` if the log is already in `target` or moving there. Blocks.
    ///
    /// # Errors
    /// `NoSuchDirectory`; `Offline`; `NoSuchLog`; `Exists` if `target` has a partition directory of that name; `Io`,
    /// which takes the directory offline.
    pub fn begin_move(&self, partition: &TopicPartition, target: &Path) -> Result<bool> {
        let _one_at_a_time = lock(&self.changes);
        let dir = self.dir_at(target)?;
        dir.state.check()?;
        let current = self
            .get(partition)
            .ok_or_else(|| LogError::NoSuchLog { partition: partition.clone() })?;
        current.shared.check_usable()?;
        let known = lock(&self.futures).get(partition).cloned();
        if known.is_some_and(|known| Arc::ptr_eq(&known.log.directory(), &dir.state)) {
            return Ok(false);
        }
        self.drop_future(partition);
        if Arc::ptr_eq(&current.directory(), &dir.state) {
            return Ok(false);
        }
        if self.disk.exists(&dir.state.path().join(dir_name(partition))) {
            // An unrelated directory, or a log that failed to load, would block the final rename.
            return Err(LogError::Exists { partition: partition.clone() });
        }
        let name = retired_dir_name(partition, self.rng.bytes16(), FUTURE_DIR);
        let path = dir.state.path().join(name);
        let recovered = self.make_folder(dir, &path, current.topic_id())?;
        // The copy's directory and topic id are the only record of the request.
        let synced = self.place(path.clone()).sync_made();
        let synced = synced.and_then(|()| self.disk.sync_dir(&path).at("syncing", &path));
        if let Err(error) = synced {
            dir.state.check_io(&error);
            self.discard(&dir.state, path, partition);
            return Err(error);
        }
        self.add_future(&current, dir, self.place(path), recovered)?;
        self.moves.notify();
        Ok(true)
    }

    /// Sets the directory in which to create a partition that does not exist on this node yet.
    ///
    /// # Errors
    /// `NoSuchDirectory`; `Offline`.
    pub fn prefer(&self, partition: &TopicPartition, target: &Path) -> Result<()> {
        let dir = self.dir_at(target)?;
        dir.state.check()?;
        let mut preferred = lock(&self.preferred);
        if preferred.len() < PREFERRED_MAX {
            preferred.insert(partition.clone(), dir.state.path().to_owned());
        }
        Ok(())
    }

    /// Takes the directory that [`LogManager::prefer`] set, and returns it if it is online.
    pub(super) fn preferred_dir(&self, partition: &TopicPartition) -> Option<&Dir> {
        let path = lock(&self.preferred).remove(partition)?;
        let mut online = self.dirs.iter().filter(|dir| !dir.state.is_offline());
        online.find(|dir| dir.state.path() == path)
    }

    /// Returns the moves in progress, ordered by topic and partition.
    pub fn moves(&self) -> Vec<Move> {
        let futures = lock(&self.futures);
        let both = futures.iter().filter_map(|(partition, future)| {
            Some(Move { current: self.get(partition)?, future: future.log.clone() })
        });
        both.collect()
    }

    /// Notified when a move begins.
    pub fn moves_begin(&self) -> &Signal {
        &self.moves
    }

    /// Cancels a move and deletes its copy. Blocks.
    pub fn cancel_move(&self, partition: &TopicPartition) {
        let _one_at_a_time = lock(&self.changes);
        self.drop_future(partition);
    }

    /// Copies about `max_bytes` of a moving log, or switches the log to the copy if that has caught up. Blocks.
    ///
    /// # Errors
    /// `Corrupt`, which marks the log as damaged; `Io`, which ends the move if it takes a directory offline.
    pub fn advance_move(&self, partition: &TopicPartition, max_bytes: usize) -> Result<MoveStep> {
        let Some(future) = lock(&self.futures).get(partition).cloned() else {
            return Ok(MoveStep::Gone);
        };
        let Some(current) = self.get(partition) else {
            self.cancel_move(partition);
            return Ok(MoveStep::Gone);
        };
        let mut writer = lock(&future.writer);
        let done = self.try_advance(&current, &future, &mut writer, max_bytes);
        let is_over = match &done {
            Ok(step) => *step == MoveStep::Done,
            Err(_) => {
                let both = [current.directory(), future.log.directory()];
                both.iter().any(|dir| dir.is_offline())
            }
        };
        if is_over {
            let mut futures = lock(&self.futures);
            let same = |known: &Arc<Future>| Arc::ptr_eq(known, &future);
            if futures.get(partition).is_some_and(same) {
                futures.remove(partition);
            }
        } else if done.is_err() {
            reset_writer(&mut writer);
        }
        done
    }

    fn try_advance(
        &self,
        current: &Log,
        future: &Future,
        writer: &mut LogWriter,
        max_bytes: usize,
    ) -> Result<MoveStep> {
        if !is_prefix_of(&future.log, current) {
            restart(current, writer)?;
        }
        match copy(current, &future.log, writer, max_bytes)? {
            0 => {}
            bytes => return Ok(MoveStep::Copied(bytes)),
        }
        // Sync most of the copy before blocking the writer.
        sync(writer)?;
        match self.swap(current, future, writer)? {
            true => Ok(MoveStep::Done),
            false => Ok(MoveStep::Waits),
        }
    }

    /// Blocks the writer, copies the rest and switches the log to the copy. Returns `false` if it must be retried.
    fn swap(&self, current: &Log, future: &Future, writer: &mut LogWriter) -> Result<bool> {
        let _one_at_a_time = lock(&self.changes);
        let shared = &current.shared;
        let mut core = lock(&shared.core);
        shared.check_usable()?;
        if !core.staged.is_empty() || !current.is_whole() {
            return Ok(false);
        }
        if !is_prefix_of(&future.log, current) {
            return Ok(false);
        }
        copy(current, &future.log, writer, HELD_UP_BYTES)?;
        let view = current.view();
        if future.log.view().log_end() != view.log_end() {
            return Ok(false);
        }
        *write(&future.log.shared.epochs) = read(&shared.epochs).clone();
        lock(&future.log.shared.core).unsynced.folder = true;
        sync(writer)?;
        future.log.shared.check_io(future.log.shared.save_epochs())?;
        let partition = current.partition();
        let (from, to) = (current.directory(), future.log.directory());
        let renamed = self.take_place(current, future);
        future.log.shared.check_io(renamed)?;
        let (old, place) = (current.folder(), shared.place());
        shared.adopt_home(&mut core, &future.log);
        drop(core);
        from.count_log(-1);
        let gone = retired_dir_name(partition, self.rng.bytes16(), DELETE_DIR);
        let gone = from.path().join(gone);
        let moved = self.disk.rename(&old, &gone).at("renaming", &old);
        let moved = moved.and_then(|()| {
            let parent = from.path();
            self.disk.sync_dir(parent).at("syncing", parent)?;
            from.checkpoints.forget(partition)
        });
        match moved {
            Err(error) => from.check_io(&error),
            Ok(()) => {
                place.folder.moved_to(gone.clone());
                let delay_ms = current.config().file_delete_delay_ms;
                self.queue_removal(from.clone(), gone, delay_ms);
            }
        }
        // Still under `changes`, because a cancellation would now delete the log's own directory.
        lock(&self.futures).remove(partition);
        self.note_home(current);
        tracing::debug!(
            %partition,
            from = %from.path().display(),
            to = %to.path().display(),
            "moved a replica to another log directory"
        );
        Ok(true)
    }

    /// Durably gives the copy the name of the partition directory. This commits the move.
    fn take_place(&self, current: &Log, future: &Future) -> Result<()> {
        let (partition, view) = (current.partition(), current.view());
        let dir = future.log.directory();
        save_lost_ranges(&future.log.shared.place(), &current.lost_ranges())?;
        save_peer_losses(&future.log.shared.place(), &current.peer_losses())?;
        // The journal entries and checkpoints of an earlier log of that name must not apply to this one.
        dir.journal.fence(partition)?;
        dir.checkpoints.lower(partition, 0)?;
        dir.checkpoints.set(partition, view.log_start()..view.log_end())?;
        dir.checkpoints.update(HIGH_WATERMARK, |table| {
            let mut table = table.clone();
            table.insert(partition.clone(), view.high_watermark());
            table
        })?;
        let (from, to) = (future.log.folder(), dir.path().join(dir_name(partition)));
        self.disk.rename(&from, &to).at("renaming", &from)?;
        future.log.shared.place().folder.moved_to(to);
        self.disk.sync_dir(dir.path()).at("syncing", dir.path())
    }

    /// Closes and deletes a partition's copy. The caller holds `changes`.
    pub(super) fn drop_future(&self, partition: &TopicPartition) {
        let Some(future) = lock(&self.futures).remove(partition) else {
            return;
        };
        future.log.mark_closed();
        let (dir, path) = (future.log.directory(), future.log.folder());
        dir.count_log(-1);
        dir.checkpoints.drop_noted_start(partition);
        if !dir.is_offline() {
            self.discard(&dir, path, partition);
        }
    }

    /// Queues a copy's directory for removal.
    fn discard(
        &self,
        dir: &Arc<crate::file_io::dir::DirState>,
        path: PathBuf,
        partition: &TopicPartition,
    ) {
        let name = retired_dir_name(partition, self.rng.bytes16(), DELETE_DIR);
        let gone = dir.path().join(name);
        let rename = || self.disk.rename(&path, &gone).at("renaming", &path);
        // Durably, or a cancelled move would resume after a power loss.
        let sync = |()| self.disk.sync_dir(dir.path()).at("syncing", dir.path());
        match dir.with_reserve(rename).and_then(sync) {
            Err(error) => dir.check_io(&error),
            Ok(()) => self.queue_removal(dir.clone(), gone, 0),
        }
    }

    /// Resumes a move that an earlier process started, or discards its copy if that is obsolete or unusable.
    pub(super) fn resume_move(&self, partition: &TopicPartition, dir: &Dir, path: PathBuf) {
        let _one_at_a_time = lock(&self.changes);
        let Some(current) = self.get(partition) else {
            // Keep the copy, because the log's directory may be online at the next start.
            return;
        };
        let wanted = current.topic_id();
        let topic_id = crate::format::checkpoint::read_topic_id(&self.disk, &path);
        let is_its = matches!(topic_id, Ok(Some(found)) if found == wanted);
        let is_elsewhere = !Arc::ptr_eq(&current.directory(), &dir.state);
        let is_first = !lock(&self.futures).contains_key(partition);
        // The segments must share the log's `Place`, or they would keep the copy's path after the move.
        let place = self.place(path.clone());
        let resumed = match is_its && is_elsewhere && is_first {
            false => Ok(false),
            true => load(&place, &self.defaults, Known::default())
                .and_then(|recovered| self.add_future(&current, dir, place, recovered))
                .map(|()| true),
        };
        match resumed {
            Ok(true) => {}
            Ok(false) => self.discard(&dir.state, path, partition),
            Err(error) => {
                tracing::warn!(
                    %partition,
                    %error,
                    "failed to resume moving a replica to another log directory; discarding the partial copy"
                );
                dir.state.check_io(&error);
                self.discard(&dir.state, path, partition);
            }
        }
    }

    fn add_future(
        &self,
        current: &Log,
        dir: &Dir,
        place: Place,
        recovered: Recovered,
    ) -> Result<()> {
        if let Some(offset) = recovered.damage {
            let detail = format!("the copy is damaged at offset {offset}");
            return Err(LogError::Corrupt { path: place.folder.path(), detail });
        }
        let partition = current.partition().clone();
        let config = crate::config::LogConfig::clone(&current.config());
        let topic_id = current.topic_id();
        let log = self.assemble(&partition, topic_id, place, dir, config, recovered);
        let lease = Lease { leader_epoch: 0, incarnation: 0 };
        let writer = Mutex::new(log.take_lease(lease)?);
        lock(&current.shared.copies).moving = Arc::downgrade(&log.shared);
        lock(&self.futures).insert(partition, Arc::new(Future { log, writer }));
        Ok(())
    }

    fn dir_at(&self, target: &Path) -> Result<&Dir> {
        let is_it = |dir: &&Dir| {
            let path = dir.state.path();
            path == target || std::path::absolute(path).is_ok_and(|path| path == target)
        };
        let found = self.dirs.iter().find(is_it);
        found.ok_or_else(|| LogError::NoSuchDirectory { dir: target.to_owned() })
    }
}
