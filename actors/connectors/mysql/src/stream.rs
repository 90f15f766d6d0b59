//! Follows the binlog and turns its events into records.

mod cascades;
pub(crate) mod history;
mod incremental;
mod passes;
mod row_changes;
mod statements;
mod survey;
mod tracker;
mod xa;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::time::Duration;

use odeon_connect::data::Text;
use odeon_connect::{ConnectError, Result};

use crate::binlog::dump::Dump;
use crate::binlog::event::{Event, FORMAT_DESCRIPTION, RawEvent, TransactionStart};
use crate::capture::Capture;
use crate::captured::Origin;
use crate::cell::MICROS;
use crate::config::FailureMode;
use crate::lookahead::Lookahead;
use crate::position::Checkpoint;
use crate::protocol::Client;
use crate::reader::lossy;
use crate::table::TableName;
use incremental::ChunkReader;
use row_changes::MappedTable;
use tracker::Tracker;

/// The server cannot send its binlog.
const BINLOG_UNAVAILABLE: u16 = 1236;
/// How long a batch waits for the next transaction, and how long it stays open while transactions keep coming.
const LINGER: Duration = Duration::from_millis(2);
const MAX_BATCH_AGE: Duration = Duration::from_millis(50);
/// How often the position is stored while only other tables change.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// A batch keeps receive buffers alive, so it ends after this much of the binlog, however few records it has.
const MAX_BATCH_INPUT: usize = 4 << 20;

/// The server does not have the changes after the position, for this reason.
#[derive(Debug)]
pub(crate) struct Gap(pub(crate) String);

/// Streams until an error occurs. It returns a [`Gap`] only before it has produced anything.
pub(crate) async fn follow(
    capture: &mut Capture,
    mut client: Client,
    start: &Checkpoint,
) -> Result<Gap> {
    if let Some(reason) = &start.gap {
        return Ok(Gap(reason.clone()));
    }
    let mut start = start.clone();
    start.position.gtids.take_if(|_| !capture.server.has_gtids());
    if let Some(gap) = Box::pin(history::check_galera_node(capture, &mut start)).await? {
        return Ok(gap);
    }
    if let Some(gap) = history::foreign_position(capture, &mut client, &start).await? {
        if let Some(passes) = &capture.options.common.copy {
            passes.note_restore();
        }
        // Later writes and purges would hide the gap. At another server, the right one may come back.
        if start.server.as_deref() == Some(capture.server.identity()) {
            start.gap = Some(gap.0.clone());
            capture.flush(start.to_json()).await?;
        }
        return Ok(gap);
    }
    let (id, is_mariadb) = (capture.options.replica_id, capture.server.is_mariadb);
    let mut dump = Dump::request(client, &start.position, id, is_mariadb).await?;
    let mut event = match dump.next().await {
        Err(failure) if failure.code == Some(BINLOG_UNAVAILABLE) => {
            return Ok(Gap(failure.error.to_string()));
        }
        event => event?,
    };
    let mut stream = Stream::new(capture, &start);
    loop {
        if let Err(error) = stream.step(&event, &mut dump).await {
            if error.is_fatal() {
                // The changes before a bad event are still delivered.
                stream.flush().await?;
            }
            let Origin { file, offset, .. } = &stream.origin;
            return Err(
                error.in_context(format_args!("failed to read the binlog at {file}:{offset}"))
            );
        }
        event = dump.next().await.map_err(|failure| {
            let error = match failure.code {
                // The restart finds out whether the binlog is gone. Another reader with the same id also causes this.
                Some(BINLOG_UNAVAILABLE) => failure.error.into_retriable(),
                _ => failure.error,
            };
            error.in_context(format_args!(
                "failed to read the binlog after {}",
                stream.tracker.position()
            ))
        })?;
    }
}

struct Stream<'a> {
    capture: &'a mut Capture,
    tracker: Tracker,
    origin: Origin,
    /// What the current transaction's GTID event says.
    committed_us: Option<i64>,
    is_tentative: bool,
    /// Whether the transaction has changed a captured table.
    has_rows: bool,
    /// The transaction's id, with `provide.transaction.metadata`.
    reported_id: Option<Text>,
    /// By the id that the server has given the table.
    tables: HashMap<u64, MappedTable>,
    lookahead: Lookahead,
    /// The tables whose unknown labels this run has looked up. A lookup may scan the table.
    searched_labels: BTreeSet<TableName>,
    chunks: ChunkReader,
    survey: survey::Survey,
    cascades: cascades::Cascades,
    xa: xa::Transactions,
    /// How far the current file has been read. It is unknown until the first commit or heartbeat, because a server
    /// that is given GTIDs starts at the beginning of a file and skips what they cover.
    read_to: Option<u64>,
    /// Whether the checkpoint has moved since the last batch.
    has_moved: bool,
    input_bytes: usize,
    flushed_at: Duration,
}

impl<'a> Stream<'a> {
    fn new(capture: &'a mut Capture, start: &Checkpoint) -> Self {
        let mut cascades = cascades::Cascades::default();
        let names = capture.definitions.names();
        cascades.unread.extend(names.filter(|name| capture.options.captures(name)).cloned());
        Self {
            tracker: Tracker::new(start, capture.server.identity()),
            origin: Origin::default(),
            committed_us: None,
            is_tentative: false,
            has_rows: false,
            reported_id: None,
            tables: HashMap::new(),
            lookahead: Lookahead::default(),
            searched_labels: BTreeSet::new(),
            chunks: ChunkReader::default(),
            survey: survey::Survey::default(),
            cascades,
            xa: xa::Transactions::default(),
            read_to: None,
            has_moved: false,
            input_bytes: 0,
            flushed_at: capture.task.clock().monotonic(),
            capture,
        }
    }

    async fn step(&mut self, raw: &RawEvent, dump: &mut Dump) -> Result<()> {
        self.input_bytes += raw.body.len();
        self.origin.offset = raw.start;
        self.origin.server_id = raw.header.server_id;
        if raw.header.seconds > 0 {
            self.origin.time_us =
                self.committed_us.unwrap_or(i64::from(raw.header.seconds) * MICROS);
        }
        if raw.header.code == FORMAT_DESCRIPTION {
            self.tracker.file_created = Some(raw.header.seconds);
            self.has_moved = true;
        }
        let event = match raw.parse() {
            Ok(event) => event,
            Err(error) => self.tolerate(&error).map(|()| Event::Other)?,
        };
        // Debezium counts the events that it receives, and asks for annotations only with `include.query`.
        let is_counted = match event {
            Event::RowsQuery { is_annotation: true, .. } => self.capture.options.includes_query,
            Event::Heartbeat | Event::Rotate(..) => false,
            _ => true,
        };
        self.read_to = match event {
            Event::Heartbeat => Some(raw.end.max(raw.header.end.into())),
            Event::Rotate(_, offset) => self.read_to.map(|_| offset),
            _ => self.read_to.map(|_| raw.end),
        };
        self.handle(event, raw).await?;
        if is_counted {
            self.tracker.next_event();
        }
        self.flush_if_full().await?;
        if !self.tracker.is_in_transaction() {
            self.between_transactions(dump).await?;
        }
        Ok(())
    }

    async fn handle(&mut self, event: Event, raw: &RawEvent) -> Result<()> {
        if let Event::Start(start) = &event {
            self.open(start, raw);
        }
        if let Some(committed) = self.xa.read(&event, self.tracker.position()) {
            Box::pin(self.commit_xa(committed, raw)).await?;
        }
        match event {
            Event::Rotate(file, offset) => {
                self.has_moved |= self.tracker.rotate(&file, offset);
                self.origin.file = file.into();
            }
            Event::Query(query) => self.statement(&query, raw).await?,
            Event::Commit | Event::Prepare { .. } => self.commit(raw)?,
            Event::Incident(message) => {
                let error = ConnectError::fatal(format!(
                    "the server reports that it has lost changes: {message}"
                ));
                self.tolerate(&error)?;
                self.commit(raw)?;
            }
            event if event.is_about_rows() && !self.xa.defer(raw) => {
                self.row_event(event, raw).await?
            }
            _ => {}
        }
        Ok(())
    }

    async fn row_event(&mut self, event: Event, raw: &RawEvent) -> Result<()> {
        match event {
            Event::TableMap(id) => self.map_table(id, raw).await?,
            Event::Rows(id) => self.rows(id, raw).await?,
            Event::RowsQuery { text, .. } if self.capture.options.includes_query => {
                self.origin.query = Some(lossy(&text).into());
            }
            _ => {}
        }
        Ok(())
    }

    fn open(&mut self, start: &TransactionStart, raw: &RawEvent) {
        self.origin.gtid = start.gtid.as_ref().map(|gtid| gtid.to_string().into());
        (self.committed_us, self.is_tentative) = (start.committed_us, start.is_tentative);
        self.tracker.open(raw.start, start.gtid.clone());
        self.capture.state.snapshot_end.take_if(|end| !self.tracker.precedes(end));
        if start.begins {
            self.begin(raw);
        }
    }

    fn begin(&mut self, raw: &RawEvent) {
        self.tracker.begin(raw.start);
        if self.capture.options.transaction_topic.is_some() {
            let Origin { gtid, file, offset, time_us, .. } = &self.origin;
            let id = gtid.clone().unwrap_or_else(|| format!("file={file},pos={offset}").into());
            self.capture.emitter.in_transaction(id.clone(), *time_us);
            self.reported_id = Some(id);
        }
    }

    fn commit(&mut self, raw: &RawEvent) -> Result<()> {
        /// Ids change whenever the server opens a table again, so the map would grow without a limit.
        const MAX_MAPPED_TABLES: usize = 4096;
        self.tracker.commit(raw.end);
        (self.has_moved, self.read_to) = (true, Some(raw.end));
        (self.origin.gtid, self.origin.thread, self.origin.query) = (None, None, None);
        (self.committed_us, self.is_tentative, self.has_rows) = (None, false, false);
        if self.tables.len() > MAX_MAPPED_TABLES {
            self.tables.clear();
        }
        let Capture { emitter, events, .. } = &mut *self.capture;
        self.reported_id.take().map_or(Ok(()), |id| emitter.end_transaction(&id, events))
    }

    /// Advances incremental snapshots, hands over the batch when it is due, and waits for the next event.
    async fn between_transactions(&mut self, dump: &mut Dump) -> Result<()> {
        /// More than the server's heartbeat period, so that the stream's own timeout detects a dead server.
        const MAX_IDLE: Duration = Duration::from_secs(3);
        const IDLE_STEP: Duration = Duration::from_millis(100);
        let mut idle = Duration::ZERO;
        while idle < MAX_IDLE {
            self.take_signal().await?;
            self.advance_survey().await?;
            self.capture.incremental.repair_dropped();
            let wait = if self.advance_snapshots().await? { LINGER } else { IDLE_STEP };
            idle += wait;
            let capture = &mut *self.capture;
            self.has_moved = self.has_moved || capture.take_changed();
            let age = capture.task.clock().monotonic().saturating_sub(self.flushed_at);
            let has_heartbeat = capture.emitter.heartbeat(&mut capture.events)?;
            let is_due = match capture.events.has_records() {
                true => {
                    has_heartbeat || age > MAX_BATCH_AGE || !dump.has_input_within(LINGER).await?
                }
                false => self.has_moved && age > POSITION_INTERVAL,
            };
            if is_due {
                self.flush().await?;
            }
            if dump.has_input_within(wait).await? {
                break;
            }
        }
        Ok(())
    }

    async fn flush_if_full(&mut self) -> Result<()> {
        let events = &self.capture.events;
        if events.is_full() || (self.input_bytes > MAX_BATCH_INPUT && events.has_records()) {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        (self.has_moved, self.input_bytes) = (false, 0);
        let offset = self.tracker.checkpoint().to_json();
        self.capture.flush(offset).await?;
        // The wait for the worker does not age the next batch, or slow commits would get one transaction each.
        self.flushed_at = self.capture.task.clock().monotonic();
        Ok(())
    }

    /// Skips an event of an unknown table, if the configuration says so.
    fn tolerate(&self, error: &ConnectError) -> Result<()> {
        let mode = self.capture.options.on_bad_event;
        Self::check_skippable(mode.or(Some(FailureMode::Fail)), error)?;
        self.capture.task.count_event("events_skipped", 1);
        self.capture.incremental.problems().mark_incomplete(None, &error.to_string());
        if mode == Some(FailureMode::Warn) {
            self.warn("skipped a binlog event; its changes are lost", error);
        }
        Ok(())
    }

    /// Skips an event of one table, unless the configuration says otherwise.
    fn skip(&mut self, table: &TableName, error: &ConnectError) -> Result<()> {
        Self::check_skippable(self.capture.options.on_bad_event, error)?;
        self.capture.incremental.skipped(table.id(), error)
    }

    fn check_skippable(mode: Option<FailureMode>, error: &ConnectError) -> Result<()> {
        match mode {
            _ if !error.is_fatal() => Err(error.clone()),
            Some(FailureMode::Fail) => Err(ConnectError::fatal(format!(
                "{error}. To continue, set event.processing.failure.handling.mode=warn"
            ))),
            _ => Ok(()),
        }
    }

    fn warn(&self, event: &str, detail: &dyn fmt::Display) {
        let (file, offset) = (&*self.origin.file, self.origin.offset);
        let (connector, detail) = (self.capture.task.connector(), detail.to_string());
        tracing::warn!(connector, file, offset, detail, "MySQL connector {event}");
    }
}
