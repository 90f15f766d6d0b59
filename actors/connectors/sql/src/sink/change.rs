//! A row, bound to the columns of its table.

use std::sync::Arc;

use super::config::Settings;
use super::ddl::{blocking_constraints, created_as};
use super::fit::{self, Fitted};
use super::row::{Operation, Row, RowField};
use crate::database::Reason;
use crate::dialect::Param;
use crate::table::{Column, Table, TableName};

/// Precedes the position of an identity column in the error of a statement that would have to change it.
pub(super) const OTHER_IDENTITY: &str = "odeon_other_identity_";

#[derive(Debug)]
pub(super) struct Change {
    pub(super) table: Arc<Table>,
    pub(super) operation: Operation,
    /// Indexes of the table's columns, with those of the key first and the insert-only ones last.
    pub(super) columns: Vec<usize>,
    pub(super) key_length: usize,
    /// A value for each of `columns`.
    pub(super) params: Vec<Param>,
    /// The columns whose values are rounded, as `allow.rounding` permits.
    pub(super) rounded: Vec<usize>,
    /// How many values are defaults in place of nulls.
    pub(super) replaced_nulls: usize,
}

impl Change {
    /// The error is why the row does not fit the table.
    pub(super) fn bind(
        row: &Row<'_>,
        table: &Arc<Table>,
        settings: &Settings,
    ) -> Result<Self, String> {
        check_key(row, table)?;
        let (mut columns, mut params) = (Vec::new(), Vec::new());
        let mut rounded = Vec::new();
        let mut is_used = vec![false; table.columns.len()];
        for (position, field) in row.fields.iter().enumerate() {
            let Some(index) = column_of(field, table, settings)? else {
                continue;
            };
            let column = &table.columns[index];
            if field.is_unavailable || (column.is_generated && position >= row.key_length) {
                continue;
            }
            let param = match fit::fit(field, table, column, settings) {
                Fitted::Exact(param) => param,
                Fitted::Rounded(param) => {
                    rounded.push(index);
                    param
                }
                Fitted::Rejected { reason, .. } => return Err(reason),
            };
            if std::mem::replace(&mut is_used[index], true) {
                // The value may repeat a field of the key in another case.
                let mut key = columns.iter().zip(&params).take(row.key_length);
                if position >= row.key_length && key.any(|known| known == (&index, &param)) {
                    continue;
                }
                return Err(format!(
                    "two fields that differ only in case belong to the column {:?}",
                    column.name
                ));
            }
            params.push(param);
            columns.push(index);
        }
        for position in (row.key_length..columns.len()).rev() {
            if table.columns[columns[position]].is_insert_only {
                columns[position..].rotate_left(1);
                params[position..].rotate_left(1);
            }
        }
        let key = &columns[..row.key_length];
        if columns.is_empty() && row.operation != Operation::Truncate {
            return Err("the record has no field to write".into());
        } else if let Some(column) = blocking_constraints(row, table, settings).next() {
            let problem =
                if column.is_nullable { "has a default, but no field" } else { "is NOT NULL" };
            return Err(format!("the column {:?} of {} {problem}", column.name, table.name));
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
            rounded,
            replaced_nulls: row.fields.iter().filter(|field| field.is_replaced_null).count(),
        })
    }

    /// Replaces the number of a parameter in the database's error by its column.
    pub(super) fn explain(&self, mut reason: Reason) -> String {
        let position = reason.parameter.and_then(|number| usize::from(number).checked_sub(1));
        let Some(index) = position.and_then(|position| self.columns.get(position)) else {
            return self.other_identity(&reason.message).unwrap_or_else(|| reason.to_string());
        };
        reason.parameter = None;
        let column = &self.table.columns[*index].name;
        format!("{reason} in the column {column:?} of {}", self.table.name)
    }

    /// The server's message quotes the text that the statement has failed to cast.
    fn other_identity(&self, error: &str) -> Option<String> {
        let mut digits = error.split_once(OTHER_IDENTITY)?.1.split(|c: char| !c.is_ascii_digit());
        let index = self.columns.get(digits.next()?.parse::<usize>().ok()?)?;
        let Table { dialect, name, columns, .. } = &*self.table;
        Some(format!(
            "the record changes an identity column that is GENERATED ALWAYS. Run this, and restart the task: \
             ALTER TABLE {} ALTER {} SET GENERATED BY DEFAULT",
            name.quoted(*dialect),
            dialect.quote(&columns[*index].name)
        ))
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

/// The index of a field's column, or `None` if the field needs none.
fn column_of(
    field: &RowField<'_>,
    table: &Table,
    settings: &Settings,
) -> Result<Option<usize>, String> {
    let name = &field.name;
    match table.candidates(name) {
        [index] => Ok(Some(*index)),
        [_, ..] => Err(format!(
            "several columns of {} differ from the field {name:?} only in case",
            table.name
        )),
        [] if !field.has_type() => Ok(None),
        [] => {
            table.dialect.check_name(name)?;
            Err(format!(
                "the table {} has no column {name:?}; add it, or set {}",
                table.name, settings.vendor.evolution
            ))
        }
    }
}

/// Checks that the row's key can find its older versions. A column that was added for it would be null in all of them.
pub(super) fn check_key(row: &Row<'_>, table: &Table) -> Result<(), String> {
    let names = row.fields[..row.key_length].iter().map(|field| &*field.name);
    let is_usable = match (
        row.operation,
        names.clone().map(|name| table.find(name)).collect::<Option<Vec<_>>>(),
    ) {
        (Operation::Insert, _) => true,
        (_, None) => false,
        (Operation::Upsert | Operation::Patch, Some(key)) => table.allows_upsert(&key),
        (_, Some(_)) => true,
    };
    if is_usable {
        return Ok(());
    }
    let names: Vec<_> = names.collect();
    let is_gone = |(old, _): &(&str, &str)| {
        !row.fields.iter().any(|field| table.find(&field.name) == table.find(old))
    };
    let Some((old, new)) = renamed(table, &names).filter(is_gone) else {
        return Err(missing_key(table, &names));
    };
    let alter = format!("ALTER TABLE {}", table.name.quoted(table.dialect));
    // Odeon 0.1.2 added the column before it failed.
    let added = table.find(new).map(|index| table.dialect.quote(&table.columns[index].name));
    let removal = added.map(|added| format!("{alter} DROP COLUMN {added}; ")).unwrap_or_default();
    let (old, new) = (table.dialect.quote(old), table.dialect.quote(new));
    Err(format!(
        "the record's key has {new} where the table's key has {old}. If the source has renamed that column, run \
         this, and restart the task: {removal}{alter} RENAME COLUMN {old} TO {new}"
    ))
}

/// Whether the sink may have added the column to a table that had rows.
fn is_added(column: &Column) -> bool {
    column.is_nullable && created_as(column).is_some()
}

/// The old and the new name, if exactly one unique index differs from the key in one column that the user has not made.
fn renamed<'a>(table: &'a Table, key: &[&'a str]) -> Option<(&'a str, &'a str)> {
    let differing = |index: &'a Vec<String>| {
        let is_same = |old: &str, new: &str| table.find(old) == table.find(new);
        let old: Vec<_> =
            index.iter().filter(|old| !key.iter().any(|new| is_same(old, new))).collect();
        let new = key.iter().find(|new| !index.iter().any(|old| is_same(old, new)))?;
        let is_new = table.candidates(new).iter().all(|index| is_added(&table.columns[*index]));
        (is_new && old.len() == 1 && index.len() == key.len()).then(|| (old[0].as_str(), *new))
    };
    let mut found = table.unique_keys.iter().filter_map(differing);
    found.next().filter(|_| found.next().is_none())
}

/// A unique index accepts nulls, so it is advised only if every row has its key. A primary key checks that itself.
pub(super) fn missing_key(table: &Table, key: &[&str]) -> String {
    let columns: Option<Vec<_>> =
        key.iter().map(|name| Some(&table.columns[table.find(name)?])).collect();
    let (columns, constraint) = match columns {
        Some(columns) if table.unique_keys.is_empty() => (columns, "PRIMARY KEY"),
        Some(columns)
            if columns.iter().all(|column| !column.is_nullable && created_as(column).is_none()) =>
        {
            (columns, "UNIQUE")
        }
        _ => {
            return format!(
                "the key {key:?} is not a unique index of {}, and older rows may lack its values; give every row its \
                 values in these columns, and then make them the primary key",
                table.name
            );
        }
    };
    let names: Vec<_> = columns.iter().map(|column| table.dialect.quote(&column.name)).collect();
    format!(
        "an upsert needs a unique index on the key: ALTER TABLE {} ADD {constraint} ({})",
        table.name.quoted(table.dialect),
        names.join(", ")
    )
}

pub(super) fn missing_table(name: &TableName, settings: &Settings) -> String {
    let setting = settings.vendor.creation;
    format!("the table {name} does not exist; create it, or set {setting}")
}
