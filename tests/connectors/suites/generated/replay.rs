//! The copy that a consumer builds from a table's events, and its comparison with `SELECT`.
//!
//! Some DDL changes rows without events. These are the only differences that the comparison accepts:
//!
//! - After `ADD`, `DROP` or `RENAME COLUMN`, a row keeps its old columns until it is written or a snapshot reads it.
//! - After a change of the key or of the table's name, a row stays under the old one.
//! - The rows of a truncated or dropped partition may remain.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::table::{Column, Table, column_identity, list};
use crate::harness::Rows;

/// Stands for a TOAST value that an update did not change.
const PLACEHOLDER: &str = "__debezium_unavailable_value";

#[derive(Debug, Clone)]
struct Row {
    /// The name and the value of each field, by the column's identity.
    fields: BTreeMap<String, (String, Value)>,
    /// The names of the fields in this and all earlier events of the row.
    names_seen: BTreeSet<String>,
}

impl Row {
    fn get(&self, name: &str) -> Option<&Value> {
        Some(&self.fields.get(column_identity(name))?.1)
    }

    fn number(&self, name: &str) -> usize {
        let number = self.get(name).and_then(Value::as_u64);
        number.unwrap_or_else(|| panic!("an event has no {name}: {self:?}")) as usize
    }
}

#[derive(Default)]
pub(super) struct Replica {
    rows: Vec<Row>,
    /// The row that the last event deleted. An update of the key continues with a create.
    deleted: Option<Row>,
    /// The columns of each key that events had, with the latest step that was seen under it.
    keys: BTreeMap<BTreeSet<String>, usize>,
    /// The schemas that each column had.
    types: BTreeMap<String, BTreeSet<String>>,
    streamed: BTreeSet<String>,
    /// The step and the id of each row version that was streamed.
    versions: BTreeSet<(usize, usize)>,
    /// A summary of each event, with its row's id if that is known.
    history: Vec<(Option<usize>, String)>,
}

impl Replica {
    /// Applies an event by its key. Returns whether the copy gained a row or a column.
    pub(super) fn apply(&mut self, key: &Value, event: &Value) -> bool {
        let (operation, source, after) =
            (event["op"].as_str().unwrap(), &event["source"], &event["after"]);
        let summary = format!("{operation} {} key {key} step {}", source["table"], after["step"]);
        let summary = format!("{summary} snapshot {} at {}", source["snapshot"], event["ts_ms"]);
        if operation == "t" {
            self.rows.clear();
            self.history.push((None, summary));
            return false;
        }
        // The rows of a table without a key are found by their ids.
        let id = event["before"].get("id").unwrap_or(&after["id"]);
        if operation != "r" {
            let position = list(["table", "lsn", "file", "pos", "row"].map(|name| &source[name]));
            let change = format!("{operation} of {key} (id {id}) at {position}");
            assert!(self.streamed.insert(change.clone()), "a change came twice: {change}");
        }
        let old = match key.as_object() {
            Some(key) => {
                self.remove(|row| key.iter().all(|(name, value)| row.get(name) == Some(value)))
            }
            None => {
                self.remove(|row| row.get("id") == Some(id) || row.get("id") == after.get("id"))
            }
        };
        let Some(after) = after.as_object() else {
            self.history.push((old.as_ref().map(|row| row.number("id")), summary));
            self.deleted = old;
            return false;
        };
        let is_gain =
            old.as_ref().is_none_or(|old| after.keys().any(|name| old.get(name).is_none()));
        let mut row = Row {
            fields: fields(
                after,
                self.deleted.take().filter(|_| operation == "c").as_ref().or(old.as_ref()),
            ),
            names_seen: old.map(|old| old.names_seen).unwrap_or_default(),
        };
        row.names_seen.extend(after.keys().cloned());
        let key_columns = key.as_object().into_iter().flat_map(Map::keys);
        let latest = self
            .keys
            .entry(key_columns.map(|name| column_identity(name).to_owned()).collect())
            .or_default();
        *latest = row.number("step").max(*latest);
        self.history.push((Some(row.number("id")), format!("{summary}: {}", list(after.keys()))));
        if operation != "r" {
            self.versions.insert((row.number("step"), row.number("id")));
        }
        self.rows.push(row);
        is_gain
    }

    fn remove(&mut self, matches: impl Fn(&Row) -> bool) -> Option<Row> {
        self.rows.extract_if(.., |row| matches(row)).last()
    }

    /// Notes the types in the schema of an envelope.
    pub(super) fn add_schema(&mut self, schema: &Value) {
        for field in schema["fields"][1]["fields"].as_array().into_iter().flatten() {
            let column = column_identity(field["field"].as_str().unwrap()).to_owned();
            self.types
                .entry(column)
                .or_default()
                .insert(format!("{} {}", field["type"], field["name"]));
        }
    }

    /// Describes the first difference from `selected`, the result of [`query`].
    pub(super) fn compare(&self, table: &Table, selected: &Rows) -> Result<(), String> {
        self.compare_definitions(table)?;
        let fail = |id: usize, problem: &str| {
            let events = self.history.iter().filter(|(row, _)| row.is_none_or(|row| row == id));
            let events = Vec::from_iter(events.map(|(_, summary)| &**summary)).join("\n  ");
            format!("row {id} {problem}; its events, and those of unknown rows:\n  {events}")
        };
        let mut rows = BTreeMap::new();
        for row in &self.rows {
            if rows.insert(row.number("id"), row).is_some() {
                return Err(fail(row.number("id"), "is in the copy under two keys"));
            }
        }
        assert_eq!(selected.len(), table.ids.len(), "the script has lost track of {}", table.name);
        for values in selected {
            let id = values[0].parse().unwrap();
            let row = rows.remove(&id).ok_or_else(|| fail(id, "is missing"))?;
            for (column, expected) in compared(table).zip(&values[1..]) {
                compare_field(table, column, row, expected)
                    .map_err(|problem| fail(id, &problem))?;
            }
        }
        match rows.keys().find(|id| !table.removed_silently.contains(id)) {
            Some(id) => Err(fail(*id, "is only in the copy")),
            None => Ok(()),
        }
    }

    /// Checks that each write after the step `since` has its event, also if a later one has replaced the row.
    pub(super) fn assert_streamed(&self, table: &Table, since: usize) {
        for version @ (step, id) in table.versions.iter().filter(|(step, _)| *step > since) {
            assert!(
                self.versions.contains(version),
                "{}: row {id} has no event for step {step}",
                table.path()
            );
        }
    }

    fn compare_definitions(&self, table: &Table) -> Result<(), String> {
        for (columns, step) in &self.keys {
            let mut keys = table.former_keys.iter().copied().chain([(table.key, usize::MAX)]);
            let is_known = keys.any(|(key, replaced_at)| {
                let names = key
                    .iter()
                    .map(|role| column_identity(&table.column(*role).unwrap().name).to_owned());
                *step < replaced_at && BTreeSet::from_iter(names) == *columns
            });
            if !is_known {
                return Err(format!("a row of step {step} has the wrong key columns {columns:?}"));
            }
        }
        for column in &table.columns {
            if let Some(types) = self.types.get(column_identity(&column.name))
                && types.len() > 1 + usize::from(column.is_retyped)
            {
                return Err(format!("events disagree on the type of {}: {types:?}", column.name));
            }
        }
        Ok(())
    }
}

/// The fields of `after`, with the old value in place of a placeholder.
fn fields(after: &Map<String, Value>, old: Option<&Row>) -> BTreeMap<String, (String, Value)> {
    let field = |(name, value): (&String, &Value)| {
        let is_unchanged = value == PLACEHOLDER || value[0] == PLACEHOLDER;
        let kept = old.filter(|_| is_unchanged).and_then(|old| old.get(name));
        (column_identity(name).to_owned(), (name.clone(), kept.unwrap_or(value).clone()))
    };
    after.iter().map(field).collect()
}

fn compared(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().filter(|column| column.kind.expected != "-")
}

/// Selects each row's id, and then its values as events must have them.
pub(super) fn query(table: &Table) -> String {
    let values = compared(table).map(|column| column.kind.expected.replace('$', &column.name));
    format!("SELECT id, {} FROM {}", list(values), table.path())
}

fn compare_field(table: &Table, column: &Column, row: &Row, expected: &str) -> Result<(), String> {
    let current_at = match row.names_seen.contains(&column.name) {
        true => usize::MAX,
        false => row.number("step").max(table.snapshot_at),
    };
    let definition = || column.definition("");
    let value = match row.fields.get(column_identity(&column.name)) {
        Some((name, value)) if *name == column.name || current_at < column.named_at => value,
        None if current_at < column.added_at => return Ok(()),
        _ => {
            return Err(format!("ends on an event without the column {}", definition()));
        }
    };
    let is_equal = match value {
        Value::Null => expected == "NULL",
        Value::String(text) => text == expected,
        // Parsing both sides alike ignores the notation, such as `1e+20` and `1.0E20`.
        Value::Number(number) if number.is_f64() => {
            serde_json::from_str(expected).ok() == number.as_f64()
        }
        other => serde_json::from_str(expected).is_ok_and(|expected: Value| expected == *other),
    };
    match is_equal {
        true => Ok(()),
        false => Err(format!(
            "has {:.200} instead of {expected:.200} in {}",
            value.to_string(),
            definition()
        )),
    }
}
