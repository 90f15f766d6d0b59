//! Keeps `pk.mode=kafka` from overwriting the rows of an earlier topic with the same name.
//!
//! The table's comment has the ids of its topics, so that they outlast the connector and end with the table. Without
//! the id there, a connector overwrites only the rows that it has written itself.

use odeon_connect::{ConnectError, SinkRecord, TaskContext};

use super::change::Change;
use super::origins::first_offset;
use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::{Dialect, Param};
use crate::table::{Class, Table};

/// Is followed by a word `TOPIC:ID` for each topic. A comment without it is the user's, and is never changed.
const PREFIX: &str = "Odeon topics:";
/// MySQL's limit.
const MAX_COMMENT_BYTES: usize = 2048;

/// Fails if the table has rows of another topic id, rows beyond the end of the partition, or rows of an unknown topic
/// id that the record or a later one would overwrite.
pub(super) async fn check(
    database: &mut Database,
    change: &Change,
    record: &SinkRecord,
    task: &TaskContext,
) -> SqlResult<()> {
    let (table, partition) = (&*change.table, &record.original().partition);
    let topic = &partition.topic;
    let log = task.inspect_log(partition, None).await.map_err(SqlError::Other)?;
    let comment = read_comment(database, table).await?;
    let (start, own) = (format!("{topic}:"), format!("{topic}:{}", log.topic_id));
    let mut words = comment.split_once(PREFIX).unwrap_or_default().1.split_whitespace();
    let stored = words.find(|word| word.starts_with(&start));
    let is_recreated = stored.is_some_and(|word| word != own);
    let end = Param::Int(log.offsets.end);
    let overwrites = if is_recreated {
        has_rows(database, change, &[&change.params[0]]).await? != Some(false)
    } else {
        let key = [&change.params[0], &change.params[1], &end];
        has_numeric_offsets(change) && has_rows(database, change, &key).await? == Some(true)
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
    // A connector from before 0.1.4 resumes among its own rows, and has stored nothing that shows it.
    let is_resumed = record.original().offset > log.offsets.start;
    if !is_resumed {
        check_unmarked(database, change, record, &own, task).await?;
    }
    let fits = new != comment && new.len() <= MAX_COMMENT_BYTES;
    let is_stored = fits && write_comment(database, table, &new).await?;
    if is_resumed && !is_stored {
        check_unmarked(database, change, record, &own, task).await?;
    }
    Ok(())
}

/// For a table whose comment lacks the word `own`: fails before rows of another connector are overwritten.
async fn check_unmarked(
    database: &mut Database,
    change: &Change,
    record: &SinkRecord,
    own: &str,
    task: &TaskContext,
) -> SqlResult<()> {
    let (table, topic) = (&change.table, &record.original().partition.topic);
    let first = first_offset(record, &table.name, task).await?;
    if first.is_some_and(|first| first <= record.original().offset) {
        return Ok(());
    }
    let key = Vec::from_iter(&change.params[..if has_numeric_offsets(change) { 3 } else { 2 }]);
    match has_rows(database, change, &key).await? {
        Some(true) => Err(SqlError::Table(ConnectError::fatal(format!(
            "new records would overwrite rows of {}, which may come from an earlier topic named {topic}. Delete the \
             connector, and create it again with another table. If the topic was not recreated, add '{PREFIX} {own}' \
             to the table's comment instead, and restart the connector",
            table.name
        )))),
        Some(false) => Ok(()),
        None => {
            tracing::warn!(
                connector = task.connector(),
                table = ?table.name.to_string(),
                "SQL sink may not read the table, so it may overwrite the rows of an earlier topic with the same name"
            );
            Ok(())
        }
    }
}

fn has_numeric_offsets(change: &Change) -> bool {
    matches!(change.table.columns[change.columns[2]].class, Class::Integer | Class::Number)
}

/// Whether the table has rows that match the start of a key: a topic, a partition and a lowest offset. Returns `None`
/// without the privilege to read, which writing may not need.
async fn has_rows(
    database: &mut Database,
    change: &Change,
    key: &[&Param],
) -> SqlResult<Option<bool>> {
    let table = &change.table;
    let mut sql = format!("SELECT 'found' FROM {} WHERE true", table.name.quoted(table.dialect));
    for (position, operator) in ["=", "=", ">="].into_iter().enumerate().take(key.len()) {
        let column = &table.columns[change.columns[position]];
        sql += &format!(" AND {} {operator} ", table.dialect.quote(&column.name));
        table.dialect.push_placeholder(&mut sql, position + 1);
    }
    match database.query(&format!("{sql} LIMIT 1"), key).await {
        Err(SqlError::Table(error)) if error.is_fatal() => Ok(None),
        rows => Ok(Some(!rows?.is_empty())),
    }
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
    let text = table.dialect.literal(&Param::text(text)).map_err(SqlError::data)?;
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
