//! Table maps and rows events.

use std::sync::Arc;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{self as cdc, Events, SnapshotMark};

use super::Stream;
use crate::binlog::event::{Change, RawEvent, Rows};
use crate::binlog::rows::{self, Layout};
use crate::binlog::table_map::{self, TableMap};
use crate::captured::CapturedTable;
use crate::cell::Cell;
use crate::columns::Input;
use crate::connection::in_context;
use crate::reader::{Reader, malformed};
use crate::table::{Table, TableName};

/// A table map event, and what was derived from it.
pub(super) struct MappedTable {
    pub(super) name: TableName,
    event: Vec<u8>,
    /// `None` for a table that is not captured.
    decoder: Option<Result<Arc<Decoder>, Undecodable>>,
}

#[derive(Debug, Clone)]
enum Undecodable {
    UnknownColumns(ConnectError),
    Unsupported(ConnectError),
}

struct Decoder {
    captured: CapturedTable,
    layout: Vec<Layout>,
}

impl Stream<'_> {
    pub(super) async fn map_table(&mut self, id: u64, raw: &RawEvent) -> Result<()> {
        if self
            .tables
            .get(&id)
            .is_some_and(|known| known.event == raw.body)
        {
            return Ok(());
        }
        let (name, rest) = table_map::name(&raw.body)?;
        let decoder = match self.capture.options.captures(&name) {
            true => Some(Box::pin(self.decoder(&name, rest)).await?),
            false => None,
        };
        self.tables.insert(
            id,
            MappedTable {
                name,
                event: raw.body.to_vec(),
                decoder,
            },
        );
        Ok(())
    }

    async fn decoder(
        &mut self,
        name: &TableName,
        event: Reader<'_>,
    ) -> Result<Result<Arc<Decoder>, Undecodable>> {
        let unsupported =
            |error| Undecodable::Unsupported(in_context(format_args!("table {name}"), &error));
        let server = &self.capture.server;
        let map = match TableMap::parse(event, &server.collations, server.is_mariadb) {
            Ok(map) => map,
            Err(error) => return Ok(Err(unsupported(error))),
        };
        let Some(table) = self.definition(name, &map).await? else {
            return Ok(Err(Undecodable::UnknownColumns(ConnectError::fatal(
                format!(
                    "the columns of the table {name} at this position are unknown, and its current definition does not \
                 match the binlog. Take a new snapshot by resetting the offsets, or skip these changes with \
                 inconsistent.schema.handling.mode=warn. binlog_row_metadata=FULL prevents this"
                ),
            ))));
        };
        let unsigned = table
            .columns
            .iter()
            .map(|column| column.unsigned)
            .chain(std::iter::repeat(false));
        let layout = map.storage.iter().zip(unsigned);
        let layout = layout
            .map(|(storage, is_unsigned)| Layout {
                storage: *storage,
                is_unsigned,
            })
            .collect();
        let captured =
            CapturedTable::new(name, &table, &self.capture.options, &self.capture.emitter);
        Ok(captured
            .map(|captured| Arc::new(Decoder { captured, layout }))
            .map_err(Undecodable::Unsupported))
    }

    /// The definition that fits a table map: the known one, the server's current one, or the map's own.
    async fn definition(&mut self, name: &TableName, map: &TableMap) -> Result<Option<Table>> {
        let capture = &mut *self.capture;
        let mut table = capture.definitions.table(name).cloned();
        if !table.as_ref().is_some_and(|table| map.matches(table)) {
            let mut client = capture.connect().await?;
            let current = match capture.server.definition(&mut client, name).await {
                Err(failure) if failure.error.is_fatal() && map.described.is_some() => None,
                current => current?.map(|created| created.table),
            };
            let read_at = capture.server.position(&mut client).await?;
            client.close().await;
            let fitting = current.clone().filter(|table| map.matches(table));
            let read_at = fitting.is_some().then_some(read_at);
            table = fitting.or_else(|| map.described_like(current.or(table).as_ref()));
            capture.definitions.set_table(name, table.clone(), read_at);
            capture.task.count_event("definitions_read_again", 1);
        }
        let (start, gtid) = (self.tracker.position(), self.tracker.gtid());
        if map.described.is_none()
            && capture
                .definitions
                .read_at(name)
                .is_some_and(|at| at.follows(start, gtid))
        {
            self.unverified.insert(name.clone());
        }
        Ok(table.map(|table| map.correct(table)))
    }

    pub(super) async fn rows(&mut self, id: u64, raw: &RawEvent) -> Result<()> {
        /// The id of an event without rows, which only ends a statement.
        const NO_TABLE: [u64; 2] = [0xff_ffff, 0xffff_ffff_ffff];
        let options = &self.capture.options;
        if self.tracker.is_event_written() && options.transaction_topic.is_none() {
            return Ok(());
        }
        let (on_bad_event, on_unknown_columns) = (options.on_bad_event, options.on_unknown_columns);
        let decoder = match self.tables.get(&id).map(|mapped| &mapped.decoder) {
            Some(None) => return Ok(()),
            None if NO_TABLE.contains(&id) => return Ok(()),
            None => {
                let error = ConnectError::fatal(
                    "rows have no table map: the position is inside a transaction",
                );
                return self.tolerate(on_bad_event, error);
            }
            Some(Some(Err(Undecodable::UnknownColumns(error)))) => {
                return self.tolerate(on_unknown_columns, error.clone());
            }
            Some(Some(Err(Undecodable::Unsupported(error)))) => {
                return self.tolerate(on_bad_event, error.clone());
            }
            Some(Some(Ok(decoder))) => Arc::clone(decoder),
        };
        self.emit_rows(&decoder, raw).await.or_else(|error| {
            let error = in_context(
                format_args!("table {}", decoder.captured.events.name()),
                &error,
            );
            self.tolerate(on_bad_event, error)
        })
    }

    async fn emit_rows(&mut self, decoder: &Decoder, raw: &RawEvent) -> Result<()> {
        let rows = raw.rows()?;
        if rows.columns != decoder.layout.len() {
            return Err(malformed("rows have other columns than their table map"));
        }
        if !rows.is_complete {
            return Err(ConnectError::fatal(
                "a session has logged rows without all their columns; binlog_row_image must be FULL in every session. \
                 To skip these changes, set event.processing.failure.handling.mode=warn",
            ));
        }
        // Unpacked rows are a buffer of their own.
        self.input_bytes += rows.images.len().saturating_sub(raw.body.len());
        let (table, mut reader, mut cells) = (
            &decoder.captured,
            Reader::new(&rows.images),
            Default::default(),
        );
        (self.origin.row, self.has_rows) = (0, true);
        while !reader.is_empty() {
            let change = decoder.change(&rows, &mut reader, &mut cells)?;
            let (capture, mut written) = (&mut *self.capture, Events::default());
            let (database, name) = (table.database.clone(), Some(table.table.clone()));
            let source =
                self.origin
                    .source(&capture.emitter, SnapshotMark::False, database, name)?;
            // A row that an earlier run has written still counts in its transaction's metadata.
            let events = if self.tracker.next_row() {
                &mut capture.events
            } else {
                &mut written
            };
            capture
                .emitter
                .emit(&table.events, change, source, events)?;
            if capture.events.is_full() {
                self.flush().await?;
            }
            self.origin.row += 1;
        }
        Ok(())
    }
}

impl Decoder {
    /// Reads the images of the next row. `cells` are buffers for them.
    fn change<'a>(
        &self,
        rows: &Rows,
        reader: &mut Reader<'a>,
        cells: &mut [Vec<Cell<'a>>; 2],
    ) -> Result<cdc::Change> {
        let ([first, second], input) = (
            cells,
            Input {
                buffer: &rows.images,
                is_binlog: true,
            },
        );
        rows::image(reader, &self.layout, first)?;
        let row = self.captured.row(first, input)?;
        match rows.change {
            Change::Insert => return Ok(cdc::Change::Create(row)),
            Change::Delete => return Ok(cdc::Change::Delete(row)),
            Change::Update => rows::image(reader, &self.layout, second)?,
            Change::PartialUpdate => rows::partial_image(reader, &self.layout, first, second)?,
        }
        Ok(cdc::Change::Update {
            before: Some(row),
            after: self.captured.row(second, input)?,
        })
    }
}
