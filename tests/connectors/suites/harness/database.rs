//! PostgreSQL or MySQL, for the tests that treat both alike.

use serde_json::{Value, json};
use tokio_postgres::error::SqlState;

use super::{MySql, PASSWORD, Postgres, Rows, USER, merged, mysql, postgres};

const MYSQL_LOCK_WAIT_TIMEOUT: u16 = 1205;

/// A server whose changes can be captured.
pub(crate) enum SourceDatabase {
    Postgres(Postgres),
    MySql(MySql),
}

impl SourceDatabase {
    pub(crate) fn port(&self) -> u16 {
        match self {
            Self::Postgres(server) => server.port,
            Self::MySql(server) => server.port,
        }
    }

    /// Kills the server, copies one of its directories over another, and starts it. Its data is in `data`.
    pub(crate) async fn copy_volume(&mut self, from: &str, to: &str) {
        match self {
            Self::Postgres(server) => {
                server.process.kill();
                server.directory.copy(from, to);
                server.restart().await;
            }
            Self::MySql(server) => {
                server.process.kill();
                server.directory.copy(from, to);
                server.restart().await;
            }
        }
    }

    /// The name of a table of the database `test`, as a connector's lists and topics have it.
    pub(crate) fn qualified(&self, table: &str) -> String {
        match self {
            Self::Postgres(_) => format!("public.{table}"),
            Self::MySql(_) => format!("{USER}.{table}"),
        }
    }

    pub(crate) async fn session(&self, database: &str) -> SqlSession {
        match self {
            Self::Postgres(server) => SqlSession::Postgres(server.connect(database).await),
            Self::MySql(server) => {
                let mut session = SqlSession::MySql(server.connect().await);
                session.sql(&format!("USE {database}")).await;
                session
            }
        }
    }

    /// Runs statements in a new session of the database `test`.
    pub(crate) async fn sql(&self, statements: &str) -> Rows {
        self.session(USER).await.sql(statements).await
    }

    /// The configuration of a capture connector. `name` is its topic prefix and its replication slot. `port`, which
    /// may be a proxy's, also determines its replica id.
    pub(crate) fn source(&self, name: &str, port: u16) -> Value {
        let common = json!({
            "database.hostname": "127.0.0.1",
            "database.port": port.to_string(),
            "database.user": USER,
            "database.password": PASSWORD,
            "topic.prefix": name,
        });
        let own = match self {
            Self::Postgres(_) => json!({
                "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
                "database.dbname": USER,
                "plugin.name": "pgoutput",
                "slot.name": name,
            }),
            Self::MySql(_) => json!({
                "connector.class": "io.debezium.connector.mysql.MySqlConnector",
                "database.server.id": format!("1{port}"),
                "database.ssl.mode": "disabled",
            }),
        };
        merged(common, own)
    }
}

/// A superuser's session.
pub(crate) enum SqlSession {
    Postgres(tokio_postgres::Client),
    MySql(mysql_async::Conn),
}

pub(crate) struct SqlFailure {
    pub(crate) message: String,
    pub(crate) is_lock_timeout: bool,
}

impl SqlSession {
    pub(crate) async fn sql(&mut self, statements: &str) -> Rows {
        let rows = self.try_sql(statements).await;
        rows.unwrap_or_else(|failure| panic!("{statements}: {}", failure.message))
    }

    pub(crate) async fn try_sql(&mut self, statements: &str) -> Result<Rows, SqlFailure> {
        match self {
            Self::Postgres(client) => {
                postgres::query(client, statements).await.map_err(|error| SqlFailure {
                    message: error
                        .as_db_error()
                        .map_or_else(|| error.to_string(), ToString::to_string),
                    is_lock_timeout: error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE),
                })
            }
            Self::MySql(session) => {
                mysql::query(session, statements).await.map_err(|error| SqlFailure {
                    message: error.to_string(),
                    is_lock_timeout: matches!(
                        error,
                        mysql_async::Error::Server(error) if error.code == MYSQL_LOCK_WAIT_TIMEOUT
                    ),
                })
            }
        }
    }
}
