//! A captured table, ready to convert its rows.

use std::sync::Arc;

use odeon_connect::data::{Field, Struct, Text};
use odeon_connect::{ConnectError, Result, Schema, Value};
use odeon_connect_cdc::{self as cdc, Emitter, Losses, SnapshotMark};

use crate::capture::Capture;
use crate::cell::Cell;
use crate::columns::{Converter, Input};
use crate::table::{Literal, Table, TableName};

#[derive(Debug)]
pub(crate) struct CapturedTable {
    pub(crate) events: Arc<cdc::Table>,
    pub(crate) database: Text,
    pub(crate) table: Text,
    /// The name of each column, and its converter if events have the column.
    columns: Vec<(String, Option<Converter>)>,
    losses: Losses,
}

impl CapturedTable {
    pub(crate) async fn new(
        name: &TableName,
        table: &Table,
        capture: &mut Capture,
    ) -> Result<Self> {
        capture.check_topic(name)?;
        capture.load_charsets(table.charsets()).await?;
        let Capture { options, emitter, server, .. } = &*capture;
        let converters =
            table.columns.iter().map(|column| Converter::new(column, options, &server.charsets));
        let converters: Vec<_> = converters.collect();
        let described =
            table.columns.iter().zip(&converters).map(|(column, converter)| cdc::Column {
                name: column.name.clone(),
                schema: (converter.as_ref())
                    .map_or_else(|_| Schema::bytes().optional(), |(_, schema)| schema.clone()),
                has_unknown_default: column.default == Some(Literal::Now),
            });
        let events = emitter.table(
            &name.database,
            &name.table,
            &described.collect::<Vec<_>>(),
            &table.key(),
        )?;
        capture.incremental.problems().register_topic(events.topic(), name.id());
        let mut columns = Vec::new();
        for (index, (column, converter)) in table.columns.iter().zip(converters).enumerate() {
            let converter =
                events.uses(index).then_some(converter).transpose().map_err(|what| {
                    ConnectError::fatal(format!(
                        "the column {name}.{} has {what}, which is not supported",
                        column.name
                    ))
                })?;
            columns.push((column.name.clone(), converter.map(|(converter, _)| converter)));
        }
        Ok(Self {
            events: Arc::new(events),
            database: name.database.as_str().into(),
            table: name.table.as_str().into(),
            columns,
            losses: emitter.losses().clone(),
        })
    }

    /// The `source` of an event of this table.
    pub(crate) fn source(
        &self,
        origin: &Origin,
        emitter: &Emitter,
        mark: SnapshotMark,
    ) -> Result<Struct> {
        origin.source(emitter, mark, self.database.clone(), Some(self.table.clone()))
    }

    /// Converts a row that has a cell for each column. Further cells are ignored.
    pub(crate) fn row(&self, cells: &[Cell<'_>], input: Input<'_>) -> Result<Vec<Value>> {
        let mut values = Vec::with_capacity(self.columns.len());
        for ((name, converter), cell) in self.columns.iter().zip(cells) {
            let mut loss = None;
            let value = converter
                .as_ref()
                .map_or(Ok(Value::Null), |one| one.convert(cell, input, &mut loss));
            values.push(value.map_err(|error| {
                error.in_context(format_args!("column {}.{name}", self.events.name()))
            })?);
            if let Some(loss) = loss {
                self.losses.count(loss, self.events.name(), name);
            }
        }
        Ok(values)
    }
}

/// Where an event comes from: the values of its `source`, other than the database and the table.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    pub(crate) time_us: i64,
    pub(crate) server_id: u32,
    pub(crate) gtid: Option<Text>,
    pub(crate) file: Text,
    pub(crate) offset: u64,
    pub(crate) row: u32,
    pub(crate) thread: Option<u32>,
    pub(crate) query: Option<Text>,
}

impl Origin {
    /// The fields that this connector adds to `source`.
    pub(crate) fn fields() -> Vec<Field> {
        vec![
            Field::new("table", Schema::string().optional()),
            Field::new("server_id", Schema::int64()),
            Field::new("gtid", Schema::string().optional()),
            Field::new("file", Schema::string()),
            Field::new("pos", Schema::int64()),
            Field::new("row", Schema::int32()),
            Field::new("thread", Schema::int64().optional()),
            Field::new("query", Schema::string().optional()),
        ]
    }

    pub(crate) fn source(
        &self,
        emitter: &Emitter,
        snapshot: SnapshotMark,
        database: Text,
        table: Option<Text>,
    ) -> Result<Struct> {
        let own = [
            table.into(),
            self.server_id.into(),
            self.gtid.clone().into(),
            self.file.clone().into(),
            self.offset.cast_signed().into(),
            self.row.cast_signed().into(),
            self.thread.into(),
            self.query.clone().into(),
        ];
        emitter
            .source(cdc::Origin { time_us: self.time_us, snapshot, database, sequence: None }, own)
    }
}
