//! The initial snapshot: every captured table, in key order so that it can resume.
//!
//! The inventory records which tables have been read, by OID, so a rename cannot hide one. After a restart, or after
//! DDL on an unread table, the snapshot continues in a transaction that sees a later state of the database. Streaming
//! still starts at the original position, so the changes made meanwhile follow, and the topics converge.

use std::sync::Arc;

use odeon_connect::data::Text;
use odeon_connect::{ConnectError, Result, Value};
use odeon_connect_cdc::{Change, SnapshotMark, SnapshotMarker, SnapshotPosition, Table};

use crate::catalog::TableInfo;
use crate::inventory::Entry;
use crate::layout::Layout;
use crate::pgoutput::{self, Cell};
use crate::reader::{BEGIN, LogLocation, Reader};
use crate::scan::{self, Scan, fill_cursor};
use crate::session::Session;
use crate::{unpublished, visibility};

/// What the rows of one table share.
struct Shared {
    /// `SCHEMA.TABLE`, of the partition if it is one.
    table: String,
    /// Its number among the snapshot's tables, from 1.
    number: usize,
    /// `source.schema` and `source.table`.
    names: [Text; 2],
    blank_cursor: Vec<String>,
}

struct Row {
    shared: Arc<Shared>,
    events: Arc<Table>,
    values: Vec<Value>,
    key: Vec<Cell>,
}

struct Snapshot<'a> {
    reader: &'a mut Reader,
    start: SnapshotPosition,
    marker: SnapshotMarker<Row>,
    /// The tables that are complete once the marker's row has been written.
    finished: Vec<(u32, Entry)>,
    location: LogLocation,
    rows: u64,
    tables: usize,
    estimate: Option<u64>,
}

/// Reads the remaining tables, starting in the session's open transaction, and commits the end of the snapshot.
pub(crate) async fn run(reader: &mut Reader, session: &mut Session) -> Result<()> {
    let start = reader.position.snapshot.clone().unwrap_or_default();
    let connector = reader.task.connector().to_owned();
    tracing::info!(connector, rows_done = start.rows, lsn = %reader.position.commit, "taking a snapshot");
    let mut snapshot = Snapshot {
        marker: SnapshotMarker::new(start.rows > 0),
        finished: Vec::new(),
        location: reader.snapshot_location(),
        rows: start.rows,
        tables: 0,
        estimate: None,
        start,
        reader,
    };
    while let Some(table) = snapshot.pass(session).await? {
        tracing::info!(
            connector,
            ?table,
            "a table was altered before its turn; the snapshot continues in a new transaction"
        );
        session.query("ROLLBACK").await?;
        session.query(BEGIN).await?;
    }
    if let Some((row, mark)) = snapshot.marker.finish() {
        snapshot.emit(row, mark)?;
    }
    snapshot.record_finished();
    tracing::info!(connector, rows = snapshot.rows, "the snapshot is complete");
    reader.position.snapshot = None;
    reader.task.set_progress("");
    reader.flush().await
}

impl Snapshot<'_> {
    /// Reads tables until one has been altered since the transaction began, and returns the name of that one.
    async fn pass(&mut self, session: &mut Session) -> Result<Option<String>> {
        session.query("SAVEPOINT unlocked").await?;
        let layout = Layout::read(session, &self.reader.options).await?;
        if self.reader.options.streams() {
            let position = &mut self.reader.position;
            position.seen = position.seen.max(visibility::flushed(session).await?);
        }
        let tables = layout.snapshot_tables(&self.reader.options);
        let estimate: f64 = tables.iter().map(|(table, _)| table.rows.max(0.0)).sum();
        (self.tables, self.estimate) = (tables.len(), (estimate >= 1.0).then_some(estimate as u64));
        for (number, (table, root)) in (1..).zip(tables) {
            let entry = self.reader.inventory.after_snapshot(&layout, table, root);
            let is_finished = self
                .finished
                .iter()
                .any(|(oid, entry)| *oid == table.oid && entry.name == root.name);
            // An incremental snapshot reads these tables as soon as it can.
            let options = &self.reader.options;
            let is_deferred = layout.is_deferred(table)
                || options.streams() && !options.is_strict && layout.readable(table).is_none();
            let Some(mut entry) = entry.filter(|_| !is_finished && !is_deferred) else {
                continue;
            };
            // An earlier task has read the first rows.
            if self.start.table == table.name.to_string() {
                entry.shape =
                    self.reader.inventory.get(table.oid).and_then(|known| known.shape.clone());
            }
            if options.streams() && !layout.is_published(table) {
                self.reader
                    .problems()
                    .mark_incomplete(Some(&root.name.id()), unpublished::INTERRUPTED);
            }
            let position = SnapshotPosition {
                table: table.name.to_string(),
                rows: self.rows,
                ..SnapshotPosition::default()
            };
            self.show_progress(&position, number);
            let failed = |error: ConnectError| {
                error.in_context(format_args!("the snapshot of table {} failed", table.name))
            };
            // This releases the last table, so that DDL does not wait for the whole snapshot.
            session.query("ROLLBACK TO unlocked").await?;
            if scan::lock(session, &layout, table).await.map_err(failed)?.is_none() {
                return Ok(Some(position.table));
            }
            self.table(session, &layout, table, number).await.map_err(failed)?;
            self.finished.push((table.oid, entry));
        }
        Ok(None)
    }

    async fn table(
        &mut self,
        session: &mut Session,
        layout: &Layout,
        table: &TableInfo,
        number: usize,
    ) -> Result<()> {
        let mut scan = Scan::new(self.reader, session, layout, table, false).await?;
        let shared = Arc::new(Shared {
            table: table.name.to_string(),
            number,
            names: [scan.captured.schema.clone(), scan.captured.name.clone()],
            blank_cursor: scan.blank_cursor(),
        });
        let after =
            scan.key_of(if self.start.table == shared.table { &self.start.key } else { &[] });
        let mut starts_table = after.is_empty();
        session.start(&scan.sql(&after, "true")).await?;
        while let Some(message) = session.next_row().await? {
            if let Some(bytes) = message.oversized {
                self.reader.reject_oversized(scan.captured.events.topic(), bytes).await?;
                continue;
            }
            self.reader.events.add_bytes(message.body.len());
            let mut cells = pgoutput::data_row(message.body)?;
            scan.captured.allow_nulls(&self.reader.emitter, &cells)?;
            let key = scan.split_key(&mut cells);
            let values = match scan.captured.row(cells) {
                Err(error) if self.reader.skips_row(&error) => {
                    let name = layout.root(table).unwrap_or(table).name.id();
                    self.reader.incremental.skipped(name, &error)?;
                    continue;
                }
                values => values?,
            };
            let row = Row {
                key,
                values,
                shared: Arc::clone(&shared),
                events: Arc::clone(&scan.captured.events),
            };
            if let Some((row, mark)) = self.marker.push(row, std::mem::take(&mut starts_table)) {
                self.write(row, mark).await?;
            }
        }
        // If the first table is empty, Debezium marks no row as the first.
        if number == 1 && starts_table && self.rows == 0 && self.finished.is_empty() {
            self.marker = SnapshotMarker::new(true);
        }
        Ok(())
    }

    /// Adds a row to the batch, and hands the batch over when it is full.
    async fn write(&mut self, mut row: Row, mark: SnapshotMark) -> Result<()> {
        let (shared, key) = (Arc::clone(&row.shared), std::mem::take(&mut row.key));
        self.emit(row, mark)?;
        self.record_finished();
        // The position is updated for each row, since a rejected row also ends a batch.
        let position = self.reader.position.snapshot.get_or_insert_default();
        position.table.clone_from(&shared.table);
        position.key.clone_from(&shared.blank_cursor);
        fill_cursor(&mut position.key, &key);
        position.is_table_complete = mark == SnapshotMark::LastInTable;
        position.rows = self.rows;
        if self.reader.events.is_full() {
            let position = position.clone();
            self.show_progress(&position, shared.number);
            self.reader.flush().await?;
        }
        Ok(())
    }

    fn record_finished(&mut self) {
        for (oid, entry) in self.finished.drain(..) {
            self.reader.inventory.set(oid, Some(entry));
        }
    }

    fn emit(&mut self, row: Row, mark: SnapshotMark) -> Result<()> {
        let reader = &mut *self.reader;
        let source = reader.source(row.shared.names.clone(), mark, self.location.clone())?;
        self.rows += 1;
        reader.emitter.emit(&row.events, Change::Read(row.values), source, &mut reader.events)
    }

    fn show_progress(&self, position: &SnapshotPosition, number: usize) {
        self.reader.task.set_progress(position.progress(number, self.tables, self.estimate));
    }
}
