//! The loop that polls each input in turn, and streams its rows as batches.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use jiff::civil::DateTime;
use odeon_connect::{
    ConnectError, Position, Record, Result, Schema, SourceBatch, TaskContext, Value, json,
};
use tokio::sync::mpsc;

use super::config::{Mode, Settings};
use super::cursor::{Cursor, Order};
use super::history::{self, History};
use super::input::{self, Input, Shape};
use super::resume::resume;
use crate::database::{Database, Row};
use crate::dialect::Dialect;
use crate::time;

/// Beyond this size a batch ends even among rows with the same timestamp. A restart then repeats some of them.
const MAX_TIED_BYTES: usize = 16 << 20;
/// How often a reader that waits for the next poll shows that it is not blocked in a query.
const IDLE_SIGNAL: Duration = Duration::from_secs(1);

/// What a task remembers of an input between polls.
struct Progress {
    cursor: Cursor,
    history: Option<History>,
    /// An equal schema is replaced by this one, so that the converter's cache finds it.
    schema: Arc<Schema>,
}

pub(super) struct Reader {
    settings: Settings,
    database: Database,
    task: TaskContext,
    batches: mpsc::Sender<SourceBatch>,
    /// By the input's first partition.
    progress: HashMap<String, Progress>,
    /// The problem of each table, by topic.
    problems: BTreeMap<Arc<str>, String>,
    /// The topics that several tables would share.
    conflicts: Vec<String>,
    zone_problem: Option<String>,
}

/// Connects with a session that cannot write.
pub(super) async fn connect(settings: &Settings, task: &TaskContext) -> Result<Database> {
    let mut database = Database::connect(&settings.endpoint, task).await?;
    let read_only = match database.dialect() {
        Dialect::Postgres => "SET default_transaction_read_only = on",
        Dialect::MySql => "SET SESSION TRANSACTION READ ONLY",
    };
    database.run(read_only).await?;
    Ok(database)
}

/// Whether this task reads an input. The result does not depend on which other tables exist.
fn is_assigned(input: &Input, task: &TaskContext) -> bool {
    let hash = input
        .topic
        .bytes()
        .fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    hash % task.count().max(1) == task.index()
}

impl Reader {
    pub(super) async fn open(
        settings: Settings,
        task: &TaskContext,
        batches: mpsc::Sender<SourceBatch>,
    ) -> Result<Self> {
        let mut database = connect(&settings, task).await?;
        let zone = ("db.timezone", &settings.zone);
        let zone_problem = database.warn_about_settings(&settings.endpoint, zone, task).await?;
        Ok(Self {
            database,
            settings,
            task: task.clone(),
            batches,
            progress: HashMap::new(),
            problems: BTreeMap::new(),
            conflicts: Vec::new(),
            zone_problem,
        })
    }

    pub(super) async fn run(mut self) -> Result<Infallible> {
        let clock = self.task.clock().clone();
        let after = |ms: u32| clock.monotonic() + Duration::from_millis(ms.into());
        let (mut inputs, mut next_listing) = (Vec::new(), Duration::ZERO);
        loop {
            if clock.monotonic() >= next_listing {
                inputs = self.list().await?;
                next_listing = after(self.settings.config.table_poll_interval_ms);
            }
            let next_poll = after(self.settings.config.poll_interval_ms.max(10));
            for input in &inputs {
                Box::pin(self.poll(input)).await?;
            }
            while let Some(wait) =
                next_poll.checked_sub(clock.monotonic()).filter(|wait| !wait.is_zero())
            {
                clock.sleep(wait.min(IDLE_SIGNAL)).await;
                self.batches.send(SourceBatch::new()).await?;
            }
        }
    }

    async fn list(&mut self) -> Result<Vec<Input>> {
        let mut inputs = input::list(&mut self.database, &self.settings).await?;
        inputs.retain(|input| is_assigned(input, &self.task));
        self.conflicts = input::remove_conflicts(&mut inputs, |input| {
            let partition = &input.partitions[0];
            self.progress.contains_key(&partition.to_string())
                || self.task.position(partition).is_some()
        });
        self.problems.retain(|topic, _| inputs.iter().any(|input| input.topic == *topic));
        self.show_problems();
        Ok(inputs)
    }

    /// Begins a transaction that locks the input. Returns `None` for a table that cannot be read now.
    async fn begin(&mut self, input: &Input) -> Result<Option<Shape>> {
        self.database.run("BEGIN").await?;
        let error = match input.shape(&mut self.database, &self.settings).await {
            Ok(Ok(shape)) => return Ok(Some(shape)),
            Ok(Err(error)) => ConnectError::fatal(error),
            Err(error) => error.into(),
        };
        // A lost connection is not the table's problem.
        let (Some(table), Ok(())) = (&input.table, self.database.run("ROLLBACK").await) else {
            return Err(error);
        };
        self.report(input, Some(format!("the table {:?} is not read: {error}", table.to_string())));
        // The waits for several locks must not add up to `query.timeout.ms`.
        self.batches.send(SourceBatch::new()).await?;
        Ok(None)
    }

    /// Where an input starts: at its committed position, or at `timestamp.initial`.
    async fn start(&mut self, input: &Input, order: &Order, end: DateTime) -> Result<Cursor> {
        let stored =
            |partition: &_| self.task.position(partition).filter(|offset| !offset.is_null());
        if let Some(offset) = input.partitions.iter().find_map(stored) {
            return resume(&mut self.database, order, offset, &input.topic, &self.task).await;
        }
        let initial =
            self.settings.config.timestamp_initial.filter(|_| !order.timestamps.is_empty());
        let cursor = match initial {
            // The rows at `end` itself are still to be read.
            Some(..0) => Cursor {
                timestamp: time::from_epoch(time::epoch_ms(end) - 1, 1_000),
                incrementing: None,
            },
            _ => order
                .cursor(&json!({"timestamp": initial}), &order.zone)
                .map_err(ConnectError::fatal)?,
        };
        if initial.is_some() {
            // Otherwise a restart would move "the current time" past rows that were not read.
            let mut batch = SourceBatch::new();
            batch.set_position(input.partitions[0].clone(), order.offset(cursor));
            self.batches.send(batch).await?;
        }
        Ok(cursor)
    }

    async fn poll(&mut self, input: &Input) -> Result<()> {
        // This precedes the transaction, whose snapshot then has every row that was committed by that time.
        let now = self.database.now().await?;
        let Some(mut shape) = self.begin(input).await? else {
            return Ok(());
        };
        let end = shape.order.end(now, self.settings.config.timestamp_delay_interval_ms);
        let end = end.ok_or_else(|| ConnectError::fatal("the server's time is out of range"))?;
        let key = input.partitions[0].to_string();
        let (start, stored) = match self.progress.get(&key) {
            Some(progress) => {
                if progress.schema == shape.decoder.schema {
                    shape.decoder.schema = Arc::clone(&progress.schema);
                }
                (progress.cursor, progress.history.clone())
            }
            None => (self.start(input, &shape.order, end).await?, self.stored_history(input)?),
        };
        let mut history = self.history(input, &shape, start).await?;
        // A replica may not have the last row yet. The stored one is compared when it has.
        if stored.as_ref().zip(history.as_ref()).is_some_and(|(old, now)| old.is_ahead_of(now))
            && self.database.is_replica().await?
        {
            history.clone_from(&stored);
        }
        let gap = stored.as_ref().and_then(|old| {
            let is_rewritten =
                history.as_ref().is_some_and(|now| old.is_rewritten(now, self.database.dialect()));
            start.incrementing.filter(|_| is_rewritten).or(old.gap)
        });
        self.report(input, input.table.as_ref().zip(gap).map(history::describe_gap));
        let (cursor, mut batch) = self.read(input, &shape, start, end, gap).await?;
        if cursor != start {
            history = self.history(input, &shape, cursor).await?;
        }
        let history = History::with_gap(history, gap);
        if self.settings.config.mode != Mode::Bulk && (cursor != start || history != stored) {
            batch.set_position(
                input.partitions[0].clone(),
                offset(&shape, cursor, history.as_ref()),
            );
        }
        self.batches.send(batch).await?;
        self.database.run("COMMIT").await?;
        let schema = shape.decoder.schema;
        self.progress.insert(key, Progress { cursor, history, schema });
        Ok(())
    }

    fn stored_history(&self, input: &Input) -> Result<Option<History>> {
        let offset = self.task.position(&input.partitions[0]);
        let text = offset.and_then(|offset| offset[Position::CONTENT_KEY].as_str());
        let invalid = |error| {
            ConnectError::fatal(format!("the position of {} is not valid: {error}", input.topic))
        };
        text.map(serde_json::from_str).transpose().map_err(invalid)
    }

    /// The other modes need none: after a restore, new rows still have later timestamps.
    async fn history(
        &mut self,
        input: &Input,
        shape: &Shape,
        cursor: Cursor,
    ) -> Result<Option<History>> {
        let column = input.table.as_ref().zip(shape.order.incrementing.as_deref());
        match column.zip(cursor.incrementing).filter(|_| shape.order.timestamps.is_empty()) {
            Some((column, position)) => {
                Ok(History::read(&mut self.database, column, position).await?)
            }
            None => Ok(None),
        }
    }

    /// Sets or ends the problem of a table.
    fn report(&mut self, input: &Input, problem: Option<String>) {
        if self.problems.get(&input.topic) == problem.as_ref() {
            return;
        }
        if let Some(problem) = problem {
            tracing::warn!(
                connector = self.task.connector(),
                ?problem,
                "SQL source cannot deliver all rows"
            );
            self.problems.insert(Arc::clone(&input.topic), problem);
        } else {
            self.problems.remove(&input.topic);
        }
        self.show_problems();
    }

    fn show_problems(&self) {
        let problems = self.problems.values().chain(&self.conflicts).chain(&self.zone_problem);
        self.task.set_problems(problems.cloned().collect());
    }

    /// Sends the rows after `cursor`. Returns the cursor after them, and the last batch, which has no position yet.
    async fn read(
        &mut self,
        input: &Input,
        shape: &Shape,
        mut cursor: Cursor,
        end: DateTime,
        gap: Option<i64>,
    ) -> Result<(Cursor, SourceBatch)> {
        let history = History::with_gap(None, gap);
        let config = &self.settings.config;
        let clauses = shape.order.clauses(self.database.dialect(), cursor, end);
        let select = input.select(&self.settings, &shape.columns, !clauses.is_empty());
        let (columns, mut rows) =
            self.database.read(&format!("{select}{clauses} {}", config.query_suffix)).await?;
        let names = columns.iter().map(|column| &column.name);
        if !names.eq(shape.columns.iter().map(|column| &column.name)) {
            return Err(ConnectError::retriable(format!(
                "the columns for the topic {} have changed",
                input.topic
            )));
        }
        let index = |name: &String| columns.iter().position(|column| column.name == *name);
        let timestamps: Vec<_> = shape.order.timestamps.iter().filter_map(index).collect();
        let incrementing = shape.order.incrementing.as_ref().and_then(index);
        let finish = |mut batch: SourceBatch, cursor: Option<Cursor>| {
            if let Some(cursor) = cursor.filter(|_| config.mode != Mode::Bulk) {
                batch.set_position(
                    input.partitions[0].clone(),
                    offset(shape, cursor, history.as_ref()),
                );
            }
            batch
        };

        let (mut batch, mut count, mut bytes, mut total) = (SourceBatch::new(), 0, 0, 0u64);
        while let Some(row) = rows.next().await? {
            let next = cursor_of(&row, &timestamps, incrementing).ok_or_else(|| {
                let topic = &input.topic;
                ConnectError::fatal(format!(
                    "a row for the topic {topic} has a position that is out of range"
                ))
            })?;
            let decoded = shape.decoder.decode(|index| row.get(index));
            for column in shape.decoder.rounded(|index| row.get(index)) {
                count_rounded(&self.task, input, column);
            }
            // A position means that all rows up to it are sent, so it is never among rows that share it.
            let is_boundary = next != cursor || config.mode == Mode::Bulk;
            let is_full = count >= config.batch_max_rows
                || bytes >= SourceBatch::TARGET_BYTES
                || decoded.is_err();
            if count > 0 && ((is_full && is_boundary) || bytes >= MAX_TIED_BYTES) {
                let full = finish(std::mem::take(&mut batch), is_boundary.then_some(cursor));
                self.batches.send(full).await?;
                self.task
                    .set_progress(format!("reading for the topic {}: {total} rows", input.topic));
                (count, bytes) = (0, 0);
            }
            let record = Record::to(Arc::clone(&input.topic));
            let (record, rejection) = match decoded {
                Ok(value) => (record.value(value), None),
                Err(reason) => (record.value(raw(&row, shape)), Some(reason)),
            };
            (cursor, count, bytes, total) =
                (next, count + 1, bytes + record.size_bytes(), total + 1);
            match rejection {
                Some(reason) => batch.reject(record, reason),
                None => batch.push(record),
            }
        }
        self.task.set_progress("");
        Ok((cursor, batch))
    }
}

fn offset(shape: &Shape, cursor: Cursor, history: Option<&History>) -> serde_json::Value {
    let mut offset = shape.order.offset(cursor);
    if let Some(history) = history {
        // Kafka Connect allows no nested values in an offset.
        offset[Position::CONTENT_KEY] = json!(history).to_string().into();
    }
    offset
}

fn count_rounded(task: &TaskContext, input: &Input, column: &str) {
    if task.count_event("rounded_values", 1) == 1 {
        tracing::warn!(
            connector = task.connector(),
            topic = %input.topic,
            ?column,
            "SQL source rounded a value to fit its Connect type, so the records differ from the table; for a \
             timestamp, set timestamp.granularity=micros_long, and for a decimal numeric.mapping=none"
        );
    }
}

fn cursor_of(row: &Row, timestamps: &[usize], incrementing: Option<usize>) -> Option<Cursor> {
    let text = |index: usize| std::str::from_utf8(row.get(index)?).ok();
    let mut cursor = Cursor::default();
    if !timestamps.is_empty() {
        cursor.timestamp = Some(time::parse(timestamps.iter().copied().find_map(text)?)?);
    }
    if let Some(index) = incrementing {
        cursor.incrementing = Some(text(index)?.parse().ok()?);
    }
    Some(cursor)
}

/// A row with the text of each column, for the dead letter queue.
fn raw(row: &Row, shape: &Shape) -> Value {
    let text = |index| row.get(index).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let columns = shape.columns.iter().enumerate();
    Value::Map(
        columns.map(|(index, column)| (column.name.as_str().into(), text(index).into())).collect(),
    )
}
