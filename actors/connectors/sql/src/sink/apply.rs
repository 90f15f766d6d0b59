//! Runs the statements for the changes of one transaction.
//!
//! The limits on batching are read for each transaction, so that a new foreign key or trigger is respected immediately.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect::TaskContext;

use super::change::Change;
use super::plan;
use super::row::Operation;
use super::statements::Writer as Sql;
use crate::database::{Database, STATEMENT_TIMEOUT, SqlError, SqlResult};
use crate::dialect::Dialect;
use crate::table::Batching;

/// The most statements that are sent before their results are read.
const MAX_PENDING: usize = 64;
/// The number of statements from which combining them is worth a query of the catalog.
const MIN_COMBINED: usize = 4;

pub(super) async fn apply(
    database: &mut Database,
    changes: &[&Change],
    task: &TaskContext,
) -> SqlResult<()> {
    let mut pending = Vec::new();
    for group in groups(database, changes).await? {
        let mut rest = &group[..];
        while let Some(&first) = rest.first() {
            let (rows, later) = rest.split_at(plan::statement_rows(rest));
            rest = later;
            if pending.len() == MAX_PENDING || first.operation == Operation::Patch {
                database.execute_all(&std::mem::take(&mut pending), task).await?;
            }
            let sql = Sql::new(rows);
            pending.push(match first.operation {
                Operation::Insert => sql.insert(),
                Operation::Upsert => sql.upsert(),
                Operation::Delete | Operation::Truncate => sql.delete(),
                Operation::Update if first.columns.len() == first.key_length => continue,
                Operation::Update => sql.update(),
                Operation::Patch => match update(database, first, task).await? {
                    true => continue,
                    false if first.table.is_unique(first.key_columns()) => sql.upsert(),
                    false => sql.insert(),
                },
            });
        }
    }
    database.execute_all(&pending, task).await
}

fn has_same_key_columns(a: &&Change, b: &&Change) -> bool {
    Arc::ptr_eq(&a.table, &b.table) && a.key_columns() == b.key_columns()
}

async fn groups<'a>(
    database: &mut Database,
    changes: &[&'a Change],
) -> SqlResult<Vec<plan::Group<'a>>> {
    let always_safe = match database.dialect() {
        Dialect::Postgres => Batching::SingleRows,
        Dialect::MySql => Batching::Writes,
    };
    let (mut all, mut known) = (Vec::new(), HashMap::new());
    let runs: Vec<_> = changes.chunk_by(has_same_key_columns).collect();
    for run in runs {
        let (table, mut groups) = (&run[0].table, plan::group(run, always_safe));
        if groups.len() >= MIN_COMBINED {
            let batching = match known.get(&table.name) {
                Some(batching) => *batching,
                None => database.batching(table).await?,
            };
            known.insert(&table.name, batching);
            groups = plan::group(run, batching);
        }
        all.append(&mut groups);
    }
    Ok(all)
}

/// Updates a row, and returns whether it exists.
async fn update(database: &mut Database, change: &Change, task: &TaskContext) -> SqlResult<bool> {
    task.extend_call(STATEMENT_TIMEOUT);
    if !change.table.is_unique(change.key_columns()) {
        let (sql, params) = Sql::new(&[change]).exists();
        match database.query(&format!("{sql} LIMIT 2"), &params).await?.len() {
            0 => return Ok(false),
            1 => {}
            _ => {
                return Err(SqlError::data(format!(
                    "several rows of {} have the record's key, which is only part of a unique index",
                    change.table.name
                )));
            }
        }
    }
    if change.columns.len() > change.key_length {
        let (sql, params) = Sql::new(&[change]).update();
        if database.execute(&sql, &params).await? > 0 {
            return Ok(true);
        }
    }
    // MySQL does not count a row that has the values already.
    let (sql, params) = Sql::new(&[change]).exists();
    Ok(!database.query(&sql, &params).await?.is_empty())
}
