//! Keeps a numeric column from getting counts of different units, such as seconds and microseconds.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect::{Result, TaskContext, Value};

use super::ddl::created_as;
use super::kind::{Kind, MICROSECONDS, item_schema};
use super::row::{Row, RowField};
use crate::limit::Limit;
use crate::table::{Class, Column, Table};

const PLAIN: &str = "plain numbers";
/// The most topics whose units are cached.
const MAX_TOPICS: usize = 10_000;

/// What a field's integers count, or those of its items.
fn unit(field: &RowField<'_>) -> &'static str {
    match kind(field) {
        Kind::Date => "days",
        Kind::Timestamp | Kind::Time(1_000) | Kind::LocalTimestamp(1_000) => "milliseconds",
        Kind::MicroDuration | Kind::Time(1_000_000) | Kind::LocalTimestamp(1_000_000) => {
            "microseconds"
        }
        Kind::Time(_) | Kind::LocalTimestamp(_) => "nanoseconds",
        _ => PLAIN,
    }
}

fn kind(field: &RowField<'_>) -> Kind {
    Kind::of(item_schema(field.schema).or(field.schema), &field.value)
}

fn item_class(column: &Column) -> &Class {
    match &column.class {
        Class::Array(class) => class,
        class => class,
    }
}

fn is_numeric(column: &Column) -> bool {
    matches!(item_class(column), Class::Integer | Class::Number | Class::Boolean)
}

/// Why a value does not have the unit of its column, as far as the column's definition shows that.
pub(super) fn mismatch(field: &RowField<'_>, column: &Column) -> Option<String> {
    if field.value.is_null() || !(is_numeric(column) || *item_class(column) == Class::Interval) {
        return None;
    }
    let (found, created) = (unit(field), created_as(column));
    let expected = match (created, column.limit) {
        // PostgreSQL would take a number for seconds.
        _ if !is_numeric(column) => {
            let is_number = field.value.as_i64().is_some()
                || matches!(
                    *field.value,
                    Value::Float32(_) | Value::Float64(_) | Value::Decimal(_)
                );
            (created == Some("interval") && kind(field) == Kind::Plain && is_number)
                .then_some("intervals")?
        }
        // Text widens the column, and a number without a schema has no unit.
        (Some(MICROSECONDS), _) if field.schema.is_none() || field.value.as_str().is_some() => {
            return None;
        }
        // Another type means that the user has converted the column.
        (Some(MICROSECONDS), _) if column.sql_type.starts_with("bigint") => "microseconds",
        // Odeon 0.1.2 created this type for durations too.
        (Some("BIGINT"), _) if kind(field) == Kind::MicroDuration => return None,
        (Some(_), _) => PLAIN,
        // Microseconds would overflow it within 72 minutes.
        (None, Limit::Integer(_, greatest)) if greatest < 1 << 32 && found == "microseconds" => {
            PLAIN
        }
        (None, _) => return None,
    };
    (found != expected).then(|| mixed(found, expected))
}

fn mixed(found: &str, expected: &str) -> String {
    format!(
        "it has {found}, but the column has {expected}; convert the column and its rows to the field's new type"
    )
}

/// The first unit of the columns whose definition shows none, by topic and table. It caches the task's pins.
#[derive(Default)]
pub(super) struct Units(HashMap<(Arc<str>, String), HashMap<String, String>>);

impl Units {
    /// Why the row is bad, if a field has another unit than it first had.
    pub(super) async fn changed(
        &mut self,
        topic: &Arc<str>,
        row: &Row<'_>,
        table: &Table,
        task: &TaskContext,
    ) -> Result<Option<String>> {
        if self.0.len() > MAX_TOPICS {
            self.0.clear();
        }
        let known = self.0.entry((Arc::clone(topic), row.table.clone())).or_default();
        for field in &row.fields {
            if field.schema.is_none() || field.value.is_null() || field.is_unavailable {
                continue;
            }
            let column = table.find(&field.name).map(|index| &table.columns[index]);
            let Some(Column { name, .. }) = column.filter(|column| {
                is_numeric(column) && matches!(created_as(column), None | Some("BIGINT"))
            }) else {
                continue;
            };
            let found = unit(field);
            if !known.contains_key(name) {
                let subject = format!("unit:{topic}:{}:{name}", table.name);
                known.insert(name.clone(), task.pin(&subject, found).await?);
            }
            if known[name] != found {
                return Ok(Some(format!(
                    "the field {:?} does not fit its column in {}: {}, and then delete the connector and create it \
                     again, which keeps its offsets",
                    field.name,
                    table.name,
                    mixed(found, &known[name])
                )));
            }
        }
        Ok(None)
    }
}
