//! The target's table of states, with one row for each topic of each copy.

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::Flavor;
use odeon_connect_sql::direct::Connection;

use super::state::State;
use crate::names::REGISTRY;

pub(super) async fn create(database: &mut Connection) -> Result<()> {
    let (topic, state, options) = match database.flavor() {
        Flavor::Postgres => ("text", "text", ""),
        _ => (
            "VARCHAR(249) CHARSET utf8mb4 COLLATE utf8mb4_bin",
            "LONGTEXT CHARSET utf8mb4",
            " ENGINE = InnoDB",
        ),
    };
    let columns =
        format!("topic {topic} PRIMARY KEY, version bigint NOT NULL, state {state} NOT NULL");
    Ok(database.run(&format!("CREATE TABLE IF NOT EXISTS {REGISTRY} ({columns}){options}")).await?)
}

/// The topics that have a row and start with `prefix`.
pub(super) async fn topics(database: &mut Connection, prefix: &str) -> Result<Vec<String>> {
    let sql = format!("SELECT topic FROM {REGISTRY} WHERE left(topic, {}) = ?", prefix.len());
    let sql = database.placeholders(&sql);
    Ok(database.query(&sql, &[prefix]).await?.concat())
}

/// Reads a topic's state, and adds its row if it has none.
pub(super) async fn load(database: &mut Connection, topic: &str) -> Result<State> {
    let sql = database
        .placeholders(&format!("SELECT concat(version), state FROM {REGISTRY} WHERE topic = ?"));
    let row = database.query(&sql, &[topic]).await?.concat();
    if let [version, state] = &row[..] {
        let state: State = serde_json::from_str(state).map_err(|error| {
            ConnectError::fatal(format!(
                "the row of {topic} in the target's {REGISTRY} is invalid: {error}"
            ))
        })?;
        return Ok(State { version: version.parse()?, ..state });
    }
    let sql = database.placeholders(&format!("INSERT INTO {REGISTRY} VALUES (?, 0, '{{}}')"));
    database.execute(&sql, &[topic]).await?;
    Ok(State::default())
}

/// Starts a transaction, locks a topic's row, and returns its version.
pub(super) async fn begin(database: &mut Connection, topic: &str) -> Result<u64> {
    database.run("BEGIN").await?;
    let sql = database.placeholders(&format!(
        "SELECT concat(version) FROM {REGISTRY} WHERE topic = ? FOR UPDATE"
    ));
    match database.query(&sql, &[topic]).await?.concat().pop() {
        Some(version) => Ok(version.parse()?),
        None => {
            Err(ConnectError::retriable(format!("the row of {topic} was deleted from {REGISTRY}")))
        }
    }
}

pub(super) async fn commit(database: &mut Connection, topic: &str, state: &State) -> Result<()> {
    let sql = database
        .placeholders(&format!("UPDATE {REGISTRY} SET version = ?, state = ? WHERE topic = ?"));
    let (version, state) = (state.version.to_string(), serde_json::to_string(state)?);
    database.execute(&sql, &[version.as_str(), state.as_str(), topic]).await?;
    Ok(database.run("COMMIT").await?)
}
