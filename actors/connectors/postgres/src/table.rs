//! A captured table: the rows that PostgreSQL sends, as the changes that the emitter takes.

use std::sync::Arc;

use odeon_connect::data::Text;
use odeon_connect::{ConnectError, Result, Value};
use odeon_connect_cdc::{Change, Column, Emitter, Loss, Losses, Table};

use crate::catalog::{ColumnInfo, TableName};
use crate::defaults::default_value;
use crate::pgoutput::{Cell, Relation, RowChange};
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
    losses: Losses,
}

/// The columns of a relation message, with what the catalog knows about them.
///
/// The message describes the table at the time of the change, and the catalog describes it now. Names, types and
/// the primary key therefore come from the message; only `NOT NULL` and defaults come from the catalog.
pub(crate) fn relation_columns(relation: &Relation, catalog: &[ColumnInfo]) -> Vec<ColumnInfo> {
    let has_primary_key =
        relation.identity == b'd' && relation.columns.iter().any(|column| column.is_identity);
    let columns = relation.columns.iter().map(|column| {
        let known = catalog.iter().find(|known| known.name == column.name);
        let same = known.filter(|known| known.type_oid == column.type_oid);
        let key_place = known.and_then(|known| known.key_place);
        ColumnInfo {
            name: column.name.clone(),
            type_oid: column.type_oid,
            modifier: column.modifier,
            is_required: known.is_some_and(|known| known.is_required)
                || (has_primary_key && column.is_identity),
            is_generated: false,
            default: same.and_then(|known| known.default.clone()),
            key_place: match has_primary_key {
                true => column.is_identity.then(|| key_place.unwrap_or(i32::MAX)),
                false => key_place,
            },
        }
    });
    columns.collect()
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
        for (cell, info) in cells.iter().enumerate() {
            // A key needs all its columns, or different rows would share it.
            let in_key = info
                .key_place
                .map(|_| Codec::Unknown(types.options.common.binaries));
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
            schema.optional = !info.is_required;
            let default = info.default.as_deref();
            schema.default =
                default.and_then(|sql| default_value(types.name(info.type_oid), &codec, sql));
            key.extend(info.key_place.map(|place| (place, fields.len())));
            fields.push(Field {
                cell,
                fallback: schema.default.clone().unwrap_or_else(|| codec.zero()),
                placeholder: placeholder(&schema, &types.options.placeholder),
                codec,
            });
            let name = info.name.clone();
            columns.push(Column { name, schema });
        }
        key.sort_unstable();
        let primary_key: Vec<_> = key.into_iter().map(|(_, field)| field).collect();
        Ok(Self {
            events: emitter
                .table(&name.schema, &name.name, &columns, &primary_key)?
                .into(),
            schema: name.schema.as_str().into(),
            name: name.name.as_str().into(),
            fields,
            columns,
            primary_key,
            width: cells.len(),
            key_outside_identity: Vec::new(),
            losses: emitter.losses().clone(),
        })
    }

    /// Notes which columns an old row of this relation has.
    pub(crate) fn with_identity(mut self, relation: &Relation) -> Self {
        let key = self
            .events
            .key_columns()
            .iter()
            .map(|field| self.fields[*field].cell);
        self.key_outside_identity = key
            .filter(|cell| !relation.columns[*cell].is_identity)
            .collect();
        self
    }

    /// Whether events have the value of this cell.
    pub(crate) fn uses(&self, cell: usize) -> bool {
        let field = self.fields.iter().position(|field| field.cell == cell);
        field.is_some_and(|field| self.events.uses(field))
    }

    pub(crate) fn change(&mut self, emitter: &Emitter, change: RowChange) -> Result<Change> {
        Ok(match change {
            RowChange::Insert(new) => {
                self.allow_nulls(emitter, &new)?;
                Change::Create(self.row(new)?)
            }
            RowChange::Delete(old) => {
                if !self.key_outside_identity.is_empty() {
                    self.losses
                        .count(Loss::KeyIncomplete, self.events.name(), "");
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
            self.events = emitter
                .table(&self.schema, &self.name, &self.columns, &self.primary_key)?
                .into();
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
                    let value = Text::try_from(bytes)
                        .ok()
                        .and_then(|text| field.codec.decode(text, &mut loss));
                    value.ok_or_else(|| {
                        ConnectError::fatal(format!(
                            "failed to decode a value of column {table}.{}; column.exclude.list can leave it out",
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
