//! What the connector needs from the server and the account, each with what provides it.

use odeon_connect::{ConfigError, ConnectError, DatabaseCause, Result, TaskContext};
use odeon_connect_cdc::SnapshotMode;

use crate::binlog::dump::Dump;
use crate::config::Options;
use crate::connection::quote;
use crate::position::BinlogPosition;
use crate::protocol::{Client, TextRow};
use crate::server::Server;

const HOST: &str = "database.hostname";
const USER: &str = "database.user";
/// Validation tries to read this many tables.
const MAX_CHECKED_TABLES: usize = 500;

/// The server's settings that keep the connector from working.
pub(crate) fn of_settings(server: &Server, options: &Options) -> Vec<ConfigError> {
    let mut problems = Vec::new();
    if server.variable("log_bin") != "ON" {
        let message = "the server writes no binlog: set log_bin in its options, remove skip-log-bin, and restart it";
        problems.push(ConfigError::new(HOST, message));
    }
    if options.common.snapshot_mode == SnapshotMode::InitialOnly {
        return problems;
    }
    for (name, required) in [("binlog_format", "ROW"), ("binlog_row_image", "FULL")] {
        let value = server.variable(name);
        // A server without the variable has only the required behaviour.
        if value != required && !value.is_empty() {
            let fix = match server.is_mariadb || server.version() < (8, 0) {
                true => format!("SET GLOBAL {name} = '{required}', set it in the option file too"),
                false => format!("SET PERSIST {name} = '{required}'"),
            };
            let message = format!(
                "{name} is {value}, but must be {required}: run {fix}, and reconnect the clients"
            );
            problems.push(ConfigError::new(HOST, message));
        }
    }
    if server.variable("server_id") == options.replica_id.to_string() {
        let message = format!(
            "database.server.id must differ from the server's own id, {}",
            options.replica_id
        );
        problems.push(ConfigError::new("database.server.id", message));
    }
    problems
}

/// Connects and returns every problem that it finds.
pub(crate) async fn check(options: &Options, task: &TaskContext) -> Vec<ConfigError> {
    let mut problems = Vec::new();
    if let Err(error) = collect(options, task, &mut problems).await {
        let key = match error.database_cause() {
            // A denied login, database or privilege, or a locked account.
            Some(DatabaseCause::MySql(1044 | 1045 | 1227 | 1698 | 3118 | 3955 | 4151)) => {
                "database.password"
            }
            Some(DatabaseCause::Tls) => "database.ssl.mode",
            _ => HOST,
        };
        problems.push(ConfigError::new(key, error.to_string()));
    }
    problems
}

async fn collect(
    options: &Options,
    task: &TaskContext,
    problems: &mut Vec<ConfigError>,
) -> Result<()> {
    let mut client = Client::connect(&options.connection, task).await?;
    let server = Server::inspect(&mut client).await?;
    problems.extend(of_settings(&server, options));
    let account = account(&mut client).await?;
    let lacks = |privilege: &str, object: &str| {
        let grant = format!("GRANT {privilege} ON {object} TO {account}");
        ConfigError::new(USER, format!("the account lacks the privilege {privilege}: run {grant}"))
    };

    // A locked table must not delay the validation.
    client.query("SET SESSION lock_wait_timeout = 1").await?;
    let catalog = Server::catalog(&mut client, options).await?;
    catalog.check_supported()?;
    let captured: Vec<_> = catalog.tables.keys().filter(|name| options.captures(name)).collect();
    for name in captured.iter().take(MAX_CHECKED_TABLES) {
        if is_denied(&mut client, &format!("SELECT 1 FROM {} LIMIT 0", name.quoted())).await? {
            problems.push(lacks("SELECT", &name.quoted()));
        }
    }
    // The server hides what an account may not read. Without that, the databases may just not exist yet.
    if catalog.databases.is_empty() && may_hide_tables(&mut client).await? {
        let problem = lacks("SELECT", "*.*");
        problems.push(ConfigError::new(
            USER,
            format!(
                "no database to capture is visible; {}, or grant it on the captured databases",
                problem.message
            ),
        ));
    }

    let status = match server.binlog_status(&mut client).await {
        Err(failure) if failure.is_denied() => {
            problems.push(lacks("REPLICATION CLIENT", "*.*"));
            TextRow::default()
        }
        status => status?,
    };
    if options.common.snapshot_mode == SnapshotMode::InitialOnly
        || server.variable("log_bin") != "ON"
    {
        client.close().await;
        return Ok(());
    }
    let lists =
        |column: usize, database: &str| status.get(column).split(',').any(|name| name == database);
    let is_logged = |database: &str| {
        if status.get(2).is_empty() { !lists(3, database) } else { lists(2, database) }
    };
    if let Some(name) = captured.iter().find(|name| !is_logged(&name.database)) {
        let message = format!(
            "the binlog leaves out the captured database {}, because of binlog-do-db or binlog-ignore-db",
            quote(&name.database)
        );
        problems.push(ConfigError::new(HOST, message));
    }
    if ["log_replica_updates", "log_slave_updates"]
        .iter()
        .any(|name| server.variable(name) == "OFF")
        && is_replica(&server, &mut client).await?
    {
        let message = "the server is a replica that does not log what it applies: start it with log_slave_updates";
        problems.push(ConfigError::new(HOST, message));
    }
    // The id 0 asks for a dump that ends by itself, and does not end the dump of a running task.
    let end = BinlogPosition {
        file: status.get(0).to_owned(),
        offset: status.get(1).parse().unwrap_or(4),
        gtids: None,
    };
    let mut dump = Dump::request(client, &end, 0, server.is_mariadb).await?;
    if dump.next().await.is_err_and(|failure| failure.is_denied()) {
        problems.push(lacks("REPLICATION SLAVE", "*.*"));
    }
    Ok(())
}

/// The session's account, as SQL.
pub(crate) async fn account(client: &mut Client) -> Result<String> {
    let current = client.query_row("SELECT CURRENT_USER()").await?;
    let (user, host) = current.get(0).rsplit_once('@').unwrap_or((current.get(0), "%"));
    Ok(format!("{}@{}", quote(user), quote(host)))
}

/// Whether the account lacks the global privilege to read, so that the catalog may be incomplete.
pub(crate) async fn may_hide_tables(client: &mut Client) -> Result<bool> {
    is_denied(client, "SELECT 1 FROM mysql.db LIMIT 0").await
}

/// Describes a server of Amazon RDS that keeps no binlog.
pub(crate) async fn rds_retention(client: &mut Client) -> Result<Option<String>> {
    const UNSET: &str = "SELECT 1 FROM mysql.rds_configuration \
        WHERE name = 'binlog retention hours' AND COALESCE(value, 0) = 0";
    const PROBLEM: &str = "Amazon RDS purges the binlog as soon as it can, so a short stop of the connector loses \
        changes; run `CALL mysql.rds_set_configuration('binlog retention hours', 168)`";
    match client.query(UNSET).await {
        Err(failure) if failure.is_missing_table() || failure.is_denied() => Ok(None),
        rows => Ok(rows?.first().map(|_| PROBLEM.to_owned())),
    }
}

async fn is_replica(server: &Server, client: &mut Client) -> Result<bool> {
    match server.replica_status(client).await {
        // On MySQL, the missing privilege is a problem of its own.
        Err(failure) if failure.is_denied() => {
            Ok(server.is_mariadb && server.is_replicating(client).await?)
        }
        sources => Ok(!sources?.is_empty()),
    }
}

async fn is_denied(client: &mut Client, sql: &str) -> Result<bool, ConnectError> {
    match client.query(sql).await {
        Err(failure) if failure.code.is_none() => Err(failure.into()),
        result => Ok(result.is_err_and(|failure| failure.is_denied())),
    }
}
