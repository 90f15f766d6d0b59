//! Binds the rows of a copy to their table, and writes or reads them in bulk.

use std::borrow::Cow;
use std::sync::Arc;

use odeon_connect::Value;
use odeon_connect_cdc::copy::digest::{Digest, Digester};
use odeon_connect_cdc::copy::wire::Shape;

use super::{Connection, Definition};
use crate::database::{STATEMENT_TIMEOUT, SqlError, SqlResult};
use crate::dialect::Dialect;
use crate::sink::apply::apply;
use crate::sink::change::Change;
use crate::sink::ddl::{self, Ddl};
use crate::sink::row::{Operation, Row, RowField};
use crate::sink::statements::Writer as Sql;
use crate::sink::{alter, plan};
use crate::table::{Table, TableName};

/// What a statement needs in addition to its values.
const STATEMENT_OVERHEAD_BYTES: usize = 1024;

/// Values with the lengths that their [`Shape`] states.
#[derive(Debug, Clone, Copy)]
pub enum Input<'a> {
    /// A row, and the indexes of the columns that stay as they are.
    Row(&'a [Value], &'a [usize]),
    /// A key. Writing it deletes its row.
    Key(&'a [Value]),
    /// Writing it deletes all rows.
    Truncate,
}

/// An [`Input`] in the types of its table.
#[derive(Debug)]
pub struct Bound {
    /// The error is why the row does not fit.
    change: Result<Change, String>,
    /// The key of a row that does not fit.
    key: Option<Change>,
}

/// What [`Connection::process`] does with rows.
#[derive(Debug)]
pub enum Use<'a> {
    /// Applies them to their table, in order.
    Write,
    /// Adds their keys to a table that has only the key's columns.
    Mark(&'a Definition),
    /// Collects the digests of the table's rows that have their keys.
    Digest(&'a Digester, &'a mut Vec<Digest>),
}

fn row<'a>(shape: &'a Shape, input: Input<'a>) -> Row<'a> {
    let columns = shape.schema.fields();
    let field = |index: usize, value: &'a Value, is_unavailable: bool| RowField {
        name: Cow::Borrowed(&*columns[index].name),
        schema: Some(&*columns[index].schema),
        value: Cow::Borrowed(value),
        is_unavailable,
        is_replaced_null: false,
    };
    let key = shape.key.iter().copied();
    let (operation, fields): (_, Vec<_>) = match input {
        Input::Row(values, unavailable) => {
            let others = (0..values.len()).filter(|index| !shape.key.contains(index));
            let others =
                others.map(|index| field(index, &values[index], unavailable.contains(&index)));
            let fields = key.map(|index| field(index, &values[index], false)).chain(others);
            // A copy's other columns are nullable, so an upsert may leave some out.
            (Operation::Upsert, fields.collect())
        }
        Input::Key(values) => (
            Operation::Delete,
            key.zip(values).map(|(index, value)| field(index, value, false)).collect(),
        ),
        Input::Truncate => (Operation::Truncate, Vec::new()),
    };
    Row { table: String::new(), operation, key_length: shape.key.len().min(fields.len()), fields }
}

/// The key of a change, for these columns of a table.
fn key_in(table: &Arc<Table>, columns: Vec<usize>, change: &Change) -> Change {
    Change {
        table: Arc::clone(table),
        operation: Operation::Delete,
        columns,
        key_length: change.key_length,
        params: change.key().to_vec(),
        rounded: Vec::new(),
        replaced_nulls: 0,
    }
}

/// Divides changes among statements.
fn statements(changes: &[Change]) -> Vec<Vec<&Change>> {
    let (all, mut groups, mut start) = (Vec::from_iter(changes), Vec::new(), 0);
    while start < all.len() {
        let end = start + plan::statement_rows(&all[start..]);
        groups.push(all[start..end].to_vec());
        start = end;
    }
    groups
}

impl Connection {
    /// Creates a table together with its comment, which must have neither quotes nor backslashes.
    pub async fn create(
        &mut self,
        schema: Option<&str>,
        table: &str,
        shape: &Shape,
        comment: &str,
    ) -> SqlResult<()> {
        self.check_name(table).map_err(SqlError::data)?;
        let name = TableName { schema: schema.map(String::from), table: table.into() };
        let nulls = vec![Value::Null; shape.schema.fields().len()];
        let (row, types) =
            (row(shape, Input::Row(&nulls, &[])), self.database.server_types().await?);
        let mut ddl =
            ddl::create_table(&row, &name, &types, &self.settings).map_err(SqlError::data)?;
        if let Ddl::Add { sql, .. } = &mut ddl {
            sql.push_str(&match self.database.dialect() {
                Dialect::Postgres => {
                    format!("; COMMENT ON TABLE {} IS '{comment}'", name.quoted(Dialect::Postgres))
                }
                Dialect::MySql => format!(" ENGINE = InnoDB COMMENT '{comment}'"),
            });
        }
        Box::pin(alter::run(&mut self.database, &ddl, None, &row, &self.task)).await
    }

    /// Binds rows, and adds or widens columns for them. Call it outside a transaction.
    pub async fn bind(
        &mut self,
        table: &mut Definition,
        shape: &Shape,
        inputs: &[Input<'_>],
    ) -> SqlResult<Vec<Bound>> {
        let (mut all, mut failed) = (Vec::with_capacity(inputs.len()), None);
        let limit = self.database.max_statement_bytes();
        while let Some(input) = inputs.get(all.len()) {
            let mut row = row(shape, *input);
            let reason = match Change::bind(&row, &table.0, &self.settings) {
                Ok(change) if change.size_bytes() + STATEMENT_OVERHEAD_BYTES <= limit => {
                    all.push(Bound { change: Ok(change), key: None });
                    continue;
                }
                Ok(_) => {
                    format!("the row is larger than max_allowed_packet, which is {limit} bytes")
                }
                Err(reason) => reason,
            };
            if Box::pin(self.evolve(table, &row, &mut failed)).await? {
                // The earlier rows are bound to the old types.
                all.clear();
                continue;
            }
            row.fields.truncate(row.key_length);
            row.operation = Operation::Delete;
            let key = Change::bind(&row, &table.0, &self.settings).ok();
            all.push(Bound { change: Err(reason), key });
        }
        Ok(all)
    }

    /// Returns whether the table has changed. `failed` is DDL that is not worth repeating for the next row.
    async fn evolve(
        &mut self,
        table: &mut Definition,
        row: &Row<'_>,
        failed: &mut Option<Ddl>,
    ) -> SqlResult<bool> {
        self.task.extend_call(STATEMENT_TIMEOUT);
        let (old, types) = (Arc::clone(&table.0), self.database.server_types().await?);
        let ddl = match ddl::evolve(row, &old, &types, &self.settings) {
            Ok(Some(ddl)) if failed.as_ref() != Some(&ddl) => ddl,
            _ => return Ok(false),
        };
        let result =
            Box::pin(alter::run(&mut self.database, &ddl, Some(&*old), row, &self.task)).await;
        let new = self.describe(old.name.schema.as_deref(), &old.name.table).await?;
        match (new.filter(|new| new.0.columns != old.columns), result) {
            (Some(new), _) => *table = new,
            (None, Ok(()) | Err(SqlError::Data(_))) => *failed = Some(ddl),
            (None, Err(error)) => return Err(error),
        }
        Ok(!Arc::ptr_eq(&old, &table.0))
    }

    /// Uses rows in the open transaction. Returns a reason for each row that does not fit or that the database rejects.
    pub async fn process(&mut self, rows: &[&Bound], mut usage: Use<'_>) -> SqlResult<Vec<String>> {
        let (mut changes, mut rejected) = (Vec::new(), Vec::new());
        for row in rows {
            match (&row.change, &row.key) {
                (Ok(change), _) => changes.push(change),
                (Err(_), Some(key)) if !matches!(usage, Use::Write) => changes.push(key),
                (Err(reason), _) => rejected.push(reason.clone()),
            }
        }
        let (mut rest, mut size) = (&changes[..], changes.len());
        while !rest.is_empty() {
            let (part, later) = rest.split_at(size.min(rest.len()));
            self.run("SAVEPOINT part").await?;
            match Box::pin(self.attempt(part, &mut usage)).await {
                Ok(()) => (rest, size) = (later, part.len() * 2),
                Err(SqlError::Data(reason) | SqlError::Duplicate(reason)) => {
                    self.run("ROLLBACK TO SAVEPOINT part").await?;
                    size = part.len().div_ceil(2);
                    if let [change] = part {
                        rejected.push(change.explain(reason.without_values()));
                        rest = later;
                    }
                }
                Err(error) => return Err(error),
            }
            self.run("RELEASE SAVEPOINT part").await?;
        }
        Ok(rejected)
    }

    async fn attempt(&mut self, changes: &[&Change], usage: &mut Use<'_>) -> SqlResult<()> {
        match usage {
            Use::Write => Box::pin(apply(&mut self.database, changes, &self.task)).await,
            Use::Mark(marks) => {
                let keys: Vec<_> = changes
                    .iter()
                    .map(|one| key_in(&marks.0, (0..one.key_length).collect(), one))
                    .collect();
                let inserts: Vec<_> =
                    statements(&keys).iter().map(|rows| Sql::new(rows).upsert()).collect();
                self.database.execute_all(&inserts, &self.task).await
            }
            Use::Digest(digester, digests) => {
                let keys: Vec<_> = changes
                    .iter()
                    .map(|one| key_in(&one.table, one.key_columns().to_vec(), one))
                    .collect();
                let select = select_list(self.database.dialect(), digester);
                for rows in statements(&keys) {
                    // The statement that would delete the rows has the clauses that find them.
                    let (delete, params) = Sql::new(&rows).delete();
                    let sql = format!("SELECT {select}{}", delete.trim_start_matches("DELETE"));
                    self.task.extend_call(STATEMENT_TIMEOUT);
                    for cells in self.database.query(&sql, &params).await? {
                        digests.push(
                            digester.digest(cells.iter().map(|cell| cell.as_bytes().get(1..))),
                        );
                    }
                }
                Ok(())
            }
        }
    }
}

/// Each value gets a prefix of one byte, which tells an empty text from a null.
fn select_list(dialect: Dialect, digester: &Digester) -> String {
    let prefixed = digester.expressions().iter().map(|expression| match dialect {
        Dialect::Postgres => format!("'=' || ({expression})"),
        Dialect::MySql => format!("CONCAT('=', {expression})"),
    });
    prefixed.collect::<Vec<_>>().join(", ")
}
