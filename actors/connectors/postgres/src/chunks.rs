//! Reads the chunks of incremental snapshots.
//!
//! The tables that share a topic are read in the order of their OIDs. A cursor is the OID of the table that is being
//! read, followed by the cursor of its [`Scan`].

use std::sync::Arc;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Chunk, ChunkRequest, TableId};

use crate::catalog::TableInfo;
use crate::copy::hooks;
use crate::layout::Layout;
use crate::pgoutput::{self, Cell};
use crate::reader::Reader;
use crate::scan::{self, Scan, fill_cursor};
use crate::session::Session;

/// The most pages that one query reads of a table without a key.
const PAGES_PER_CHUNK: u32 = 128;
/// With an OID, the condition of a repair that concerns one partition or child table.
pub(crate) const ONLY_TABLE: &str = "tableoid = ";

#[derive(Default)]
pub(crate) struct Chunks {
    /// The last chunk's query, with the OID and the version of its table.
    scan: Option<((u32, i64), Scan)>,
}

impl Chunks {
    /// Reads a chunk in the session's transaction, and has `reader.incremental` hold it. Returns false if the table
    /// has been altered since the layout was read.
    pub(crate) async fn read(
        &mut self,
        reader: &mut Reader,
        session: &mut Session,
        layout: &Layout,
        request: &ChunkRequest,
    ) -> Result<bool> {
        let (first, cursor) = match request.after.split_first() {
            Some((oid, cursor)) => (oid.parse()?, cursor),
            None => (0, &[][..]),
        };
        let tables = members(layout, request);
        if tables.is_empty() {
            follow_rename(reader, layout, &request.table);
            return Ok(true);
        }
        let (table, following) = position_in(session, layout, &tables, first).await?;
        let copy = reader.options.common.copy.clone();
        if copy.is_some() {
            hooks::prepare(session).await?;
        }
        let locked = scan::lock(session, layout, table).await?;
        let Some(locked) = locked.filter(|locked| locked.version == table.version) else {
            return Ok(false);
        };
        let identity = (table.oid, locked.version);
        let mut scan = match self.scan.take() {
            Some((known, scan)) if known == identity && !cursor.is_empty() => scan,
            _ => Scan::new(reader, session, layout, table, true).await?,
        };
        let after = scan.key_of(cursor);
        let (mut condition, mut range_end) =
            (request.condition.as_deref().unwrap_or("true").to_owned(), None);
        if scan.is_by_location() {
            let page = after
                .first()
                .and_then(|tid| tid.strip_prefix('(')?.split(',').next())
                .unwrap_or("0");
            let end = page.parse::<u32>()?.saturating_add(PAGES_PER_CHUNK);
            condition = format!("({condition}) AND ctid < '({end},0)'");
            range_end = (end < locked.pages).then(|| vec![Cell::Text(format!("({end},0)").into())]);
        }
        session.timeout = reader.options.query_timeout;
        let sql = format!("{} LIMIT {}", scan.sql(&after, &condition), request.limit);
        let mut blank = scan.blank_cursor();
        let next = move |last_key: Option<Vec<Cell>>| {
            let Some(key) = last_key.or(range_end) else {
                return following;
            };
            fill_cursor(&mut blank, &key);
            blank.insert(0, table.oid.to_string());
            Some(blank)
        };
        if let Some(passes) = copy {
            let mut reading =
                Box::pin(hooks::reading(reader, &passes, session, layout, table, &scan)).await?;
            let last_key =
                hooks::receive(reader, session, (&mut scan, &sql), request, &mut reading).await?;
            passes.hold(request, reading, next(last_key));
        } else {
            session.start(&sql).await?;
            let (chunk, last_key) = receive(reader, session, &mut scan, request.limit).await?;
            reader.incremental.hold(chunk, next(last_key));
        }
        self.scan = Some((identity, scan));
        Ok(true)
    }
}

/// The table to read at a cursor with the OID `first`, and the cursor after that table. `tables` is not empty.
async fn position_in<'a>(
    session: &mut Session,
    layout: &'a Layout,
    tables: &[&'a TableInfo],
    first: u32,
) -> Result<(&'a TableInfo, Option<Vec<String>>)> {
    // Through their parent, each query of one partition might scan all the others, so the parent is read as a whole.
    let is_indirect = tables.len() > 1 && tables.iter().any(|table| !table.is_readable);
    let parent = layout.root(tables[0]).filter(|root| is_indirect && root.is_partitioned);
    if let Some(parent) = parent
        && !scan::sort_columns(session, parent.oid).await?.is_empty()
    {
        return Ok((parent, None));
    }
    let was_whole = layout.table(first).is_some_and(|earlier| earlier.is_partitioned);
    let index =
        tables.partition_point(|table| !was_whole && table.oid < first).min(tables.len() - 1);
    Ok((tables[index], tables.get(index + 1).map(|next| vec![next.oid.to_string()])))
}

/// Handles a request that no table matches any more.
fn follow_rename(reader: &mut Reader, layout: &Layout, name: &TableId) {
    let names = layout.names();
    if !names.contains(name) {
        // The table is read again if it gets this name back.
        reader.inventory.mark_missing(|entry| entry.name.id() == *name);
        let known = reader.inventory.entries().filter(|(_, entry)| entry.name.id() == *name);
        let renamed = known
            .filter_map(|(_, entry)| Some(layout.table(entry.root)?.name.id()))
            .find(|new| names.contains(new));
        if renamed.is_some() {
            return reader.incremental.rename(name, renamed);
        }
    }
    reader.incremental.abandon("the table has been dropped or renamed, or is no longer captured");
}

/// The tables whose rows the request asks for.
pub(crate) fn members<'a>(layout: &'a Layout, request: &ChunkRequest) -> Vec<&'a TableInfo> {
    let oid = |term: &str| term.strip_prefix(ONLY_TABLE)?.parse::<u32>().ok();
    let only: Option<Vec<_>> =
        request.condition.as_ref().and_then(|condition| condition.split(" OR ").map(oid).collect());
    let named = layout.captured().filter(|(_, root)| root.name.id() == request.table);
    named
        .map(|(table, _)| table)
        .filter(|table| only.as_ref().is_none_or(|only| only.contains(&table.oid)))
        .collect()
}

/// Returns the query's rows, and the last one's key if more may follow.
async fn receive(
    reader: &mut Reader,
    session: &mut Session,
    scan: &mut Scan,
    limit: usize,
) -> Result<(Chunk, Option<Vec<Cell>>)> {
    let (mut chunk, mut last_key, mut count) =
        (Chunk::new(Arc::clone(&scan.captured.events)), None, 0);
    while let Some(message) = session.next_row().await? {
        count += 1;
        match message.oversized {
            _ if chunk.is_full() => {}
            Some(bytes) => reader.reject_oversized(scan.captured.events.topic(), bytes).await?,
            None => {
                let bytes = message.body.len();
                let mut cells = pgoutput::data_row(message.body)?;
                last_key = Some(scan.split_key(&mut cells));
                scan.captured.allow_nulls(&reader.emitter, &cells)?;
                chunk.push(scan.captured.row(cells)?, bytes);
            }
        }
    }
    if count == limit && last_key.is_none() {
        return Err(ConnectError::retriable("every row of a chunk is too large to read"));
    }
    chunk.table = Arc::clone(&scan.captured.events);
    let has_more = count == limit || chunk.is_full();
    Ok((chunk, last_key.filter(|_| has_more)))
}
