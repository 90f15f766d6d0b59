//! Validation against the server: what would keep the connector from working, and what fixes it.

use std::collections::BTreeSet;

use odeon_connect::{ConfigError, ConnectError, DatabaseCause, Result, TaskContext};
use odeon_connect_cdc::SnapshotMode;

use crate::catalog::{self, Server, TableInfo};
use crate::config::Options;
use crate::connection::quote;
use crate::layout::Layout;
use crate::publication;
use crate::session::{Mode, Session};
use crate::slot::Slot;

const OLDEST_VERSION: u32 = 130_000;
const FAILOVER_VERSION: u32 = 170_000;

/// Changes nothing on the server.
pub(crate) async fn check(options: &Options, task: &TaskContext) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    if let Err(error) = collect(options, task, &mut errors).await {
        errors.push(connection_error(&error));
    }
    errors
}

/// The settings of the server that rule the connector out.
pub(crate) fn server_errors(options: &Options, server: &Server) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    let major = server.version / 10_000;
    if server.version < OLDEST_VERSION {
        let message =
            format!("the server is PostgreSQL {major}, but the connector needs 13 or later");
        errors.push(ConfigError::new("database.hostname", message));
    }
    if options.streams() && server.wal_level != "logical" {
        let step = match server.is_rds {
            true => "set rds.logical_replication to 1 in the parameter group",
            false => "run `ALTER SYSTEM SET wal_level = logical`",
        };
        let message = format!(
            "the server's wal_level is {}, but change data capture needs logical; {step} and restart the server",
            server.wal_level
        );
        errors.push(ConfigError::new("database.hostname", message));
    }
    if options.slot_failover && server.version < FAILOVER_VERSION {
        let message =
            format!("slot.failover needs PostgreSQL 17 or later, but the server is {major}");
        errors.push(ConfigError::new("slot.failover", message));
    }
    errors
}

async fn collect(
    options: &Options,
    task: &TaskContext,
    errors: &mut Vec<ConfigError>,
) -> Result<()> {
    let connect =
        |mode| Session::connect(&options.connection, task, mode, "odeon-connect validation");
    let mut session = connect(Mode::Sql).await?;
    let server = catalog::server(&mut session).await?;
    errors.extend(server_errors(options, &server));
    if server.version < OLDEST_VERSION {
        return Ok(());
    }
    let user = quote(&options.connection.user);
    let layout = Layout::read(&mut session, options).await?;
    let mut has_slot = false;
    if options.streams() {
        match connect(Mode::Replication).await {
            Ok(replication) => replication.close().await,
            Err(error) if error.sql_state() == Some("42501") => {
                let statement = match server.is_rds {
                    true => format!("GRANT rds_replication TO {user}"),
                    false => format!("ALTER ROLE {user} REPLICATION"),
                };
                let message = format!("user {user} may not use replication; run `{statement}`");
                errors.push(ConfigError::new("database.user", message));
            }
            Err(error) => errors.push(connection_error(&error)),
        }
        let slot = Slot::read(&mut session, &options.slot).await?;
        has_slot = slot.is_some();
        let problem = match slot {
            Some(slot) => slot.mismatch(options),
            None => (server.free_slots <= 0).then(|| {
                "the server has no free replication slot; raise max_replication_slots and restart the server"
                    .to_owned()
            }),
        };
        errors.extend(problem.map(|message| ConfigError::new("slot.name", message)));
        if layout.publication.is_none() {
            errors.extend(publication::creation_statement(options, &server, &layout.tables).err());
        }
    }
    // A table that has appeared since the start must not prevent a change of other settings.
    if options.common.snapshot_mode != SnapshotMode::NoData && !has_slot {
        let read = layout.snapshot_tables(options);
        let unreadable: Vec<_> = read
            .iter()
            .filter(|(table, _)| layout.readable(table).is_none())
            .map(|(table, _)| *table)
            .collect();
        if !unreadable.is_empty() {
            let grant = grant(options, &unreadable);
            let message =
                format!("user {user} cannot read every table of the snapshot; run `{grant}`");
            errors.push(ConfigError::new("database.user", message));
        }
    }
    session.close().await;
    Ok(())
}

/// The statements that let the connector's user read these tables.
pub(crate) fn grant(options: &Options, tables: &[&TableInfo]) -> String {
    let user = quote(&options.connection.user);
    let schemas = BTreeSet::from_iter(tables.iter().map(|table| quote(&table.name.schema)));
    let schemas = Vec::from_iter(schemas).join(", ");
    let tables = Vec::from_iter(tables.iter().map(|table| table.name.quoted())).join(", ");
    format!("GRANT USAGE ON SCHEMA {schemas} TO {user}; GRANT SELECT ON {tables} TO {user}")
}

/// Files an error under the key that most likely causes it.
fn connection_error(error: &ConnectError) -> ConfigError {
    let key = match error.sql_state() {
        Some("28P01") => "database.password",
        Some("28000" | "42501") => "database.user",
        Some("3D000") => "database.dbname",
        _ if error.database_cause() == Some(DatabaseCause::Tls) => "database.sslmode",
        _ => "database.hostname",
    };
    ConfigError::new(key, error.to_string())
}
