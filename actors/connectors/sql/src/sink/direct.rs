//! The sink's conversions, DDL and statements for `odeon copy`, which runs its own transactions.

mod rows;

use std::fmt;
use std::sync::Arc;

use odeon_connect::data::config::parse;
use odeon_connect::{Access, ConfigError, ConnectError, Password, Properties, Result, TaskContext};
use odeon_connect_cdc::Flavor;

use super::config::{DebeziumConfig, Settings, SinkConfig};
use crate::database::{Database, STATEMENT_TIMEOUT};
pub use crate::database::{Reason, SqlError, SqlResult};
use crate::dialect::{Dialect, Param};
use crate::table::{Table, TableName};
use crate::url::{Endpoint, URL_KEY};
pub use rows::{Bound, Input, Use};

/// Strict, but with every date that a MySQL source can have.
const MYSQL_MODE: &str = "SET sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,\
    NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES'";

/// A session in UTC that writes values exactly or not at all.
pub struct Connection {
    database: Database,
    settings: Settings,
    task: TaskContext,
}

/// A table as the catalog described it. Two values are equal if they come from the same reading.
#[derive(Debug, Clone)]
pub struct Definition(Arc<Table>);

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Definition {
    /// The names of the columns.
    pub fn columns(&self) -> Vec<&str> {
        self.0.columns.iter().map(|column| column.name.as_str()).collect()
    }

    /// The name and the type of the column that a field is written to.
    pub fn column(&self, field: &str) -> Option<(&str, &str)> {
        let column = &self.0.columns[self.0.find(field)?];
        Some((&column.name, &column.sql_type))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    /// Checks a JDBC URL and the files that it names.
    ///
    /// # Errors
    /// The key that is wrong, and why.
    pub fn validate(url: &str, user: Option<&str>, access: &Access) -> Result<(), ConfigError> {
        Endpoint::parse(url, user, None)?.add_stores(Default::default(), access).map(drop)
    }

    /// Connects to the database of a JDBC URL.
    ///
    /// # Errors
    /// The URL is invalid, or the server does not accept the login.
    pub async fn open(
        url: &str,
        user: Option<&str>,
        password: Option<&Password>,
        task: &TaskContext,
    ) -> Result<Self> {
        let mut properties = Properties::new();
        properties.insert(URL_KEY.into(), url.into());
        properties.extend(user.map(|user| ("connection.username".to_owned(), user.to_owned())));
        properties.insert("schema.evolution".into(), "basic".into());
        properties.insert("quote.identifiers".into(), "true".into());
        let config: DebeziumConfig =
            parse(&properties).map_err(|errors| ConnectError::fatal(&errors[0]))?;
        let mut settings = config.settings().map_err(ConnectError::fatal)?;
        settings.endpoint = Endpoint::parse(url, user, password).map_err(ConnectError::fatal)?;
        settings.is_copy = true;
        let zone = match settings.endpoint.dialect {
            Dialect::Postgres => ("timezone".into(), Param::text("UTC")),
            Dialect::MySql => ("time_zone".into(), Param::text("+00:00")),
        };
        settings.endpoint.session.push(zone);
        let mut database = Database::connect(&settings.endpoint, task).await?;
        database.shorten_lock_waits().await?;
        if database.dialect() == Dialect::MySql {
            Box::pin(database.run(MYSQL_MODE)).await?;
        }
        Ok(Self { database, settings, task: task.clone() })
    }

    /// The dialect. MariaDB counts as MySQL.
    pub fn flavor(&self) -> Flavor {
        match self.database.dialect() {
            Dialect::Postgres => Flavor::Postgres,
            Dialect::MySql => Flavor::MySql,
        }
    }

    /// Quotes the name of a schema, table or column.
    pub fn quote(&self, name: &str) -> String {
        self.database.dialect().quote(name)
    }

    /// Checks that the database can hold a name.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn check_name(&self, name: &str) -> Result<(), String> {
        self.database.dialect().check_name(name)
    }

    /// Gives the dialect's placeholders to SQL in which `?` appears only as one.
    pub fn placeholders(&self, sql: &str) -> String {
        self.database.dialect().placeholders(sql)
    }

    /// Runs statements without parameters or results.
    pub async fn run(&mut self, sql: &str) -> SqlResult<()> {
        self.task.extend_call(STATEMENT_TIMEOUT);
        Box::pin(self.database.run(sql)).await
    }

    /// Runs a statement, and returns the number of rows that it changed.
    pub async fn execute(&mut self, sql: &str, params: &[&str]) -> SqlResult<u64> {
        self.task.extend_call(STATEMENT_TIMEOUT);
        let params = texts(params);
        Box::pin(self.database.execute(sql, &Vec::from_iter(&params))).await
    }

    /// Runs a query whose columns are all text. A null becomes an empty string.
    pub async fn query(&mut self, sql: &str, params: &[&str]) -> SqlResult<Vec<Vec<String>>> {
        self.task.extend_call(STATEMENT_TIMEOUT);
        let params = texts(params);
        Box::pin(self.database.query(sql, &Vec::from_iter(&params))).await
    }

    /// Returns `None` if the table does not exist.
    pub async fn describe(
        &mut self,
        schema: Option<&str>,
        table: &str,
    ) -> SqlResult<Option<Definition>> {
        let name = TableName { schema: schema.map(String::from), table: table.into() };
        let table = Box::pin(self.database.describe(&name)).await?;
        self.database.forget_statements();
        Ok(table.map(|table| Definition(Arc::new(table))))
    }
}

fn texts(params: &[&str]) -> Vec<Param> {
    params.iter().map(|text| Param::text(*text)).collect()
}
