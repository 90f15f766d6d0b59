//! What the capture gives to the passes of a copy: the database's identity, its tables, changes and chunks.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::copy::digest;
use odeon_connect_cdc::copy::passes::{Coverage, Found, LARGE_ROW, NO_KEY, Order, Passes, Reading};
use odeon_connect_cdc::{Change, ChunkRequest, Events, Flavor, TableId};

use crate::catalog::TableInfo;
use crate::connection::quote;
use crate::layout::Layout;
use crate::pgoutput::{self, Cell};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::session::Session;
use crate::table::CapturedTable;
use crate::visibility::View;
use crate::{check, unpublished};

/// Identifies the database before the reader gives up its stored position, if it has one.
pub(crate) async fn start_over(reader: &Reader, session: &mut Session) -> Result<()> {
    let (options, position) = (&*reader.options, &reader.position);
    let (Some(passes), Some(history)) = (&options.common.copy, &reader.history) else {
        return Ok(());
    };
    let (own, reach) =
        (position.timeline.as_ref().filter(|read| history.has_system_of(read)), position.reach());
    if own
        .is_some_and(|read| reach > reader.server.lsn || history.divergence(read, reach).is_some())
    {
        passes.note_restore();
    }
    // A database that is restored from a dump has another OID.
    let oid = session
        .query("SELECT oid FROM pg_database WHERE datname = current_database()")
        .await?
        .concat()
        .concat();
    let (host, port, system) =
        (&options.connection.host, options.connection.port, &history.at(reach).system);
    passes.start_over(format!(
        "{host}:{port}/{} (system {system}, database {oid})",
        options.database
    ));
    Ok(())
}

/// Reports the tables of a new layout.
pub(crate) fn survey(reader: &Reader, layout: &Layout) {
    let (Some(passes), Some(publication)) = (&reader.options.common.copy, &layout.publication)
    else {
        return;
    };
    let mut tables = BTreeMap::<TableId, Found>::new();
    for (table, root) in layout.captured() {
        let found = tables.entry(root.name.id()).or_default();
        let [addition, attachment] = layout.membership(table).unwrap_or_default();
        let TableInfo { oid, version, key, .. } = table;
        found.definition += &format!("{oid} {version} {addition} {attachment} {};", key.join(","));
        if root.key.is_empty() {
            found.obstacle = Some(NO_KEY.to_owned());
        } else if !layout.is_published(table) {
            found.obstacle = Some(unpublished::left_out(reader, layout, publication, table));
        } else if layout.readable(table).is_none() {
            let grant = check::grant(&reader.options, &[root]);
            found.obstacle = Some(format!("the user may not read the table; run `{grant}`"));
        }
    }
    passes.survey(tables);
}

/// Writes a change by the transaction `xid`. `view` is that of the held chunk.
pub(crate) fn change(
    passes: &Passes,
    table: &mut CapturedTable,
    change: Change,
    (view, xid): (&View, u32),
    events: &mut Events,
) {
    let id = TableId::new(&table.schema, &table.name);
    // The replica identity lacks a column of the key, so the log does not show which key has gone.
    if !table.has_key_in_log() && matches!(change, Change::Update { .. } | Change::Delete(_)) {
        passes.repair(Some(&id));
        if matches!(change, Change::Delete(_)) {
            return;
        }
    }
    let order = match (view.sees(xid), view.may_see(xid)) {
        (true, _) => Order::Seen,
        (false, true) => Order::Uncertain,
        (false, false) => Order::Unseen,
    };
    let unavailable = table.unavailable.take().unwrap_or_default().indexes;
    passes.change(&id, &table.events, change, unavailable, order, events);
}

/// Prepares a chunk's transaction. A pass reads the rows that row security shows, and reports that.
pub(crate) async fn prepare(session: &mut Session) -> Result<()> {
    session
        .query(&format!("SET LOCAL row_security = on; {}", digest::session(Flavor::Postgres)))
        .await
        .map(drop)
}

/// An empty chunk of a locked table.
pub(crate) async fn reading(
    reader: &Reader,
    passes: &Passes,
    session: &mut Session,
    layout: &Layout,
    table: &TableInfo,
    scan: &Scan,
) -> Result<Reading> {
    let (root, events) = (layout.root(table).unwrap_or(table), &scan.captured.events);
    let sql = digest::catalog_query(Flavor::Postgres, Some(&root.name.schema), &root.name.name);
    let coverage = Coverage::new(
        Flavor::Postgres,
        passes.options().target,
        events,
        session.query(&sql).await?,
    );
    let mut reading = Reading::new(Arc::clone(events), coverage);
    let members = layout.captured().filter(|(_, other)| other.oid == root.oid);
    let oids = Vec::from_iter(members.map(|(member, _)| member.oid.to_string())).join(",");
    let sql = format!(
        "SELECT row_security_active({}::oid), sum(greatest(reltuples, pg_stat_get_live_tuples(oid)))::int8
        FROM pg_class WHERE oid = ANY ('{{{oids}}}')",
        layout.readable(table).unwrap_or(table).oid
    );
    let facts = session.query(&sql).await?.concat();
    reading.estimated_rows =
        facts.get(1).and_then(|rows| rows.parse().ok()).filter(|rows| *rows > 0);
    let published = layout.publication.as_ref().and_then(|publication| publication.entry(table));
    if facts.first().is_none_or(|is_active| is_active != "f") {
        let user = quote(&reader.options.connection.user);
        reading.hidden =
            Some(format!("row security may hide rows; run `ALTER ROLE {user} BYPASSRLS`"));
    } else if published.is_some_and(|published| published.row_filter.is_some()) {
        let name = quote(&reader.options.publication);
        reading.hidden =
            Some(format!("publication {name} has a row filter for the table; remove it"));
    }
    Ok(reading)
}

/// Runs a chunk's query, and returns the last row's key if more may follow.
pub(crate) async fn receive(
    reader: &Reader,
    session: &mut Session,
    (scan, sql): (&mut Scan, &str),
    request: &ChunkRequest,
    reading: &mut Reading,
) -> Result<Option<Vec<Cell>>> {
    session.start(&reading.with_digests(sql)).await?;
    let (mut last_key, mut count) = (None, 0);
    while let Some(message) = session.next_row().await? {
        count += 1;
        if message.oversized.is_some() {
            reading.skipped = Some(LARGE_ROW.to_owned());
        } else if !reading.is_full() {
            let bytes = message.body.len();
            let mut cells = pgoutput::data_row(message.body)?;
            last_key = Some(scan.split_key(&mut cells));
            let row = cells.split_off(reading.digester().expressions().len().min(cells.len()));
            let digest = reading
                .digester()
                .digest(cells.iter().map(|cell| cell.text().map(|text| &text[..])));
            scan.captured.allow_nulls(&reader.emitter, &row)?;
            match scan.captured.row(row) {
                Err(error) if error.is_fatal() => reading.skipped = Some(error.to_string()),
                values => reading.push(values?, digest, bytes),
            }
        }
    }
    let has_more = count == request.limit || reading.is_full();
    match &reading.skipped {
        Some(reason) if has_more && last_key.is_none() => Err(ConnectError::fatal(reason.clone())),
        _ => Ok(last_key.filter(|_| has_more)),
    }
}
