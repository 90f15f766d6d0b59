//! One connection to PostgreSQL or MySQL, behind one interface.

mod mysql;
mod postgres;
mod reason;

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use odeon_connect::{ConfigError, ConnectError, TaskContext};

use crate::dialect::{Dialect, Param};
use crate::table::{Batching, Table, TableName};
use crate::time;
use crate::url::Endpoint;
pub use reason::Reason;

/// The least time that a statement gets. Many statements together may take longer than one call.
pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Follows the error of a foreign key.
const FOREIGN_KEY_ADVICE: &str =
    "Topics have no order among each other. To keep all rows, drop the foreign key in the target";

/// The text of a statement, and its parameters.
pub(crate) type Statement<'a> = (String, Vec<&'a Param>);

/// The server's current time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) utc: DateTime,
    /// What `NOW()` returns, unless the session is always in UTC.
    pub(crate) session: Option<DateTime>,
}

/// The types for new columns that depend on the server.
pub(crate) struct ServerTypes {
    /// The type for a key column of text, in which only identical strings are equal.
    pub(crate) text_key: String,
    /// The quoted schema of PostGIS, if it is installed.
    pub(crate) postgis_schema: Option<String>,
}

/// Why a statement failed, by what the caller should do about it.
#[derive(Debug)]
pub enum SqlError {
    /// The database will never accept one of the values, or a name in DDL.
    Data(Reason),
    /// A unique index has the value in another row.
    Duplicate(Reason),
    /// A table or column is not as the statement assumes.
    Schema(Reason),
    /// A deadlock or a serialization failure. The transaction can be repeated.
    Contention(Reason),
    /// One table cannot be used, as with a lock or a missing privilege. The session works after a rollback.
    Table(ConnectError),
    /// Any other failure, after which the session may be unusable.
    Other(ConnectError),
}

/// The result of a statement.
pub type SqlResult<T> = Result<T, SqlError>;

impl From<SqlError> for ConnectError {
    fn from(error: SqlError) -> Self {
        match error {
            SqlError::Data(message)
            | SqlError::Duplicate(message)
            | SqlError::Schema(message)
            | SqlError::Contention(message) => Self::retriable(message),
            SqlError::Table(error) | SqlError::Other(error) => error,
        }
    }
}

impl SqlError {
    pub(crate) fn data(reason: impl Into<Reason>) -> Self {
        Self::Data(reason.into())
    }

    pub(crate) fn for_key(self, key: &str) -> ConfigError {
        ConfigError::new(key, ConnectError::from(self).to_string())
    }
}

/// What a user may be allowed to do with a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Privilege {
    Create,
    Insert,
    Update,
    Delete,
}

/// A table or view, as the source lists them.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) name: TableName,
    /// JDBC's name for its kind, such as `TABLE` or `VIEW`.
    pub(crate) kind: String,
}

/// A column of a query's result.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ResultColumn {
    pub(crate) name: String,
    pub(crate) kind: ResultType,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum ResultType {
    Boolean,
    /// An integer that needs this many bits.
    Integer(u8),
    /// MySQL's `BIT(1)`, which arrives as a raw byte.
    Bit,
    Float32,
    Float64,
    /// The precision and scale, if the type has them, and whether JDBC calls it `NUMERIC` rather than `DECIMAL`.
    Decimal(Option<(i32, i32)>, bool),
    Text,
    Bytes,
    /// PostgreSQL's `bytea`, as `\x` and hex digits.
    HexBytes,
    Date,
    Year,
    Time,
    LocalTimestamp,
    Instant,
    /// MySQL's `TIMESTAMP`, whose text is in the session's time zone.
    SessionTimestamp,
}

/// The rows of a query, which arrive as they are read.
pub(crate) enum Rows<'a> {
    Postgres(postgres::Rows),
    MySql(mysql::Rows<'a>),
}

/// A row in the database's text format.
pub(crate) enum Row {
    Postgres(tokio_postgres::SimpleQueryRow),
    MySql(mysql_async::Row),
}

impl Rows<'_> {
    pub(crate) async fn next(&mut self) -> SqlResult<Option<Row>> {
        Ok(match self {
            Self::Postgres(rows) => postgres::next(rows).await?.map(Row::Postgres),
            Self::MySql(rows) => rows.next().await.map_err(mysql::error)?.map(Row::MySql),
        })
    }
}

impl Row {
    pub(crate) fn get(&self, index: usize) -> Option<&[u8]> {
        match self {
            Self::Postgres(row) => row.try_get(index).ok()?.map(str::as_bytes),
            Self::MySql(row) => match row.as_ref(index)? {
                mysql_async::Value::Bytes(bytes) => Some(bytes),
                _ => None,
            },
        }
    }
}

pub(crate) enum Database {
    Postgres(Box<postgres::Session>),
    MySql(mysql::Session),
}

/// Calls the same method of either session.
macro_rules! either {
    ($database:expr, $session:ident => $call:expr) => {
        match $database {
            Database::Postgres($session) => $call,
            Database::MySql($session) => $call,
        }
    };
}

impl Database {
    /// Connects, and sets the session to strict conversions and to a wait of at most 10 s for a lock.
    pub(crate) async fn connect(
        endpoint: &Endpoint,
        task: &TaskContext,
    ) -> Result<Self, ConnectError> {
        Ok(match endpoint.dialect {
            Dialect::Postgres => {
                let session = Box::pin(postgres::Session::connect(endpoint, task)).await?;
                Self::Postgres(Box::new(session))
            }
            Dialect::MySql => Self::MySql(Box::pin(mysql::Session::connect(endpoint, task)).await?),
        })
    }

    pub(crate) fn dialect(&self) -> Dialect {
        match self {
            Self::Postgres(_) => Dialect::Postgres,
            Self::MySql(_) => Dialect::MySql,
        }
    }

    /// The `time_zone` of a MySQL session.
    pub(crate) fn session_zone(&self) -> Option<&str> {
        match self {
            Self::Postgres(_) => None,
            Self::MySql(session) => Some(&session.zone),
        }
    }

    pub(crate) async fn now(&mut self) -> Result<Now, ConnectError> {
        let sql = match self {
            Self::MySql(session) if !session.is_legacy => {
                "SELECT concat(UTC_TIMESTAMP(6)), concat(NOW(6))"
            }
            _ => "SELECT concat(CURRENT_TIMESTAMP(6))",
        };
        let texts = self.query(sql, &[]).await?.concat();
        let times: Option<Vec<_>> = texts.iter().map(|text| time::parse(text)).collect();
        match times.as_deref() {
            Some([utc, session @ ..]) => Ok(Now { utc: *utc, session: session.first().copied() }),
            _ => Err(ConnectError::fatal(format!("the server's time {texts:?} is not valid"))),
        }
    }

    /// Warns about URL parameters without effect, and about a session that is not in `zone`, the value of `key`.
    /// Returns the latter as a problem for the status, unless the user has chosen the zone.
    pub(crate) async fn warn_about_settings(
        &mut self,
        endpoint: &Endpoint,
        (key, zone): (&str, &TimeZone),
        task: &TaskContext,
    ) -> Result<Option<String>, ConnectError> {
        let (connector, parameters) = (task.connector(), &endpoint.ignored);
        if !parameters.is_empty() {
            tracing::warn!(
                connector,
                ?parameters,
                "these parameters of connection.url have no effect"
            );
        }
        let now = self.now().await?;
        if now.session.is_none() || now.session == time::to_local(now.utc, zone) {
            return Ok(None);
        }
        task.count_event("time_zone_mismatches", 1);
        let problem = format!(
            "the MySQL session is not in the time zone of {key}, so TIMESTAMP values are shifted by the \
             difference; set {key} to the server's time zone"
        );
        tracing::warn!(connector, session_zone = self.session_zone(), "{problem}");
        let is_set = |key: &str| task.properties().get(key).is_some();
        let is_chosen = is_set(key) || is_set("database.time_zone");
        Ok((!is_chosen).then(|| format!("{problem}, or to UTC to keep the values as they are")))
    }

    /// Keeps a locked table from delaying the others. PostgreSQL needs a second to find a deadlock or cancel a vacuum.
    pub(crate) async fn shorten_lock_waits(&mut self) -> SqlResult<()> {
        let sql = match self {
            Self::Postgres(_) => "SET lock_timeout = '1200ms'",
            Self::MySql(_) => "SET innodb_lock_wait_timeout = 1, lock_wait_timeout = 1",
        };
        self.run(sql).await
    }

    /// Whether the server is read-only, so that it may lag behind another.
    pub(crate) async fn is_replica(&mut self) -> SqlResult<bool> {
        let sql = match self {
            Self::Postgres(_) => "SELECT pg_is_in_recovery()::int::text",
            Self::MySql(_) => "SELECT concat(@@read_only), concat(@@innodb_read_only)",
        };
        let flags = self.query(sql, &[]).await?.concat();
        Ok(flags.iter().any(|flag| !matches!(flag.as_str(), "0" | "OFF")))
    }

    pub(crate) async fn server_types(&mut self) -> SqlResult<ServerTypes> {
        const POSTGIS: &str =
            "SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'postgis'";
        Ok(match self {
            Self::Postgres(session) => ServerTypes {
                text_key: "text".into(),
                postgis_schema: session.query(POSTGIS, &[]).await?.concat().pop(),
            },
            Self::MySql(session) => {
                ServerTypes { text_key: session.text_key_type().await?, postgis_schema: None }
            }
        })
    }

    /// Reads from the catalog how the table's triggers and constraints limit batching.
    pub(crate) async fn batching(&mut self, table: &Table) -> SqlResult<Batching> {
        either!(self, session => session.batching(table).await)
    }

    /// Runs statements in order, and returns the first error. Several statements must be in a transaction.
    pub(crate) async fn execute_all(
        &mut self,
        statements: &[Statement<'_>],
        task: &TaskContext,
    ) -> SqlResult<()> {
        if let Self::Postgres(session) = self {
            return session.pipeline(statements, task).await;
        }
        for (sql, params) in statements {
            task.extend_call(STATEMENT_TIMEOUT);
            self.execute(sql, params).await?;
        }
        Ok(())
    }

    /// The size of the largest statement that the server accepts.
    pub(crate) fn max_statement_bytes(&self) -> usize {
        match self {
            Self::Postgres(_) => 1 << 30,
            Self::MySql(session) => session.max_packet_bytes,
        }
    }

    /// Runs a statement without parameters or results.
    pub(crate) async fn run(&mut self, sql: &str) -> SqlResult<()> {
        either!(self, session => session.run(sql).await)
    }

    /// Runs a prepared statement, and returns the number of rows that it changed.
    pub(crate) async fn execute(&mut self, sql: &str, params: &[&Param]) -> SqlResult<u64> {
        either!(self, session => session.execute(sql, params).await)
    }

    /// Runs a prepared query whose columns are all text. A null becomes an empty string.
    pub(crate) async fn query(
        &mut self,
        sql: &str,
        params: &[&Param],
    ) -> SqlResult<Vec<Vec<String>>> {
        either!(self, session => session.query(sql, params).await)
    }

    /// Starts a query with a result of any size. In a transaction, its columns cannot change while it is started.
    pub(crate) async fn read(&mut self, sql: &str) -> SqlResult<(Vec<ResultColumn>, Rows<'_>)> {
        either!(self, session => session.read(sql).await)
    }

    /// Returns `None` if the table does not exist.
    pub(crate) async fn describe(&mut self, name: &TableName) -> SqlResult<Option<Table>> {
        either!(self, session => session.describe(name).await)
    }

    /// The tables and views in the schemas that match a `LIKE` pattern. Without one, MySQL has those of the URL's
    /// database, and PostgreSQL all but its own.
    pub(crate) async fn list(&mut self, pattern: Option<&str>) -> SqlResult<Vec<Listed>> {
        let sql = match self {
            Self::Postgres(_) => postgres::LIST,
            Self::MySql(_) => mysql::LIST,
        };
        let pattern = pattern.map_or(Param::Null, Param::text);
        let listed = |row: Vec<String>| {
            let [schema, table, kind] = row.try_into().ok()?;
            let schema = Some(schema);
            let name = TableName { schema, table };
            Some(Listed { name, kind })
        };
        let rows = self.query(sql, &[&pattern]).await?;
        Ok(rows.into_iter().filter_map(listed).collect())
    }

    /// Returns the statement that grants a privilege if the user lacks it. `column` is one that the table has.
    pub(crate) async fn missing_grant(
        &mut self,
        privilege: Privilege,
        table: &TableName,
        column: &str,
    ) -> SqlResult<Option<String>> {
        match self {
            Self::Postgres(session) => session.missing_grant(privilege, table).await,
            Self::MySql(session) => session.missing_grant(privilege, table, column).await,
        }
    }

    /// Forgets the prepared statements, whose parameter types may be outdated.
    pub(crate) fn forget_statements(&mut self) {
        match self {
            Self::Postgres(session) => session.statements.clear(),
            Self::MySql(session) => session.generation += 1,
        }
    }
}

/// Groups rows of an index's name and a column's name, in which an empty column makes the index unusable.
fn unique_keys(rows: Vec<Vec<String>>) -> Vec<Vec<String>> {
    let columns = |rows: &[Vec<String>]| {
        let names = rows.iter().map(|row| Some(row[1].clone()));
        let names = names.map(|name| name.filter(|name| !name.is_empty()));
        names.collect::<Option<_>>().unwrap_or_default()
    };
    rows.chunk_by(|a, b| a[0] == b[0]).map(columns).collect()
}
