//! Writes records in transactions, and finds the bad ones among them.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_connect::{Backoff, Bookmark, ConnectError, OffsetKeys, Result, SinkRecord, TaskContext};

use super::apply::apply;
use super::change::Change;
use super::config::{KeyMode, Settings};
use super::offsets::{History, OffsetsTable};
use super::row::Row;
use super::tables::{Binding, Tables};
use super::units::Units;
use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::Dialect;

/// How often a transaction is repeated after a deadlock or concurrent DDL before the task fails.
const MAX_REPEATS: u32 = 5;
const REPEAT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::MAX);
/// What a statement needs in addition to its values.
const STATEMENT_OVERHEAD_BYTES: usize = 1024;

/// What is to be done about one record.
enum Step {
    Skip,
    Write(Change),
    Reject(String),
}

pub(super) struct Writer {
    pub(super) settings: Settings,
    pub(super) database: Database,
    pub(super) offsets: Option<OffsetsTable>,
    pub(super) tables: Tables,
    units: Units,
    offset_keys: OffsetKeys,
    task: TaskContext,
    /// Without `errors.tolerance=all`, nothing after a bad record is written.
    tolerates: bool,
}

/// Names the tables of a failed transaction, because the server's error for a lock does not.
fn with_tables(error: ConnectError, steps: &[Step]) -> ConnectError {
    let tables = BTreeSet::from_iter(steps.iter().filter_map(|step| match step {
        Step::Write(change) => Some(change.table.name.to_string()),
        _ => None,
    }));
    if error.is_fatal() || tables.is_empty() {
        return error;
    }
    let tables = Vec::from_iter(tables).join(", ");
    ConnectError::retriable(format!("failed to write to {tables}: {error}"))
}

impl Writer {
    pub(super) async fn open(settings: Settings, task: &TaskContext) -> Result<Self> {
        let mut database = Database::connect(&settings.endpoint, task).await?;
        let zone = (settings.vendor.zone, &settings.zone);
        database.warn_about_settings(&settings.endpoint, zone, task).await?;
        if settings.endpoint.dialect == Dialect::Postgres {
            // A task that hangs in a transaction must not keep its locks from its successor.
            database.run("SET idle_in_transaction_session_timeout = '60s'").await?;
        }
        let offsets = settings.offsets_table.clone();
        let offsets = offsets.map(|name| OffsetsTable::new(name, database.dialect(), task));
        if let Some(offsets) = &offsets {
            offsets.create(&mut database).await?;
        }
        task.set_unbuffered();
        let tolerance = task.properties().get("errors.tolerance");
        Ok(Self {
            settings,
            database,
            offsets,
            tables: Tables::default(),
            units: Units::default(),
            offset_keys: OffsetKeys::default(),
            task: task.clone(),
            tolerates: tolerance.is_some_and(|value| value.trim().eq_ignore_ascii_case("all")),
        })
    }

    pub(super) async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.tables.age();
        if self.settings.key_mode == KeyMode::Kafka {
            for record in records {
                self.offset_keys.check(record.original(), &self.task).await?;
            }
        }
        let same_partition =
            |a: &SinkRecord, b: &SinkRecord| a.original().partition == b.original().partition;
        let size = self.settings.batch_size;
        for records in records.chunk_by(same_partition) {
            if let Some(offsets) = &mut self.offsets {
                Box::pin(offsets.receive(&mut self.database, records)).await?;
            }
            for batch in records.chunks(size) {
                if !self.write(batch).await? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Decides about each record, up to the first bad one unless those are tolerated. A record for which a column must
    /// change is the first of its steps.
    async fn prepare(&mut self, records: &[SinkRecord]) -> Result<Vec<Step>> {
        let mut steps = Vec::with_capacity(records.len());
        for record in records {
            let original = record.original();
            let history = self
                .offsets
                .as_ref()
                .map(|offsets| offsets.history(&original.partition, original.offset));
            let step = match (
                history.transpose()?.unwrap_or(History::New),
                Row::read(record, &self.settings),
            ) {
                (_, Err(reason)) => Step::Reject(reason),
                (History::Rejected, _) => {
                    Step::Reject("the database rejected the record before a restart".into())
                }
                (History::Written, _) | (_, Ok(None)) => Step::Skip,
                (History::New, Ok(Some(row))) => {
                    let limit = self.database.max_statement_bytes();
                    let has_pending = !steps.is_empty();
                    let binding = self.tables.bind(
                        &mut self.database,
                        &row,
                        has_pending,
                        &self.settings,
                        &self.task,
                    );
                    match binding.await {
                        Ok(Binding::Change(change))
                            if change.size_bytes() + STATEMENT_OVERHEAD_BYTES > limit =>
                        {
                            Step::Reject(format!(
                                "the row is larger than the server's max_allowed_packet of {limit} bytes"
                            ))
                        }
                        Ok(Binding::Change(change)) => {
                            let changed =
                                self.units.changed(&record.topic, &row, &change.table, &self.task);
                            changed.await?.map_or(Step::Write(change), Step::Reject)
                        }
                        Ok(Binding::Nothing) => Step::Skip,
                        Ok(Binding::Deferred) => break,
                        Err(SqlError::Data(reason)) => Step::Reject(reason),
                        Err(error) => return Err(error.into()),
                    }
                }
            };
            let stops = matches!(step, Step::Reject(_)) && !self.tolerates;
            steps.push(step);
            if stops {
                break;
            }
        }
        Ok(steps)
    }

    /// Writes records of one partition in one transaction. If the database rejects a value, it halves the transaction
    /// until that has only the bad record. Returns whether to continue with later records.
    async fn write(&mut self, mut records: &[SinkRecord]) -> Result<bool> {
        let mut steps = Vec::new();
        let (mut size, mut repeats, mut is_refreshed) = (records.len(), 0, false);
        while !records.is_empty() {
            if steps.is_empty() {
                steps = self.prepare(records).await?;
                is_refreshed = false;
            }
            let first = &steps[0];
            let is_bad = |step: &Step| matches!(step, Step::Reject(_));
            if let (Step::Reject(reason), false) = (first, self.tolerates) {
                records[0].reject(reason);
                return Ok(false);
            }
            // Halving would repeat the rows of a table that cannot roll back.
            let is_permanent =
                |step: &Step| matches!(step, Step::Write(change) if !change.table.is_transactional);
            let permanent = steps.iter().take(size).position(is_permanent);
            let allowed = steps.iter().take(permanent.unwrap_or(size).max(1));
            let count = allowed.take_while(|step| self.tolerates || !is_bad(step)).count();
            match self.commit(&records[..count], &steps[..count]).await {
                Ok(()) => {
                    // After a bad record the next one may be bad too.
                    size = if is_bad(first) { size } else { size.saturating_mul(2) };
                    for (record, step) in records.iter().zip(steps.drain(..count)) {
                        match step {
                            Step::Reject(reason) => record.reject(reason),
                            Step::Write(change) => self.count_changed_values(&change),
                            Step::Skip => {}
                        }
                    }
                    (records, repeats) = (&records[count..], 0);
                }
                Err(SqlError::Contention(_)) if repeats < MAX_REPEATS => {
                    self.task.count_event("deadlocks", 1);
                    repeats += 1;
                    self.task.clock().sleep(REPEAT_BACKOFF.delay(repeats)).await;
                }
                // The table may have been altered or dropped since it was described.
                Err(SqlError::Data(_) | SqlError::Schema(_)) if !is_refreshed => {
                    (self.tables, is_refreshed) = (Tables::default(), true);
                    steps = self.prepare(records).await?;
                }
                Err(SqlError::Data(reason)) if count == 1 && !is_bad(first) => {
                    steps[0] = Step::Reject(match first {
                        Step::Write(change) => change.explain(reason),
                        _ => reason,
                    })
                }
                Err(SqlError::Data(_) | SqlError::Schema(_)) if count > 1 => size = count / 2,
                Err(SqlError::Schema(_)) if repeats < MAX_REPEATS => {
                    (repeats, is_refreshed) = (repeats + 1, false);
                    self.task.clock().sleep(REPEAT_BACKOFF.delay(repeats)).await;
                }
                // The statement fails for the table as it is, so skipping the record would skip all of them.
                Err(SqlError::Schema(reason)) => {
                    return Err(ConnectError::fatal(match first {
                        Step::Write(change) => {
                            format!("the sink cannot write to {}: {reason}", change.table.name)
                        }
                        _ => reason,
                    }));
                }
                Err(error) => return Err(with_tables(error.into(), &steps[..count])),
            }
        }
        Ok(true)
    }

    fn count_changed_values(&self, change: &Change) {
        let nulls = change.replaced_nulls as u64;
        if nulls > 0 && self.task.count_event("nulls_replaced_by_default", nulls) == nulls {
            tracing::warn!(
                connector = self.task.connector(),
                table = ?change.table.name.to_string(),
                "SQL sink writes a null as its field's default; to avoid it, set replace.null.with.default=false"
            );
        }
        for index in &change.rounded {
            if self.task.count_event("rounded_values", 1) == 1 {
                tracing::warn!(
                    connector = self.task.connector(),
                    table = ?change.table.name.to_string(),
                    column = ?change.table.columns[*index].name,
                    "SQL sink rounded a value to fit its column, so the table differs from the records; to reject \
                     such records or widen the column, set allow.rounding=false"
                );
            }
        }
    }

    async fn commit(&mut self, records: &[SinkRecord], steps: &[Step]) -> SqlResult<()> {
        let changes = steps.iter().filter_map(|step| match step {
            Step::Write(change) => Some(change),
            _ => None,
        });
        let changes: Vec<_> = changes.collect();
        let (first, last) = (records[0].original(), records[records.len() - 1].original());
        let is_new = |offsets: &&OffsetsTable| {
            offsets.history(&last.partition, last.offset) == Ok(History::New)
        };
        let offsets = self.offsets.as_ref().filter(is_new);
        // One statement is a transaction by itself.
        if offsets.is_none() && changes.len() <= 1 {
            return apply(&mut self.database, &changes, &self.task).await;
        }
        let rejected =
            records.iter().zip(steps).filter(|(_, step)| matches!(step, Step::Reject(_)));
        let rejected: Vec<_> = rejected.map(|(record, _)| record.original().offset).collect();
        let database = &mut self.database;
        let transaction = async {
            // With a deferred constraint, the end of the batch would decide whether a record is accepted.
            let begin = match database.dialect() {
                Dialect::Postgres if changes.len() > 1 => "BEGIN; SET CONSTRAINTS ALL IMMEDIATE",
                _ => "BEGIN",
            };
            database.run(begin).await?;
            let mut row = None;
            if let Some(offsets) = offsets {
                let range = first.offset..last.offset + 1;
                row = Some(
                    offsets
                        .advance(
                            database,
                            &last.partition,
                            range,
                            Some(Bookmark::of(last)),
                            &rejected,
                        )
                        .await?,
                );
            }
            apply(database, &changes, &self.task).await?;
            database.run("COMMIT").await.map(|()| row)
        };
        match (transaction.await, &mut self.offsets) {
            (Ok(Some(row)), Some(offsets)) => offsets.committed(&last.partition, row),
            (Ok(_), _) => {}
            // The task restarts, and closing the connection rolls back.
            (Err(error @ SqlError::Other(_)), _) => return Err(error),
            (Err(error), _) => {
                let rollback = self.database.run("ROLLBACK").await;
                rollback.map_err(|error| SqlError::Other(ConnectError::from(error)))?;
                return Err(error);
            }
        }
        Ok(())
    }
}
