//! The state of one task: a file, and the committed changes that are not in the file yet.
//!
//! The state always equals the changelogs up to its positions, so it never holds an uncommitted write. A checkpoint
//! writes the changes and the positions in one transaction.
//!
//! A restore that does not fit in memory writes sorted runs to a scratch file, and merges up to 32 of them into the
//! tree in one pass.

mod backend;
mod changes;
mod committed;
mod expiry;
mod file;
mod runs;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use odeon_client::{FetchedBatches, TopicPartition};
use odeon_kernel::locks;

pub(super) use self::committed::{Committed, Layers};
use self::expiry::Spans;
use self::file::{Checkpoint, Position, StateFile};
use self::runs::Runs;
use super::directory::StateDirectory;
use crate::engine::{Bundle, expiry_notice};
use crate::topology::GlobalRows;
use crate::{Error, StoreId};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// An unchanged file is rewritten this often, to record that it is still up to date.
const REFRESH_MS: i64 = DAY_MS / 24;

/// One partition of a changelog, or of a global table's topic.
#[derive(Debug, Clone)]
pub(super) struct Log {
    pub(super) store: StoreId,
    pub(super) store_name: String,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: String,
    /// Set for a store whose keys start with a time.
    pub(super) retention_ms: Option<i64>,
}

/// What a [`TaskState`] is opened with.
#[derive(Debug, Clone)]
pub(super) struct StateSpec {
    pub(super) directory: Arc<StateDirectory>,
    /// The task's id, or `global`.
    pub(super) name: String,
    pub(super) logs: Vec<Log>,
    /// Set for the global tables of a plan with an error handler.
    pub(super) global_rows: Option<Arc<Mutex<GlobalRows>>>,
    pub(super) page_cache_bytes: usize,
    /// Where the state is published for the engine and for queries.
    pub(super) view: Arc<RwLock<Committed>>,
}

impl StateSpec {
    fn path(&self) -> PathBuf {
        self.directory.path().join(format!("{}.redb", self.name))
    }

    fn runs_path(&self) -> PathBuf {
        self.directory.path().join(format!("{}.runs", self.name))
    }

    fn error(&self, reason: impl std::fmt::Display) -> Error {
        let mut names: Vec<&str> = self.logs.iter().map(|log| &*log.store_name).collect();
        names.dedup();
        Error::Store {
            store: names.join(", "),
            reason: format!("{}: {reason}", self.path().display()),
        }
    }

    pub(super) fn has_file(&self) -> bool {
        self.directory.disk().exists(&self.path())
    }

    /// Deletes the files of a state that is not open.
    pub(super) fn delete(&self) -> Result<(), Error> {
        self.directory.ensure().map_err(|error| self.error(error))?;
        let disk = self.directory.disk();
        for path in [self.path(), self.runs_path()] {
            if disk.exists(&path) {
                disk.remove_file(&path).map_err(|error| self.error(error))?;
            }
        }
        Ok(())
    }
}

/// The open state of a task. All methods block.
#[derive(Debug)]
pub(super) struct TaskState {
    spec: StateSpec,
    /// `None` for a task without stores.
    file: Option<StateFile>,
    runs: Runs,
    /// The next offset of each log; `None` if nothing has been read from it.
    positions: Vec<Option<i64>>,
    /// For each store whose rows expire, by its name.
    spans: BTreeMap<String, Spans>,
    /// When the state last had everything that was in its logs, or else when it was created.
    complete_at_ms: i64,
    checkpointed: Checkpoint,
    checkpointed_at_ms: i64,
    /// The changes since the last checkpoint or sorted run, with overwritten ones. It bounds both their memory and
    /// what a restart has to replay.
    changed_bytes: usize,
    /// Whether a file was found and could not be used.
    pub(super) was_discarded: bool,
}

impl TaskState {
    /// Opens or creates the file. One that is corrupt, or belongs to other topics, is replaced by an empty one.
    pub(super) fn open(spec: StateSpec, now_ms: i64) -> Result<Self, Error> {
        let mut state = Self {
            file: None,
            runs: Runs::new(Arc::clone(spec.directory.disk()), spec.runs_path()),
            positions: vec![None; spec.logs.len()],
            spans: BTreeMap::new(),
            complete_at_ms: now_ms,
            checkpointed: Checkpoint::default(),
            checkpointed_at_ms: now_ms,
            changed_bytes: 0,
            was_discarded: false,
            spec,
        };
        if !state.spec.logs.is_empty()
            && let Some(reason) = state.load()?
        {
            state.discard(&reason, now_ms)?;
        }
        Ok(state)
    }

    /// Starts without sorted runs, in a directory that exists.
    fn reset_runs(&mut self) -> Result<(), Error> {
        let spec = &self.spec;
        spec.directory.ensure().map_err(|error| spec.error(error))?;
        self.runs = Runs::new(Arc::clone(spec.directory.disk()), spec.runs_path());
        self.runs.clear().map_err(|error| spec.error(error))
    }

    /// Returns why the file cannot be used, if it cannot.
    fn load(&mut self) -> Result<Option<String>, Error> {
        self.reset_runs()?;
        let spec = &self.spec;
        let opened = StateFile::open(&spec.directory, &spec.path(), spec.page_cache_bytes)
            .and_then(|file| Ok((file.checkpoint()?, file.snapshot(&spec.logs)?, file)));
        let (checkpoint, snapshot, file) = match opened {
            Ok(opened) => opened,
            Err(error) if error.is_corruption() => return Ok(Some(error.to_string())),
            Err(error) => return Err(spec.error(error)),
        };
        let expiring = spec.logs.iter().filter(|log| log.retention_ms.is_some());
        self.spans = expiring.map(|log| (log.store_name.clone(), Spans::default())).collect();
        if let Some(checkpoint) = checkpoint {
            for position in &checkpoint.positions {
                let Some(index) = spec.logs.iter().position(|log| position.is_of(log)) else {
                    return Ok(Some(format!(
                        "store {} is of another topic, task or error handling",
                        position.store
                    )));
                };
                self.positions[index] = Some(position.next_offset);
                match (self.spans.get_mut(&position.store), checkpoint.spans.get(&position.store)) {
                    (Some(spans), Some(stored)) => spans.clone_from(stored),
                    // Release 0.1.3 stores none.
                    (Some(spans), None) => {
                        let last_key = snapshot[&spec.logs[index].store].1.last_key();
                        spans.add(position.next_offset, last_key, self.checkpointed_at_ms);
                    }
                    (None, _) => {}
                }
            }
            self.complete_at_ms = checkpoint.complete_at_ms;
        }
        self.checkpointed = self.next_checkpoint();
        *locks::write(&spec.view) = Committed::new(snapshot);
        self.file = Some(file);
        Ok(None)
    }

    /// Replaces the state with an empty one.
    pub(super) fn discard(&mut self, reason: &str, now_ms: i64) -> Result<(), Error> {
        let task = &self.spec.name;
        tracing::warn!(
            task,
            reason,
            "a task's state file cannot be used; the state will be restored from Kafka"
        );
        *locks::write(&self.spec.view) = Committed::default();
        self.file = None;
        self.spec.delete()?;
        self.positions.fill(None);
        (self.complete_at_ms, self.changed_bytes, self.was_discarded) = (now_ms, 0, true);
        self.load()?.map_or(Ok(()), |reason| Err(self.spec.error(reason)))
    }

    pub(super) fn positions(&self) -> &[Option<i64>] {
        &self.positions
    }

    /// Gives each log of which nothing has been read its start offset. Returns all positions.
    pub(super) fn start_at(&mut self, starts: &[i64]) -> Vec<i64> {
        let positions = self.positions.iter_mut().zip(starts);
        positions.map(|(position, start)| *position.get_or_insert(*start)).collect()
    }

    pub(super) fn complete_at_ms(&self) -> i64 {
        self.complete_at_ms
    }

    /// Records that the state has everything that is in its logs.
    pub(super) fn mark_complete(&mut self, now_ms: i64) {
        self.complete_at_ms = now_ms;
    }

    /// Applies a committed bundle. `ends` has the offset after its last changelog record, for the stores for which
    /// that is known. The others keep their older position, from which a replay gives the same rows.
    pub(super) fn apply(&mut self, bundle: &Bundle, ends: &[(StoreId, i64)]) {
        let mut view = locks::write(&self.spec.view);
        for changes in &bundle.changes {
            for row in &changes.rows {
                self.changed_bytes += view.put(changes.store, &row.key, row.value.as_deref());
            }
            if let Some(time) = changes.expired_before {
                view.expire(changes.store, time);
            }
        }
        for (log, position) in self.spec.logs.iter().zip(&mut self.positions) {
            if let Some((_, end)) = ends.iter().find(|(store, _)| *store == log.store) {
                *position = Some(*end);
            }
            if let Some(spans) = self.spans.get_mut(&log.store_name)
                && let Some(changes) = bundle.changes.iter().find(|one| one.store == log.store)
                && let Some(last) = changes.rows.last()
            {
                spans.add(position.unwrap_or(0), &last.key, last.timestamp);
            }
        }
        view.set_input_offsets(&bundle.offsets);
    }

    /// Returns the offsets before which changelogs have only expired rows, each once.
    pub(super) fn take_expired(&mut self, now_ms: i64) -> Vec<(TopicPartition, i64)> {
        let view = locks::read(&self.spec.view);
        let expired = self.spec.logs.iter().filter_map(|log| {
            let before = view.expired_before(log.store)?;
            let end = self.spans.get_mut(&log.store_name)?.take_expired(before, now_ms)?;
            Some((log.partition.clone(), end))
        });
        expired.collect()
    }

    /// Applies the next batch that was fetched from a log.
    pub(super) fn replay(
        &mut self,
        index: usize,
        batches: &mut FetchedBatches,
        now_ms: i64,
    ) -> Result<(), Error> {
        let log = &self.spec.logs[index];
        // Decoded first, so that nothing of a corrupt batch is applied.
        let mut records = Vec::new();
        batches.read_batch(|record| records.push(record))?;
        if let Some(rows) = &self.spec.global_rows {
            let mut rows = locks::lock(rows);
            for record in std::mem::take(&mut records) {
                let at = (log.partition.partition, record.offset);
                if let Some(key) = &record.key
                    && !rows.skips(log.store, at, (key, record.value.as_ref()), now_ms)?
                {
                    records.push(record);
                }
            }
        }
        let mut view = locks::write(&self.spec.view);
        let mut spans = self.spans.get_mut(&log.store_name);
        for record in &records {
            let Some(key) = &record.key else { continue };
            if let Some(spans) = &mut spans {
                spans.add(record.offset + 1, key, record.timestamp);
            }
            let value = record.value.as_deref();
            match log.retention_ms.and_then(|_| expiry_notice(key, value)) {
                Some(time) => view.expire(log.store, time),
                None => self.changed_bytes += view.put(log.store, key, value),
            }
        }
        self.positions[index] = Some(batches.position());
        Ok(())
    }

    /// Frees memory during a restore, if the changes exceed `limit_bytes`. They go to a sorted run, and cannot be
    /// read until [`TaskState::finish_restore`].
    pub(super) fn spill_if_full(&mut self, limit_bytes: usize, now_ms: i64) -> Result<(), Error> {
        if self.changed_bytes < limit_bytes {
            return Ok(());
        }
        if self.runs.is_empty() {
            self.reset_runs()?;
        }
        if self.runs.is_full() {
            return self.checkpoint(now_ms);
        }
        let mut view = locks::write(&self.spec.view);
        self.runs.append(view.changes()).map_err(|error| self.spec.error(error))?;
        view.clear_changes();
        self.changed_bytes = 0;
        Ok(())
    }

    /// Merges the sorted runs of a restore into the file.
    pub(super) fn finish_restore(&mut self, now_ms: i64) -> Result<(), Error> {
        self.mark_complete(now_ms);
        if self.runs.is_empty() { Ok(()) } else { self.checkpoint(now_ms) }
    }

    /// Writes a checkpoint if the changes exceed `limit_bytes`, or the last one is older than `interval`.
    pub(super) fn checkpoint_if_due(
        &mut self,
        limit_bytes: usize,
        interval: Duration,
        now_ms: i64,
    ) -> Result<(), Error> {
        let age = now_ms.abs_diff(self.checkpointed_at_ms);
        if self.changed_bytes >= limit_bytes || u128::from(age) >= interval.as_millis() {
            self.checkpoint(now_ms)?;
        }
        Ok(())
    }

    /// Writes the changes and the positions to the file, if there is anything new.
    pub(super) fn checkpoint(&mut self, now_ms: i64) -> Result<(), Error> {
        self.checkpointed_at_ms = now_ms;
        let (spec, checkpoint) = (&self.spec, self.next_checkpoint());
        let is_unchanged = self.changed_bytes == 0
            && checkpoint.positions == self.checkpointed.positions
            && checkpoint.complete_at_ms - self.checkpointed.complete_at_ms < REFRESH_MS;
        let Some(file) = self.file.as_ref().filter(|_| !is_unchanged) else {
            return Ok(());
        };
        let view = locks::read(&spec.view);
        let written = file.write(&spec.logs, &self.runs, &view, &checkpoint);
        let snapshot = written.and_then(|()| file.snapshot(&spec.logs));
        let snapshot = snapshot.map_err(|error| spec.error(view.note(error)))?;
        drop(view);
        locks::write(&spec.view).replace_snapshot(snapshot);
        (self.checkpointed, self.changed_bytes) = (checkpoint, 0);
        self.runs.clear().map_err(|error| self.spec.error(error))
    }

    fn next_checkpoint(&self) -> Checkpoint {
        let positions = self.spec.logs.iter().zip(&self.positions);
        // Offset 0 stands for a log of which no position is known, so that the file still names its topic.
        let positions = positions.map(|(log, next)| Position::new(log, next.unwrap_or(0)));
        Checkpoint::new(positions.collect(), self.complete_at_ms, self.spans.clone())
    }
}

impl Drop for TaskState {
    fn drop(&mut self) {
        let is_corrupt = std::mem::take(&mut *locks::write(&self.spec.view)).is_corrupt();
        self.file = None;
        if is_corrupt && let Err(error) = self.spec.delete() {
            tracing::warn!(task = self.spec.name, %error, "failed to delete a corrupt state file");
        }
    }
}
