//! A captured table: the rows that PostgreSQL sends, as the changes that the emitter takes.

use std::sync::Arc;

use odeon_connect::data::Text;
use odeon_connect::{ConnectError, Result, Value};
use odeon_connect_cdc::{Change, Column, Emitter, Loss, Losses, Table, Unavailable};
use postgres_protocol::escape::escape_literal;

use crate::catalog::{ColumnInfo, TableName};
use crate::connection::quote;
use crate::defaults::{default_value, is_call};
use crate::pgoutput::{Cell, Relation, RowChange};
use crate::reader::Reader;
use crate::types::{Codec, Types};
use crate::values::placeholder;

/// A column that has a field.
#[derive(Debug)]
struct Field {
    /// The index in the rows that the server sends.
    cell: usize,
    codec: Codec,
    /// What a required column has instead of a null.
    fallback: Value,
    placeholder: Option<Value>,
    /// Whether an array keeps its text if it has several dimensions, or does not start at 1.
    keeps_bounds: bool,
}

#[derive(Debug)]
pub(crate) struct CapturedTable {
    pub(crate) events: Arc<Table>,
    pub(crate) schema: Text,
    pub(crate) name: Text,
    /// `fields` and `columns` have the same indexes.
    fields: Vec<Field>,
    columns: Vec<Column>,
    primary_key: Vec<usize>,
    /// The number of cells in a row.
    width: usize,
    /// The cells of the record's key that an old row lacks.
    key_outside_identity: Vec<usize>,
    /// Whether an old row has the whole primary key.
    has_key_in_identity: bool,
    /// Whether two rows can have the same key inside a transaction.
    pub(crate) is_key_deferrable: bool,
    /// Set if the last change lacked a large value.
    pub(crate) unavailable: Option<Unavailable>,
    /// An SQL condition for the last update's row, if its key changed and it lacked a value. No consumer has that
    /// value under the new key.
    pub(crate) moved_row: Option<String>,
    losses: Losses,
}

impl CapturedTable {
    /// Describes a table whose rows have these columns.
    pub(crate) fn new(
        emitter: &Emitter,
        types: &Types<'_>,
        name: &TableName,
        cells: &[ColumnInfo],
    ) -> Result<Self> {
        let (mut fields, mut columns, mut key) = (Vec::new(), Vec::new(), Vec::new());
        for (cell, info) in cells.iter().enumerate().filter(|(_, info)| !info.is_hidden) {
            // A key needs all its columns, or different rows would share it.
            let is_key = info.key_place.is_some()
                || emitter.settings().is_key_column(&name.schema, &name.name, &info.name);
            let in_key = is_key.then_some(Codec::Unknown(types.options.common.binaries));
            let Some(codec) = types.codec(info.type_oid, info.modifier).or(in_key) else {
                tracing::warn!(
                    table = ?name.to_string(),
                    column = ?info.name,
                    data_type = ?types.name(info.type_oid),
                    "change events lack a column whose type is not supported; include.unknown.datatypes=true adds it"
                );
                continue;
            };
            let mut schema = codec.schema();
            // Events gain a generated column when the publication does, and a registry accepts only an optional field.
            schema.optional = !info.is_required || info.is_generated && !is_key;
            // A copy gets a null rather than an invented value.
            schema.optional |= types.options.common.copy.is_some();
            let default = info.default.as_deref();
            schema.default =
                default.and_then(|sql| default_value(types.name(info.type_oid), &codec, sql));
            key.extend(info.key_place.map(|place| (place, fields.len())));
            fields.push(Field {
                cell,
                fallback: schema.default.clone().unwrap_or_else(|| codec.zero()),
                placeholder: placeholder(&schema, &types.options.placeholder),
                keeps_bounds: matches!(codec, Codec::Array(_))
                    && types.options.common.has_native_target(),
                codec,
            });
            columns.push(Column {
                name: info.name.clone(),
                has_unknown_default: default
                    .is_some_and(|sql| is_call(sql) || schema.default.is_none()),
                schema,
            });
        }
        key.sort_unstable();
        let primary_key: Vec<_> = key.into_iter().map(|(_, field)| field).collect();
        Ok(Self {
            events: emitter.table(&name.schema, &name.name, &columns, &primary_key)?.into(),
            schema: name.schema.as_str().into(),
            name: name.name.as_str().into(),
            fields,
            columns,
            primary_key,
            width: cells.len(),
            key_outside_identity: Vec::new(),
            has_key_in_identity: false,
            is_key_deferrable: false,
            unavailable: None,
            moved_row: None,
            losses: emitter.losses().clone(),
        })
    }

    /// Notes which columns an old row of this relation has.
    pub(crate) fn with_identity(mut self, relation: &Relation) -> Self {
        let key = self.events.key_columns().iter().map(|field| self.fields[*field].cell);
        self.key_outside_identity =
            key.filter(|cell| !relation.columns[*cell].is_identity).collect();
        let mut key = self.primary_key.iter();
        self.has_key_in_identity =
            key.all(|field| relation.columns[self.fields[*field].cell].is_identity);
        self
    }

    /// Whether every change identifies its row by the primary key.
    pub(crate) fn has_key_in_log(&self) -> bool {
        let key = &self.primary_key;
        self.has_key_in_identity
            && !key.is_empty()
            && key.iter().all(|field| self.events.uses(*field))
    }

    /// Sets `unavailable` and `moved_row` for an update.
    fn note_unchanged(&mut self, old: Option<&[Cell]>, new: &[Cell]) {
        for (index, field) in self.fields.iter().enumerate() {
            if new.get(field.cell) == Some(&Cell::Unchanged) && self.events.uses(index) {
                self.unavailable.get_or_insert_default().indexes.push(index);
                self.unavailable
                    .get_or_insert_default()
                    .columns
                    .extend(field.placeholder.is_none().then(|| self.columns[index].name.clone()));
            }
        }
        if self.unavailable.is_some() && old.is_some_and(|old| self.changes_key(old, new)) {
            self.moved_row = Some(self.key_condition(new));
        }
    }

    fn changes_key(&self, old: &[Cell], new: &[Cell]) -> bool {
        let mut cells = self.events.key_columns().iter().map(|field| self.fields[*field].cell);
        cells.any(|cell| old.get(cell) != new.get(cell))
    }

    /// An SQL condition for the record key of this row.
    fn key_condition(&self, row: &[Cell]) -> String {
        let term = |field: &usize| match row.get(self.fields[*field].cell).and_then(Cell::text) {
            Some(text) => format!(
                "{} = {}",
                quote(&self.columns[*field].name),
                escape_literal(&String::from_utf8_lossy(text))
            ),
            None => "true".to_owned(),
        };
        Vec::from_iter(self.events.key_columns().iter().map(term)).join(" AND ")
    }

    /// An SQL condition for a deferrable key that this change deletes, and that another row may have by now.
    pub(crate) fn contested_key(&self, change: &RowChange) -> Option<String> {
        if !self.is_key_deferrable
            || self.events.key_columns().is_empty()
            || !self.key_outside_identity.is_empty()
        {
            return None;
        }
        match change {
            RowChange::Delete(old) => Some(self.key_condition(old)),
            RowChange::Update { old: Some(old), new } if self.changes_key(old, new) => {
                Some(self.key_condition(old))
            }
            _ => None,
        }
    }

    /// Whether events have the value of this cell.
    pub(crate) fn uses(&self, cell: usize) -> bool {
        let field = self.fields.iter().position(|field| field.cell == cell);
        field.is_some_and(|field| self.events.uses(field))
    }

    pub(crate) fn change(&mut self, emitter: &Emitter, change: RowChange) -> Result<Change> {
        self.unavailable = None;
        Ok(match change {
            RowChange::Insert(new) => {
                self.allow_nulls(emitter, &new)?;
                Change::Create(self.row(new)?)
            }
            RowChange::Delete(old) => {
                if !self.key_outside_identity.is_empty() {
                    self.losses.count(Loss::KeyIncomplete, self.events.name(), "");
                }
                Change::Delete(self.row(old)?)
            }
            RowChange::Update { mut old, mut new } => {
                if let Some(old) = old.as_mut().filter(|old| old.len() == new.len()) {
                    for (old, new) in std::iter::zip(&*old, &mut new) {
                        if *new == Cell::Unchanged && old.text().is_some() {
                            *new = old.clone();
                        }
                    }
                    // A null there would look like a change of the key.
                    for cell in &self.key_outside_identity {
                        if let (Some(old), Some(new)) = (old.get_mut(*cell), new.get(*cell)) {
                            *old = new.clone();
                        }
                    }
                }
                self.allow_nulls(emitter, &new)?;
                self.note_unchanged(old.as_deref(), &new);
                Change::Update {
                    before: old.map(|old| self.row(old)).transpose()?,
                    after: self.row(new)?,
                }
            }
        })
    }

    /// Makes the required columns optional that are null in a new row: they became `NOT NULL` after the change.
    pub(crate) fn allow_nulls(&mut self, emitter: &Emitter, row: &[Cell]) -> Result<()> {
        let mut has_changed = false;
        for (index, (field, column)) in std::iter::zip(&self.fields, &mut self.columns).enumerate()
        {
            if !column.schema.optional
                && row.get(field.cell) == Some(&Cell::Null)
                && self.events.uses(index)
            {
                (column.schema.optional, has_changed) = (true, true);
            }
        }
        if has_changed {
            self.events =
                emitter.table(&self.schema, &self.name, &self.columns, &self.primary_key)?.into();
        }
        Ok(())
    }

    pub(crate) fn row(&self, mut cells: Vec<Cell>) -> Result<Vec<Value>> {
        let table = self.events.name();
        if cells.len() != self.width {
            return Err(ConnectError::retriable(format!(
                "PostgreSQL sent {} values for the {} columns of table {table}",
                cells.len(),
                self.width
            )));
        }
        let mut row = Vec::with_capacity(self.fields.len());
        for (index, (field, column)) in std::iter::zip(&self.fields, &self.columns).enumerate() {
            let mut loss = None;
            let value = match std::mem::replace(&mut cells[field.cell], Cell::Null) {
                _ if !self.events.uses(index) => Value::Null,
                Cell::Null => Value::Null,
                Cell::Unchanged => field.placeholder.clone().unwrap_or_else(|| {
                    loss = Some(Loss::UnchangedDropped);
                    Value::Null
                }),
                Cell::Text(bytes) => {
                    let text = Text::try_from(bytes).map_err(|_| {
                        ConnectError::fatal(format!(
                            "a value of column {table}.{} is not UTF-8; correct it, or exclude the column",
                            column.name
                        ))
                    })?;
                    let value = match text.as_bytes()[..] {
                        [b'[', ..] | [b'{', b'{', ..] if field.keeps_bounds => {
                            Some(Value::String(text))
                        }
                        _ => field.codec.decode(text, &mut loss),
                    };
                    value.ok_or_else(|| {
                        ConnectError::fatal(format!(
                            "failed to decode a value of column {table}.{}",
                            column.name
                        ))
                    })?
                }
            };
            if let Some(loss) = loss {
                self.losses.count(loss, table, &column.name);
            }
            row.push(match value {
                Value::Null if !column.schema.optional => field.fallback.clone(),
                value => value,
            });
        }
        Ok(row)
    }
}

/// Warns of the generated columns that the server does not send, and fails if the record's key needs one.
pub(crate) fn check_unsent<'a>(
    reader: &Reader,
    table: &TableName,
    sent: &[ColumnInfo],
    unsent: impl Iterator<Item = &'a ColumnInfo>,
) -> Result<()> {
    let is_chosen = |column: &ColumnInfo| {
        reader.options.common.is_key_column(&table.schema, &table.name, &column.name)
    };
    for column in unsent.filter(|column| column.is_generated) {
        if is_chosen(column) || column.key_place.is_some() && !sent.iter().any(is_chosen) {
            return Err(ConnectError::fatal(format!(
                "the key of table {table} has the generated column {}, which the publication does not send; \
                 choose other columns with message.key.columns, or exclude the table",
                column.name
            )));
        }
        if reader.task.count_event("generated_columns_left_out", 1) == 1 {
            tracing::warn!(
                connector = reader.task.connector(),
                table = ?table.to_string(),
                column = ?column.name,
                "events lack a generated column, because the publication does not send it"
            );
        }
    }
    Ok(())
}
