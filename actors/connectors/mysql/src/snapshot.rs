//! The snapshot: the rows of the captured tables at one point of the binlog.
//!
//! A snapshot that resumes reads the remaining rows at a later point. Streaming still starts at the first one, so the
//! topics converge on the tables.

mod query;
mod start;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_connect::Result;
use odeon_connect_cdc::{Change, SnapshotMark, SnapshotMarker, SnapshotMode, SnapshotPosition};

use crate::capture::Capture;
use crate::captured::{CapturedTable, Origin};
use crate::connection::in_context;
use crate::position::Checkpoint;
use crate::protocol::{Client, DEFAULT_TIMEOUT};
use crate::server::{Catalog, Server};
use crate::table::TableName;
use query::TableQuery;

/// How long the server may take to open a table and send its first row. It may have to wait for an `ALTER TABLE`.
const FIRST_ROW_TIMEOUT: Duration = Duration::from_secs(3600);

/// Takes a new snapshot, or with `no_data` only the definitions, and returns where streaming starts.
pub(crate) async fn take(capture: &mut Capture, client: &mut Client) -> Result<Checkpoint> {
    let (checkpoint, catalog) = Box::pin(start::at_current_position(capture, client)).await?;
    let catalog = match capture.options.common.snapshot_mode {
        SnapshotMode::NoData => Catalog::default(),
        _ => catalog,
    };
    Box::pin(copy(
        capture,
        client,
        &checkpoint,
        &catalog,
        SnapshotPosition::default(),
    ))
    .await?;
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
    Box::pin(copy(capture, client, checkpoint, &catalog, position)).await
}

fn origin(capture: &Capture, checkpoint: &Checkpoint) -> Origin {
    Origin {
        time_us: capture.task.clock().now_ms() * 1_000,
        file: checkpoint.position.file.as_str().into(),
        offset: checkpoint.position.offset,
        ..Origin::default()
    }
}

/// Reads the tables in the open transaction, and ends it.
async fn copy(
    capture: &mut Capture,
    client: &mut Client,
    checkpoint: &Checkpoint,
    catalog: &Catalog,
    position: SnapshotPosition,
) -> Result<()> {
    let options = &capture.options;
    let is_read = |name: &TableName| {
        options.captures(name) && options.common.snapshots(&name.database, &name.table)
    };
    let mut tables: Vec<_> = catalog
        .tables
        .iter()
        .filter(|(name, _)| is_read(name))
        .collect();
    tables.sort_by_cached_key(|(name, _)| name.to_string());
    let mut copy = Copy {
        origin: origin(capture, checkpoint),
        marker: SnapshotMarker::new(position.rows > 0),
        position: position.clone(),
        table_number: 0,
        tables: tables.len(),
        estimate: tables.iter().map(|(_, rows)| **rows).sum(),
        checkpoint,
        capture,
    };
    client.query("SAVEPOINT before_table").await?;
    for (name, _) in tables {
        copy.table_number += 1;
        if let Some(after) = position.remaining(&name.to_string()) {
            let copied = copy.table(client, name, after).await;
            copied.map_err(|error| {
                in_context(format_args!("failed to read the table {name}"), &error)
            })?;
            // This releases the table, so that an `ALTER TABLE` does not have to wait for the whole snapshot.
            client.query("ROLLBACK TO SAVEPOINT before_table").await?;
        }
    }
    if let Some((row, mark)) = copy.marker.finish() {
        copy.emit(&row, mark)?;
    }
    capture.flush(checkpoint.to_json()).await?;
    capture.task.set_progress("");
    client.query("COMMIT").await?;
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
}

impl Copy<'_> {
    async fn table(
        &mut self,
        client: &mut Client,
        name: &TableName,
        after: &[String],
    ) -> Result<()> {
        self.report(&name.to_string());
        client.set_timeout(FIRST_ROW_TIMEOUT);
        // The transaction keeps the table's metadata lock, so the definition stays as it is read next.
        match client
            .query(&format!("SELECT 1 FROM {} LIMIT 0", name.quoted()))
            .await
        {
            Err(failure) if failure.is_missing_table() => return Ok(()),
            locked => drop(locked?),
        }
        let Some(created) = self.capture.server.definition(client, name).await? else {
            return Ok(());
        };
        let captured = CapturedTable::new(
            name,
            &created.table,
            &self.capture.options,
            &self.capture.emitter,
        )?;
        let query = Arc::new(TableQuery::new(name, created.table, captured));
        client.start_query(&query.sql(after)).await?;
        let (mut starts_table, mut next) = (after.is_empty(), client.next_row().await?);
        client.set_timeout(DEFAULT_TIMEOUT);
        while let Some(bytes) = next {
            if let Some((row, mark)) = self.marker.push((Arc::clone(&query), bytes), starts_table) {
                self.emit(&row, mark)?;
                if self.capture.events.is_full() {
                    self.flush(&row, starts_table).await?;
                }
            }
            (starts_table, next) = (false, client.next_row().await?);
        }
        Ok(())
    }

    fn emit(&mut self, (query, bytes): &Row, mark: SnapshotMark) -> Result<()> {
        let (
            table,
            Capture {
                emitter, events, ..
            },
        ) = (&query.captured, &mut *self.capture);
        let source = self.origin.source(
            emitter,
            mark,
            table.database.clone(),
            Some(table.table.clone()),
        )?;
        self.position.rows += 1;
        // A truncated value still keeps its whole row alive.
        events.add_bytes(bytes.len());
        emitter.emit(
            &table.events,
            Change::Read(query.values(bytes)?),
            source,
            events,
        )
    }

    /// Hands over the batch, which ends with `last`.
    async fn flush(&mut self, (query, bytes): &Row, is_table_complete: bool) -> Result<()> {
        self.position.table = query.name.to_string();
        self.position.key = query.key(bytes)?;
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
        self.capture
            .task
            .set_progress(shown.progress(self.table_number, self.tables, estimate));
    }
}
