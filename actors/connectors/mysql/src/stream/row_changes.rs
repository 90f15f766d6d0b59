//! Table maps and rows events.
//!
//! The definition by which rows are decoded must belong to their position and agree with their table map.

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
use crate::config::FailureMode;
use crate::position::BinlogPosition;
use crate::protocol::{Client, Failure};
use crate::reader::{Reader, malformed};
use crate::table::{Table, TableName};
use crate::{labels, requirements};

/// The result of a statement is confirmed with the server if the stream lags by no more than this.
const MAX_CONFIRMED_LAG_BYTES: u64 = 1 << 20;

/// A table map event, and what was derived from it.
pub(super) struct MappedTable {
    pub(super) name: TableName,
    pub(super) event: Vec<u8>,
    /// `None` for a table that is not captured.
    decoder: Option<Result<Arc<Decoder>, Undecodable>>,
}

impl MappedTable {
    pub(super) fn is_denied(&self) -> bool {
        matches!(self.decoder, Some(Err(Undecodable::Denied(_))))
    }
}

#[derive(Debug, Clone)]
enum Undecodable {
    /// The account may not read the definition.
    Denied(ConnectError),
    /// The columns are unknown, and an incremental snapshot will read the table.
    ReadLater,
    UnknownColumns(ConnectError),
    Unsupported(ConnectError),
}

struct Decoder {
    captured: CapturedTable,
    layout: Vec<Layout>,
}

impl Stream<'_> {
    pub(super) async fn map_table(&mut self, id: u64, raw: &RawEvent) -> Result<()> {
        if self.tables.get(&id).is_some_and(|known| known.event == raw.body) {
            return Ok(());
        }
        let (name, rest) = table_map::name(&raw.body)?;
        let decoder = match self.capture.options.captures(&name) {
            true => Some(Box::pin(self.decoder(&name, rest)).await?),
            false => None,
        };
        self.tables.insert(id, MappedTable { name, event: raw.body.to_vec(), decoder });
        Ok(())
    }

    async fn decoder(
        &mut self,
        name: &TableName,
        event: Reader<'_>,
    ) -> Result<Result<Arc<Decoder>, Undecodable>> {
        let unsupported = |error: ConnectError| {
            Undecodable::Unsupported(error.in_context(format_args!("table {name}")))
        };
        let server = &self.capture.server;
        let mut map = match TableMap::parse(event, &server.charsets, server.is_mariadb) {
            Ok(map) => map,
            Err(error) => return Ok(Err(unsupported(error))),
        };
        self.capture.load_charsets(map.charsets()).await?;
        map.describe(&self.capture.server.charsets);
        self.discover(name)?;
        let table = match self.definition(name, &map).await {
            Err(failure) if failure.is_denied() => return Ok(Err(self.denied(name).await?)),
            table => table?,
        };
        let Some(table) = table else {
            if self.can_read_later(name) {
                self.capture
                    .incremental
                    .repair(name.id(), "the columns of its earlier changes are unknown")?;
                let event = "skips changes with unknown columns, and reads the table instead; deletes get no events";
                self.warn(event, name);
                return Ok(Err(Undecodable::ReadLater));
            }
            let message = format!(
                "the columns of the table {name} at this position are unknown, and do not follow from its current \
                 definition"
            );
            return Ok(Err(Undecodable::UnknownColumns(ConnectError::fatal(message))));
        };
        let unsigned =
            table.columns.iter().map(|column| column.unsigned).chain(std::iter::repeat(false));
        let layout = map.storage.iter().zip(unsigned);
        let layout = layout
            .map(|(storage, is_unsigned)| Layout { storage: *storage, is_unsigned })
            .collect();
        let captured = CapturedTable::new(name, &table, self.capture).await;
        Ok(captured
            .map(|captured| Arc::new(Decoder { captured, layout }))
            .map_err(Undecodable::Unsupported))
    }

    /// Queues a snapshot, which waits for the grant.
    async fn denied(&mut self, name: &TableName) -> Result<Undecodable> {
        let mut client = self.capture.connect().await?;
        let account = requirements::account(&mut client).await?;
        client.close().await;
        let error = ConnectError::fatal(format!(
            "the account may not read the table {name}; exclude it, or run GRANT SELECT ON {} TO {account}",
            name.quoted()
        ));
        if !self.capture.task.may_set_aside() {
            return Err(error);
        }
        self.capture.incremental.repair(name.id(), "its changes are skipped")?;
        Ok(Undecodable::Denied(error))
    }

    pub(super) async fn rows(&mut self, id: u64, raw: &RawEvent) -> Result<()> {
        /// The id of an event without rows, which only ends a statement.
        const NO_TABLE: [u64; 2] = [0xff_ffff, 0xffff_ffff_ffff];
        let options = &self.capture.options;
        if self.tracker.is_event_written() && options.transaction_topic.is_none() {
            return Ok(());
        }
        let on_unknown_columns = options.on_unknown_columns.or(options.on_bad_event);
        self.check_cascades(id, raw).await?;
        let decoder = match self.tables.get(&id).map(|mapped| &mapped.decoder) {
            Some(None) => return Ok(()),
            Some(Some(Err(Undecodable::ReadLater))) => {
                self.capture.task.count_event("events_replaced_by_snapshots", 1);
                return Ok(());
            }
            None if NO_TABLE.contains(&id) => return Ok(()),
            None => {
                let error = ConnectError::fatal(
                    "rows have no table map: the position is inside a transaction",
                );
                return self.tolerate(&error);
            }
            Some(Some(Err(Undecodable::UnknownColumns(error)))) => {
                if on_unknown_columns == Some(FailureMode::Fail) {
                    return Err(ConnectError::fatal(format!(
                        "{error}. To continue, set inconsistent.schema.handling.mode=warn"
                    )));
                }
                return self.capture.incremental.skipped(self.tables[&id].name.id(), error);
            }
            Some(Some(Err(Undecodable::Unsupported(error) | Undecodable::Denied(error)))) => {
                let (name, error) = (self.tables[&id].name.clone(), error.clone());
                if self.tables[&id].is_denied() {
                    self.discard_chunk(&name);
                }
                return self.skip(&name, &error);
            }
            Some(Some(Ok(decoder))) => Arc::clone(decoder),
        };
        self.emit_rows(&decoder, raw).await.or_else(|error| {
            let error = error.in_context(format_args!("table {}", decoder.captured.events.name()));
            self.skip(
                &TableName::new(&*decoder.captured.database, &*decoder.captured.table),
                &error,
            )
        })
    }

    async fn emit_rows(&mut self, decoder: &Decoder, raw: &RawEvent) -> Result<()> {
        let rows = raw.rows()?;
        if rows.columns != decoder.layout.len() {
            return Err(malformed("rows have other columns than their table map"));
        }
        if !rows.is_complete {
            return Err(ConnectError::fatal(
                "a session has logged rows without all their columns; binlog_row_image must be FULL in every session",
            ));
        }
        // Unpacked rows are a buffer of their own.
        self.input_bytes += rows.images.len().saturating_sub(raw.body.len());
        let (table, mut reader, mut cells) =
            (&decoder.captured, Reader::new(&rows.images), Default::default());
        (self.origin.row, self.has_rows) = (0, true);
        while !reader.is_empty() {
            let change = decoder.change(&rows, &mut reader, &mut cells)?;
            // An error must occur before the position has moved past the signal.
            let signal = match self.capture.incremental.signal_in(&table.events, &change) {
                Some(signal) => Some((signal, Box::pin(self.captured_tables()).await?)),
                None => None,
            };
            if self.tracker.next_row() {
                if let Some((signal, tables)) = signal {
                    self.capture.incremental.apply_row(&signal, &tables);
                }
                self.emit_change(table, change)?;
            } else if self.capture.options.common.copy.is_none() {
                // A row that an earlier run has written still counts in its transaction's metadata.
                let source =
                    table.source(&self.origin, &self.capture.emitter, SnapshotMark::False)?;
                self.capture.emitter.emit(&table.events, change, source, &mut Events::default())?;
            }
            if self.capture.events.is_full() {
                self.flush().await?;
            }
            self.origin.row += 1;
        }
        Ok(())
    }

    pub(super) fn emit_change(&mut self, table: &CapturedTable, change: cdc::Change) -> Result<()> {
        let capture = &mut *self.capture;
        if let Some(passes) = &capture.options.common.copy {
            let id = cdc::TableId::new(&table.database, &table.table);
            let order = cdc::copy::passes::Order::ByImage;
            passes.change(&id, &table.events, change, Vec::new(), order, &mut capture.events);
            return Ok(());
        }
        let source = table.source(&self.origin, &capture.emitter, SnapshotMark::False)?;
        let superseding = match (capture.incremental.supersede(&table.events, &change), &change) {
            (Some(_), cdc::Change::Create(row) | cdc::Change::Update { after: row, .. }) => {
                Some((row.clone(), capture.events.batch.records().count()))
            }
            _ => None,
        };
        capture.emitter.emit(&table.events, change, source, &mut capture.events)?;
        match superseding {
            // The settings skip the change, so it cannot stand for the snapshot's row.
            Some((row, records)) if records == capture.events.batch.records().count() => {
                self.emit_read(table, row)
            }
            _ => Ok(()),
        }
    }

    /// The first definition that fits: the stored one, one that follows from the server's, or the map's own.
    pub(super) async fn definition(
        &mut self,
        name: &TableName,
        map: &TableMap,
    ) -> Result<Option<Table>, Failure> {
        let stored = self.stored_definition(name).cloned();
        let fitting = stored.clone().filter(|table| map.matches(table) && map.has_key_of(table));
        let fitting = fitting.map(|table| map.correct(table));
        if fitting.as_ref().is_some_and(|table| {
            !table.has_unknown_labels() || !self.searched_labels.insert(name.clone())
        }) {
            return Ok(fitting);
        }
        let mut client = self.capture.connect().await?;
        let derived = match self.derive(&mut client, name, map).await {
            Err(failure) if failure.error.is_fatal() && map.described.is_some() => None,
            derived => derived?,
        };
        client.close().await;
        let table = match (fitting, derived) {
            (Some(mut table), derived) => {
                derived.iter().for_each(|derived| table.learn_from(derived));
                Some(table)
            }
            (None, Some(derived)) if map.matches(&derived) => Some(derived),
            (None, derived) => {
                map.described_like(derived.as_ref().or(self.capture.definitions.table(name)))
            }
        };
        if table.is_some() && table != stored {
            self.capture.definitions.set_table(name, table.clone(), None);
            self.capture.task.count_event("definitions_read_again", 1);
        }
        Ok(table.map(|table| map.correct(table)))
    }

    /// The stored definition, unless it is from a later position.
    pub(super) fn stored_definition(&self, name: &TableName) -> Option<&Table> {
        let definitions = &self.capture.definitions;
        definitions
            .table(name)
            .filter(|_| !definitions.read_at(name).is_some_and(|at| self.tracker.precedes(at)))
    }

    /// Whether the table has no events so far, so that an incremental snapshot can stand for its changes.
    pub(super) fn can_read_later(&self, name: &TableName) -> bool {
        let capture = &*self.capture;
        let is_new = capture.definitions.is_new(name) && capture.state.snapshot_end.is_none();
        (is_new || capture.is_being_added(name))
            && self.stored_definition(name).is_none()
            && capture.incremental.repairs(&name.id())
    }

    /// The server's current definition, with the statements after the stream's position undone.
    async fn derive(
        &mut self,
        client: &mut Client,
        name: &TableName,
        map: &TableMap,
    ) -> Result<Option<Table>, Failure> {
        let at = BinlogPosition::in_file(&self.origin.file, self.origin.offset);
        let Some((successor, mut table)) =
            self.lookahead.successor(self.capture, client, name, &at).await?
        else {
            return Ok(None);
        };
        // Once a table has events, none of its changes can be skipped, and a later one might not be decodable.
        if (successor.name != *name || !successor.alterations.is_empty())
            && self.capture.is_being_added(name)
            && self.can_read_later(name)
        {
            return Ok(None);
        }
        labels::resolve(client, &self.capture.server, &successor.name, &mut table).await?;
        let mut alterations = successor.alterations.iter().rev();
        Ok(alterations
            .try_fold(table, |table, alteration| alteration.undo(&table, map.has_metadata())))
    }

    /// Replaces the definitions that the statement ending at `offset` has produced by the server's, where those have
    /// not changed since. The server evaluates defaults and applies session settings that the parser does not know.
    pub(super) async fn confirm(&mut self, names: &[TableName], offset: u64) -> Result<()> {
        let (at, mut client) =
            (BinlogPosition::in_file(&self.origin.file, offset), self.capture.connect().await?);
        client.query("SET SESSION lock_wait_timeout = 1").await?;
        let is_lagging = self
            .capture
            .server
            .end(&mut client)
            .await?
            .is_after(&at.file, offset + MAX_CONFIRMED_LAG_BYTES);
        for name in if is_lagging { &[] } else { names } {
            let mut table =
                match self.lookahead.successor(self.capture, &mut client, name, &at).await {
                    Ok(Some((successor, table)))
                        if successor.name == *name && successor.alterations.is_empty() =>
                    {
                        table
                    }
                    Err(failure) if failure.code.is_none() && !failure.error.is_fatal() => {
                        return Err(failure.into());
                    }
                    // The parser's result stays, and is checked against each table map.
                    _ => continue,
                };
            if let Some(parsed) = self
                .capture
                .definitions
                .table(name)
                .filter(|_| self.capture.definitions.read_at(name).is_none())
            {
                // Other columns come from a change that is not in the binlog, and whose position is unknown.
                if parsed.columns.len() != table.columns.len() {
                    continue;
                }
                table.learn_from(parsed);
            }
            self.capture.definitions.set_table(name, Some(table), None);
        }
        client.close().await;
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
        let ([first, second], input) = (cells, Input { buffer: &rows.images, is_binlog: true });
        rows::image(reader, &self.layout, first)?;
        let row = self.captured.row(first, input)?;
        match rows.change {
            Change::Insert => return Ok(cdc::Change::Create(row)),
            Change::Delete => return Ok(cdc::Change::Delete(row)),
            Change::Update => rows::image(reader, &self.layout, second)?,
            Change::PartialUpdate => rows::partial_image(reader, &self.layout, first, second)?,
        }
        Ok(cdc::Change::Update { before: Some(row), after: self.captured.row(second, input)? })
    }
}
