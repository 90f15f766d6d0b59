//! Opens a transaction whose snapshot, binlog position and table definitions belong together.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::SnapshotMark;

use crate::capture::Capture;
use crate::config::Options;
use crate::connection::quote;
use crate::labels;
use crate::position::{BinlogPosition, Checkpoint};
use crate::protocol::{Client, DEFAULT_TIMEOUT};
use crate::schema_changes::TableChange;
use crate::server::{Catalog, Created, Server};
use crate::table::TableName;

/// Without a lock, how long the start waits for the transactions that are already in the binlog.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Tables = BTreeMap<TableName, Created>;

/// Leaves the transaction open, replaces the capture's definitions and describes them in the schema change topic.
pub(super) async fn at_current_position(
    capture: &mut Capture,
    client: &mut Client,
) -> Result<(Checkpoint, Catalog)> {
    capture.task.set_progress("snapshot: reading the definitions of the tables");
    let Capture { server, options, .. } = &*capture;
    // The definitions are read before and after instead of under the lock, which keeps the lock short.
    let catalog = Server::catalog(client, options).await?;
    let before = server.definitions(client, &catalog, options).await?;
    catalog.check_supported()?;
    let position = open(capture, client).await?;
    let catalog = Server::catalog(client, options).await?;
    let mut tables = server.definitions(client, &catalog, options).await?;
    remove_changed(&before, &mut tables, options)?;
    let checkpoint = Checkpoint {
        position,
        server: Some(server.identity().to_owned()),
        ..Checkpoint::default()
    };
    Box::pin(super::skipped::report(capture, &checkpoint.position, &tables)).await;
    describe(capture, &checkpoint, &catalog, &tables).await?;
    capture.definitions.retain(|_| false);
    // Reading labels in the snapshot's transaction would lock their tables until it ends.
    let mut other = capture.connect().await?;
    store(capture, &mut other, &catalog, tables, None).await?;
    other.close().await;
    capture.reset_state();
    Ok((checkpoint, catalog))
}

/// Adds the current definitions of the `selected` tables that have none. Returns their position.
pub(crate) async fn add_definitions(
    capture: &mut Capture,
    client: &mut Client,
    selected: impl Fn(&Capture, &TableName) -> bool,
) -> Result<BinlogPosition> {
    let Capture { server, options, definitions, .. } = &*capture;

    let is_missing =
        |name: &TableName| selected(capture, name) && definitions.table(name).is_none();
    let mut catalog = Server::catalog(client, options).await?;
    catalog.tables.retain(|name, _| is_missing(name));
    let before = server.definitions(client, &catalog, options).await?;
    let position = server.position(client).await?;
    let mut catalog = Server::catalog(client, options).await?;
    catalog.tables.retain(|name, _| is_missing(name));
    let mut tables = server.definitions(client, &catalog, options).await?;
    remove_changed(&before, &mut tables, options)?;
    store(capture, client, &catalog, tables, Some(&position)).await?;
    Ok(position)
}

/// Keeps the definitions that have not changed since `before`. A change of a captured table is a retriable error.
fn remove_changed(before: &Tables, tables: &mut Tables, options: &Options) -> Result<()> {
    let has_changed = |name: &&TableName| {
        before.get(*name).map(|one| &one.table) != tables.get(*name).map(|one| &one.table)
    };
    let changed: Vec<_> = before.keys().chain(tables.keys()).filter(has_changed).cloned().collect();
    for name in changed {
        if options.captures(&name) {
            return Err(ConnectError::retriable(format!(
                "the table {name} was altered while its definition was read"
            )));
        }
        tables.remove(&name);
    }
    Ok(())
}

async fn store(
    capture: &mut Capture,
    client: &mut Client,
    catalog: &Catalog,
    mut tables: Tables,
    read_at: Option<&BinlogPosition>,
) -> Result<()> {
    for (name, (charset, _)) in &catalog.databases {
        if !capture.definitions.has_database(name) {
            capture.definitions.set_database(name, Some(charset.clone()));
        }
    }
    for name in catalog.tables.keys() {
        let mut table = tables.remove(name).map(|created| created.table);
        if let Some(table) = &mut table
            && capture.options.captures(name)
        {
            labels::resolve(client, &capture.server, name, table).await?;
        }
        capture.definitions.set_table(name, table, read_at.cloned());
    }
    Ok(())
}

/// Sets up a session that reads tables.
pub(crate) async fn prepare_session(client: &mut Client, server: &Server) -> Result<()> {
    let time_limit = if server.is_mariadb { "max_statement_time" } else { "max_execution_time" };
    client.query(&format!("SET SESSION {time_limit} = 0")).await?;
    client.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    Ok(())
}

pub(super) async fn transaction(client: &mut Client, server: &Server) -> Result<()> {
    prepare_session(client, server).await?;
    client.query("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    Ok(())
}

/// Starts the transaction, and returns a position that is not after its snapshot.
async fn open(capture: &Capture, client: &mut Client) -> Result<BinlogPosition> {
    let server = &capture.server;
    if server.is_mariadb {
        transaction(client, server).await?;
        let position = Server::snapshot_position(client).await?;
        return server.with_gtids(client, position).await;
    }
    let is_locked = lock(capture, client).await?;
    let position = server.position(client).await?;
    if !is_locked && !capture.wait_for_commits(client, &position, None, COMMIT_TIMEOUT).await? {
        return Err(ConnectError::retriable(
            "a transaction is in the binlog but has not committed",
        ));
    }
    transaction(client, server).await?;
    if is_locked {
        client.query("UNLOCK TABLES").await?;
    }
    client.query("SET SESSION lock_wait_timeout = 10, wait_timeout = 86400").await?;
    Ok(position)
}

/// Tries to take the global read lock.
async fn lock(capture: &Capture, client: &mut Client) -> Result<bool> {
    // A flush that waits for a statement blocks that statement's tables until it ends, even after the flush timed out.
    const LONG_STATEMENTS: &str = "SELECT 1 FROM information_schema.PROCESSLIST \
        WHERE COMMAND IN ('Query', 'Execute') AND TIME > 1 AND INFO IS NOT NULL LIMIT 1";
    let Some(seconds) = capture.options.lock_seconds else {
        return Ok(false);
    };
    let reason = if client.query(LONG_STATEMENTS).await.is_ok_and(|rows| !rows.is_empty()) {
        "a long statement is running".to_owned()
    } else {
        // The second timeout releases the lock if the worker freezes while it holds it.
        client
            .query(&format!("SET SESSION lock_wait_timeout = {seconds}, wait_timeout = 5"))
            .await?;
        client.set_timeout(DEFAULT_TIMEOUT + Duration::from_secs(seconds));
        let locked = client.query("FLUSH NO_WRITE_TO_BINLOG TABLES WITH READ LOCK").await;
        client.set_timeout(DEFAULT_TIMEOUT);
        match locked {
            Ok(_) => return Ok(true),
            Err(failure) if failure.code.is_some() => failure.error.to_string(),
            Err(failure) => return Err(failure.into()),
        }
    };
    capture.task.count_event("snapshots_without_lock", 1);
    tracing::warn!(
        connector = capture.task.connector(),
        reason,
        "MySQL snapshot starts without the global read lock; changes made at this moment may appear twice"
    );
    Ok(false)
}

/// Writes statements that would recreate the databases, in Debezium's order.
async fn describe(
    capture: &mut Capture,
    checkpoint: &Checkpoint,
    catalog: &Catalog,
    tables: &Tables,
) -> Result<()> {
    let [charset, collation] =
        ["character_set_server", "collation_server"].map(|name| capture.server.variable(name));
    let mut statements = vec![(
        "",
        format!("SET character_set_server={charset}, collation_server={collation}"),
        None,
    )];
    for name in tables.keys() {
        let change = TableChange { kind: "DROP", name, table: None };
        statements.push((
            &name.database,
            format!("DROP TABLE IF EXISTS {}", name.quoted()),
            Some(change),
        ));
    }
    for (database, (charset, collation)) in &catalog.databases {
        let quoted = quote(database);
        statements.push((database, format!("DROP DATABASE IF EXISTS {quoted}"), None));
        statements.push((
            database,
            format!("CREATE DATABASE {quoted} CHARSET {charset} COLLATE {collation}"),
            None,
        ));
        statements.push((database, format!("USE {quoted}"), None));
        let own = tables
            .range(TableName::new(database, "")..)
            .take_while(|(name, _)| name.database == *database);
        for (name, created) in own {
            let change = TableChange { kind: "CREATE", name, table: Some(&created.table) };
            statements.push((database, created.sql.clone(), Some(change)));
        }
    }
    let origin = super::origin(capture, &checkpoint.position);
    for (database, ddl, change) in statements {
        capture.schema_change((&origin, SnapshotMark::True), database, &ddl, change)?;
        if capture.events.is_full() {
            capture.send().await?;
        }
    }
    Ok(())
}
