//! A row, bound to the columns of its table, and the DDL for a table or columns that are missing.

use std::collections::HashSet;
use std::sync::Arc;

use super::config::Settings;
use super::encode::Encoder;
use super::kind::column_type;
use super::row::{Operation, Row, RowField};
use crate::dialect::{Dialect, Param};
use crate::table::{Class, Table, TableName};

#[derive(Debug)]
pub(super) struct Change {
    pub(super) table: Arc<Table>,
    pub(super) operation: Operation,
    /// Indexes of the table's columns, with those of the key first.
    pub(super) columns: Vec<usize>,
    pub(super) key_length: usize,
    /// A value for each of `columns`.
    pub(super) params: Vec<Param>,
}

impl Change {
    /// The error is why the row does not fit the table.
    pub(super) fn bind(
        row: &Row<'_>,
        table: &Arc<Table>,
        settings: &Settings,
    ) -> Result<Self, String> {
        let encoder = Encoder {
            dialect: table.dialect,
            zone: &settings.zone,
        };
        let (mut columns, mut params) = (Vec::new(), Vec::new());
        let mut is_used = vec![false; table.columns.len()];
        for (position, field) in row.fields.iter().enumerate() {
            let (name, table_name) = (&field.name, &table.name);
            let index = match table.candidates(name) {
                [index] => *index,
                [_, ..] => {
                    return Err(format!(
                        "several columns of {table_name} differ from the field {name:?} only in case; rename the field"
                    ));
                }
                [] if !field.has_type() => continue,
                [] => {
                    table.dialect.check_name(name)?;
                    let setting = settings.vendor.evolution;
                    return Err(format!(
                        "the table {table_name} has no column {name:?}; add it, or set {setting}"
                    ));
                }
            };
            let column = &table.columns[index];
            if field.is_unavailable || (column.is_generated && position >= row.key_length) {
                continue;
            }
            let param = encoder.encode(&column.class, field.schema, &field.value);
            let unfit = |what| {
                format!("the field {name:?} does not fit its column in {table_name}: it is {what}")
            };
            let param = param.map_err(unfit)?;
            if std::mem::replace(&mut is_used[index], true) {
                // The value may repeat a field of the key in another case.
                let mut key = columns.iter().zip(&params).take(row.key_length);
                if position >= row.key_length && key.any(|known| known == (&index, &param)) {
                    continue;
                }
                return Err(format!(
                    "two fields that differ only in case belong to the column {:?}; rename or exclude one",
                    column.name
                ));
            }
            params.push(param);
            columns.push(index);
        }
        let key = &columns[..row.key_length];
        if matches!(row.operation, Operation::Upsert | Operation::Patch)
            && !table.allows_upsert(key)
        {
            return Err(missing_key(table, key));
        } else if columns.is_empty() && row.operation != Operation::Truncate {
            return Err("the record has no field to write".into());
        }
        Ok(Self {
            table: Arc::clone(table),
            operation: match row.operation {
                Operation::Upsert if !table.is_unique(key) => Operation::Patch,
                other => other,
            },
            columns,
            key_length: row.key_length,
            params,
        })
    }

    pub(super) fn key_columns(&self) -> &[usize] {
        &self.columns[..self.key_length]
    }

    pub(super) fn key(&self) -> &[Param] {
        &self.params[..self.key_length]
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.params.iter().map(Param::size_bytes).sum()
    }
}

pub(super) fn missing_key(table: &Table, key: &[usize]) -> String {
    let quote = |index: &usize| table.dialect.quote(&table.columns[*index].name);
    format!(
        "an upsert needs a unique index on the key: ALTER TABLE {} ADD UNIQUE ({})",
        table.name.quoted(table.dialect),
        key.iter().map(quote).collect::<Vec<_>>().join(", ")
    )
}

pub(super) fn missing_table(name: &TableName, settings: &Settings) -> String {
    let setting = settings.vendor.creation;
    format!("the table {name} does not exist; create it, or set {setting}")
}

impl RowField<'_> {
    /// A null or a placeholder without a schema gives no type for a column, and needs none.
    fn has_type(&self) -> bool {
        self.schema.is_some() || !(self.value.is_null() || self.is_unavailable)
    }

    /// A column of an existing table is nullable, so that its rows need no value.
    fn definition(
        &self,
        settings: &Settings,
        text_key: Option<&str>,
        is_new_table: bool,
    ) -> Result<String, String> {
        let (dialect, zone) = (settings.endpoint.dialect, &settings.zone);
        dialect.check_name(&self.name)?;
        let kind = column_type(dialect, self.schema, &self.value, text_key);
        let is_key = text_key.is_some();
        let mut sql = format!("{} {kind}", dialect.quote(&self.name));
        let default = self.schema.and_then(|schema| schema.default.as_ref());
        let is_required =
            self.schema.is_some_and(|schema| !schema.optional) && !self.is_unavailable;
        if is_new_table && (is_key || (is_required && default.is_none())) {
            sql.push_str(" NOT NULL");
        }
        // A key gets no default: Debezium reports 0 for a serial one.
        if let Some(default) = default.filter(|_| !is_key) {
            let encoded =
                Encoder { dialect, zone }.encode(&Class::of_new(&kind), self.schema, default);
            let invalid = |what| format!("the default of the field {:?} is {what}", self.name);
            let literal = dialect.literal(&encoded.map_err(invalid)?)?;
            // MySQL allows a default for its large types only as an expression.
            let is_large =
                dialect == Dialect::MySql && (kind.starts_with("LONG") || kind == "JSON");
            sql += &match is_large {
                true => format!(" DEFAULT ({literal})"),
                false => format!(" DEFAULT {literal}"),
            };
        }
        Ok(sql)
    }
}

/// The fields that need a column, with their positions. Of names that differ only in case, it keeps the first.
fn typed_fields<'a>(row: &'a Row<'a>) -> impl Iterator<Item = (usize, &'a RowField<'a>)> {
    let mut names = HashSet::new();
    let fields = row.fields.iter().enumerate();
    fields.filter(move |(_, field)| field.has_type() && names.insert(field.name.to_lowercase()))
}

/// `text_key` is the type of a string in the key.
pub(super) fn create_table(
    row: &Row<'_>,
    name: &TableName,
    text_key: &str,
    settings: &Settings,
) -> Result<String, String> {
    let dialect = settings.endpoint.dialect;
    let parts = typed_fields(row).map(|(index, field)| {
        field.definition(settings, (index < row.key_length).then_some(text_key), true)
    });
    let mut parts = parts.collect::<Result<Vec<_>, _>>()?;
    if parts.is_empty() {
        return Err("the record has no field to write".into());
    } else if row.key_length > 0 {
        let key = row.fields[..row.key_length].iter();
        let key: Vec<_> = key.map(|field| dialect.quote(&field.name)).collect();
        parts.push(format!("PRIMARY KEY ({})", key.join(", ")));
    }
    let (name, parts) = (name.quoted(dialect), parts.join(", "));
    Ok(format!("CREATE TABLE IF NOT EXISTS {name} ({parts})"))
}

/// Returns `None` if the table has all the columns.
pub(super) fn add_columns(
    row: &Row<'_>,
    table: &Table,
    settings: &Settings,
) -> Result<Option<String>, String> {
    let missing = typed_fields(row).filter(|(_, field)| table.candidates(&field.name).is_empty());
    let parts = missing.map(|(_, field)| field.definition(settings, None, false));
    let parts = parts.collect::<Result<Vec<_>, _>>()?;
    let name = table.name.quoted(table.dialect);
    Ok((!parts.is_empty()).then(|| {
        format!(
            "ALTER TABLE {name} ADD COLUMN {}",
            parts.join(", ADD COLUMN ")
        )
    }))
}
