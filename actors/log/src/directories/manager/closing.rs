//! Writes the checkpoints and the clean-shutdown marker. A recovery point is written after the epochs and the summary
//! that it covers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::in_parallel;
use odeon_kernel::locks::lock;
use odeon_model::Offset;

use super::LogManager;
use super::dir::Dir;
use crate::error::{At, Result};
use crate::format::checkpoint::{HIGH_WATERMARK, LEADER_EPOCHS, LOG_START, RECOVERY_POINT, Table};
use crate::format::meta::CLEAN_SHUTDOWN;
use crate::partition::log::Log;

impl LogManager {
    /// Writes the checkpoints that changed, and removes expired quarantined files. A directory with an I/O error goes
    /// offline. On a full disk the old checkpoints stay, which only makes recovery slower.
    pub fn checkpoint(&self) {
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            self.expire_quarantine(dir);
            if let Err(error) = self.checkpoint_dir(dir) {
                tracing::warn!(
                    dir = %dir.state.path().display(),
                    %error,
                    "failed to write the checkpoints of a log directory"
                );
                dir.state.check_io(&error);
            }
        }
    }

    /// Writes a directory's checkpoints. Drops the entries of deleted logs, and keeps those of logs that failed to
    /// load.
    pub(super) fn checkpoint_dir(&self, dir: &Dir) -> Result<()> {
        let save_epochs = |logs: &[Log]| logs.iter().try_for_each(|log| log.shared.save_epochs());
        // Most are saved before the lock is taken. A failure may be that of a log that is being deleted or moved.
        let _ = save_epochs(&self.logs_in(dir));
        for log in self.logs_in(dir) {
            // A disk error takes the directory offline, and the next checkpoint retries after any other error.
            let _ = log.release_hold();
        }
        let _no_log_comes_or_goes = lock(&self.changes);
        let mine = self.logs_in(dir);
        // Recovery takes the epochs before the recovery point from their file, so the points are read first.
        let mut points = Vec::with_capacity(mine.len());
        points.extend(mine.iter().map(|log| {
            let generation = log.shared.generation.load(Ordering::Acquire);
            (generation, log.view().recovery_point())
        }));
        save_epochs(&mine)?;
        let summaries = mine.iter().map(|log| (log.partition().clone(), log.summary())).collect();
        let failed = lock(&dir.failed).clone();
        let is_unloaded = |partition: &_| {
            failed.contains_key(partition) || lock(&dir.missing).contains_key(partition)
        };
        dir.state.checkpoints.set_summaries(summaries, is_unloaded)?;
        dir.state.checkpoints.drop_created();
        let write = |name: &'static str, value: &dyn Fn(&Table, usize, &Log) -> Offset| {
            dir.state.checkpoints.update(name, |old| {
                let kept = old.iter().filter(|(partition, _)| failed.contains_key(*partition));
                let kept = kept.map(|(partition, offset)| (partition.clone(), *offset));
                let live = mine.iter().enumerate();
                let live = live.map(|(at, log)| (log.partition().clone(), value(old, at, log)));
                kept.chain(live).collect()
            })
        };
        write(LOG_START, &|_, _, log| log.view().log_start())?;
        write(RECOVERY_POINT, &|old, at, log| {
            let (generation, point) = points[at];
            match generation % 2 == 0 && log.shared.generation.load(Ordering::Acquire) == generation
            {
                true => point,
                // A concurrent truncation writes a lower point itself.
                false => old.get(log.partition()).copied().unwrap_or(0),
            }
        })?;
        write(HIGH_WATERMARK, &|_, _, log| log.view().high_watermark())
    }

    /// Closes all logs, and writes the clean-shutdown marker to each directory that had no error, so that the next
    /// start skips its recovery. The marker contains `broker_epoch`, or -1 for none. Returns the number of clean
    /// directories. They stay locked until the manager is dropped.
    pub fn shutdown(&self, broker_epoch: i64) -> usize {
        let mut clean = 0;
        for dir in &self.dirs {
            *lock(&dir.state.swaps_are_over) = true;
            if let Err(error) = self.finish_replay(dir) {
                dir.state.check_io(&error);
            }
            // Commits and retirements rely on syncs, which are deferred from here on.
            dir.state.journal.stop();
        }
        for dir in self.dirs.iter().filter(|dir| !dir.state.is_offline()) {
            let outcome = self
                .with_batched_syncs(dir, &self.logs_in(dir), Log::close)
                .and_then(|()| self.checkpoint_dir(dir))
                .and_then(|()| {
                    if !self.remove_journal(dir)? || !lock(&dir.failed).is_empty() {
                        return Ok(());
                    }
                    let path = dir.state.path().join(CLEAN_SHUTDOWN);
                    let text = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
                    // No sync may have failed, not even one that was in flight when its log was closed.
                    dir.state.check()?;
                    let write = || self.disk.write_atomic(&path, text.as_bytes());
                    dir.state.with_reserve(|| write().at("writing", &path))?;
                    clean += 1;
                    Ok(())
                });
            if let Err(error) = outcome {
                tracing::error!(
                    dir = %dir.state.path().display(),
                    %error,
                    "failed to close a log directory cleanly; the next start will recover its logs"
                );
            }
        }
        clean
    }

    /// Saves the epochs that recovery found, with a few syncs for all logs. The logs must not be in use yet.
    pub(super) fn save_epochs_together(&self, dir: &Dir) -> Result<()> {
        let mut logs = self.logs_in(dir);
        logs.retain(|log| *lock(&log.shared.stored_epochs) != Some(log.shared.epochs_to_store()));
        self.with_batched_syncs(dir, &logs, |log| {
            let path = log.folder().join(LEADER_EPOCHS);
            let text = log.shared.epochs_to_store().render();
            let written = self.disk.write_aside(&path, text.as_bytes());
            written.at("writing", &path)
        })?;
        self.with_batched_syncs(dir, &logs, |log| {
            let path = log.folder().join(LEADER_EPOCHS);
            self.disk.put_in_place(&path).at("replacing", &path)?;
            *lock(&log.shared.stored_epochs) = Some(log.shared.epochs_to_store());
            Ok(())
        })
    }

    /// Runs `work` on each log, and combines its syncs into a few. They are complete on return.
    fn with_batched_syncs(
        &self,
        dir: &Dir,
        logs: &[Log],
        work: impl Fn(&Log) -> Result<()> + Sync,
    ) -> Result<()> {
        self.sync_batch.defer_syncs(dir.tree.as_deref());
        // A log that lacks disk space does not keep the others from being synced.
        let done =
            in_parallel(self.recovery_threads, logs.iter().collect(), |log| match work(log) {
                Err(error) if !error.is_out_of_room() => Err(error),
                result => Ok(result),
            });
        let settled = self.sync_batch.sync_deferred(dir.tree.as_deref());
        if let Err(error) = &settled {
            dir.state.fail(&format!("fsync failed: {error}"));
        }
        done?.into_iter().try_for_each(|result| result)?;
        settled.at("syncing", dir.state.path())
    }

    pub(super) fn logs_in(&self, dir: &Dir) -> Vec<Log> {
        let mut logs = self.logs();
        logs.retain(|log| Arc::ptr_eq(&log.directory(), &dir.state));
        logs
    }
}
