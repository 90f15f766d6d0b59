//! What would keep a copy from working, with the statements that fix it. The checks change nothing.
//!
//! The wrapped sources check the server's settings, the right to replicate and the publication.

mod grants;
mod patterns;
mod source;
mod target;

use odeon_connect::{ConfigError, ConnectError, DatabaseCause, Password, Result, TaskContext};
use odeon_connect_cdc::Flavor;
use odeon_connect_sql::capture;
use odeon_connect_sql::direct::Connection;

pub use patterns::{leaves_out, selects};
pub(crate) use source::{source, tables};
pub(crate) use target::{MYSQL_PRIVILEGES, target};

const URL: &str = "connection.url";
const TABLES: &str = "tables";
/// Further errors are only counted.
const MAX_ERRORS: usize = 50;

/// Connects for a check. MySQL rejects an account without any right on the database; the error then has a `GRANT`.
pub(crate) async fn connect(
    url: &str,
    user: Option<&str>,
    password: Option<&Password>,
    privileges: &str,
    task: &TaskContext,
) -> Result<Connection, ConfigError> {
    let error = match Box::pin(Connection::open(url, user, password, task)).await {
        Ok(database) => return Ok(database),
        Err(error) => error,
    };
    let (location, parameters) = url.split_at(url.find('?').unwrap_or(url.len()));
    let catalog =
        format!("{}information_schema{parameters}", location.trim_end_matches(|c| c != '/'));
    if error.database_cause() == Some(DatabaseCause::MySql(1044))
        && let Ok((Flavor::MySql | Flavor::MariaDb, home)) = capture::home(url)
        && let Ok(mut database) = Box::pin(Connection::open(&catalog, user, password, task)).await
        && let Ok(grants) = grants::Grants::read(&mut database).await
        && let Some(grant) = grants.missing(privileges, &home)
    {
        return Err(denied("use the database", &grant));
    }
    Err(ConfigError::new(URL, error.to_string()))
}

/// Runs a query that has `N` columns.
async fn rows<const N: usize>(database: &mut Connection, sql: &str) -> Result<Vec<[String; N]>> {
    let rows = database.query(sql, &[]).await?.into_iter().map(<[String; N]>::try_from);
    rows.map(|row| row.map_err(|_| ConnectError::fatal("the server returned unexpected columns")))
        .collect()
}

async fn row<const N: usize>(database: &mut Connection, sql: &str) -> Result<[String; N]> {
    rows(database, sql)
        .await?
        .pop()
        .ok_or_else(|| ConnectError::fatal("the server returned no row"))
}

fn denied(action: &str, statement: &str) -> ConfigError {
    ConfigError::new("connection.user", format!("the user may not {action}; run: {statement}"))
}

fn report(result: Result<Vec<ConfigError>>) -> Vec<ConfigError> {
    let mut errors = result.unwrap_or_else(|error| vec![ConfigError::new(URL, error.to_string())]);
    if errors.len() > MAX_ERRORS {
        let more = errors.split_off(MAX_ERRORS).len();
        errors.push(ConfigError::new(TABLES, format!("the tables have {more} more problems")));
    }
    errors
}
