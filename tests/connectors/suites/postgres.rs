//! Change data capture from PostgreSQL.

mod ambiguity;
mod completeness;
mod events;
mod failover;
mod incremental;
mod migrations;
mod problems;
mod publications;
mod remedies;
mod restores;
mod setup;
mod slots;
mod snapshots;
mod streaming;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::harness::*;

/// A connector with the prefix `pg` and plain JSON, with `changes` applied.
pub(crate) fn config(port: u16, changes: Value) -> Value {
    let base = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": port,
        "database.user": USER,
        "database.password": PASSWORD,
        "database.dbname": "test",
        "topic.prefix": "pg",
        "plugin.name": "pgoutput",
        "key.converter": "org.apache.kafka.connect.json.JsonConverter",
        "key.converter.schemas.enable": "false",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
        "errors.retry.delay.max.ms": "500",
    });
    merged(base, changes)
}

/// A server that has run `setup`, and a node.
async fn start(setup: &str) -> (Postgres, Odeon) {
    let (database, odeon) = tokio::join!(Postgres::start(), Odeon::start());
    database.sql(setup).await;
    (database, odeon)
}

/// Waits until `count` connectors stream.
async fn wait_streaming(database: &Postgres, count: usize) {
    let query = "select count(*) from pg_stat_replication where state in ('catchup', 'streaming')";
    wait_until("streaming to start", async || database.value(query).await == count.to_string())
        .await;
}

/// Stops the connector `pg`, and waits until the server has released its slot.
async fn stop(database: &Postgres, odeon: &Odeon) {
    odeon.stop_connector("pg").await;
    let query = "select count(*) from pg_replication_slots where active";
    wait_until("the slot to be released", async || database.value(query).await == "0").await;
}

/// The stored offset of the connector `pg`, or null.
async fn offset(odeon: &Odeon) -> Value {
    let offsets = odeon.offsets("pg").await;
    offsets
        .iter()
        .find(|one| one["partition"]["server"] == "pg")
        .map_or(Value::Null, |one| one["offset"].clone())
}

/// The value of an expression of the type `pg_lsn`.
async fn lsn(database: &Postgres, query: &str) -> u64 {
    let number = database.value(&format!("select ({query}) - '0/0'")).await;
    number.parse().unwrap()
}

/// Each event as its operation and its `after` (of a delete: its key), without quotes.
fn summary(events: &[Event]) -> Vec<String> {
    let line = |event: &Event| match event.value["op"].as_str() {
        None => "tombstone".to_owned(),
        Some("d") => format!("d {}", event.key),
        Some(op) => format!("{op} {}", event.value["after"]),
    };
    events.iter().map(|event| line(event).replace('"', "")).collect()
}

/// The rows that a consumer has after these events, by key.
fn replay(events: &[Event]) -> BTreeMap<String, Value> {
    let latest = events.iter().map(|event| (event.key.to_string(), event.value["after"].clone()));
    let mut rows: BTreeMap<_, _> = latest.collect();
    rows.retain(|_, row| !row.is_null());
    rows
}

/// The rows of a table whose columns are integers and text, in the form of [`replay`].
async fn table(database: &Postgres, name: &str, key: &[&str]) -> BTreeMap<String, Value> {
    let rows = database.sql(&format!("select to_json(t) from {name} t")).await;
    let entry = |row: &Vec<String>| {
        let row: Value = serde_json::from_str(&row[0]).unwrap();
        let key: Value = key.iter().map(|column| (*column, row[column].clone())).collect();
        (key.to_string(), row)
    };
    rows.iter().map(entry).collect()
}

/// Waits until the topic of a table with the key `id` replays to its rows.
async fn converges(database: &Postgres, odeon: &Odeon, name: &str) -> Vec<Event> {
    let expected = table(database, name, &["id"]).await;
    odeon.consume_until(&format!("pg.public.{name}"), |events| replay(events) == expected).await
}

/// Runs each statement as a transaction while the connector `pg` is stopped.
async fn while_stopped(database: &Postgres, odeon: &Odeon, statements: &[&str]) {
    stop(database, odeon).await;
    for statement in statements {
        database.sql(statement).await;
    }
    odeon.resume_connector("pg").await;
}

/// `changes`, with a publication that has every table from its creation on.
fn all_tables(changes: Value) -> Value {
    merged(changes, json!({"publication.autocreate.mode": "all_tables"}))
}

/// `changes`, for a task that one table's problem stops.
fn strict(changes: Value) -> Value {
    merged(changes, json!({"event.processing.failure.handling.mode": "fail"}))
}

/// Runs the statements that a message advises.
async fn run_advice(database: &Postgres, message: &str) {
    for statement in printed_commands(message) {
        database.sql(statement).await;
    }
}

/// Waits until the events from number `first` on replay to a table, as they would in a copy that was emptied there.
async fn converges_from(first: usize, database: &Postgres, odeon: &Odeon, name: &str) {
    let expected = table(database, name, &["id"]).await;
    odeon
        .consume_until(&format!("pg.public.{name}"), |events| {
            events.len() > first && replay(&events[first..]) == expected
        })
        .await;
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
