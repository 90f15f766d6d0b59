//! Incremental snapshots: tables are read in chunks while their changes are streamed. This state machine does no I/O.
//!
//! Between two transactions of the log, a source:
//! 1. takes [`Incremental::next_chunk`], and reads it with a query that sees every transaction streamed so far. A
//!    commit is in the log before queries see it, so the source must check that;
//! 2. notes the end of the log after the query, the high watermark, and calls [`Incremental::hold`];
//! 3. continues to stream, and passes changes to [`Incremental::supersede`];
//! 4. writes the rows of [`Incremental::release`] when the stream has reached the high watermark.
//!
//! A row is therefore never written after a newer change of it. The stored cursor advances only in step 4, so a
//! restart reads the held chunk again. At most one chunk is in memory.
//!
//! Signals add and remove snapshots, and a source adds its own repairs. A request takes effect entirely or not at all.
//!
//! For the source of a copy the queue stays empty: requests go to its [`Passes`](crate::copy::passes::Passes).

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{ConnectError, Result, TaskContext, Value};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::signal::{self, Action, Arguments, Signal};
use crate::{Change, Chunk, Problems, Settings, SnapshotMode, Table, TableId, stored};

/// The key of the queue in an offset.
const KEY: &str = "incremental_snapshots";
/// How often the progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The queue is part of the offset, which must fit into one record.
const MAX_QUEUE_BYTES: usize = 384 << 10;
/// The longest condition of [`Incremental::repair_rows`].
const MAX_REPAIR_BYTES: usize = 32 << 10;

/// The query that a source runs next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkRequest {
    /// The table to read.
    pub table: TableId,
    /// An SQL expression that selects the rows. It is safe inside parentheses.
    pub condition: Option<String>,
    /// The cursor of the last row read, in a form that the source chooses. It is empty at the table's start.
    pub after: Vec<String>,
    /// The most rows to read.
    pub limit: usize,
}

/// Rows that leave a chunk.
#[derive(Debug)]
pub struct Rows {
    /// The name of their table.
    pub id: TableId,
    /// The table as the chunk's query saw it.
    pub table: Arc<Table>,
    /// The rows, in the query's order.
    pub rows: Vec<Vec<Value>>,
}

/// The snapshot of one table.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Job {
    #[serde(flatten)]
    table: TableId,
    #[serde(default, skip_serializing_if = "is_default")]
    condition: Option<String>,
    /// Whether the connector wrote the condition.
    #[serde(default, skip_serializing_if = "is_default")]
    repairs_rows: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    after: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    rows: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The stored state. The first job is the one that runs.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Queue {
    paused: bool,
    jobs: VecDeque<Job>,
}

/// The incremental snapshots of one task.
#[derive(Debug)]
pub struct Incremental {
    settings: Settings,
    task: TaskContext,
    problems: Problems,
    queue: Queue,
    /// A chunk of the first job, and the cursor after it unless the table ends there.
    held: Option<(Chunk, Option<Vec<String>>)>,
    limit: usize,
    has_changed: bool,
    next_log: Duration,
}

impl Incremental {
    /// Continues with the snapshots that the stored offset has.
    ///
    /// # Errors
    /// The stored state cannot be read.
    pub fn new(settings: &Settings, task: &TaskContext, offset: Option<&Json>) -> Result<Self> {
        let offset = offset.unwrap_or(&Json::Null);
        let queue: Queue = stored::json_text(offset, KEY)?.unwrap_or_default();
        // Offsets can be set through the REST API.
        for condition in queue.jobs.iter().filter_map(|job| job.condition.as_ref()) {
            signal::check_filter(condition, settings.flavor)
                .map_err(|reason| stored::unreadable(KEY, reason))?;
        }
        if let Some(tables) = offset["incremental_snapshot_collections"].as_str() {
            tracing::warn!(
                connector = task.connector(),
                ?tables,
                "Debezium's unfinished incremental snapshot is not continued"
            );
        }
        for key in &settings.signals.disabled_keys {
            let connector = task.connector();
            tracing::warn!(
                connector,
                "{key} has no effect, because signal.enabled.channels lacks its channel"
            );
        }
        let mut incremental = Self {
            settings: settings.clone(),
            task: task.clone(),
            problems: Problems::load(&settings.topic_prefix, task)?.of_copy(settings.copy.clone()),
            queue,
            held: None,
            limit: settings.chunk_size,
            has_changed: false,
            next_log: Duration::ZERO,
        };
        if !incremental.is_idle() {
            incremental.changed();
        }
        Ok(incremental)
    }

    /// The task's problems, which include the snapshots that wait.
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// Whether no snapshot is queued, and no pass of a copy can be.
    pub fn is_idle(&self) -> bool {
        self.queue.jobs.is_empty() && self.settings.copy.is_none()
    }

    /// Adds the unfinished snapshots to an offset, which must be a JSON object. Every stored offset needs them.
    pub fn write(&self, offset: &mut Json) {
        if !self.queue.jobs.is_empty() {
            offset[KEY] = serde_json::json!(self.queue).to_string().into();
        }
    }

    /// Whether the state has changed since the last call, so that an offset should be stored.
    pub fn take_changed(&mut self) -> bool {
        if let Some(passes) = &self.settings.copy {
            self.problems.retain_postponed(|table| passes.is_postponed(table));
            self.has_changed |= passes.has_changes();
        }
        std::mem::take(&mut self.has_changed) || self.problems.has_changes()
    }

    /// The chunk to read, unless there is none, the snapshots are paused, or a chunk is held.
    pub fn next_chunk(&self) -> Option<ChunkRequest> {
        if let Some(passes) = &self.settings.copy {
            return passes.next_chunk();
        }
        let job = self.queue.jobs.front()?;
        (!self.queue.paused && self.held.is_none()).then(|| ChunkRequest {
            table: job.table.clone(),
            condition: job.condition.clone(),
            after: job.after.clone(),
            limit: self.limit,
        })
    }

    /// Takes the result of [`Self::next_chunk`]. `next` is the cursor after it, or `None` at the table's end.
    pub fn hold(&mut self, chunk: Chunk, next: Option<Vec<String>>) {
        self.limit = match chunk.is_full() {
            true => chunk.rows.len(),
            false => (self.limit * 2).min(self.settings.chunk_size),
        };
        if self
            .queue
            .jobs
            .front()
            .is_some_and(|job| job.condition.is_none() && job.after.is_empty())
        {
            self.task.note_snapshot(chunk.table.topic(), false);
        }
        self.held = Some((chunk, next));
    }

    /// The table of the held chunk. A signal or a repair may discard that chunk at any time.
    pub fn held(&self) -> Option<&TableId> {
        self.held.as_ref().and(self.queue.jobs.front()).map(|job| &job.table)
    }

    /// Removes the held rows that a streamed change affects. A source that knows that the chunk's query did not see
    /// the change writes them before it. Otherwise it drops them, and the change stands for them.
    pub fn supersede(&mut self, table: &Table, change: &Change) -> Option<Rows> {
        let (chunk, _) =
            self.held.as_mut().filter(|(chunk, _)| chunk.table.name() == table.name())?;
        let rows = Some(chunk.remove(table, change)).filter(|rows| !rows.is_empty())?;
        let id = self.queue.jobs.front()?.table.clone();
        Some(Rows { id, table: Arc::clone(&chunk.table), rows })
    }

    /// Drops the held chunk, so that it is read again.
    pub fn discard(&mut self) {
        if let Some(passes) = &self.settings.copy {
            passes.discard();
        }
        self.held = None;
    }

    /// Returns the held rows and advances the cursor. The source must write them all before it stores an offset.
    pub fn release(&mut self) -> Option<Rows> {
        let (chunk, next) = self.held.take()?;
        let mut job = self.queue.jobs.pop_front()?;
        job.rows += chunk.rows.len() as u64;
        self.problems.retain_postponed(|table| *table != job.table);
        let (id, rows, is_log_due) = (job.table.clone(), job.rows, self.is_log_due());
        let (connector, table) = (self.task.connector(), id.to_string());
        if let Some(after) = next {
            self.queue.jobs.push_front(Job { after, ..job });
            if is_log_due {
                tracing::info!(connector, ?table, rows, "the incremental snapshot is in progress");
            }
        } else {
            if job.condition.is_none() {
                self.task.note_snapshot(chunk.table.topic(), true);
            }
            self.task.count_event("incremental_snapshots_completed", 1);
            tracing::info!(connector, ?table, rows, "the incremental snapshot is complete");
        }
        self.changed();
        Some(Rows { id, table: chunk.table, rows: chunk.rows.into_iter().flatten().collect() })
    }

    /// Gives up the requested chunk's table, because it no longer exists or its condition is invalid.
    pub fn abandon(&mut self, reason: &str) {
        if self.settings.copy.is_some() {
            // The next survey of the catalog shows what became of the table.
            return self.postpone(reason);
        }
        self.held = None;
        match self.queue.jobs.pop_front() {
            // The connector's own condition names a column that has changed.
            Some(job) if job.repairs_rows => {
                self.queue.jobs.push_back(Job { table: job.table, ..Job::default() })
            }
            Some(job) => {
                self.task.count_event("incremental_snapshots_failed", 1);
                tracing::warn!(
                    connector = self.task.connector(),
                    table = ?job.table.to_string(),
                    rows = job.rows,
                    ?reason,
                    "the incremental snapshot was given up; its remaining rows are not read"
                );
            }
            None => {}
        }
        self.changed();
    }

    /// Reports that the requested chunk cannot be read now, and moves its table to the end of the queue.
    pub fn postpone(&mut self, reason: &str) {
        if let Some(table) = self.settings.copy.as_ref().and_then(|passes| passes.postpone()) {
            let text = format!("the copy is waiting to read {table}: {reason}");
            self.problems.postpone(table, text);
        }
        self.held = None;
        let Some(job) = self.queue.jobs.pop_front() else {
            return;
        };
        let table = job.table.to_string();
        let text = format!("the incremental snapshot of {table} is waiting: {reason}");
        self.problems.postpone(job.table.clone(), text.clone());
        self.queue.jobs.push_back(job);
        self.task.set_progress(text);
        if self.is_log_due() {
            let connector = self.task.connector();
            tracing::warn!(
                connector,
                ?table,
                ?reason,
                "the incremental snapshot is waiting, and will be retried"
            );
        }
    }

    fn is_log_due(&mut self) -> bool {
        let now = self.task.clock().monotonic();
        let is_due = now >= self.next_log;
        if is_due {
            self.next_log = now + LOG_INTERVAL;
        }
        is_due
    }

    fn changed(&mut self) {
        self.has_changed = true;
        self.problems.retain_postponed(|table| self.is_queued(table));
        let Queue { paused, jobs } = &mut self.queue;
        *paused &= !jobs.is_empty();
        let state = if *paused { " (paused)" } else { "" };
        self.task.set_progress(jobs.front().map_or_else(
            String::new,
            |Job { table, rows, .. }| {
                format!(
                    "incremental snapshot of {table}{state}: {rows} rows, {} more queued",
                    jobs.len() - 1
                )
            },
        ));
    }

    /// Reads a table again from its first row, because its topic may lack rows or end with stale ones. It does nothing
    /// if the settings exclude the table from snapshots.
    ///
    /// # Errors
    /// The queue is full.
    pub fn repair(&mut self, table: TableId, reason: &str) -> Result<()> {
        if let Some(passes) = &self.settings.copy {
            passes.repair(Some(&table));
            return Ok(());
        }
        if !self.repairs(&table) {
            return Ok(());
        }
        self.enqueue(vec![Job { table, ..Job::default() }], reason).map_err(ConnectError::fatal)
    }

    /// Reports that a change of a table was skipped. Only the first one since the last acknowledgement queues a
    /// snapshot, so that a lasting cause does not make the connector read the table continuously.
    ///
    /// # Errors
    /// The queue is full.
    pub fn skipped(&mut self, table: TableId, cause: &ConnectError) -> Result<()> {
        self.task.count_event("events_skipped", 1);
        if let Some(passes) = &self.settings.copy {
            passes.fail(&table, &cause.to_string());
            return Ok(());
        }
        match self.problems.mark_incomplete(Some(&table), &cause.to_string()) {
            true => self.repair(table, "a change was skipped"),
            false => Ok(()),
        }
    }

    /// As [`Self::repair`], for the rows that match an SQL expression. If many are pending, the whole table is read.
    ///
    /// # Errors
    /// The queue is full.
    pub fn repair_rows(&mut self, table: TableId, condition: String, reason: &str) -> Result<()> {
        if let Some(passes) = &self.settings.copy {
            passes.repair(Some(&table));
            return Ok(());
        }
        if !self.repairs(&table) {
            return Ok(());
        }
        let is_usable = signal::check_filter(&condition, self.settings.flavor).is_ok();
        let mut waiting = self.queue.jobs.iter_mut().skip(self.held.is_some().into());
        let Some(job) = waiting.find(|job| {
            job.table == table
                && job.after.is_empty()
                && (job.repairs_rows || job.condition.is_none())
        }) else {
            let condition = is_usable.then_some(condition);
            let job = Job { table, condition, repairs_rows: is_usable, ..Job::default() };
            return self.enqueue(vec![job], reason).map_err(ConnectError::fatal);
        };
        let pending =
            job.condition.take().filter(|pending| is_usable && pending.len() < MAX_REPAIR_BYTES);
        job.condition = pending.map(|pending| format!("{pending} OR {condition}"));
        job.repairs_rows = job.condition.is_some();
        self.changed();
        Ok(())
    }

    /// Reads the rows of a new table, or those that match `condition`, whatever the settings say about snapshots. They
    /// were written after the connector began, and so stand for changes.
    ///
    /// # Errors
    /// The queue is full.
    pub fn read_new(&mut self, table: TableId, condition: Option<String>) -> Result<()> {
        let job = Job { table, repairs_rows: condition.is_some(), condition, ..Job::default() };
        self.enqueue(vec![job], "the table is new").map_err(ConnectError::fatal)
    }

    /// Starts the snapshots of a renamed table again under its new name. `None` removes them.
    pub fn rename(&mut self, from: &TableId, to: Option<TableId>) {
        if self.queue.jobs.iter().all(|job| job.table != *from) {
            return;
        }
        match to {
            Some(to) => {
                for job in self.queue.jobs.iter_mut().filter(|job| job.table == *from) {
                    (job.table, job.after, job.rows) = (to.clone(), Vec::new(), 0);
                }
            }
            None => self.queue.jobs.retain(|job| job.table != *from),
        }
        self.held = None;
        self.changed();
    }

    /// Whether a snapshot of the table is queued or running.
    pub fn is_queued(&self, table: &TableId) -> bool {
        self.queue.jobs.iter().any(|job| job.table == *table)
    }

    /// Whether the settings let [`Self::repair`] read this table.
    pub fn repairs(&self, table: &TableId) -> bool {
        self.settings.copy.is_some()
            || self.settings.snapshot_mode != SnapshotMode::NoData
                && self.settings.snapshots(&table.namespace, &table.table)
    }

    /// The signal that a streamed change inserts into `signal.data.collection`, for [`Self::apply_row`].
    pub fn signal_in(&self, table: &Table, change: &Change) -> Option<Vec<u8>> {
        match change {
            Change::Create(row) if table.has_signals => signal::of_row(row),
            _ => None,
        }
    }

    /// Applies a signal from the signal table. An invalid one is logged and counted.
    pub fn apply_row(&mut self, signal: &[u8], captured: &[TableId]) {
        if let Err(reason) = self.apply(signal, captured) {
            self.task.count_event("signals_rejected", 1);
            tracing::warn!(
                connector = self.task.connector(),
                ?reason,
                "a row of the signal table was rejected"
            );
        }
    }

    /// Applies a signal, given as Debezium's JSON. `captured` lists the tables that it may name.
    ///
    /// # Errors
    /// Why the signal is rejected. It then has no effect.
    pub fn apply(&mut self, signal: &[u8], captured: &[TableId]) -> Result<(), String> {
        if let Some(passes) = &self.settings.copy {
            return passes.apply(signal);
        }
        let Signal { action, data } = Signal::parse(signal)?;
        let data = data.unwrap_or_default();
        match action {
            Action::ExecuteSnapshot => self.execute(&data, captured)?,
            Action::StopSnapshot => self.stop(&data.data_collections)?,
            Action::PauseSnapshot => (self.queue.paused, self.held) = (true, None),
            Action::ResumeSnapshot => self.queue.paused = false,
            Action::Log => {}
            Action::AcknowledgeProblems => self.problems.acknowledge(&data.data_collections)?,
        }
        tracing::info!(connector = self.task.connector(), ?action, text = ?data.message, "applied a signal");
        self.changed();
        Ok(())
    }

    fn execute(&mut self, data: &Arguments, captured: &[TableId]) -> Result<(), String> {
        if let Some(kind) =
            data.kind.as_ref().filter(|kind| !kind.eq_ignore_ascii_case("incremental"))
        {
            return Err(format!(
                "the snapshot type {kind:?} is not supported; use \"incremental\""
            ));
        }
        let named = |entry: &str| match signal::named(entry, captured)? {
            tables if tables.is_empty() => Err(format!(
                "no captured table matches {entry:?}; expected SCHEMA.TABLE or DATABASE.TABLE"
            )),
            tables => Ok(tables),
        };
        let mut filters = Vec::new();
        for condition in &data.additional_conditions {
            filters.push((named(&condition.data_collection)?, &condition.filter));
        }
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        for entry in &data.data_collections {
            for table in named(entry)? {
                let own = filters.iter().filter(|(tables, _)| tables.contains(&table));
                let all = own.map(|(_, filter)| *filter).chain(&data.additional_condition);
                let mut parts = Vec::new();
                for filter in all.filter(|filter| !filter.trim().is_empty()) {
                    signal::check_filter(filter, self.settings.flavor)?;
                    parts.push(format!("({filter})"));
                }
                let job = Job {
                    table: table.clone(),
                    condition: (!parts.is_empty()).then(|| parts.join(" AND ")),
                    ..Job::default()
                };
                bytes += job.bytes();
                check_size(bytes)?;
                jobs.push(job);
            }
        }
        if jobs.is_empty() {
            return Err("the signal names no table in data-collections".to_owned());
        }
        if data.surrogate_key.is_some() {
            let connector = self.task.connector();
            tracing::warn!(
                connector,
                "surrogate-key has no effect: tables are read with or without a key of their own"
            );
        }
        self.enqueue(jobs, "a signal requested it")
    }

    fn stop(&mut self, entries: &[String]) -> Result<(), String> {
        let queued: Vec<_> = self.queue.jobs.iter().map(|job| job.table.clone()).collect();
        let mut stopped = std::collections::BTreeSet::new();
        for entry in entries {
            match signal::named(entry, &queued)? {
                tables if tables.is_empty() => {
                    tracing::info!(?entry, "no incremental snapshot to stop matches")
                }
                tables => stopped.extend(tables),
            }
        }
        self.queue.jobs.retain(|job| !entries.is_empty() && !stopped.contains(&job.table));
        self.held = None;
        Ok(())
    }

    /// A job that is queued already starts again.
    fn enqueue(&mut self, jobs: Vec<Job>, reason: &str) -> Result<(), String> {
        check_size(self.queue.jobs.iter().chain(&jobs).map(Job::bytes).sum())?;
        for job in jobs {
            let (connector, table) = (self.task.connector(), job.table.to_string());
            tracing::info!(connector, ?table, reason, "queued an incremental snapshot");
            let is_same =
                |other: &Job| other.table == job.table && other.condition == job.condition;
            match self.queue.jobs.iter().position(is_same) {
                Some(0) => (self.queue.jobs[0], self.held) = (job, None),
                Some(index) => self.queue.jobs[index] = job,
                None => self.queue.jobs.push_back(job),
            }
        }
        self.changed();
        Ok(())
    }
}

impl Job {
    /// An estimate of the stored size.
    fn bytes(&self) -> usize {
        let texts = self.condition.iter().chain([&self.table.namespace, &self.table.table]);
        texts.map(|text| text.len() + 20).sum()
    }
}

fn check_size(bytes: usize) -> Result<(), String> {
    match bytes <= MAX_QUEUE_BYTES {
        true => Ok(()),
        false => Err(format!(
            "the names and filters of the queued incremental snapshots would exceed {MAX_QUEUE_BYTES} bytes"
        )),
    }
}
