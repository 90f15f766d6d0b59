//! Captured tables whose changes the server does not send, or did not send for a time.

use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::Loss;
use serde::Deserialize;

use crate::ambiguity::stop_or_count;
use crate::catalog::TableInfo;
use crate::connection::quote;
use crate::inventory::State;
use crate::layout::Layout;
use crate::publication::{self, Publication, identity_problem, only};
use crate::reader::Reader;
use crate::session::Session;
use crate::{check, locks};

/// Why a topic is incomplete.
pub(crate) const INTERRUPTED: &str = "the server did not publish the table's changes for a time";

/// An idle session reports its statistics within ten seconds.
const STATISTICS_DELAY_MS: u64 = 11_000;

/// The time between a table's rename and its publication.
#[derive(Deserialize)]
struct Gap {
    /// The transaction that renamed the table.
    xid: u32,
    /// Whether the server has counted a delete or an update that may have changed a key, or does not count them.
    may_have_removals: bool,
}

/// Adapts the publication to `layout`, and reports the tables that it lacks or harms. Returns whether to try again.
pub(crate) async fn publish(
    reader: &Reader,
    session: &mut Session,
    layout: &Layout,
) -> Result<bool> {
    let (options, server, tables) = (&*reader.options, &reader.server, &layout.tables);
    let Some(publication) = &layout.publication else {
        return Ok(false);
    };
    // The end is reported too, since changes were missed after an earlier acknowledgement.
    if reader.problems().set_notice("operations", publication.omission(options, server, tables)) {
        reader.problems().mark_incomplete(None, "the publication has left out some operations");
    }
    let (mut problems, mut retries) = (Vec::new(), false);
    for table in publication.harmed(server, tables) {
        let (name, cause) = (table.name.quoted(), identity_problem(table));
        problems.push((
            table,
            format!("PostgreSQL rejects UPDATE and DELETE on the published table {name}: {cause}"),
        ));
    }
    // A copy's sink reports its unpublished tables, until an operator excludes them.
    if options.common.copy.is_none() {
        for table in publication.missing(options, server, tables) {
            problems.push((table, left_out(reader, layout, publication, table)));
        }
    }
    let changes = [
        ("DROP", publication.to_drop(server, tables)),
        ("ADD", publication.to_add(options, server, tables)),
    ];
    for (action, tables) in changes {
        // Each table has its own statement, so that its lock or its owner does not keep the others out.
        for table in tables {
            let statement = alter(reader, action, table);
            let Err(error) =
                session.query(&format!("SET LOCAL lock_timeout = 100; {statement}")).await
            else {
                tracing::info!(
                    connector = reader.task.connector(),
                    ?statement,
                    "changed the publication"
                );
                continue;
            };
            let Some(code) = error.sql_state() else {
                return Err(error);
            };
            session.drain().await?;
            let failed = |cause: String| format!("the connector cannot run {statement}: {cause}");
            let problem = match code {
                // The next layout differs.
                _ if publication::is_outdated(&error) => continue,
                "55P03" => failed(locks::held(session, &[table.oid]).await?),
                // The user does not own the table and the publication, or the server is a standby.
                "42501" | "25006" if action == "ADD" => {
                    left_out(reader, layout, publication, table)
                }
                _ => failed(error.to_string()),
            };
            if options.is_strict && error.is_fatal() {
                return Err(stop(&problem));
            }
            retries |= !error.is_fatal() && code != "25006";
            problems.push((table, problem));
        }
    }
    let problems = problems
        .into_iter()
        .map(|(table, text)| (layout.root(table).unwrap_or(table).name.id(), text));
    reader.problems().set_left_out(problems.collect());
    Ok(retries)
}

fn alter(reader: &Reader, action: &str, table: &TableInfo) -> String {
    let name = quote(&reader.options.publication);
    format!("ALTER PUBLICATION {name} {action} TABLE {}", only(&[table]))
}

/// Why a captured table is not streamed, and the next step. No step makes the application's writes fail.
pub(crate) fn left_out(
    reader: &Reader,
    layout: &Layout,
    publication: &Publication,
    table: &TableInfo,
) -> String {
    let name = table.name.quoted();
    let cause = if let Some(entry) = publication.entry(table) {
        format!(
            "the server sends its changes as those of {}; capture that table",
            entry.name.quoted()
        )
    } else if !table.is_logged {
        format!("it is unlogged; run `ALTER TABLE {name} SET LOGGED`")
    } else if !table.is_partitioned && !publication.is_safe(&reader.server, table) {
        identity_problem(table)
    } else {
        let mut statements = alter(reader, "ADD", table);
        if layout.readable(table).is_none() {
            statements += &format!("; {}", check::grant(&reader.options, &[table]));
        }
        format!(
            "the publication lacks it; have a superuser, or a role that owns both, run `{statements}`"
        )
    };
    // No list can leave out a part of a captured table.
    let alternative = if table.ancestors.is_empty() { ", or exclude the table" } else { "" };
    format!("table {name} is not streamed, because {cause}{alternative}")
}

fn stop(problem: &str) -> ConnectError {
    ConnectError::retriable(format!(
        "{problem}. To continue, set event.processing.failure.handling.mode=warn"
    ))
}

/// Fails a strict task while the connector cannot add a captured table to the publication.
pub(crate) fn check_left_out(reader: &Reader, layout: &Layout) -> Result<()> {
    let options = &reader.options;

    let Some(publication) =
        layout.publication.as_ref().filter(|own| options.is_strict && own.is_extended)
    else {
        return Ok(());
    };
    let missing = publication.missing(options, &reader.server, &layout.tables);
    // Earlier releases have continued without such a table in the mode `filtered`.
    let was_left_out = |oid| {
        options.autocreate.is_some()
            && reader.inventory.get(oid).is_some_and(|entry| entry.state == State::Unpublished)
    };
    // No publication can have an unlogged table.
    match missing.into_iter().find(|table| table.is_logged && !was_left_out(table.oid)) {
        Some(table) => Err(stop(&left_out(reader, layout, publication, table))),
        None => Ok(()),
    }
}

/// Checks the tables, each with its root, that have taken the name of a streamed table. Returns false while a strict
/// task waits for one to be published.
///
/// # Errors
/// The task is strict, and a table will not be published, or may have lost rows before it was.
pub(crate) async fn check_replacements(
    reader: &mut Reader,
    layout: &Layout,
    tables: &[(&TableInfo, &TableInfo)],
) -> Result<bool> {
    let Some(publication) = layout.publication.as_ref().filter(|own| !own.has_all_tables) else {
        return Ok(true);
    };
    let is_strict = reader.options.is_strict;
    for (table, root) in tables.iter().filter(|(table, _)| !layout.is_published(table)) {
        if is_strict {
            let missing = publication.missing(&reader.options, &reader.server, &layout.tables);
            return match missing.iter().any(|other| other.oid == table.oid) {
                true => Err(stop(&left_out(reader, layout, publication, table))),
                false => Ok(false),
            };
        }
        reader.emitter.losses().count(Loss::ReplacedUnpublished, &root.name.to_string(), "");
    }
    let mut found = gaps(reader, layout, tables).await?;
    // A task that was not running has missed more than a moment, so it waits for complete statistics.
    if is_strict
        && found.iter().any(|(_, gap)| reader.is_backlog(gap.xid))
        && found.iter().all(|(_, gap)| !gap.may_have_removals)
    {
        let delay_ms = match reader.server.sender_timeout_ms {
            0 => STATISTICS_DELAY_MS,
            timeout_ms => STATISTICS_DELAY_MS.min(timeout_ms / 2),
        };
        reader.task.clock().sleep(Duration::from_millis(delay_ms)).await;
        found = gaps(reader, layout, tables).await?;
    }
    for (root, gap) in found {
        if is_strict && gap.may_have_removals {
            let problem = format!(
                "table {} was replaced before the new table was published, and rows that were deleted meanwhile would \
                 remain in its topic",
                root.name.quoted()
            );
            stop_or_count(reader, Loss::ReplacedUnpublished, &root.name, &problem)?;
        } else {
            let losses = reader.emitter.losses();
            losses.count(Loss::ReplacedUnpublished, &root.name.to_string(), "");
        }
    }
    Ok(true)
}

/// The roots of those published `tables` that were added only after the root's rename, which renamed its row type too.
async fn gaps<'a>(
    reader: &mut Reader,
    layout: &Layout,
    tables: &[(&TableInfo, &'a TableInfo)],
) -> Result<Vec<(&'a TableInfo, Gap)>> {
    let mut found = Vec::new();
    for (table, root) in tables {
        let [addition, _] = layout.membership(table).unwrap_or_default();
        let sql = format!(
            "SELECT t.xmin::text::int8 AS xid,
                pg_is_in_recovery() OR NOT current_setting('track_counts')::bool
                    OR pg_stat_get_tuples_deleted(own.oid) > 0
                    OR pg_stat_get_tuples_updated(own.oid) > pg_stat_get_tuples_hot_updated(own.oid)
                    AS may_have_removals
            FROM pg_class own, pg_class root JOIN pg_type t ON t.oid = root.reltype, pg_publication_rel r
            WHERE own.oid = {} AND root.oid = {} AND r.oid = {addition} AND age(r.xmin) < age(t.xmin)",
            table.oid, root.oid
        );
        let mut session = reader.take_session().await?;
        let gap = session.select::<Gap>(&sql).await?.pop();
        found.extend(gap.map(|gap| (*root, gap)));
        reader.keep_session(session);
    }
    Ok(found)
}
