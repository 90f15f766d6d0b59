//! The SQL sink and the polling source. Every scenario runs on PostgreSQL, MySQL and MariaDB.

/// Declares the three tests of each scenario, which is an async function of a [`Kind`].
macro_rules! on_each_database {
    ($($scenario:ident),* $(,)?) => {
        on_each_database!(@one postgres Postgres $($scenario)*);
        on_each_database!(@one mysql MySql $($scenario)*);
        on_each_database!(@one mariadb MariaDb $($scenario)*);
    };
    (@one $module:ident $kind:ident $($scenario:ident)*) => {
        mod $module {$(
            #[tokio::test]
            #[ignore = "needs servers"]
            async fn $scenario() {
                Box::pin(super::$scenario(crate::sql::Kind::$kind)).await;
            }
        )*}
    };
}

mod connection;
mod failures;
mod generated;
mod scenarios;
mod sink;
mod source;
mod tables;
mod widening;
mod zones;

use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use crate::harness::{Certificates, Flavor, MySql, Odeon, PASSWORD, Postgres, Rows, USER};
use crate::harness::{merged, wait_for};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Postgres,
    MySql,
    MariaDb,
}

enum Server {
    Postgres(Postgres),
    MySql(MySql),
}

/// A session whose transaction stays open.
enum Session {
    Postgres(tokio_postgres::Client),
    MySql(mysql_async::Conn),
}

impl Session {
    async fn run(&mut self, sql: &str) {
        match self {
            Self::Postgres(client) => client.batch_execute(sql).await.unwrap(),
            Self::MySql(connection) => connection.query_drop(sql).await.unwrap(),
        }
    }
}

/// A database and a node.
struct Setup {
    server: Server,
    odeon: Odeon,
    kind: Kind,
}

impl Setup {
    async fn start(kind: Kind) -> Self {
        Self::start_with(kind, None).await
    }

    /// The server's time zone is +05:00.
    async fn start_with(kind: Kind, tls: Option<&Certificates>) -> Self {
        let mysql =
            async |flavor| MySql::start_with(flavor, &["--default-time-zone=+05:00"], tls).await;
        let server = match kind {
            Kind::Postgres => {
                Server::Postgres(Postgres::start_with(&["timezone=<+05>-5"], tls).await)
            }
            Kind::MySql => Server::MySql(mysql(Flavor::MySql).await),
            Kind::MariaDb => Server::MySql(mysql(Flavor::MariaDb).await),
        };
        let odeon = Odeon::start().await;
        Self { server, odeon, kind }
    }

    fn pick<T>(&self, postgres: T, mysql: T) -> T {
        match self.kind {
            Kind::Postgres => postgres,
            _ => mysql,
        }
    }

    fn port(&self) -> u16 {
        match &self.server {
            Server::Postgres(server) => server.port,
            Server::MySql(server) => server.port,
        }
    }

    fn url(&self, port: u16) -> String {
        let scheme = format!("{:?}", self.kind).to_lowercase().replace("postgres", "postgresql");
        format!("jdbc:{scheme}://127.0.0.1:{port}/{USER}")
    }

    /// Runs statements in which double quotes enclose a name.
    async fn try_sql(&self, sql: &str) -> Result<Rows, String> {
        match &self.server {
            Server::Postgres(server) => {
                server.try_sql(sql).await.map_err(|error| format!("{error:?}"))
            }
            Server::MySql(server) => {
                let sql = format!("SET sql_mode = 'ANSI_QUOTES,STRICT_ALL_TABLES'; {sql}");
                server.try_sql(&sql).await.map_err(|error| error.to_string())
            }
        }
    }

    async fn sql(&self, sql: &str) -> Rows {
        self.try_sql(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    async fn session(&self) -> Session {
        match &self.server {
            Server::Postgres(server) => Session::Postgres(server.connect(USER).await),
            Server::MySql(server) => Session::MySql(server.connect().await),
        }
    }

    /// Waits until a query has these rows, each with `|` between its columns.
    async fn wait_rows(&self, sql: &str, expected: &[&str]) {
        wait_for(&format!("{sql} to return {expected:?}"), async || {
            let rows = self.try_sql(sql).await;
            let rows = rows.map(|rows| rows.iter().map(|row| row.join("|")).collect::<Vec<_>>());
            if rows.as_ref().is_ok_and(|rows| rows == expected) {
                return Ok(());
            }
            let statuses = self.odeon.rest("GET", "/connectors?expand=status", None).await.1;
            Err(format!("{rows:?}; {statuses}"))
        })
        .await;
    }

    fn config(&self, class: &str, keys: Value) -> Value {
        let base = json!({
            "connector.class": class,
            "connection.url": self.url(self.port()),
            "connection.user": USER,
            "connection.password": PASSWORD,
        });
        merged(base, keys)
    }

    /// Confluent's sink, which upserts plain JSON from the topic `t` by the key `id`.
    fn sink(&self, keys: Value) -> Value {
        let base = json!({
            "topics": "t",
            "insert.mode": "upsert",
            "pk.mode": "record_key",
            "pk.fields": "id",
            "key.converter": "JsonConverter",
            "key.converter.schemas.enable": "false",
            "value.converter": "JsonConverter",
            "value.converter.schemas.enable": "false",
        });
        self.config("io.confluent.connect.jdbc.JdbcSinkConnector", merged(base, keys))
    }

    /// The source, which writes plain JSON to topics that begin with `db-`.
    fn source(&self, keys: Value) -> Value {
        let base = json!({
            "topic.prefix": "db-",
            "poll.interval.ms": "200",
            "value.converter": "JsonConverter",
            "value.converter.schemas.enable": "false",
        });
        self.config("io.confluent.connect.jdbc.JdbcSourceConnector", merged(base, keys))
    }
}

/// The keys that send bad records to the topic `dead`.
fn dead_letters() -> Value {
    json!({
        "errors.tolerance": "all",
        "errors.deadletterqueue.topic.name": "dead",
        "errors.deadletterqueue.topic.replication.factor": "1",
        "errors.deadletterqueue.context.headers.enable": "true",
    })
}

/// The schema of an optional field. `kind` is a type, optionally followed by the name of Debezium's logical type.
fn field(name: &str, kind: &str) -> Value {
    let (kind, logical) = kind.split_once(' ').unwrap_or((kind, ""));
    let logical = (!logical.is_empty()).then(|| format!("io.debezium.{logical}"));
    merged(json!({"field": name, "type": kind, "optional": true}), json!({"name": logical}))
}

/// A struct with its schema, for `JsonConverter`.
fn with_schema(fields: &[Value], payload: Value) -> Value {
    json!({"schema": {"type": "struct", "fields": fields}, "payload": payload})
}

/// A change event with its schema.
fn event(fields: &[Value], op: &str, row: Value) -> Value {
    let side = |name| json!({"field": name, "type": "struct", "optional": true, "fields": fields});
    let source = json!({"field": "source", "type": "struct", "fields": [field("table", "string")]});
    let mut payload = json!({"op": op, "source": {"table": "orders"}});
    payload[if op == "d" { "before" } else { "after" }] = row;
    let mut event =
        with_schema(&[side("before"), side("after"), source, field("op", "string")], payload);
    event["schema"]["name"] = "shop.orders.Envelope".into();
    event
}
