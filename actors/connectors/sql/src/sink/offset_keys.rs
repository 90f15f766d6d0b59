//! Keeps `pk.mode=kafka` from overwriting the rows of an earlier topic with the same name.
//!
//! The table's comment has the ids of its topics, so that they outlast the connector and end with the table.

use odeon_connect::{ConnectError, TaskContext, TopicPartition};

use super::change::Change;
use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::{Dialect, Param};
use crate::table::{Class, Table};

/// Is followed by a word `TOPIC:ID` for each topic. A comment without it is the user's, and is never changed.
const PREFIX: &str = "Odeon topics:";
/// MySQL's limit.
const MAX_COMMENT_BYTES: usize = 2048;

/// Fails if the table has rows of another topic id, or rows beyond the end of the partition.
pub(super) async fn check(
    database: &mut Database,
    change: &Change,
    partition: &TopicPartition,
    task: &TaskContext,
) -> SqlResult<()> {
    let (table, topic) = (&*change.table, &partition.topic);
    let log = task.inspect_log(partition, None).await.map_err(SqlError::Other)?;
    let comment = read_comment(database, table).await?;
    let (start, own) = (format!("{topic}:"), format!("{topic}:{}", log.topic_id));
    let mut words = comment.split_once(PREFIX).unwrap_or_default().1.split_whitespace();
    let stored = words.find(|word| word.starts_with(&start));
    let is_recreated = stored.is_some_and(|word| word != own);
    let overwrites =
        match has_rows(database, change, (!is_recreated).then_some(log.offsets.end)).await {
            // Writing may need no privilege to read.
            Err(SqlError::Table(error)) if error.is_fatal() => is_recreated,
            result => result?,
        };
    if overwrites {
        return Err(SqlError::Table(ConnectError::fatal(format!(
            "the topic {topic} was recreated or has lost records, and the sink identifies records by their offsets, \
             so new records would overwrite rows of {}. Delete the connector, and create it again with another table",
            table.name
        ))));
    }
    let new = match stored {
        Some(_) if !is_recreated => return Ok(()),
        Some(word) => comment.replacen(word, &own, 1),
        None if comment.is_empty() => format!("{PREFIX} {own}"),
        None => comment.replacen(PREFIX, &format!("{PREFIX} {own}"), 1),
    };
    if !(new != comment
        && new.len() <= MAX_COMMENT_BYTES
        && write_comment(database, table, &new).await?)
    {
        tracing::warn!(
            connector = task.connector(),
            table = ?table.name.to_string(),
            "SQL sink cannot store the topic's id in the table's comment, so a new connector may overwrite rows \
             after the topic is recreated"
        );
    }
    Ok(())
}

/// Whether the table has rows of the change's topic or, with `from`, rows of its partition from that offset on.
async fn has_rows(database: &mut Database, change: &Change, from: Option<i64>) -> SqlResult<bool> {
    let (table, from) = (&change.table, from.map(Param::Int));
    let column = |position: usize| &table.columns[change.columns[position]];
    let params = match &from {
        Some(_) if !matches!(column(2).class, Class::Integer | Class::Number) => return Ok(false),
        Some(from) => vec![&change.params[0], &change.params[1], from],
        None => vec![&change.params[0]],
    };
    let mut sql = format!("SELECT 'found' FROM {} WHERE true", table.name.quoted(table.dialect));
    for (position, operator) in ["=", "=", ">="].into_iter().enumerate().take(params.len()) {
        sql += &format!(" AND {} {operator} ", table.dialect.quote(&column(position).name));
        table.dialect.push_placeholder(&mut sql, position + 1);
    }
    Ok(!database.query(&format!("{sql} LIMIT 1"), &params).await?.is_empty())
}

async fn read_comment(database: &mut Database, table: &Table) -> SqlResult<String> {
    let name = &table.name;
    let rows = match table.dialect {
        Dialect::Postgres => {
            let sql = "SELECT obj_description(to_regclass($1), 'pg_class')";
            database.query(sql, &[&Param::text(name.quoted(table.dialect))]).await?
        }
        Dialect::MySql => {
            let sql = "SELECT table_comment FROM information_schema.tables
                       WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?";
            let schema = name.schema.as_deref().map_or(Param::Null, Param::text);
            database.query(sql, &[&schema, &Param::text(&*name.table)]).await?
        }
    };
    Ok(rows.concat().concat())
}

/// Returns whether the user may change the comment.
async fn write_comment(database: &mut Database, table: &Table, text: &str) -> SqlResult<bool> {
    let name = table.name.quoted(table.dialect);
    let text = table.dialect.literal(&Param::text(text)).map_err(SqlError::Data)?;
    let sql = match table.dialect {
        Dialect::Postgres => format!("COMMENT ON TABLE {name} IS {text}"),
        Dialect::MySql => format!("ALTER TABLE {name} COMMENT = {text}"),
    };
    match database.run(&sql).await {
        Err(SqlError::Table(error)) if !error.is_fatal() => Err(SqlError::Table(error)),
        Err(SqlError::Other(error)) if !error.is_fatal() => Err(SqlError::Other(error)),
        result => Ok(result.is_ok()),
    }
}
