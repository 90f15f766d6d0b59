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

mod requests;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{Result, TaskContext, Value};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::{Change, Chunk, Problems, Settings, Table, TableId, signal, stored};

/// The key of the queue in an offset.
const KEY: &str = "incremental_snapshots";
/// How often the progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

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
            problems: Problems::load(&settings.topic_prefix, task)?,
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

    /// Whether no snapshot is queued.
    pub fn is_idle(&self) -> bool {
        self.queue.jobs.is_empty()
    }

    /// Adds the unfinished snapshots to an offset, which must be a JSON object. Every stored offset needs them.
    pub fn write(&self, offset: &mut Json) {
        if !self.queue.jobs.is_empty() {
            offset[KEY] = serde_json::json!(self.queue).to_string().into();
        }
    }

    /// Whether the state has changed since the last call, so that an offset should be stored.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed) || self.problems.has_changes()
    }

    /// The chunk to read, unless there is none, the snapshots are paused, or a chunk is held.
    pub fn next_chunk(&self) -> Option<ChunkRequest> {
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
            self.task.count_event("incremental_snapshots_completed", 1);
            tracing::info!(connector, ?table, rows, "the incremental snapshot is complete");
        }
        self.changed();
        Some(Rows { id, table: chunk.table, rows: chunk.rows.into_iter().flatten().collect() })
    }

    /// Gives up the requested chunk's table, because it no longer exists or its condition is invalid.
    pub fn abandon(&mut self, reason: &str) {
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
}
