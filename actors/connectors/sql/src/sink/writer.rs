//! Writes records in transactions, and finds the bad ones among them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_connect::{Backoff, Bookmark, ConnectError, OffsetKeys, Result, SinkRecord, TaskContext};
use odeon_connect::{Offsets, TopicPartition};

use super::apply::apply;
use super::change::Change;
use super::config::{InsertMode, KeyMode, Settings};
use super::conflicts::{self, Conflicts, MAX_HELD_BYTES};
use super::offset_keys;
use super::offsets::{History, OffsetsTable};
use super::origins::Origins;
use super::row::Row;
use super::tables::{Binding, Tables};
use super::units::Units;
use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::Dialect;

/// How often a transaction is repeated after a deadlock or concurrent DDL before its topic is set aside.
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
    origins: Origins,
    conflicts: BTreeMap<TopicPartition, Conflicts>,
    assigned: BTreeSet<TopicPartition>,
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
    error.in_context(format_args!("failed to write to {tables}"))
}

fn bad_record(partition: &TopicPartition, offset: i64, reason: &str) -> ConnectError {
    ConnectError::fatal(format!(
        "the record at offset {offset} of {partition} is rejected: {reason}. errors.tolerance=all would skip it"
    ))
}

impl Writer {
    pub(super) async fn open(settings: Settings, task: &TaskContext) -> Result<Self> {
        let mut database = Database::connect(&settings.endpoint, task).await?;
        let zone = (settings.vendor.zone, &settings.zone);
        let problem = database.warn_about_settings(&settings.endpoint, zone, task).await?;
        task.set_problems(Vec::from_iter(problem));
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
            origins: Origins::default(),
            conflicts: BTreeMap::new(),
            assigned: BTreeSet::new(),
            task: task.clone(),
            tolerates: tolerance.is_some_and(|value| value.trim().eq_ignore_ascii_case("all")),
        })
    }

    pub(super) async fn assigned(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.assigned.extend(partitions.iter().cloned());
        let ends = self.assigned.first().zip(self.assigned.last());
        let has_several_topics = ends.is_some_and(|(first, last)| first.topic != last.topic);
        let is_chosen = self.settings.endpoint.session.iter().any(|(name, _)| {
            matches!(&**name, "lock_timeout" | "lock_wait_timeout" | "innodb_lock_wait_timeout")
        });
        if has_several_topics && !is_chosen && self.task.may_set_aside() {
            self.database.shorten_lock_waits().await?;
        }
        Ok(())
    }

    pub(super) fn revoked(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.assigned.remove(partition);
            self.conflicts.remove(partition);
        }
    }

    pub(super) async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.tables.age();
        let same_partition =
            |a: &SinkRecord, b: &SinkRecord| a.original().partition == b.original().partition;
        let size = self.settings.batch_size;
        for records in records.chunk_by(same_partition) {
            match self.receive(records).await {
                Err(error) if error.is_fatal() => {
                    return self.stop_at(&records[0], SqlError::Table(error));
                }
                result => result?,
            }
            for mut batch in records.chunks(size) {
                if let Err(error) = Box::pin(self.write(&mut batch)).await {
                    return self.stop_at(&batch[0], error);
                }
            }
        }
        Ok(())
    }

    /// Prepares for records of one partition.
    async fn receive(&mut self, records: &[SinkRecord]) -> Result<()> {
        let first = records[0].original();
        if let Some(conflicts) = self.conflicts.get_mut(&first.partition)
            && conflicts.first().is_some_and(|(held, _)| first.offset <= held)
        {
            conflicts.release();
        }
        if self.settings.key_mode == KeyMode::Kafka {
            for record in records {
                self.offset_keys.check(record.original(), &self.task).await?;
            }
        }
        if let Some(offsets) = &mut self.offsets {
            Box::pin(offsets.receive(&mut self.database, records)).await?;
        }
        Ok(())
    }

    /// Sets a partition aside at its first unwritten record, unless the error concerns all tables.
    fn stop_at(&mut self, record: &SinkRecord, error: SqlError) -> Result<()> {
        let (partition, offset) = (&record.original().partition, record.original().offset);
        let held = self.conflicts.get_mut(partition).and_then(Conflicts::release);
        let error = match error {
            SqlError::Other(error) => return Err(error),
            SqlError::Data(reason) if held.is_none() => {
                record.reject(reason.to_string());
                return Ok(());
            }
            SqlError::Data(reason) => bad_record(partition, offset, &reason.to_string()),
            error => error.into(),
        };
        self.task.set_aside(partition, held.unwrap_or(offset), error)
    }

    pub(super) async fn flush(&mut self, mut offsets: Offsets) -> Result<Offsets> {
        for (partition, next) in &mut offsets {
            if self.conflicts.get(partition).is_some_and(|conflicts| *next >= conflicts.end) {
                self.retry_conflicts(partition).await?;
            }
            let held = self.conflicts.get(partition).and_then(Conflicts::first);
            *next = held.map_or(*next, |(offset, _)| offset.min(*next));
        }
        if let Some(table) = &mut self.offsets {
            for (partition, next) in &offsets {
                if let Some(error) = table.divergence(partition) {
                    self.task.set_aside(partition, *next, error)?;
                }
            }
            offsets.retain(|partition, _| table.divergence(partition).is_none());
            table.flushed(&offsets);
        }
        Ok(offsets)
    }

    /// Returns whether a record that violates a unique index now waits for a later record of its key.
    async fn hold(&mut self, record: &SinkRecord, reason: &str) -> SqlResult<bool> {
        let (partition, offset) = (&record.original().partition, record.original().offset);
        if self.tolerates
            || self.offsets.is_some()
            || self.settings.insert_mode == InsertMode::Insert
            || self.settings.key_mode == KeyMode::Kafka
            || self.conflicts.values().map(Conflicts::size_bytes).sum::<usize>() > MAX_HELD_BYTES
        {
            return Ok(false);
        }
        let conflicts = self.conflicts.entry(partition.clone()).or_default();
        if conflicts.is_empty() {
            let log = self.task.inspect_log(partition, None).await.map_err(SqlError::Other)?;
            conflicts.end = log.offsets.end;
        }
        Ok(conflicts.lasting != Some(offset) && conflicts.hold(record, reason, &self.settings))
    }

    /// Writes the held records again, and sets the partition aside if that resolves none.
    async fn retry_conflicts(&mut self, partition: &TopicPartition) -> Result<()> {
        let records = self.conflicts[partition].latest();
        let mut rest = &records[..];
        if let Err(error) = Box::pin(self.write(&mut rest)).await {
            return self.stop_at(&rest[0], error);
        }
        if let Some(conflicts) = self.conflicts.get_mut(partition)
            && let Some((offset, reason)) = conflicts.first()
        {
            if conflicts.len() == records.len() {
                conflicts.lasting = Some(offset);
                let error = bad_record(partition, offset, &reason);
                return self.stop_at(&records[0], SqlError::Table(error));
            }
            self.task.flush_within(Duration::ZERO);
        }
        Ok(())
    }

    /// Decides about each record, up to the first bad one unless those are tolerated. A record for which a column must
    /// change is the first of its steps, and one that replaces held records is the last.
    async fn prepare(&mut self, records: &[SinkRecord]) -> SqlResult<Vec<Step>> {
        let mut steps = Vec::with_capacity(records.len());
        for record in records {
            let held =
                self.conflicts.get(&record.original().partition).filter(|held| !held.is_empty());
            let replaced = held.and_then(|held| held.replaced_by(record, &self.settings));
            let earlier = replaced.as_deref().unwrap_or_default();
            let step = match self.step(record, earlier, !steps.is_empty()).await {
                Ok(Some(step)) => step,
                Ok(None) => break,
                Err(SqlError::Data(reason)) => Step::Reject(reason.to_string()),
                Err(error) => return Err(error),
            };
            let stops = matches!(step, Step::Reject(_)) && !self.tolerates;
            steps.push(step);
            if stops || replaced.is_some() {
                break;
            }
        }
        Ok(steps)
    }

    /// Returns `None` if the pending steps must be written first, and `SqlError::Data` for a bad record.
    async fn step(
        &mut self,
        record: &SinkRecord,
        earlier: &[SinkRecord],
        has_pending: bool,
    ) -> SqlResult<Option<Step>> {
        let (partition, offset) = (&record.original().partition, record.original().offset);
        let (database, settings, task) = (&mut self.database, &self.settings, &self.task);
        let history = self.offsets.as_ref().map(|offsets| offsets.history(partition, offset));
        let history = history.transpose().map_err(SqlError::Table)?.unwrap_or(History::New);
        let mut row = match (history, Row::read(record, settings).map_err(SqlError::data)?) {
            (History::Rejected, _) => {
                return Err(SqlError::data("the database rejected the record before a restart"));
            }
            (History::Written, _) | (_, None) => return Ok(Some(Step::Skip)),
            (History::New, Some(row)) => row,
        };
        for earlier in earlier.iter().rev() {
            conflicts::complete(&mut row, earlier, settings);
        }
        let change =
            match self.tables.bind(database, (record, &row), has_pending, settings, task).await? {
                Binding::Change(change) => change,
                Binding::Nothing => return Ok(Some(Step::Skip)),
                Binding::Deferred => return Ok(None),
            };
        let (name, limit) = (&change.table.name, database.max_statement_bytes());
        if change.size_bytes() + STATEMENT_OVERHEAD_BYTES > limit {
            return Err(SqlError::data(format!(
                "the row is larger than the server's max_allowed_packet of {limit} bytes"
            )));
        }
        let is_created = self.tables.created.take_if(|created| *created == *name).is_some();
        if settings.key_mode == KeyMode::Kafka
            && settings.insert_mode != InsertMode::Insert
            && change.key_length == 3
            && (is_created || !self.origins.is_known(record, name))
        {
            Box::pin(offset_keys::check(database, &change, record, task)).await?;
        }
        let checked = self.origins.check(record, &change, settings, task).await;
        checked.map_err(SqlError::Other)?;
        let changed = self.units.changed(&record.topic, &row, &change.table, task).await;
        Ok(Some(changed.map_err(SqlError::Other)?.map_or(Step::Write(change), Step::Reject)))
    }

    /// Writes records of one partition in one transaction. If the database rejects a value, it halves the transaction
    /// until that has only the bad record. After an error, `rest` has the unwritten records, and `SqlError::Data` means
    /// that the first is bad.
    async fn write(&mut self, rest: &mut &[SinkRecord]) -> SqlResult<()> {
        let mut steps = Vec::new();
        let (mut size, mut repeats, mut is_refreshed) = (rest.len(), 0, false);
        while !rest.is_empty() {
            let records = *rest;
            if steps.is_empty() {
                steps = self.prepare(records).await?;
                is_refreshed = false;
            }
            let first = &steps[0];
            let is_bad = |step: &Step| matches!(step, Step::Reject(_));
            if let (Step::Reject(reason), false) = (first, self.tolerates) {
                return Err(SqlError::data(reason.as_str()));
            }
            // Halving would repeat the rows of a table that cannot roll back.
            let is_permanent =
                |step: &Step| matches!(step, Step::Write(change) if !change.table.is_transactional);
            let permanent = steps.iter().take(size).position(is_permanent);
            let allowed = steps.iter().take(permanent.unwrap_or(size).max(1));
            let count = allowed.take_while(|step| self.tolerates || !is_bad(step)).count();
            let (result, is_duplicate) = match self.commit(&records[..count], &steps[..count]).await
            {
                Err(SqlError::Duplicate(reason)) => (Err(SqlError::Data(reason)), true),
                result => (result, false),
            };
            match result {
                Ok(()) => {
                    // After a bad record the next one may be bad too.
                    size = if is_bad(first) { size } else { size.saturating_mul(2) };
                    for (record, step) in records.iter().zip(steps.drain(..count)) {
                        match step {
                            Step::Reject(reason) => record.reject(reason),
                            Step::Write(change) => self.written(record, &change),
                            Step::Skip => {}
                        }
                    }
                    (*rest, repeats) = (&records[count..], 0);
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
                    let reason = match first {
                        Step::Write(change) => change.explain(reason),
                        _ => reason.to_string(),
                    };
                    if is_duplicate && self.hold(&records[0], &reason).await? {
                        (*rest, steps) = (&records[1..], Vec::new());
                    } else {
                        steps[0] = Step::Reject(reason);
                    }
                }
                Err(SqlError::Data(_) | SqlError::Schema(_)) if count > 1 => size = count / 2,
                Err(SqlError::Schema(_)) if repeats < MAX_REPEATS => {
                    (repeats, is_refreshed) = (repeats + 1, false);
                    self.task.clock().sleep(REPEAT_BACKOFF.delay(repeats)).await;
                }
                // The statement fails for the table as it is, so skipping the record would skip all of them.
                Err(SqlError::Schema(reason)) => {
                    return Err(SqlError::Table(ConnectError::fatal(match first {
                        Step::Write(change) => {
                            format!("the sink cannot write to {}: {reason}", change.table.name)
                        }
                        _ => reason.to_string(),
                    })));
                }
                Err(SqlError::Other(error)) => {
                    return Err(SqlError::Other(with_tables(error, &steps[..count])));
                }
                Err(error) => {
                    return Err(SqlError::Table(with_tables(error.into(), &steps[..count])));
                }
            }
        }
        Ok(())
    }

    /// Ends the conflict of the record's key, and counts the values that the sink has changed.
    fn written(&mut self, record: &SinkRecord, change: &Change) {
        if let Some(conflicts) = self.conflicts.get_mut(&record.original().partition) {
            conflicts.written(record, &self.settings);
        }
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
