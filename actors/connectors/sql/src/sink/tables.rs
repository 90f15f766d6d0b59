//! The sink's knowledge of its tables. It creates and extends them as records require.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::change::{Change, add_columns, create_table, missing_table};
use super::config::Settings;
use super::row::{Operation, Row};
use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::Dialect;
use crate::table::{Table, TableName};

/// The most tables that are remembered.
const MAX_TABLES: usize = 1000;

#[derive(Default)]
pub(super) struct Tables {
    known: HashMap<String, Option<Arc<Table>>>,
    /// The tables that have been described for the current records.
    fresh: HashSet<String>,
}

impl Tables {
    /// From now on, a row that does not fit its table makes the sink describe the table again, once.
    pub(super) fn age(&mut self) {
        self.fresh.clear();
        if self.known.len() > MAX_TABLES {
            self.known.clear();
        }
    }

    /// Returns `None` for a delete from a table that does not exist yet, and `SqlError::Data` for a bad row.
    pub(super) async fn bind(
        &mut self,
        database: &mut Database,
        row: &Row<'_>,
        settings: &Settings,
    ) -> SqlResult<Option<Change>> {
        if let Some(Some(table)) = self.known.get(&row.table)
            && let Ok(change) = Change::bind(row, table, settings)
        {
            return Ok(Some(change));
        }
        let name = table_name(&row.table, settings).map_err(SqlError::Data)?;
        if self.fresh.insert(row.table.clone()) {
            self.describe(database, &row.table, &name).await?;
        }
        let removes = matches!(row.operation, Operation::Delete | Operation::Truncate);
        // Another task may be changing the same table, so a statement's failure counts only if it is still needed.
        let (mut last, mut failure) = (None, None);
        loop {
            let table = self.known.get(&row.table).and_then(Option::as_ref);
            let ddl = match table {
                None if settings.creates && removes => return Ok(None),
                None if settings.creates => {
                    let text_key = database.text_key_type().await?;
                    create_table(row, &name, &text_key, settings).map(Some)
                }
                Some(table) if settings.evolves && !removes => add_columns(row, table, settings),
                _ => Ok(None),
            };
            let ddl = ddl.map_err(SqlError::Data)?;
            let is_repeated = ddl.is_some() && ddl == last;
            match (ddl, failure.take().filter(|_| is_repeated)) {
                (_, Some(SqlError::Schema(reason))) => return Err(SqlError::Data(reason)),
                (_, Some(error)) => return Err(error),
                (Some(sql), None) if !is_repeated => {
                    failure = run_ddl(database, &sql, table.map(Arc::as_ref)).await.err();
                    if failure.is_none() {
                        tracing::info!(statement = ?sql, "SQL sink created or extended a table");
                    }
                    self.describe(database, &row.table, &name).await?;
                    last = Some(sql);
                }
                _ => {
                    let table = table.ok_or_else(|| missing_table(&name, settings));
                    let bound = table.and_then(|table| Change::bind(row, table, settings));
                    return bound.map(Some).map_err(SqlError::Data);
                }
            }
        }
    }

    async fn describe(
        &mut self,
        database: &mut Database,
        key: &str,
        name: &TableName,
    ) -> SqlResult<()> {
        let table = database.describe(name).await?;
        database.forget_statements();
        self.known.insert(key.into(), table.map(Arc::new));
        Ok(())
    }
}

/// Creates a table or extends `old`. PostgreSQL would accept a column that another task has just added in another case.
async fn run_ddl(database: &mut Database, sql: &str, old: Option<&Table>) -> SqlResult<()> {
    let Some(old) = old.filter(|old| old.dialect == Dialect::Postgres) else {
        return database.run(sql).await;
    };
    database.run("BEGIN").await?;
    let altering = async {
        database.run(sql).await?;
        match database.describe(&old.name).await? {
            Some(new) if new.case_duplicates() <= old.case_duplicates() => Ok(()),
            _ => Err(SqlError::Contention(format!(
                "the table {} was altered concurrently",
                old.name
            ))),
        }
    };
    let result = altering.await;
    database
        .run(if result.is_ok() { "COMMIT" } else { "ROLLBACK" })
        .await?;
    result
}

/// The table that the result of the name format stands for. PostgreSQL's may begin with its database.
pub(super) fn table_name(text: &str, settings: &Settings) -> Result<TableName, String> {
    let (text, endpoint) = (settings.fold(text), &settings.endpoint);
    let local = text.split_once('.').filter(|(database, rest)| {
        rest.contains('.') && endpoint.database.as_deref() == Some(database)
    });
    let local = local.filter(|_| endpoint.dialect == Dialect::Postgres);
    TableName::parse(local.map_or(&text, |(_, rest)| rest), endpoint.dialect)
}
