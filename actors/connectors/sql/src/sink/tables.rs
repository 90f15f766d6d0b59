//! The sink's knowledge of its tables. It creates and alters them as records require.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use odeon_connect::{SinkRecord, TaskContext};

use super::alter;
use super::change::{Change, missing_table};
use super::config::Settings;
use super::ddl::{self, Ddl};
use super::origins;
use super::row::{Operation, Row};
use crate::database::{Database, SqlError, SqlResult};
use crate::dialect::Dialect;
use crate::table::{Table, TableName};

/// The most tables that are remembered.
const MAX_TABLES: usize = 1000;

pub(super) enum Binding {
    Change(Change),
    /// A delete from a table that does not exist yet.
    Nothing,
    /// A column must change, after the rows that were bound to its current type have been written.
    Deferred,
}

#[derive(Default)]
pub(super) struct Tables {
    known: HashMap<String, Option<Arc<Table>>>,
    /// The tables that have been described for the current records.
    fresh: HashSet<String>,
    /// The last table that was found missing, and created.
    pub(super) created: Option<TableName>,
}

impl Tables {
    /// From now on, a row that does not fit its table makes the sink describe the table again, once.
    pub(super) fn age(&mut self) {
        self.fresh.clear();
        if self.known.len() > MAX_TABLES {
            self.known.clear();
        }
    }

    /// Returns `SqlError::Data` for a bad row. `has_pending` is whether earlier rows are bound but not yet written.
    pub(super) async fn bind(
        &mut self,
        database: &mut Database,
        (record, row): (&SinkRecord, &Row<'_>),
        has_pending: bool,
        settings: &Settings,
        task: &TaskContext,
    ) -> SqlResult<Binding> {
        if let Some(Some(table)) = self.known.get(&row.table)
            && let Ok(change) = Change::bind(row, table, settings)
        {
            return Ok(Binding::Change(change));
        }
        let name = table_name(&row.table, settings).map_err(SqlError::data)?;
        if self.fresh.insert(row.table.clone()) {
            self.describe(database, &row.table, &name).await?;
        }
        let removes = matches!(row.operation, Operation::Delete | Operation::Truncate);
        loop {
            let table = self.known.get(&row.table).cloned().flatten();
            let bound = match &table {
                Some(table) => Change::bind(row, table, settings),
                None if settings.creates && removes => return Ok(Binding::Nothing),
                None => Err(missing_table(&name, settings)),
            };
            let reason = match bound {
                Ok(change) => return Ok(Binding::Change(change)),
                Err(reason) => reason,
            };
            let ddl = match &table {
                None if settings.creates => {
                    ddl::create_table(row, &name, &database.server_types().await?, settings)
                        .map(Some)
                }
                Some(table) if settings.evolves => {
                    ddl::evolve(row, table, &database.server_types().await?, settings)
                }
                _ => Ok(None),
            };
            let ddl = match ddl.map_err(SqlError::data)? {
                Some(Ddl::Modify(_)) if has_pending => return Ok(Binding::Deferred),
                Some(ddl) => ddl,
                None => return Err(SqlError::data(reason)),
            };
            if table.is_none() {
                Box::pin(origins::check_missing(database, record, &name, task)).await?;
            }
            let result = Box::pin(alter::run(database, &ddl, table.as_deref(), row, task)).await;
            self.describe(database, &row.table, &name).await?;
            // Another task may be changing the same table, so a failure counts only if the table is as it was.
            let now = self.known.get(&row.table).and_then(Option::as_ref);
            if now.map(|now| &now.columns) == table.as_ref().map(|table| &table.columns) {
                return Err(match result {
                    Err(
                        SqlError::Data(cause)
                        | SqlError::Duplicate(cause)
                        | SqlError::Schema(cause),
                    ) => SqlError::data(format!(
                        "the sink could not {} of {name}: {cause}",
                        ddl.purpose()
                    )),
                    Err(error) => error,
                    Ok(()) => SqlError::data(reason),
                });
            } else if table.is_none() {
                self.created = Some(name.clone());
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

/// The table that the result of the name format stands for. PostgreSQL's may begin with its database.
pub(super) fn table_name(text: &str, settings: &Settings) -> Result<TableName, String> {
    let (text, endpoint) = (settings.fold(text), &settings.endpoint);
    let local = text.split_once('.').filter(|(database, rest)| {
        rest.contains('.') && endpoint.database.as_deref() == Some(database)
    });
    let local = local.filter(|_| endpoint.dialect == Dialect::Postgres);
    TableName::parse(local.map_or(&text, |(_, rest)| rest), endpoint.dialect)
}
