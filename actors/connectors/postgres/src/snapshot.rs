//! The snapshot: every captured table in one transaction, in key order so that it can resume.
//!
//! A resumed snapshot sees a later state of the database. Streaming still starts at the original position, so the
//! changes made meanwhile are written after it, and the topics converge.

use std::sync::Arc;

use bytes::Bytes;
use odeon_connect::data::Text;
use odeon_connect::{ConnectError, Result, Value};
use odeon_connect_cdc::{Change, SnapshotMark, SnapshotMarker, SnapshotPosition, Table};
use postgres_protocol::escape::escape_literal;

use crate::catalog::{self, ColumnInfo, TableInfo, TableName};
use crate::config::Options;
use crate::connection::{context, quote};
use crate::pgoutput::{self, Cell};
use crate::publication::{Publication, Published};
use crate::reader::{Place, Reader, sequence};
use crate::session::Session;
use crate::table::CapturedTable;

/// The tables with rows that a snapshot reads, in order, each with the name that its events get.
pub(crate) fn select<'a>(
    options: &Options,
    publication: &Publication,
    tables: &'a [TableInfo],
) -> Vec<(&'a TableInfo, &'a TableName)> {
    let with_rows = tables.iter().filter(|table| !table.is_partitioned);
    let captured =
        with_rows.filter_map(|table| Some((table, publication.captured_as(options, table)?)));
    let mut selected: Vec<_> = captured
        .filter(|(_, name)| options.common.snapshots(&name.schema, &name.name))
        .collect();
    selected.sort_by_cached_key(|(table, _)| table.name.to_string());
    selected
}

/// What the rows of one table share.
struct Scan {
    /// `SCHEMA.TABLE`, of the partition if it is one.
    table: String,
    /// Its place among the snapshot's tables, from 1.
    number: usize,
    /// `source.schema` and `source.table`.
    names: [Text; 2],
    /// The columns that order the rows. If there are none, the table is read again after a restart.
    key: Vec<String>,
}

struct Row {
    scan: Arc<Scan>,
    events: Arc<Table>,
    values: Vec<Value>,
    key: Vec<Bytes>,
}

struct Snapshot<'a> {
    reader: &'a mut Reader,
    marker: SnapshotMarker<Row>,
    place: Place,
    rows: u64,
    tables: usize,
    estimate: Option<u64>,
}

/// Reads what `reader.position` says remains, in the session's open transaction, and commits the end of the snapshot.
pub(crate) async fn run(reader: &mut Reader, session: &mut Session) -> Result<()> {
    let options = Arc::clone(&reader.options);
    let start = reader.position.snapshot.clone().unwrap_or_default();
    let tables = catalog::tables(session, None).await?;
    let publication = match options.streams() {
        true => Publication::read(session, &options.publication)
            .await?
            .unwrap_or_default(),
        false => Publication::default(),
    };
    let selected = select(&options, &publication, &tables);
    let lsn = reader.position.commit;
    let connector = reader.task.connector().to_owned();
    tracing::info!(connector, tables = selected.len(), rows_done = start.rows, %lsn, "taking a snapshot");
    let estimate: f64 = selected.iter().map(|(table, _)| table.rows.max(0.0)).sum();
    let mut snapshot = Snapshot {
        marker: SnapshotMarker::new(start.rows > 0),
        place: Place {
            time_us: reader.task.clock().now_ms() * 1_000,
            xid: reader.server.next_xid,
            lsn,
            sequence: sequence(None, lsn),
            origin: None,
        },
        rows: start.rows,
        tables: selected.len(),
        estimate: (estimate >= 1.0).then_some(estimate as u64),
        reader,
    };
    for (number, (table, name)) in (1..).zip(selected) {
        let position = SnapshotPosition {
            table: table.name.to_string(),
            rows: snapshot.rows,
            ..SnapshotPosition::default()
        };
        if let Some(after) = start.remaining(&position.table) {
            snapshot.show_progress(&position, number);
            let result = snapshot
                .table(
                    session,
                    (table, name),
                    number,
                    publication.entry(table),
                    after,
                )
                .await;
            result.map_err(|error| {
                context(
                    &format!("the snapshot of table {} failed", table.name),
                    &error,
                )
            })?;
        }
    }
    if let Some((row, mark)) = snapshot.marker.finish() {
        snapshot.emit(row, mark)?;
    }
    tracing::info!(connector, rows = snapshot.rows, "the snapshot is complete");
    reader.position.snapshot = None;
    reader.task.set_progress("");
    reader.flush().await
}

impl Snapshot<'_> {
    /// `after` has the name and the value of each key column of the last row that was written.
    async fn table(
        &mut self,
        session: &mut Session,
        (table, name): (&TableInfo, &TableName),
        number: usize,
        published: Option<&Published>,
        after: &[String],
    ) -> Result<()> {
        lock(session, table).await?;
        let mut columns = catalog::columns(session, table.oid).await?;
        if let Some(names) = published.and_then(|published| published.columns.as_ref()) {
            // Generated columns are missing there by default, but Debezium's snapshot has them.
            let is_whole = columns
                .iter()
                .all(|column| column.is_generated || names.contains(&column.name));
            columns.retain(|column| is_whole || names.contains(&column.name));
        }
        let mut captured = self.reader.describe(session, name, &columns).await?;
        let key_cells = ordering(&columns);
        let scan = Arc::new(Scan {
            table: table.name.to_string(),
            number,
            names: [captured.schema.clone(), captured.name.clone()],
            key: key_cells
                .iter()
                .map(|cell| columns[*cell].name.clone())
                .collect(),
        });
        let after: Vec<_> = after.as_chunks::<2>().0.iter().collect();
        let resumes = !after.is_empty() && after.iter().map(|[name, _]| name).eq(&scan.key);
        let key: Vec<_> = scan.key.iter().map(|name| quote(name)).collect();
        let (key, mut conditions) = (key.join(", "), vec!["true".to_owned()]);
        conditions.extend(published.and_then(|published| published.row_filter.clone()));
        if resumes {
            let values: Vec<_> = after
                .iter()
                .map(|[_, value]| escape_literal(value))
                .collect();
            conditions.push(format!("({key}) > ({})", values.join(", ")));
        }
        let sql = format!(
            "SELECT {} FROM ONLY {} WHERE ({}){}{key}",
            select_list(&columns, &captured, &key_cells),
            table.name.quoted(),
            conditions.join(") AND ("),
            if key.is_empty() { "" } else { " ORDER BY " }
        );

        session.start(&sql).await?;
        let mut starts_table = !resumes;
        while let Some(message) = session.next_row().await? {
            if let Some(bytes) = message.oversized {
                self.reader
                    .reject_oversized(captured.events.topic(), bytes)
                    .await?;
                continue;
            }
            self.reader.events.add_bytes(message.body.len());
            let cells = pgoutput::data_row(message.body)?;
            captured.allow_nulls(&self.reader.emitter, &cells)?;
            let key = key_cells
                .iter()
                .filter_map(|cell| cells.get(*cell).and_then(Cell::text));
            let row = Row {
                key: key.cloned().collect(),
                values: captured.row(cells)?,
                scan: Arc::clone(&scan),
                events: Arc::clone(&captured.events),
            };
            if let Some((row, mark)) = self.marker.push(row, std::mem::take(&mut starts_table)) {
                self.write(row, mark).await?;
            }
        }
        // If the first table is empty, Debezium marks no row as the first.
        if number == 1 && starts_table {
            self.marker = SnapshotMarker::new(true);
        }
        Ok(())
    }

    /// Adds a row to the batch, and hands the batch over when it is full.
    async fn write(&mut self, mut row: Row, mark: SnapshotMark) -> Result<()> {
        let (scan, key) = (Arc::clone(&row.scan), std::mem::take(&mut row.key));
        self.emit(row, mark)?;
        // The position is updated for each row, since a rejected row also ends a batch.
        let position = self.reader.position.snapshot.get_or_insert_default();
        position.table.clone_from(&scan.table);
        position.key.resize_with(key.len() * 2, String::new);
        for ([name, value], (column, text)) in position
            .key
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip(scan.key.iter().zip(&key))
        {
            name.clone_from(column);
            value.clear();
            value.push_str(&String::from_utf8_lossy(text));
        }
        position.is_table_complete = mark == SnapshotMark::LastInTable;
        position.rows = self.rows;
        if self.reader.events.is_full() {
            let position = position.clone();
            self.show_progress(&position, scan.number);
            self.reader.flush().await?;
        }
        Ok(())
    }

    fn emit(&mut self, row: Row, mark: SnapshotMark) -> Result<()> {
        let reader = &mut *self.reader;
        let source = reader.source(row.scan.names.clone(), mark, self.place.clone())?;
        self.rows += 1;
        reader.emitter.emit(
            &row.events,
            Change::Read(row.values),
            source,
            &mut reader.events,
        )
    }

    fn show_progress(&self, position: &SnapshotPosition, number: usize) {
        self.reader
            .task
            .set_progress(position.progress(number, self.tables, self.estimate));
    }
}

/// Keeps DDL away from the table until the snapshot ends, and checks that none has changed it since the snapshot
/// began. A table that was rewritten or truncated would appear empty.
async fn lock(session: &mut Session, table: &TableInfo) -> Result<()> {
    let (name, oid) = (table.name.quoted(), table.oid);
    let changed = || {
        ConnectError::retriable(
            "the table was altered meanwhile, so the snapshot resumes in a new transaction",
        )
    };
    let found = session
        .query(&format!(
            "SELECT to_regclass({})::oid",
            escape_literal(&name)
        ))
        .await?;
    if found != [[oid.to_string()]] {
        return Err(changed());
    }
    // A query takes the lock with a privilege on any column; `LOCK` needs one on the whole table.
    // `pg_class` and `pg_attribute` are read as of the snapshot, whereas the functions see the present.
    let sql = format!(
        "SELECT FROM ONLY {name} LIMIT 0;
        SELECT relfilenode = pg_relation_filenode(oid) AND NOT EXISTS (SELECT FROM pg_attribute
            WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped AND attname IS DISTINCT FROM
                (pg_identify_object_as_address('pg_class'::regclass, attrelid, attnum)).object_names[3])
        FROM pg_class WHERE oid = {oid}"
    );
    (session.query(&sql).await? == [["t"]])
        .then_some(())
        .ok_or_else(changed)
}

/// The cells of the key, if it gives every row a distinct place.
fn ordering(columns: &[ColumnInfo]) -> Vec<usize> {
    let mut cells: Vec<_> = (0..columns.len())
        .filter(|cell| columns[*cell].key_place.is_some())
        .collect();
    cells.sort_by_key(|cell| columns[*cell].key_place);
    if cells.iter().any(|cell| !columns[*cell].is_required) {
        cells.clear();
    }
    cells
}

/// A column that no event has is not read, so it needs no privilege.
fn select_list(columns: &[ColumnInfo], captured: &CapturedTable, key_cells: &[usize]) -> String {
    let item = |(cell, column): (usize, &ColumnInfo)| match captured.uses(cell)
        || key_cells.contains(&cell)
    {
        true => quote(&column.name),
        false => "NULL".to_owned(),
    };
    columns
        .iter()
        .enumerate()
        .map(item)
        .collect::<Vec<_>>()
        .join(", ")
}
