//! The replication slot: its state, its creation, and whether it still has the stored position.

use std::time::Duration;

use odeon_connect::{ConnectError, Result, TaskContext};
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use crate::config::Options;
use crate::connection::quote;
use crate::history::History;
use crate::position::{Lsn, Position};
use crate::session::Session;

/// How long a slot may stay in use before the task restarts, and how often it is checked.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Deserialize)]
pub(crate) struct Slot {
    plugin: Option<String>,
    database: Option<String>,
    /// `None` while the slot is being created.
    pub(crate) confirmed: Option<Lsn>,
    /// Why the server has invalidated the slot.
    pub(crate) invalidation: Option<String>,
    /// Whether standbys copy the slot, and whether it is such a copy.
    pub(crate) has_failover: bool,
    pub(crate) is_copy: bool,
    /// The backend that uses the slot, and its `application_name`.
    pid: Option<i32>,
    application: Option<String>,
}

/// The `application_name` of a task's sessions. The server may shorten it, so the owner comes first.
pub(crate) fn application_name(owner: &str, connector: &str) -> String {
    format!("odeon-connect {owner} {connector}")
}

impl Slot {
    pub(crate) async fn read(session: &mut Session, name: &str) -> Result<Option<Self>> {
        // The columns about invalidation differ between versions.
        let sql = format!(
            "SELECT s.plugin, s.database, s.confirmed_flush_lsn AS confirmed, s.active_pid AS pid,
                (SELECT application_name FROM pg_stat_get_activity(s.active_pid) WHERE pid = s.active_pid)
                    AS application,
                coalesce(j ->> 'invalidation_reason', CASE WHEN j ->> 'wal_status' = 'lost' THEN 'wal_removed'
                    WHEN j ->> 'conflicting' = 'true' THEN 'conflict with recovery' END) AS invalidation,
                j @> '{{\"failover\": true}}' AS has_failover, j @> '{{\"synced\": true}}' AS is_copy
            FROM pg_replication_slots s, to_jsonb(s) j WHERE s.slot_name = {}",
            escape_literal(name)
        );
        Ok(session.select(&sql).await?.pop())
    }

    /// Why this connector can never use the slot.
    pub(crate) fn mismatch(&self, options: &Options) -> Option<String> {
        let problem = match (self.plugin.as_deref(), self.database.as_deref()) {
            (Some("pgoutput"), Some(database)) if database == options.database => return None,
            (Some("pgoutput"), Some(database)) => {
                format!("belongs to database {}", quote(database))
            }
            (Some(plugin), _) => {
                format!("uses the plugin {plugin}, but only pgoutput is supported")
            }
            (None, _) => "is a physical slot".to_owned(),
        };
        Some(format!("replication slot {} {problem}; choose another slot.name", options.slot))
    }
}

/// Why the changes after `position` cannot be streamed, if they cannot. `end` is the end of the server's log.
pub(crate) fn gap(
    options: &Options,
    slot: Option<&Slot>,
    position: &Position,
    history: &History,
    end: Lsn,
) -> Option<String> {
    let name = &options.slot;
    let Some(slot) = slot else {
        return Some(format!("replication slot {name} does not exist"));
    };
    if let Some(reason) = &slot.invalidation {
        return Some(format!("the server has invalidated replication slot {name} ({reason})"));
    }
    // The slot follows the position, so it is on the timeline of a position that names none.
    let confirmed = slot.confirmed.unwrap_or(position.commit);
    let timeline = position.timeline.as_ref().unwrap_or(history.at(confirmed));
    // `pg_upgrade` moves a slot to another system, and ahead.
    let is_trusted =
        options.trusts_slot && !history.has_system_of(timeline) && confirmed >= position.reach();
    if let Some(cause) = history.divergence(timeline, position.reach()).filter(|_| !is_trusted) {
        return Some(cause);
    }
    if position.reach() > end {
        return Some(format!(
            "the server's log ends at {end}, so it was restored or is another server"
        ));
    }
    match slot.confirmed {
        None => Some(format!("replication slot {name} is being created again")),
        Some(confirmed) if confirmed > position.furthest() && !options.trusts_slot => {
            Some(format!(
                "replication slot {name} is at {confirmed}, so it was recreated or another client has read from it \
             (offset.mismatch.strategy=trust_slot accepts that)"
            ))
        }
        Some(_) => None,
    }
}

pub(crate) fn gap_error(position: &Position, cause: &str) -> ConnectError {
    ConnectError::fatal(format!(
        "the changes after the stored position {} may be lost: {cause}. To start again with a new snapshot, \
         set snapshot.mode=when_needed. A snapshot removes no rows, so empty the copies first",
        position.commit
    ))
}

/// Waits until no backend uses the slot, and returns its state. A backend of an earlier task of this connector is
/// ended; it remains when that task's machine or network has failed.
pub(crate) async fn take_over(
    session: &mut Session,
    task: &TaskContext,
    name: &str,
    owner: &str,
) -> Result<Option<Slot>> {
    let deadline = task.clock().monotonic() + RELEASE_TIMEOUT;
    loop {
        let slot = Slot::read(session, name).await?;
        let Some(Slot { pid: Some(pid), application, .. }) = &slot else {
            return Ok(slot);
        };
        let application = application.as_deref().unwrap_or_default();
        if task.clock().monotonic() >= deadline {
            return Err(ConnectError::retriable(format!(
                "replication slot {name} is in use by process {pid} (application {application:?}); \
                 stop that client, or choose another slot.name"
            )));
        }
        if application.starts_with(&application_name(owner, "")) {
            tracing::info!(
                connector = task.connector(),
                slot = name,
                pid,
                "ending the session of an earlier task"
            );
            // The name is checked again, because the process may have ended and its id been reused.
            let sql = format!(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = {pid} AND application_name = {}",
                escape_literal(application)
            );
            session.query(&sql).await?;
        }
        task.clock().sleep(RELEASE_INTERVAL).await;
    }
}

/// Creates the connector's slot, and returns the position where it starts. With `with_snapshot`, the session's
/// transaction, which must have run no query, then sees exactly the changes before that position.
pub(crate) async fn create(
    session: &mut Session,
    options: &Options,
    with_snapshot: bool,
) -> Result<Lsn> {
    // The form without parentheses is the only one before PostgreSQL 15.
    let how = match (options.slot_failover, with_snapshot) {
        (false, true) => "USE_SNAPSHOT",
        (false, false) => "NOEXPORT_SNAPSHOT",
        (true, true) => "(SNAPSHOT 'use', FAILOVER)",
        (true, false) => "(SNAPSHOT 'nothing', FAILOVER)",
    };
    run_create(session, &options.slot, &format!("LOGICAL pgoutput {how}")).await
}

/// Gives the session's transaction a snapshot at a known position, when the connector's slot exists already.
pub(crate) async fn snapshot_for_existing_slot(session: &mut Session, name: &str) -> Result<Lsn> {
    let lsn = run_create(session, name, "TEMPORARY LOGICAL pgoutput USE_SNAPSHOT").await?;
    remove(session, name).await?;
    Ok(lsn)
}

/// Has standbys copy a slot that was created without `slot.failover`.
pub(crate) async fn enable_failover(session: &mut Session, name: &str) -> Result<()> {
    let command = format!("ALTER_REPLICATION_SLOT {} (FAILOVER)", quote(name));
    session.query(&command).await.map(drop)
}

pub(crate) async fn remove(session: &mut Session, name: &str) -> Result<()> {
    session.query(&format!("DROP_REPLICATION_SLOT {}", quote(name))).await.map(drop)
}

async fn run_create(session: &mut Session, name: &str, how: &str) -> Result<Lsn> {
    let rows = session.query(&format!("CREATE_REPLICATION_SLOT {} {how}", quote(name))).await;
    let rows = rows.map_err(|error| {
        error.in_context(format_args!("failed to create replication slot {name}"))
    })?;
    Lsn::try_from(rows.into_iter().flatten().nth(1).unwrap_or_default())
}
