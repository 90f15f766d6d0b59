//! Streaming: the slot's messages as events, and committed positions back to the slot.
//!
//! A batch may end inside a transaction, so a transaction of any size takes the same memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Change, Events, Incremental, SnapshotMark, TableId};

use crate::ambiguity::Effect;
use crate::config::Options;
use crate::connection::quote;
use crate::history::History;
use crate::inventory::State;
use crate::layout::Layout;
use crate::monitor::Monitor;
use crate::pgoutput::{self, Frame, Logical};
use crate::position::{ChangeId, Lsn};
use crate::reader::{LogLocation, Reader, sequence};
use crate::relations::Relations;
use crate::session::{CATALOG_TIMEOUT, Message, Mode, Notice, Session, silent};
use crate::slot::{self, Slot};
use crate::{catalog, truncation};

/// How often a position is committed while no captured table changes.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// How often the lag is measured while the connector is behind, and how long that may take.
const LAG_INTERVAL: Duration = Duration::from_secs(5);
const LAG_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest silence that counts as a lost connection.
const MIN_SILENCE: Duration = Duration::from_secs(5);

struct Stream {
    reader: Reader,
    session: Session,
    relations: Relations,
    monitor: Monitor,
    /// The open transaction, and the position of its commit record.
    transaction: Option<LogLocation>,
    commit_lsn: Lsn,
    /// Whether that transaction has inserted or updated a row before the current change.
    has_new_rows: bool,
    last_change: Option<ChangeId>,
    /// The changes up to this one were written before the task started.
    written: Option<ChangeId>,
    last_commit: Option<Lsn>,
    /// Whether the position has changed since the last batch.
    has_moved: bool,
    /// The slot's position. It advances only to what Kafka has committed.
    confirmed: Lsn,
    lag: u64,
    due: Due,
}

/// When each periodic step is next due, in the clock's monotonic time.
#[derive(Default)]
struct Due {
    status: Duration,
    position: Duration,
    lag: Duration,
}

/// Returns only with an error.
pub(crate) async fn run(reader: Reader) -> Result<()> {
    // This session must run no SQL. A query caches the present definitions of the tables that it touches, and the
    // server would then decode older changes with those, and put values into the wrong columns.
    let mut session = reader.connect(Mode::Replication).await?;
    session.timeout = silence_limit(&reader);
    let mut stream = Stream {
        written: reader.position.change,
        reader,
        session,
        relations: Relations::default(),
        monitor: Monitor::default(),
        commit_lsn: Lsn::default(),
        transaction: None,
        has_new_rows: false,
        last_change: None,
        last_commit: None,
        has_moved: false,
        confirmed: Lsn::default(),
        lag: 0,
        due: Due::default(),
    };
    stream.start().await?;
    stream.follow().await
}

/// A busy server sends a keepalive at least every half of its own timeout.
pub(crate) fn silence_limit(reader: &Reader) -> Duration {
    match reader.server.sender_timeout_ms {
        0 => CATALOG_TIMEOUT,
        timeout => Duration::from_millis(timeout).max(MIN_SILENCE),
    }
}

/// The command that streams the transactions which commit at `start` or later.
pub(crate) fn command(options: &Options, start: Lsn) -> String {
    format!(
        "START_REPLICATION SLOT {} LOGICAL {start} (proto_version '1', publication_names '{}')",
        quote(&options.slot),
        quote(&options.publication).replace('\'', "''")
    )
}

impl Stream {
    fn now(&self) -> Duration {
        self.reader.now()
    }

    async fn start(&mut self) -> Result<()> {
        let (options, position) = (Arc::clone(&self.reader.options), self.reader.position.clone());
        let command = command(&options, position.commit);
        // The host's name may lead to another server by now.
        let history = History::read(&mut self.session).await?;
        let started = self.session.start_copy_both(&command).await;
        // The server silently starts later if the slot is ahead. A snapshot does not hold the slot, so it is checked
        // again, now that nothing else can change it.
        let mut catalog = self.reader.take_session().await?;
        let slot = Slot::read(&mut catalog, &options.slot).await?;
        let end = catalog::server(&mut catalog).await?.lsn;
        self.monitor.start(&self.reader, &mut catalog).await?;
        self.reader.keep_session(catalog);
        if let Some(cause) = slot::gap(&options, slot.as_ref(), &position, &history, end) {
            // The next start decides whether this is fatal.
            return Err(ConnectError::retriable(cause));
        }
        self.reader.history = Some(history);
        started.map_err(|error| error.in_context("failed to start replication"))?;
        let connector = self.reader.task.connector();
        self.confirmed = slot.and_then(|slot| slot.confirmed).unwrap_or_default();
        if self.confirmed > position.furthest() {
            tracing::warn!(
                connector,
                stored = %position.commit,
                slot = %self.confirmed,
                "continuing from a slot that is ahead of the stored position; the changes between them are skipped"
            );
        }
        tracing::info!(connector, slot = options.slot, lsn = %position.commit, "streaming changes");
        Ok(())
    }

    async fn follow(&mut self) -> Result<()> {
        let (options, clock) = (Arc::clone(&self.reader.options), self.reader.task.clock().clone());
        let batches = self.reader.batches.clone();
        let status_interval = options.status_interval.min(self.session.timeout / 4);
        let heartbeat_interval = options.common.heartbeat_interval().unwrap_or(Duration::MAX);
        let tick = POSITION_INTERVAL.min(status_interval).min(heartbeat_interval);
        let mut last_received = self.now();
        loop {
            // Queries never delay a batch, and a worker that is behind slows the chunks.
            if self.reader.events.batch.is_empty() && !self.reader.events.is_full() {
                let paused = self.now();
                self.run_monitor(status_interval).await?;
                last_received += self.now() - paused;
            }
            while !self.reader.events.is_full()
                && let Some(message) = self.session.buffered()?
            {
                self.handle(message).await?;
            }
            self.advance_monitor().await?;
            self.maintain(status_interval).await?;
            self.reader.incremental.repair_dropped();
            let is_full = self.reader.events.is_full();
            if self.reader.incremental.take_changed() || self.reader.inventory.has_changes() {
                (self.has_moved, self.due.position) = (true, Duration::ZERO);
            }
            let is_due = self.has_moved && self.now() >= self.due.position;
            let has_batch = is_full || is_due || !self.reader.events.batch.is_empty();
            let until_check = self.monitor.next_check.checked_sub(self.now());
            let tick = until_check.map_or(tick, |until_check| tick.min(until_check));
            tokio::select! {
                biased;
                filled = self.session.fill(), if !is_full => {
                    filled?;
                    last_received = self.now();
                }
                permit = batches.reserve(), if has_batch => {
                    let mut batch = self.reader.take_batch().await?;
                    batch.set_lag(if is_full { self.lag } else { 0 });
                    permit?.send(batch);
                    (self.has_moved, self.due.position) = (false, self.now() + POSITION_INTERVAL);
                }
                Some(lsn) = self.reader.commits.recv() => self.reader.committed = lsn,
                () = clock.sleep(tick) => {
                    if !is_full && self.now() - last_received > self.session.timeout {
                        return Err(silent(self.session.timeout));
                    }
                }
            }
            if is_full {
                // The connector was not listening.
                last_received = self.now();
            }
        }
    }

    /// Runs the monitor's queries, and meanwhile keeps the server from timing the stream out.
    async fn run_monitor(&mut self, status_interval: Duration) -> Result<()> {
        let (task, received) = (self.reader.task.clone(), self.reader.position.commit);
        let mut step = std::pin::pin!(self.monitor.step(&mut self.reader, self.session.timeout));
        loop {
            if let Some(result) = task.within(status_interval, &mut step).await {
                return result;
            }
            self.session.send_status(received, self.confirmed, false).await?;
        }
    }

    async fn advance_monitor(&mut self) -> Result<()> {
        let reached = self.reader.position.commit;
        self.monitor.advance(&mut self.reader, &mut self.relations, reached).await
    }

    /// The periodic steps: status messages, heartbeats and the lag.
    async fn maintain(&mut self, status_interval: Duration) -> Result<()> {
        let now = self.now();
        let committed = self.reader.last_committed();
        let is_status_due = now >= self.due.status;
        if is_status_due {
            self.due.status = now + status_interval;
        }
        if is_status_due || committed > self.confirmed {
            self.confirmed = self.confirmed.max(committed);
            // The reply shows that the connection is alive.
            self.send_status(is_status_due).await?;
        }
        let reader = &mut self.reader;
        if !reader.events.is_full()
            && reader.emitter.heartbeat(&mut reader.events)?
            && let Some(sql) = reader.options.heartbeat_query.clone()
        {
            let mut catalog = self.reader.take_session().await?;
            let result = catalog.query(&sql).await;
            result.map_err(|error| error.in_context("heartbeat.action.query failed"))?;
            self.reader.keep_session(catalog);
        }
        if self.reader.events.is_full() && now >= self.due.lag {
            // The lag is not worth stopping for.
            let task = self.reader.task.clone();
            drop(task.within(LAG_TIMEOUT, Box::pin(self.measure_lag())).await);
            self.due.lag = self.now() + LAG_INTERVAL;
        }
        Ok(())
    }

    async fn measure_lag(&mut self) -> Result<()> {
        let mut catalog = self.reader.take_session().await?;
        let end = catalog::server(&mut catalog).await?.lsn;
        self.lag = end.0.saturating_sub(self.reader.position.furthest().0);
        self.reader.keep_session(catalog);
        Ok(())
    }

    async fn send_status(&mut self, wants_reply: bool) -> Result<()> {
        let (received, confirmed) = (self.reader.position.commit, self.confirmed);
        self.session.send_status(received, confirmed, wants_reply).await
    }

    async fn handle(&mut self, message: Message) -> Result<()> {
        match message.tag {
            b'd' => {}
            b'c' | b'C' => {
                return Err(ConnectError::retriable("the PostgreSQL server is shutting down"));
            }
            b'N' => return check_notice(&self.reader, &Notice::parse(&message.body)),
            _ => return Ok(()),
        }
        // The values are slices of the read buffer, which they keep in memory.
        self.reader.events.add_bytes(message.body.len());
        let (lsn, data) = match pgoutput::frame(message.body)? {
            Frame::Data(lsn, data) => (lsn, data),
            Frame::Keepalive { sent, wants_reply } => {
                // This is how the slot advances while only other tables or databases are written.
                if self.transaction.is_none() && sent > self.reader.position.commit {
                    (self.reader.position.commit, self.has_moved) = (sent, true);
                }
                return if wants_reply { self.send_status(false).await } else { Ok(()) };
            }
        };
        self.logical(lsn, data, message.oversized).await
    }

    /// Handles a message of `pgoutput`. `oversized` is its length if only its start was read.
    async fn logical(&mut self, lsn: Lsn, data: Bytes, oversized: Option<usize>) -> Result<()> {
        match pgoutput::logical(data)? {
            Logical::Begin { xid, commit, commit_time_us } => {
                // A commit is in the log before queries see it. A chunk that missed this transaction would overwrite
                // its events with older rows.
                self.monitor.unconfirmed.push(xid);
                if !self.reader.inventory.needs_review {
                    // The transaction may have created a table, whose changes are missed until it is published.
                    self.monitor.check_early();
                }
                (self.commit_lsn, self.has_new_rows) = (commit, false);
                let position = &mut self.reader.position;
                // A batch may end inside the transaction, and the topics then depend on its commit record.
                position.seen = position.seen.max(Lsn(commit.0.saturating_add(1)));
                self.transaction = Some(LogLocation {
                    time_us: commit_time_us,
                    xid: xid.into(),
                    ..LogLocation::default()
                });
            }
            Logical::Origin { lsn, name } => {
                self.open_transaction()?.origin = Some((name.into(), lsn))
            }
            Logical::Commit { end } => {
                self.commit(end)?;
                self.advance_monitor().await?;
            }
            Logical::Relation(relation) => self.relations.announce(relation),
            Logical::Type { oid, schema, name } => {
                // The server names a domain's base type, and sends an empty schema for `pg_catalog`.
                self.reader.base_types.extend(schema.is_empty().then_some((oid, name)))
            }
            Logical::Row { relation, kind, rest } => {
                let id = self.next_change(lsn)?;
                if self.must_decode(id) {
                    self.resolve(relation, id).await?;
                    self.check_route(
                        relation,
                        id,
                        if kind == b'D' { Effect::Removal } else { Effect::Write },
                    )?;
                    self.row(relation, id, oversized.map_or(Ok((kind, rest)), Err)).await?;
                }
                // A row that an earlier task wrote counts too: it may have the key that a later change deletes.
                self.has_new_rows |= kind != b'D';
                self.advance(id);
            }
            Logical::Truncate(truncated) => {
                let id = self.next_change(lsn)?;
                for relation in &truncated {
                    self.resolve(*relation, id).await?;
                    self.check_route(*relation, id, Effect::Removal)?;
                }
                for relation in
                    Box::pin(truncation::emptied(&mut self.reader, &truncated, id.xid)).await?
                {
                    self.emit(relation, Change::Truncate, id)?;
                }
                self.advance(id);
            }
            Logical::Ignored => {}
        }
        Ok(())
    }

    async fn resolve(&mut self, relation: u32, id: ChangeId) -> Result<()> {
        if !self.relations.is_resolved(relation, id.xid, self.commit_lsn) {
            Box::pin(self.relations.resolve(
                &mut self.reader,
                &self.monitor.layout,
                relation,
                id.xid,
            ))
            .await?;
        }
        Ok(())
    }

    /// Reports a change whose table could not be resolved, or whose topic or key later DDL has made ambiguous.
    fn check_route(&mut self, relation: u32, id: ChangeId, effect: Effect) -> Result<()> {
        if self.is_written(id) {
            return Ok(());
        }
        self.relations.check(&mut self.reader, relation, id.xid, effect)
    }

    /// `message` is the kind and the rest of the message, or the length of one that is too large.
    async fn row(
        &mut self,
        relation: u32,
        id: ChangeId,
        message: Result<(u8, Bytes), usize>,
    ) -> Result<()> {
        // A written change is decoded only to be counted. Its repairs and signals were stored with its position.
        let (is_new, reader) = (!self.is_written(id), &mut self.reader);
        let Some(table) = self.relations.captured(relation) else {
            return Ok(());
        };
        let change = match message {
            Ok((kind, rest)) => {
                let row = pgoutput::row_change(kind, rest)?;
                if is_new
                    && self.has_new_rows
                    && let Some(condition) = table.contested_key(&row)
                {
                    reread_key(
                        &mut reader.incremental,
                        TableId::new(&table.schema, &table.name),
                        condition,
                    )?;
                }
                match table.change(&reader.emitter, row) {
                    Err(error) if reader.skips_row(&error) => {
                        return reader
                            .incremental
                            .skipped(TableId::new(&table.schema, &table.name), &error);
                    }
                    change => change?,
                }
            }
            Err(bytes) if is_new => {
                return Box::pin(reader.reject_oversized(table.events.topic(), bytes)).await;
            }
            Err(_) => return Ok(()),
        };
        if let Some(condition) = table.moved_row.take().filter(|_| is_new) {
            let reason = "an update changed a key, and the log lacks a large value of the row";
            reader.incremental.repair_rows(
                TableId::new(&table.schema, &table.name),
                condition,
                reason,
            )?;
        }
        // A sink that lacks the row cannot fill in the missing values, so it must know whether a snapshot follows.
        if let Some(unavailable) = &mut table.unavailable {
            let name = TableId::new(&table.schema, &table.name);
            let is_missing =
                reader.inventory.get(relation).is_some_and(|entry| entry.state != State::Complete);
            unavailable.is_reread = reader.incremental.is_queued(&name)
                || is_missing && reader.incremental.repairs(&name);
        }
        if let Some(signal) =
            reader.incremental.signal_in(&table.events, &change).filter(|_| is_new)
        {
            let mut session = Box::pin(reader.take_session()).await?;
            let layout = Box::pin(Layout::read(&mut session, &reader.options)).await?;
            reader.keep_session(session);
            reader.incremental.apply_row(&signal, &layout.names());
        }
        // The update was checked as a write, but a new key also removes the old one.
        if let Change::Update { before: Some(before), after } = &change
            && table
                .events
                .key_columns()
                .iter()
                .any(|column| before.get(*column) != after.get(*column))
        {
            self.check_route(relation, id, Effect::Removal)?;
        }
        self.emit(relation, change, id)
    }

    fn open_transaction(&mut self) -> Result<&mut LogLocation> {
        let outside = || ConnectError::retriable("PostgreSQL sent a change outside a transaction");
        self.transaction.as_mut().ok_or_else(outside)
    }

    fn next_change(&mut self, lsn: Lsn) -> Result<ChangeId> {
        let id = ChangeId::after(self.last_change, self.open_transaction()?.xid as u32, lsn);
        self.last_change = Some(id);
        let time_us = self.open_transaction()?.time_us;
        // Not at `Begin`, because the witness is the last transaction that has changes.
        if let Some(witness) = &mut self.reader.position.witness {
            (witness.since, witness.transaction) = (self.commit_lsn.0, Some((id.xid, time_us)));
        }
        Ok(id)
    }

    /// Whether an earlier task has committed the change. The server resends an interrupted transaction from its start.
    fn is_written(&self, id: ChangeId) -> bool {
        self.written.is_some_and(|written| written.covers(id))
    }

    /// A change that was written before is decoded again only if the transaction's events are counted.
    fn must_decode(&self, id: ChangeId) -> bool {
        !self.is_written(id) || self.reader.options.transaction_topic.is_some()
    }

    fn advance(&mut self, id: ChangeId) {
        if !self.is_written(id) {
            (self.reader.position.change, self.has_moved) = (Some(id), true);
        }
    }

    fn emit(&mut self, relation: u32, change: Change, id: ChangeId) -> Result<()> {
        let location = LogLocation {
            lsn: id.lsn,
            sequence: sequence(self.last_commit, id.lsn),
            ..self.open_transaction()?.clone()
        };
        let (is_written, reader) = (self.is_written(id), &mut self.reader);
        let Some(table) = self.relations.captured(relation) else {
            return Ok(());
        };
        if let Some(passes) = &reader.options.common.copy {
            if !is_written {
                let order = (&self.monitor.chunk_view, id.xid);
                crate::copy::hooks::change(passes, table, change, order, &mut reader.events);
            }
            return Ok(());
        }
        let unavailable = table.unavailable.take().unwrap_or_default();
        // The held chunk has the row as it was before this change. That state goes first, because the change may lack
        // large values.
        let is_held =
            |held: &TableId| *held.table == *table.name && *held.namespace == *table.schema;
        if reader.incremental.held().is_some_and(is_held) && !self.monitor.chunk_view.sees(id.xid) {
            let rows = match table.has_key_in_log() {
                true => reader.incremental.supersede(&table.events, &change),
                // Any of the held rows could be the changed one.
                false => reader.incremental.release(),
            };
            reader.write_rows(rows)?;
        }
        if reader.options.transaction_topic.is_some() {
            reader.emitter.in_transaction(format!("{}:{}", id.xid, id.lsn.0), location.time_us);
        }
        let source = reader.source(
            [table.schema.clone(), table.name.clone()],
            SnapshotMark::False,
            location,
        )?;
        // The emitter must count a written change, so that later events keep their numbers in the transaction.
        let events = if is_written { &mut Events::default() } else { &mut reader.events };
        reader.emitter.emit_partial(&table.events, change, &unavailable, source, events)
    }

    fn commit(&mut self, end: Lsn) -> Result<()> {
        let xid = self.open_transaction()?.xid;
        let reader = &mut self.reader;
        if reader.options.transaction_topic.is_some() {
            reader.emitter.end_transaction(&format!("{xid}:{}", end.0), &mut reader.events)?;
        }
        (reader.position.commit, reader.position.change) = (end.max(reader.position.commit), None);
        (self.transaction, self.last_commit, self.has_moved) = (None, Some(end), true);
        Ok(())
    }
}

/// Since PostgreSQL 18, the server skips the changes that were made while the publication did not exist.
pub(crate) fn check_notice(reader: &Reader, notice: &Notice) -> Result<()> {
    if notice.routine == "LoadPublications" {
        let name = quote(&reader.options.publication);
        return Err(ConnectError::fatal(format!(
            "changes are lost, because publication {name} did not exist when they were made. \
                 To start again with a new snapshot, stop the connector, empty the copies and reset its offsets"
        )));
    }
    // The server sends nothing until that standby is back, so the task must not look healthy.
    if notice.routine == "StandbySlotsHaveCaughtup" {
        return Err(ConnectError::retriable(format!(
            "the server holds changes back for a standby: {}",
            notice.message
        )));
    }
    tracing::warn!(connector = reader.task.connector(), text = ?notice.message, "PostgreSQL sent a warning");
    Ok(())
}

/// Restores a row that a delete of its key removes from the topic, as `UPDATE t SET id = id + 1` does.
fn reread_key(incremental: &mut Incremental, table: TableId, condition: String) -> Result<()> {
    let reason = "an event deletes a deferrable key that another row may have taken";
    if !incremental.repairs(&table) {
        incremental.problems().mark_incomplete(Some(&table), reason);
    }
    incremental.repair_rows(table, condition, reason)
}
