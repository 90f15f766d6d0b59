//! Row changes as Debezium's records: envelopes, key changes, tombstones and heartbeats.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::data::{Field, Header, Struct, Text};
use odeon_connect::{Data, Record, Result, Schema, SourceBatch, TaskContext, Value};

use crate::config::Skipped;
use crate::table::structure;
use crate::transactions::Transactions;
use crate::{Column, Loss, Losses, Settings, SnapshotMark, Table, logical};

/// `source.version`: the release of Debezium whose events these match.
const VERSION: &str = "3.7.1.Final";

/// A change of one table. A row has a value for each column that was given to [`Emitter::table`].
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// A row that a snapshot read.
    Read(Vec<Value>),
    /// An inserted row.
    Create(Vec<Value>),
    /// An updated row. If its key changed, the records are a delete, a tombstone and a create.
    Update {
        /// The old row, if the log has it.
        before: Option<Vec<Value>>,
        /// The new row.
        after: Vec<Value>,
    },
    /// A deleted row.
    Delete(Vec<Value>),
    /// All rows were removed.
    Truncate,
}

/// What a sink must know of an update whose large values the log lacks.
#[derive(Debug, Default)]
pub struct Unavailable {
    /// The columns whose type cannot hold a placeholder. Each gets the header `__odeon.unavailable`.
    pub columns: Vec<String>,
    /// The indexes of all columns whose values the log lacks.
    pub indexes: Vec<usize>,
    /// Whether a snapshot will deliver the row if the sink lacks it. It adds the header `__odeon.reread`.
    pub is_reread: bool,
}

/// The fields of `source` that every connector has.
#[derive(Debug, Clone)]
pub struct Origin {
    /// When the database made the change, in microseconds since the Unix epoch.
    pub time_us: i64,
    /// The row's place in a snapshot.
    pub snapshot: SnapshotMark,
    /// `source.db`.
    pub database: Text,
    /// `source.sequence`.
    pub sequence: Option<Text>,
}

/// A batch that is being filled, and its size.
#[derive(Debug, Default)]
pub struct Events {
    /// The records so far. Set the position here.
    pub batch: SourceBatch,
    /// Whether a copy has messages that become records when the batch is handed over.
    pub(crate) has_messages: bool,
    bytes: usize,
}

impl Events {
    /// Adds a record.
    pub fn push(&mut self, record: Record) {
        self.bytes += record.size_bytes();
        self.batch.push(record);
    }

    /// Counts memory that the records keep alive although their values do not show it, such as a shared buffer.
    pub fn add_bytes(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Whether the batch has reached [`SourceBatch::TARGET_BYTES`].
    pub fn is_full(&self) -> bool {
        self.bytes >= SourceBatch::TARGET_BYTES
    }

    /// Whether the batch has a record.
    pub fn has_records(&self) -> bool {
        self.has_messages || self.batch.records().next().is_some()
    }
}

/// Creates the records of one task.
#[derive(Debug)]
pub struct Emitter {
    settings: Settings,
    task: TaskContext,
    source: Arc<Schema>,
    prefix: Text,
    headers: Vec<Header>,
    losses: Losses,
    /// Whether the value converter writes a column's default for a null.
    replaces_nulls: bool,
    next_heartbeat: Duration,
    transactions: Option<Transactions>,
}

impl Emitter {
    /// Creates an emitter. `source_fields` are the connector's own fields of `source`, which follow `ts_ns`.
    pub fn new(mut settings: Settings, task: &TaskContext, source_fields: Vec<Field>) -> Self {
        settings.keeps_stand_in_defaults = task.predates_0_1_2();
        let flavor = settings.flavor.name();
        let marks = SnapshotMark::ALL.map(SnapshotMark::name).join(",");
        let snapshot = logical::enumeration(&marks).optional();
        let mut fields = vec![
            Field::new("version", Schema::string()),
            Field::new("connector", Schema::string()),
            Field::new("name", Schema::string()),
            Field::new("ts_ms", Schema::int64()),
            Field::new("snapshot", snapshot.default_value("false")),
            Field::new("db", Schema::string()),
            Field::new("sequence", Schema::string().optional()),
            Field::new("ts_us", Schema::int64().optional()),
            Field::new("ts_ns", Schema::int64().optional()),
        ];
        fields.extend(source_fields);
        let name = format!("io.debezium.connector.{flavor}.Source");
        let context = [
            ("connectorLogicalName", settings.topic_prefix.clone()),
            ("taskId", task.index().to_string()),
            ("connectorName", flavor.to_owned()),
            ("runId", run_id(task.clock().now_ms())),
        ];
        let context = context.into_iter().filter(|_| settings.context_headers);
        let header = |(name, value): (&str, String)| Header {
            key: format!("__debezium.context.{name}").into(),
            data: value.into(),
        };
        let converter_has = |key, expected| {
            let value = task.properties().get(&format!("value.converter.{key}"));
            value.is_some_and(|value| value.trim().eq_ignore_ascii_case(expected))
        };
        // A converter's keys have an effect only beside its class, and each class ignores the other's key.
        let keeps_nulls = task.properties().get("value.converter").is_some_and(|class| {
            let class = class.trim().to_lowercase();
            match class.trim_end_matches("converter").ends_with("json") {
                true => converter_has("replace.null.with.default", "false"),
                false => converter_has("ignore.default.for.nullables", "true"),
            }
        });
        Self {
            source: Arc::new(Schema::structure(fields).named(name).version(1)),
            prefix: settings.topic_prefix.as_str().into(),
            headers: context.map(header).collect(),
            losses: Losses::new(task),
            replaces_nulls: !keeps_nulls,
            next_heartbeat: Duration::ZERO,
            transactions: None,
            task: task.clone(),
            settings,
        }
    }

    /// Turns on `provide.transaction.metadata`. The source then calls [`Self::in_transaction`] and
    /// [`Self::end_transaction`]. When it resumes inside a transaction, it emits the changes that were already written
    /// into a batch that it drops, so that they are counted.
    pub fn report_transactions(&mut self, topic: &str) {
        self.transactions = Some(Transactions::new(topic));
    }

    /// Sets the id and the commit time, in microseconds, of the transaction that the next changes belong to.
    pub fn in_transaction(&mut self, id: impl Into<Text>, time_us: i64) {
        if let Some(transactions) = &mut self.transactions {
            transactions.enter(id.into(), time_us.div_euclid(1_000));
        }
    }

    /// Adds the `END` record of the open transaction, if it had events.
    ///
    /// # Errors
    /// None in practice: the schemas are fixed.
    pub fn end_transaction(&mut self, id: &str, events: &mut Events) -> Result<()> {
        let transactions = self.transactions.as_mut();
        transactions.map_or(Ok(()), |transactions| transactions.end(id, events))
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The task's count of changed values.
    pub fn losses(&self) -> &Losses {
        &self.losses
    }

    /// The schema of `source`.
    pub fn source_schema(&self) -> &Arc<Schema> {
        &self.source
    }

    /// Describes a table. `primary_key` holds indexes of `columns`, in the key's order. Keep the result until the
    /// table changes: converters cache their work by the address of a schema.
    ///
    /// # Errors
    /// Two columns have the same field name.
    pub fn table(
        &self,
        namespace: &str,
        table: &str,
        columns: &[Column],
        primary_key: &[usize],
    ) -> Result<Table> {
        let name = (namespace, table);
        Table::new(&self.settings, &self.source, name, columns, primary_key)
    }

    /// Creates the value of `source`, with a value for each of the connector's own fields.
    ///
    /// # Errors
    /// The number of values is wrong.
    pub fn source(&self, origin: Origin, own: impl IntoIterator<Item = Value>) -> Result<Struct> {
        let mut values = Vec::with_capacity(self.source.fields().len());
        values.extend([
            literal(VERSION),
            literal(self.settings.flavor.name()),
            Value::String(self.prefix.clone()),
            Value::Int64(origin.time_us.div_euclid(1_000)),
            literal(origin.snapshot.name()),
            Value::String(origin.database),
            origin.sequence.into(),
            Value::Int64(origin.time_us),
            Value::Int64(origin.time_us.saturating_mul(1_000)),
        ]);
        values.extend(own);
        structure(&self.source, values)
    }

    /// Adds the records of one change: none if the settings skip it, and at most three.
    ///
    /// # Errors
    /// A row has the wrong number of values.
    pub fn emit(
        &mut self,
        table: &Table,
        change: Change,
        source: Struct,
        events: &mut Events,
    ) -> Result<()> {
        self.emit_partial(table, change, &Unavailable::default(), source, events)
    }

    /// As [`Self::emit`], with the headers of `unavailable`.
    ///
    /// # Errors
    /// A row has the wrong number of values.
    pub fn emit_partial(
        &mut self,
        table: &Table,
        change: Change,
        unavailable: &Unavailable,
        source: Struct,
        events: &mut Events,
    ) -> Result<()> {
        let names = self.settings.field_names;
        let marked = |record: Record| {
            let record = if unavailable.is_reread {
                record.header("__odeon.reread", "true")
            } else {
                record
            };
            unavailable.columns.iter().fold(record, |record, column| {
                record.header("__odeon.unavailable", names.field(column))
            })
        };
        let (op, key, before, after) = match change {
            Change::Read(row) => table.split(row).map(|(key, row)| ("r", key, None, Some(row)))?,
            Change::Create(row) => {
                table.split(row).map(|(key, row)| ("c", key, None, Some(row)))?
            }
            Change::Delete(row) => {
                table.split(row).map(|(key, row)| ("d", key, Some(row), None))?
            }
            Change::Truncate => ("t", Data::NULL, None, None),
            Change::Update { before, after } => {
                let (key, after) = table.split(after)?;
                match before.map(|row| table.split(row)).transpose()? {
                    Some((old_key, before)) if !same(&old_key.value, &key.value) => {
                        let record = self.record(table, old_key.clone());
                        let record = record.header("__debezium.newkey", key.clone());
                        let rows = [Some(before), None];
                        self.push(table, record, "d", rows, source.clone(), events)?;
                        let record = self.record(table, key).header("__debezium.oldkey", old_key);
                        return self.push(
                            table,
                            marked(record),
                            "c",
                            [None, Some(after)],
                            source,
                            events,
                        );
                    }
                    Some((_, before))
                        if self.settings.skips_unchanged && same_fields(&before, &after) =>
                    {
                        return Ok(());
                    }
                    before => ("u", key, before.map(|(_, row)| row), Some(after)),
                }
            }
        };
        let record = self.record(table, key);
        let record = if op == "u" { marked(record) } else { record };
        self.push(table, record, op, [before, after], source, events)
    }

    /// Adds the `__debezium.context.*` headers to a record that the source creates itself.
    pub fn with_context(&self, mut record: Record) -> Record {
        record.headers.extend_from_slice(&self.headers);
        record
    }

    fn record(&self, table: &Table, key: Data) -> Record {
        Record::to(Arc::clone(&table.topic)).key(key)
    }

    fn push(
        &mut self,
        table: &Table,
        record: Record,
        op: &'static str,
        [before, after]: [Option<Struct>; 2],
        source: Struct,
        events: &mut Events,
    ) -> Result<()> {
        let skipped = match op {
            "c" => Some(Skipped::Create),
            "u" => Some(Skipped::Update),
            "d" => Some(Skipped::Delete),
            "t" => Some(Skipped::Truncate),
            _ => None,
        };
        if skipped.is_some_and(|op| self.settings.skipped.contains(&op)) {
            if op == "t" {
                self.losses.count(Loss::TruncateSkipped, table.name(), "");
            }
            return Ok(());
        }
        if let Some(after) = after.as_ref().filter(|_| self.replaces_nulls) {
            for column in table.defaulted_nulls(after) {
                self.losses.count(Loss::NullReplaced, table.name(), column);
            }
        }
        let record = self.with_context(record);
        let tombstone = (op == "d" && self.settings.tombstones).then(|| record.clone());
        let now_ms = self.task.clock().now_ms();
        let transaction = match &mut self.transactions {
            Some(transactions) if op != "r" => transactions.count(table.name(), events)?,
            _ => Value::Null,
        };
        let values = vec![
            before.into(),
            after.into(),
            source.into(),
            transaction,
            literal(op),
            Value::Int64(now_ms),
            Value::Int64(now_ms.saturating_mul(1_000)),
            Value::Int64(now_ms.saturating_mul(1_000_000)),
        ];
        events.push(record.value(structure(&table.envelope, values)?));
        if let Some(tombstone) = tombstone {
            events.push(tombstone);
        }
        Ok(())
    }

    /// Adds a heartbeat record if `heartbeat.interval.ms` has passed, and returns whether it did. Call it in each poll.
    ///
    /// # Errors
    /// None in practice: the schemas are fixed.
    pub fn heartbeat(&mut self, events: &mut Events) -> Result<bool> {
        let (clock, interval) = (self.task.clock(), self.settings.heartbeat_interval);
        if interval.is_zero() || clock.monotonic() < self.next_heartbeat {
            return Ok(false);
        }
        self.next_heartbeat = clock.monotonic().saturating_add(interval);
        let [key, value] = logical::heartbeat();
        let record = Record::to(&*self.settings.heartbeat_topic)
            .key(structure(key, vec![self.prefix.clone().into()])?)
            .value(structure(value, vec![clock.now_ms().into()])?);
        events.push(record);
        Ok(true)
    }
}

fn literal(text: &'static str) -> Value {
    Value::String(Text::from_static(text))
}

/// Equality under which a NaN equals itself, so that a NaN in a key is no key change.
fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Struct(a), Value::Struct(b)) => same_fields(a, b),
        (Value::Float32(a), Value::Float32(b)) => a.to_bits() == b.to_bits(),
        (Value::Float64(a), Value::Float64(b)) => a.to_bits() == b.to_bits(),
        _ => a == b,
    }
}

fn same_fields(a: &Struct, b: &Struct) -> bool {
    std::iter::zip(a.values(), b.values()).all(|(a, b)| same(a, b))
}

/// A version 7 UUID that names one run of a task.
fn run_id(now_ms: i64) -> String {
    let random = |salt: u8| RandomState::new().hash_one(salt);
    format!(
        "{:08x}-{:04x}-7{:03x}-{:04x}-{:012x}",
        (now_ms >> 16) as u32,
        now_ms as u16,
        random(0) >> 52,
        0x8000 | random(1) >> 50,
        random(2) >> 16
    )
}
