//! Runs DDL, and writes the statements that change existing columns.
//!
//! A type that is wider than the described one may be narrower than the one that another task has set since. The
//! table is therefore described again under a lock, and left alone if it has changed.

use std::pin::pin;

use futures_util::future::{Either, select};
use odeon_connect::{ConnectError, DatabaseCause, TaskContext};

use super::ddl::{Ddl, Modification, WITH_DEFAULT, created_as, needs_expression};
use super::key_lengths::{self, Part};
use super::row::Row;
use crate::database::{Database, STATEMENT_TIMEOUT, SqlError, SqlResult};
use crate::dialect::{Dialect, Param, quote_account};
use crate::limit::Limit;
use crate::table::Table;

/// Other modes change what `SHOW CREATE TABLE` prints, and how it is read back.
const PLAIN_MODE: &str = "SET @odeon_mode = @@sql_mode, sql_quote_show_create = 1, \
    sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";
const LOCK_NAME: &str = "LEFT(CONCAT('odeon.', ?), 64)";
/// These give a statement six hours.
const MAX_EXTENSIONS: u32 = 1440;
/// MySQL has this one code for its own limit of 65535 bytes and for that of InnoDB.
const ROW_TOO_LARGE: DatabaseCause = DatabaseCause::MySql(1118);
const PRIVILEGE_MISSING: DatabaseCause = DatabaseCause::MySql(1227);

/// `old` is the table for which `ddl` was planned, if it exists.
pub(super) async fn run(
    database: &mut Database,
    ddl: &Ddl,
    old: Option<&Table>,
    row: &Row<'_>,
    task: &TaskContext,
) -> SqlResult<()> {
    let running = pin!(async {
        match (ddl, old) {
            (_, Some(old)) if old.dialect == Dialect::Postgres => {
                alter_postgres(database, ddl, old).await
            }
            (Ddl::Modify(changes), Some(old)) => alter_mysql(database, changes, old, row).await,
            (Ddl::Add { sql, .. }, _) => execute(database, sql).await,
            (Ddl::Modify(_), None) => Ok(()),
        }
    });
    // A change of type rewrites the table. If its call timed out, each restart would begin it again.
    let extending = pin!(async {
        for _ in 0..MAX_EXTENSIONS {
            task.extend_call(STATEMENT_TIMEOUT);
            task.clock().sleep(STATEMENT_TIMEOUT / 2).await;
        }
    });
    task.set_progress(format!("waiting for the database to {}", ddl.purpose()));
    let result = match select(running, extending).await {
        Either::Left((result, _)) => result,
        Either::Right(((), running)) => running.await,
    };
    task.set_progress("");
    result
}

async fn execute(database: &mut Database, sql: &str) -> SqlResult<()> {
    match database.run(sql).await {
        Err(SqlError::Data(cause))
            if cause.code == Some(ROW_TOO_LARGE) && !cause.message.contains("65535") =>
        {
            execute_wide(database, sql).await?;
        }
        result => result?,
    }
    tracing::info!(statement = ?sql, "SQL sink created or altered a table");
    Ok(())
}

/// InnoDB rejects a table whose largest possible row exceeds half a page, as 200 text columns do. Outside its strict
/// mode, it rejects only the rows that are too large.
async fn execute_wide(database: &mut Database, sql: &str) -> SqlResult<()> {
    match database.run("SET innodb_strict_mode = OFF").await {
        Err(SqlError::Other(error)) if error.database_cause() == Some(PRIVILEGE_MISSING) => {
            let account = database.query("SELECT CURRENT_USER()", &[]).await?.concat().concat();
            return Err(SqlError::Table(ConnectError::fatal(format!(
                "a table has too many columns for innodb_strict_mode, and the user lacks the privilege to turn it \
                 off: GRANT SESSION_VARIABLES_ADMIN ON *.* TO {}",
                quote_account(&account)
            ))));
        }
        result => result?,
    }
    let result = database.run(sql).await;
    database.run("SET innodb_strict_mode = DEFAULT").await?;
    result
}

/// If `changes` make a key that the sink created too long for its index, its other strings give up unused length.
async fn fit_key(
    database: &mut Database,
    changes: &mut Vec<Modification>,
    table: &Table,
    row: &Row<'_>,
) -> SqlResult<()> {
    let (mut columns, mut key) = (Vec::new(), Vec::new());
    for field in &row.fields[..row.key_length] {
        let column = table.find(&field.name).map(|index| &table.columns[index]);
        let Some(column) =
            column.filter(|column| table.is_key(column) && created_as(column).is_some())
        else {
            return Ok(());
        };
        let wider = changes
            .iter()
            .find(|change| change.column == *column)
            .and_then(|change| change.wider.clone());
        let mut part =
            Part { sql_type: wider.unwrap_or_else(|| column.sql_type.clone()), needed: 0 };
        part.include(&field.value);
        key.push(part);
        columns.push(column);
    }
    if key_lengths::fits(&key) || !changes.iter().any(|change| columns.contains(&&change.column)) {
        return Ok(());
    }
    for (column, part) in columns.iter().zip(&mut key) {
        let (name, table) = (table.dialect.quote(&column.name), table.name.quoted(table.dialect));
        let sql = format!("SELECT COALESCE(max(CHAR_LENGTH({name})), 0) FROM {table}");
        let longest = database.query(&sql, &[]).await?.concat().concat().parse::<usize>();
        part.needed = part.needed.max(longest.map_err(|error| SqlError::Other(error.into()))?);
    }
    key_lengths::divide(&mut key);
    for (column, part) in columns.into_iter().zip(key).filter(|(_, part)| part.length().is_some()) {
        changes.retain(|change| change.column != *column);
        changes.push(Modification { column: column.clone(), wider: Some(part.sql_type) });
    }
    Ok(())
}

async fn is_unchanged(database: &mut Database, old: &Table) -> SqlResult<bool> {
    let now = database.describe(&old.name).await?;
    Ok(now.is_some_and(|now| now.columns == old.columns))
}

async fn alter_postgres(database: &mut Database, ddl: &Ddl, old: &Table) -> SqlResult<()> {
    let name = old.name.quoted(Dialect::Postgres);
    let sql = match ddl {
        Ddl::Add { sql, .. } => sql.clone(),
        Ddl::Modify(changes) => {
            let clauses: Vec<_> = changes.iter().map(postgres_clause).collect();
            format!("ALTER TABLE {name} {}", clauses.join(", "))
        }
    };
    let altering = async {
        database.run(&format!("BEGIN; LOCK TABLE {name}")).await?;
        if is_unchanged(database, old).await? {
            execute(database, &sql).await?;
        }
        Ok(())
    };
    let result = altering.await;
    database.run(if result.is_ok() { "COMMIT" } else { "ROLLBACK" }).await?;
    result
}

pub(super) fn postgres_clause(Modification { column, wider }: &Modification) -> String {
    let name = Dialect::Postgres.quote(&column.name);
    let Some(wider) = wider else {
        let dropped = if column.is_nullable { "DEFAULT" } else { "NOT NULL" };
        return format!("ALTER {name} DROP {dropped}");
    };
    let brackets = if wider.ends_with("[]") { "[]" } else { "" };
    let (before, via) = match column.limit {
        // A boolean converts to no other number, and its default to none.
        Limit::Boolean if !wider.starts_with("text") => {
            (format!("ALTER {name} DROP DEFAULT, "), format!("::int{brackets}"))
        }
        // The direct conversion keeps only 6 or 15 digits.
        Limit::Float32 | Limit::Float64 if wider.starts_with("numeric") => {
            (String::new(), format!("::text{brackets}"))
        }
        _ => Default::default(),
    };
    let collation = match &*column.collation {
        "" => String::new(),
        collation => format!(" COLLATE {collation}"),
    };
    format!("{before}ALTER {name} TYPE {wider}{collation} USING {name}{via}::{wider}")
}

async fn alter_mysql(
    database: &mut Database,
    changes: &[Modification],
    old: &Table,
    row: &Row<'_>,
) -> SqlResult<()> {
    let lock = Param::text(&*old.name.table);
    let locked = database.query(&format!("SELECT GET_LOCK({LOCK_NAME}, 10)"), &[&lock]).await?;
    if locked.concat() != ["1"] {
        return Err(SqlError::Contention(
            format!("another task is altering the table {}", old.name).into(),
        ));
    }
    database.run(PLAIN_MODE).await?;
    let altering = async {
        if !is_unchanged(database, old).await? {
            return Ok(());
        }
        let mut changes = changes.to_vec();
        fit_key(database, &mut changes, old, row).await?;
        let name = old.name.quoted(Dialect::MySql);
        let shown = database.query(&format!("SHOW CREATE TABLE {name}"), &[]).await?.concat();
        let create = shown.get(1).map_or("", String::as_str);
        let statement = |changes: &[Modification]| {
            let clauses: Option<Vec<_>> =
                changes.iter().map(|change| mysql_clause(change, create)).collect();
            let unknown = "SHOW CREATE TABLE does not show the column's definition";
            clauses
                .map(|clauses| format!("ALTER TABLE {name} {}", clauses.join(", ")))
                .ok_or_else(|| SqlError::Schema(unknown.into()))
        };
        match execute(database, &statement(&changes)?).await {
            // The row has no room for longer strings, but the long types are stored outside it.
            Err(SqlError::Data(cause)) if cause.code == Some(ROW_TOO_LARGE) => {
                for wider in changes.iter_mut().filter_map(|change| change.wider.as_mut()) {
                    if wider.starts_with("VARCHAR") {
                        *wider = "LONGTEXT".into();
                    } else if wider.starts_with("VARBINARY") {
                        *wider = "LONGBLOB".into();
                    }
                }
                execute(database, &statement(&changes)?).await
            }
            result => result,
        }
    };
    let result = altering.await;
    database.run("SET sql_mode = @odeon_mode").await?;
    database.query(&format!("SELECT RELEASE_LOCK({LOCK_NAME})"), &[&lock]).await?;
    result
}

/// `MODIFY` replaces the whole definition, so all but the change is copied from `create`, the table's statement.
pub(super) fn mysql_clause(
    Modification { column, wider }: &Modification,
    create: &str,
) -> Option<String> {
    let name = Dialect::MySql.quote(&column.name);
    let (_, rest) = create.split_once(&format!("\n  {name} {}", column.sql_type))?;
    let mut rest = rest.split('\n').next()?.trim_end_matches(',').to_owned();
    if wider.is_none() && column.is_nullable {
        // After `DROP DEFAULT`, MySQL would reject a row without a value. The comment loses its mark, because
        // MariaDB's catalog shows a default for every nullable column.
        let (head, comment) = rest.rsplit_once(" COMMENT '")?;
        let head = head.split(" DEFAULT ").next()?;
        let comment = comment.replacen(WITH_DEFAULT, "", 1);
        return Some(format!("MODIFY {name} {}{head} COMMENT '{comment}", column.sql_type));
    }
    let Some(wider) = wider else {
        return Some(format!(
            "MODIFY {name} {}{}",
            column.sql_type,
            rest.replacen(" NOT NULL", " NULL", 1)
        ));
    };
    if wider.ends_with("(6)") {
        // The clock must have the precision of the column.
        let old = column.sql_type.find('(').map_or("", |start| &column.sql_type[start..]);
        for event in [" DEFAULT", " ON UPDATE"] {
            // MariaDB prints lower case, and always the parentheses.
            let digits = old.trim_matches(['(', ')']);
            for clock in [format!("CURRENT_TIMESTAMP{old}"), format!("current_timestamp({digits})")]
            {
                rest = rest.replacen(
                    &format!("{event} {clock}"),
                    &format!("{event} CURRENT_TIMESTAMP(6)"),
                    1,
                );
            }
        }
    } else if needs_expression(wider)
        && let Some((head, tail)) =
            rest.split_once(" DEFAULT '").filter(|(head, _)| !head.contains('\''))
    {
        // A quote in the literal is doubled.
        let end = tail.replace("''", "  ").find('\'')?;
        rest = format!("{head} DEFAULT ('{}'){}", &tail[..end], &tail[end + 1..]);
    }
    Some(format!("MODIFY {name} {wider}{rest}"))
}
