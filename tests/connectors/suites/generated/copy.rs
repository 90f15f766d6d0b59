//! The SQL sink's copy of a seed's tables, and its comparison with them.
//!
//! Some DDL changes rows without events. These are the only differences that the comparison accepts:
//!
//! - In a column that was added or renamed, a row may be null until an event has its value.
//! - The rows of a truncated or dropped partition may remain.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::script::Script;
use super::table::{Column, Table, list};
use crate::harness::{PASSWORD, SourceDatabase, SqlSession, USER, merged};

/// Each converter, with the settings under which it keeps nulls.
const FORMATS: [(&str, &str, &str); 4] = [
    ("org.apache.kafka.connect.json.JsonConverter", "replace.null.with.default", "false"),
    ("io.confluent.connect.avro.AvroConverter", "ignore.default.for.nullables", "true"),
    ("io.confluent.connect.protobuf.ProtobufConverter", "ignore.default.for.nullables", "true"),
    ("io.confluent.connect.json.JsonSchemaConverter", "ignore.default.for.nullables", "true"),
];

/// Consecutive seeds take turns at the formats.
pub(super) fn converters(seed: u64) -> Value {
    let (class, key, value) = FORMATS[seed as usize % FORMATS.len()];
    json!({
        "key.converter": class, format!("key.converter.{key}"): value,
        "value.converter": class, format!("value.converter.{key}"): value,
    })
}

pub(super) struct Target {
    session: SqlSession,
    /// The schema or database of the copies.
    namespace: String,
    /// The sink's configuration.
    pub(super) config: Value,
}

impl Target {
    pub(super) async fn new(seed: u64, script: &Script, database: &SourceDatabase) -> Self {
        // PostgreSQL's database `test` is a template, which must have no sessions.
        let (name, url, user) = match database {
            SourceDatabase::Postgres(server) => {
                ("postgres", server.jdbc_url().replace(USER, "postgres"), "postgres")
            }
            SourceDatabase::MySql(server) => (USER, server.jdbc_url(), USER),
        };
        let mut session = database.session(name).await;
        let namespace = format!("copy{seed}");
        session.sql(&format!("CREATE SCHEMA {namespace}")).await;
        let config = json!({
            "connector.class": "DebeziumSqlSink",
            "topics": topics(script).join(","),
            "connection.url": url,
            "connection.username": user,
            "connection.password": PASSWORD,
            "collection.name.format": format!("{namespace}.${{source.table}}"),
            "insert.mode": "upsert",
            "primary.key.mode": "record_key",
            "delete.enabled": true,
            "truncate.enabled": true,
            "schema.evolution": "basic",
            "batch.size": script.random.pick(&[1, 3, 500]),
            "errors.retry.delay.max.ms": 1000,
        });
        Self { session, namespace, config: merged(config, converters(seed)) }
    }

    pub(super) async fn reconnect(&mut self, database: &SourceDatabase) {
        let is_postgres = matches!(database, SourceDatabase::Postgres(_));
        self.session = database.session(if is_postgres { "postgres" } else { USER }).await;
    }

    pub(super) async fn empty(&mut self, table: &str) {
        self.session.sql(&format!("DELETE FROM {}.{table}", self.namespace)).await;
    }

    pub(super) async fn has_mark(&mut self, mark: u64) -> bool {
        let query = format!("SELECT id FROM {}.zz_marks WHERE id = {mark}", self.namespace);
        self.session.try_sql(&query).await.is_ok_and(|rows| !rows.is_empty())
    }

    /// Describes the first difference between a table and its copy.
    pub(super) async fn compare(&mut self, table: &Table, source: &Contents) -> Result<(), String> {
        let copy = Contents::read(&mut self.session, &self.namespace, &table.name).await?;
        for (id, row) in &source.rows {
            let copied = copy.rows.get(id).ok_or_else(|| format!("row {id} is missing"))?;
            for column in &table.columns {
                let expected = &row[&column.name];
                let found = copied.get(&column.name).map_or("NULL", String::as_str);
                let is_excused =
                    found == "NULL" && may_be_null(table, column, row["step"].parse().unwrap());
                if !is_excused && !is_same(&source.types[&column.name], expected, found) {
                    let definition = column.definition("");
                    return Err(format!(
                        "row {id} has {found:.200} instead of {expected:.200} in {definition}"
                    ));
                }
            }
        }
        let is_known =
            |id: &usize| source.rows.contains_key(id) || table.removed_silently.contains(id);
        match copy.rows.keys().find(|id| !is_known(id)) {
            Some(id) => Err(format!("row {id} is only in the copy")),
            None => Ok(()),
        }
    }
}

pub(super) fn topics(script: &Script) -> Vec<String> {
    let names = script.tables.iter().map(|table| &*table.name).chain(["zz_marks"]);
    Vec::from_iter(names.map(|name| format!("{0}.{0}.{name}", script.namespace)))
}

/// An update has no TOAST value that it leaves unchanged.
fn may_be_null(table: &Table, column: &Column, written_at: usize) -> bool {
    let is_toast = column.kind.definitions[0].contains("EXTERNAL");
    column.named_at > table.snapshot_at && (written_at < column.named_at || is_toast)
}

/// A table's rows as text, in a notation that the databases share as far as SQL can give it.
pub(super) struct Contents {
    types: BTreeMap<String, String>,
    rows: BTreeMap<usize, BTreeMap<String, String>>,
}

impl Contents {
    pub(super) async fn read(
        session: &mut SqlSession,
        namespace: &str,
        table: &str,
    ) -> Result<Self, String> {
        let catalog = format!(
            "SELECT column_name, data_type FROM information_schema.columns
             WHERE table_schema = '{namespace}' AND table_name = '{table}'"
        );
        let columns = session.sql(&catalog).await.into_iter();
        let types = BTreeMap::from_iter(columns.map(|row| (row[0].clone(), row[1].clone())));
        let is_postgres = matches!(session, SqlSession::Postgres(_));
        let texts = types.iter().map(|(name, kind)| match &**kind {
            "bytea" => format!("encode({name}, 'hex')"),
            "ARRAY" => format!("to_json({name})"),
            "boolean" => format!("{name}::int"),
            "real" => format!("{name}::float8"),
            "bit varying" => format!("regexp_replace({name}::text, '^0+(?=.)', '')"),
            "bit" => format!("bin({name})"),
            "float" => format!("{name} * 1e0"),
            "int" | "bigint" if !is_postgres => format!("{name} + 0"),
            kind if kind.ends_with("blob") || kind.ends_with("binary") => {
                format!("lower(hex({name}))")
            }
            _ => name.clone(),
        });
        let query = format!("SELECT id, {} FROM {namespace}.{table}", list(texts));
        let mut rows = BTreeMap::new();
        for row in session.try_sql(&query).await.map_err(|failure| failure.message)? {
            let values = types.keys().cloned().zip(row[1..].iter().cloned());
            if rows.insert(row[0].parse().unwrap(), values.collect()).is_some() {
                return Err(format!("row {} has two keys", row[0]));
            }
        }
        Ok(Self { types, rows })
    }

    /// Describes the first difference from `copy` in this table's columns, without the exceptions for the SQL sink.
    pub(super) fn compare(&self, copy: &Self) -> Result<(), String> {
        if !self.rows.keys().eq(copy.rows.keys()) {
            return Err(format!(
                "the ids are {:?} instead of {:?}",
                copy.rows.keys(),
                self.rows.keys()
            ));
        }
        for (id, row) in &self.rows {
            for (name, kind) in &self.types {
                let (expected, found) =
                    (&row[name], copy.rows[id].get(name).map_or("no column", String::as_str));
                if !is_same(kind, expected, found) {
                    return Err(format!(
                        "row {id} has {found:.200} instead of {expected:.200} in {name} {kind}"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Whether two texts are the same value of the source's type `kind`. Only the notation may differ.
fn is_same(kind: &str, expected: &str, found: &str) -> bool {
    fn trimmed(text: &str) -> &str {
        let text = text.trim_end_matches("+00");
        let text = if text.contains('.') {
            text.trim_end_matches('0').trim_end_matches('.')
        } else {
            text
        };
        text.trim_end_matches(" 00:00:00")
    }
    let is_any = |words: &[&str]| words.iter().any(|word| kind.contains(word));
    if expected == found {
        true
    } else if is_any(&["json", "ARRAY"]) {
        expected.parse::<Value>().is_ok_and(|value| found.parse().ok() == Some(value))
    } else if is_any(&["real", "float", "double"]) {
        expected.parse::<f64>().is_ok_and(|value| found.parse() == Ok(value))
    } else {
        is_any(&["numeric", "decimal", "date", "time"]) && trimmed(expected) == trimmed(found)
    }
}
