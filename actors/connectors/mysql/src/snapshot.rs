//! The snapshot: the rows of the captured tables at one point of the binlog.
//!
//! A snapshot that resumes reads the remaining rows at a later point. Streaming still starts at the first one, so the
//! topics converge on the tables. The stream also reads a table again that was renamed or altered in between.

mod order;
mod query;
mod skipped;
mod start;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Change, SnapshotMark, SnapshotMarker, SnapshotMode, SnapshotPosition};

use crate::capture::Capture;
use crate::captured::Origin;
use crate::position::{BinlogPosition, Checkpoint};
use crate::protocol::{Client, DEFAULT_TIMEOUT, Failure, LONG_TIMEOUT};
use crate::server::{Catalog, Server};
use crate::table::TableName;
pub(crate) use query::TableQuery;
pub(crate) use start::{add_definitions, prepare_session};

/// The server's errors for a table that was rebuilt, or has lost an index, since the transaction began.
const TABLE_REBUILT: u16 = 1412;
const NO_SUCH_INDEX: u16 = 1176;
/// The server's error for a lock that was not granted in time. The transaction continues.
const LOCK_TIMEOUT: u16 = 1205;

/// Takes a new snapshot, or with `no_data` only the definitions, and returns where streaming starts.
pub(crate) async fn take(capture: &mut Capture, client: &mut Client) -> Result<Checkpoint> {
    let (checkpoint, catalog) = Box::pin(start::at_current_position(capture, client)).await?;
    if let Some(passes) = &capture.options.common.copy {
        let (address, server) = (&capture.options.connection, capture.server.identity());
        passes.start_over(format!("{}:{} (server {server})", address.host, address.port));
    }
    let catalog = match capture.options.common.snapshot_mode {
        SnapshotMode::NoData => Catalog::default(),
        _ => catalog,
    };
    Box::pin(copy(capture, client, &checkpoint, &catalog, None)).await?;
    Ok(checkpoint)
}

pub(crate) async fn resume(
    capture: &mut Capture,
    client: &mut Client,
    checkpoint: &Checkpoint,
    position: SnapshotPosition,
) -> Result<()> {
    let catalog = Server::catalog(client, &capture.options).await?;
    start::transaction(client, &capture.server).await?;
    Box::pin(copy(capture, client, checkpoint, &catalog, Some(position))).await
}

/// The origin of rows that are read now.
pub(crate) fn origin(capture: &Capture, position: &BinlogPosition) -> Origin {
    Origin {
        time_us: capture.task.clock().now_ms() * 1_000,
        file: position.file.as_str().into(),
        offset: position.offset,
        ..Origin::default()
    }
}

fn is_read(capture: &Capture, name: &TableName) -> bool {
    let options = &capture.options;
    options.captures(name)
        && options.common.snapshots(&name.database, &name.table)
        && !capture.is_being_added(name)
}

/// Reads the tables in the open transaction, and ends it.
async fn copy(
    capture: &mut Capture,
    client: &mut Client,
    checkpoint: &Checkpoint,
    catalog: &Catalog,
    resumed: Option<SnapshotPosition>,
) -> Result<()> {
    let (is_ahead, position) = (resumed.is_some(), resumed.unwrap_or_default());
    let mut tables: Vec<_> =
        catalog.tables.iter().filter(|(name, _)| is_read(capture, name)).collect();
    tables.sort_by_cached_key(|(name, _)| name.to_string());
    let mut copy = Copy {
        origin: origin(capture, &checkpoint.position),
        is_ahead,
        stores_progress: true,
        complete: BTreeSet::new(),
        marker: SnapshotMarker::new(position.rows > 0),
        position: position.clone(),
        table_number: 0,
        tables: tables.len(),
        estimate: tables.iter().map(|(_, (rows, _))| *rows).sum(),
        checkpoint,
        capture,
    };
    for (name, (_, created)) in tables {
        copy.table_number += 1;
        if let Some(after) = position.remaining(&name.to_string()) {
            copy.table(client, name, after, Some(created)).await?;
        } else if copy.capture.definitions.table(name).is_some() {
            copy.complete.insert(name.clone());
        }
    }
    if copy.capture.options.common.snapshot_mode == SnapshotMode::InitialOnly {
        copy.renamed_tables(client).await?;
    } else if copy.is_ahead {
        copy.capture.state.snapshot_end = Some(copy.capture.server.position(client).await?);
    }
    if let Some((row, mark)) = copy.marker.finish() {
        copy.emit(&row, mark)?;
    }
    capture.flush(checkpoint.to_json()).await?;
    capture.task.set_progress("");
    // At a commit, MariaDB would log the savepoints under a GTID that no replica logs.
    client.query("ROLLBACK").await?;
    Ok(())
}

/// A row as the server sent it, with the query that selected it.
type Row = (Arc<TableQuery>, Bytes);

struct Copy<'a> {
    capture: &'a mut Capture,
    checkpoint: &'a Checkpoint,
    origin: Origin,
    marker: SnapshotMarker<Row>,
    position: SnapshotPosition,
    table_number: usize,
    tables: usize,
    estimate: u64,
    /// Whether a table was read in a later state than that of the checkpoint.
    is_ahead: bool,
    /// False once tables are read out of the order of their names.
    stores_progress: bool,
    complete: BTreeSet<TableName>,
}

impl Copy<'_> {
    /// Reads the tables that have got their names since the snapshot began, for a connector that does not stream.
    async fn renamed_tables(&mut self, client: &mut Client) -> Result<()> {
        self.stores_progress = false;
        while std::mem::take(&mut self.is_ahead) {
            start::transaction(client, &self.capture.server).await?;
            for name in Server::catalog(client, &self.capture.options).await?.tables.keys() {
                if is_read(self.capture, name) && !self.complete.contains(name) {
                    self.table(client, name, &[], None).await?;
                }
            }
        }
        Ok(())
    }

    /// `created` is the table's creation time when the transaction began.
    async fn table(
        &mut self,
        client: &mut Client,
        name: &TableName,
        after: &[String],
        created: Option<&str>,
    ) -> Result<()> {
        let context = |failure: Failure| {
            failure.error.in_context(format_args!("failed to read the table {name}"))
        };
        self.report(&name.to_string());
        client.query("SAVEPOINT before_table").await?;
        let is_read = match self.rows(client, name, after, created).await {
            Err(failure) if matches!(failure.code, Some(TABLE_REBUILT | NO_SUCH_INDEX)) => false,
            result => result.map_err(context)?,
        };
        // This releases the table, so that an `ALTER TABLE` does not have to wait for the whole snapshot.
        client.query("ROLLBACK TO SAVEPOINT before_table").await?;
        if !is_read {
            // Only this table is read in its current state. The others keep the snapshot's.
            self.is_ahead = true;
            let mut current = self.capture.connect().await?;
            prepare_session(&mut current, &self.capture.server).await?;
            current.query("START TRANSACTION").await?;
            self.rows(&mut current, name, after, None).await.map_err(context)?;
            current.close().await;
        }
        Ok(())
    }

    /// Returns false, and reads nothing, if the name may belong to another table than the one that was `created`. The
    /// transaction would see that table's old rows, including those deleted before it got this name.
    async fn rows(
        &mut self,
        client: &mut Client,
        name: &TableName,
        after: &[String],
        created: Option<&str>,
    ) -> Result<bool, Failure> {
        client.set_timeout(LONG_TIMEOUT);
        let problems = self.capture.incremental.problems().clone();
        let shown = loop {
            match self.capture.server.locked_definition(client, name).await {
                Err(failure) if failure.code == Some(LOCK_TIMEOUT) => {
                    problems.set_wait(Some(failure.error.to_string()))
                }
                shown => break shown?,
            }
        };
        problems.set_wait(None);
        let Some(shown) = shown else {
            self.is_ahead = true;
            return Ok(true);
        };
        let query = Arc::new(TableQuery::new(self.capture, client, name, shown).await?);
        let is_known =
            self.capture.definitions.table(name).is_some_and(|known| query.agrees_with(known));
        if let Some(created) = created {
            // In the transaction, MySQL shows the catalog as it was at the start.
            let mut other = self.capture.connect().await?;
            let is_same = Server::table_property(&mut other, name, "CREATE_TIME").await? == created;
            other.close().await;
            if !(is_known && is_same) {
                return Ok(false);
            }
        }
        self.complete.insert(name.clone());
        client.start_query(&query.sql(after, None)).await?;
        let (mut starts_table, mut next) = (after.is_empty(), self.next_row(client, &query).await?);
        client.set_timeout(DEFAULT_TIMEOUT);
        while let Some(bytes) = next {
            if let Some((row, mark)) = self.marker.push((Arc::clone(&query), bytes), starts_table) {
                self.emit(&row, mark)?;
                if self.capture.events.is_full() {
                    self.flush(&row, starts_table).await?;
                }
            }
            (starts_table, next) = (false, self.next_row(client, &query).await?);
        }
        Ok(true)
    }

    /// Skips and reports the rows that are too large, unless the configuration says otherwise.
    async fn next_row(
        &mut self,
        client: &mut Client,
        query: &TableQuery,
    ) -> Result<Option<Bytes>, Failure> {
        let Capture { options, task, incremental, .. } = &mut *self.capture;
        let skip = |error: ConnectError| {
            if options.is_strict() || !task.may_set_aside() {
                return Err(error);
            }
            if query.is_ordered() {
                return incremental.skipped(query.name.id(), &error);
            }
            // Another snapshot would repeat the first rows, and end at this one.
            incremental.problems().mark_incomplete(Some(&query.name.id()), &error.to_string());
            Ok(())
        };
        client.next_fitting_row(skip).await
    }

    fn emit(&mut self, (query, bytes): &Row, mark: SnapshotMark) -> Result<()> {
        let (table, Capture { emitter, events, .. }) = (&query.captured, &mut *self.capture);
        let source = table.source(&self.origin, emitter, mark)?;
        self.position.rows += 1;
        // A truncated value still keeps its whole row alive.
        events.add_bytes(bytes.len());
        emitter.emit(&table.events, Change::Read(query.values(bytes)?), source, events)
    }

    /// Hands over the batch, which ends with `last`.
    async fn flush(&mut self, (query, bytes): &Row, is_table_complete: bool) -> Result<()> {
        if !self.stores_progress {
            return self.capture.send().await;
        }
        self.position.table = query.name.to_string();
        self.position.key = query.cursor(bytes)?;
        self.position.is_table_complete = is_table_complete;
        let mut offset = self.checkpoint.to_json();
        self.position.write(&mut offset);
        if !is_table_complete {
            self.report(&self.position.table);
        }
        self.capture.flush(offset).await
    }

    fn report(&self, table: &str) {
        let shown = SnapshotPosition {
            table: table.to_owned(),
            rows: self.position.rows,
            ..SnapshotPosition::default()
        };
        let estimate = Some(self.estimate).filter(|rows| *rows > 0);
        self.capture.task.set_progress(shown.progress(self.table_number, self.tables, estimate));
    }
}
