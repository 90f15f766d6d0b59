//! What adds and removes incremental snapshots: signals, and the repairs that a source requests itself.
//!
//! A request takes effect entirely or not at all.

use odeon_connect::{ConnectError, Result};

use super::{Incremental, Job};
use crate::signal::{self, Action, Arguments, Signal};
use crate::{Change, SnapshotMode, Table, TableId};

/// The queue is part of the offset, which must fit into one record.
const MAX_QUEUE_BYTES: usize = 384 << 10;
/// The longest condition of [`Incremental::repair_rows`].
const MAX_REPAIR_BYTES: usize = 32 << 10;

impl Job {
    /// An estimate of the stored size.
    fn bytes(&self) -> usize {
        let texts = self.condition.iter().chain([&self.table.namespace, &self.table.table]);
        texts.map(|text| text.len() + 20).sum()
    }
}

impl Incremental {
    /// Reads a table again from its first row, because its topic may lack rows or end with stale ones. It does nothing
    /// if the settings exclude the table from snapshots.
    ///
    /// # Errors
    /// The queue is full.
    pub fn repair(&mut self, table: TableId, reason: &str) -> Result<()> {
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
        self.settings.snapshot_mode != SnapshotMode::NoData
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

fn check_size(bytes: usize) -> Result<(), String> {
    match bytes <= MAX_QUEUE_BYTES {
        true => Ok(()),
        false => Err(format!(
            "the names and filters of the queued incremental snapshots would exceed {MAX_QUEUE_BYTES} bytes"
        )),
    }
}
