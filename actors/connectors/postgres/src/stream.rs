//! Streaming: the slot's messages as events, and committed positions back to the slot.
//!
//! A batch may end inside a transaction, so a transaction of any size takes the same memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::{Change, Events, SnapshotMark};

use crate::catalog::{self, TableName};
use crate::connection::{context, quote};
use crate::pgoutput::{self, Frame, Logical, Relation};
use crate::position::{ChangeId, Lsn};
use crate::reader::{Place, Reader, sequence};
use crate::session::{CATALOG_TIMEOUT, Message, Mode, Notice, Session, silent};
use crate::slot::{self, Slot};
use crate::table::{CapturedTable, relation_columns};

/// How often a position is committed while no captured table changes.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// How often the lag is measured while the connector is behind, and how long that may take.
const LAG_INTERVAL: Duration = Duration::from_secs(5);
const LAG_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the second connection, for the catalog, stays open without use.
const CATALOG_IDLE: Duration = Duration::from_secs(10);
/// The shortest silence that counts as a lost connection.
const MIN_SILENCE: Duration = Duration::from_secs(5);

struct Stream {
    reader: Reader,
    session: Session,
    /// With the time of its last use.
    catalog: Option<(Session, Duration)>,
    /// By OID; `None` for a table that is not captured.
    tables: HashMap<u32, Option<CapturedTable>>,
    /// The open transaction.
    transaction: Option<Place>,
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
    // A busy server sends a keepalive at least every half of its own timeout.
    session.timeout = match reader.server.sender_timeout_ms {
        0 => CATALOG_TIMEOUT,
        timeout => Duration::from_millis(timeout).max(MIN_SILENCE),
    };
    let mut stream = Stream {
        written: reader.position.change,
        reader,
        session,
        catalog: None,
        tables: HashMap::new(),
        transaction: None,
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

impl Stream {
    fn now(&self) -> Duration {
        self.reader.task.clock().monotonic()
    }

    async fn start(&mut self) -> Result<()> {
        let (options, position) = (
            Arc::clone(&self.reader.options),
            self.reader.position.clone(),
        );
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names '{}')",
            quote(&options.slot),
            position.commit,
            quote(&options.publication).replace('\'', "''")
        );
        let started = self.session.start_copy_both(&command).await;
        // The server silently starts later if the slot is ahead. A snapshot does not hold the slot, so it is checked
        // again, now that nothing else can change it.
        let mut catalog = self.catalog().await?;
        let slot = Slot::read(&mut catalog, &options.slot).await?;
        let end = catalog::server(&mut catalog).await?.lsn;
        self.catalog = Some((catalog, self.now()));
        if let Some(cause) = slot::gap(&options, slot.as_ref(), &position, end) {
            // The next start decides whether this is fatal.
            return Err(ConnectError::retriable(cause));
        }
        started.map_err(|error| context("failed to start replication", &error))?;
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
        let (options, clock) = (
            Arc::clone(&self.reader.options),
            self.reader.task.clock().clone(),
        );
        let batches = self.reader.batches.clone();
        let status_interval = options.status_interval.min(self.session.timeout / 4);
        let heartbeat_interval = options.common.heartbeat_interval().unwrap_or(Duration::MAX);
        let tick = POSITION_INTERVAL
            .min(status_interval)
            .min(heartbeat_interval);
        let mut heard = self.now();
        loop {
            while !self.reader.events.is_full()
                && let Some(message) = self.session.buffered()?
            {
                self.handle(message).await?;
            }
            self.maintain(status_interval).await?;
            let is_full = self.reader.events.is_full();
            let is_due = self.has_moved && self.now() >= self.due.position;
            let has_batch = is_full || is_due || self.reader.events.has_records();
            tokio::select! {
                biased;
                filled = self.session.fill(), if !is_full => {
                    filled?;
                    heard = self.now();
                }
                permit = batches.reserve(), if has_batch => {
                    let mut batch = self.reader.take_batch();
                    batch.set_lag(if is_full { self.lag } else { 0 });
                    permit?.send(batch);
                    (self.has_moved, self.due.position) = (false, self.now() + POSITION_INTERVAL);
                }
                Some(lsn) = self.reader.commits.recv() => self.reader.committed = lsn,
                () = clock.sleep(tick) => {
                    if !is_full && self.now() - heard > self.session.timeout {
                        return Err(silent(self.session.timeout));
                    }
                }
            }
            if is_full {
                // The connector was not listening.
                heard = self.now();
            }
        }
    }

    /// The periodic steps: status messages, heartbeats, the lag, and closing the idle connection.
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
            let mut catalog = self.catalog().await?;
            let result = catalog.query(&sql).await;
            result.map_err(|error| context("heartbeat.action.query failed", &error))?;
            self.catalog = Some((catalog, now));
        }
        if self.reader.events.is_full() && now >= self.due.lag {
            // The lag is not worth stopping for.
            let task = self.reader.task.clone();
            drop(task.within(LAG_TIMEOUT, Box::pin(self.measure_lag())).await);
            self.due.lag = self.now() + LAG_INTERVAL;
        }
        if let Some((catalog, _)) = self.catalog.take_if(|(_, used)| now > *used + CATALOG_IDLE) {
            catalog.close().await;
        }
        Ok(())
    }

    async fn measure_lag(&mut self) -> Result<()> {
        let mut catalog = self.catalog().await?;
        let end = catalog::server(&mut catalog).await?.lsn;
        self.lag = end.0.saturating_sub(self.reader.position.furthest().0);
        self.catalog = Some((catalog, self.now()));
        Ok(())
    }

    async fn send_status(&mut self, wants_reply: bool) -> Result<()> {
        let (received, confirmed) = (self.reader.position.commit, self.confirmed);
        let now_ms = self.reader.task.clock().now_ms();
        let status = move |out: &mut _| {
            pgoutput::status_update(out, received, confirmed, now_ms, wants_reply);
            Ok(())
        };
        self.session.send(status).await
    }

    /// Takes the connection for the catalog, or opens one. The caller puts it back unless a query failed.
    async fn catalog(&mut self) -> Result<Session> {
        match self.catalog.take() {
            Some((session, _)) => Ok(session),
            None => self.reader.connect(Mode::Sql).await,
        }
    }

    async fn handle(&mut self, message: Message) -> Result<()> {
        match message.tag {
            b'd' => {}
            b'c' | b'C' => {
                return Err(ConnectError::retriable(
                    "the PostgreSQL server is shutting down",
                ));
            }
            b'N' => return self.notice(&Notice::parse(&message.body)),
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
                return if wants_reply {
                    self.send_status(false).await
                } else {
                    Ok(())
                };
            }
        };
        match pgoutput::logical(data)? {
            Logical::Begin {
                xid,
                commit_time_us,
            } => {
                self.transaction = Some(Place {
                    time_us: commit_time_us,
                    xid: xid.into(),
                    ..Place::default()
                });
            }
            Logical::Origin { lsn, name } => self.place()?.origin = Some((name.into(), lsn)),
            Logical::Commit { end } => self.commit(end)?,
            Logical::Relation(relation) => Box::pin(self.relation(relation)).await?,
            Logical::Row {
                relation,
                kind,
                rest,
            } => {
                let id = self.next_change(lsn)?;
                let is_wanted = self.is_wanted(id);
                if let Some(table) = known(&mut self.tables, relation)?.filter(|_| is_wanted) {
                    if let Some(bytes) = message.oversized {
                        let topic = table.events.topic().to_owned();
                        if !self.is_written(id) {
                            Box::pin(self.reader.reject_oversized(&topic, bytes)).await?;
                        }
                    } else {
                        let change = table
                            .change(&self.reader.emitter, pgoutput::row_change(kind, rest)?)?;
                        self.emit(relation, change, id)?;
                    }
                }
                self.advance(id);
            }
            Logical::Truncate(relations) => {
                let id = self.next_change(lsn)?;
                for relation in relations {
                    self.emit(relation, Change::Truncate, id)?;
                }
                self.advance(id);
            }
            Logical::Ignored => {}
        }
        Ok(())
    }

    /// Since PostgreSQL 18, the server skips the changes that were made while the publication did not exist.
    fn notice(&self, notice: &Notice) -> Result<()> {
        if notice.routine == "LoadPublications" {
            let name = quote(&self.reader.options.publication);
            return Err(ConnectError::fatal(format!(
                "changes are lost, because publication {name} did not exist when they were made. \
                 To start again with a new snapshot, stop the connector and reset its offsets"
            )));
        }
        tracing::warn!(connector = self.reader.task.connector(), text = ?notice.message, "PostgreSQL sent a warning");
        Ok(())
    }

    fn place(&mut self) -> Result<&mut Place> {
        let outside = || ConnectError::retriable("PostgreSQL sent a change outside a transaction");
        self.transaction.as_mut().ok_or_else(outside)
    }

    fn next_change(&mut self, lsn: Lsn) -> Result<ChangeId> {
        let id = ChangeId::after(self.last_change, self.place()?.xid as u32, lsn);
        self.last_change = Some(id);
        Ok(id)
    }

    fn is_written(&self, id: ChangeId) -> bool {
        self.written.is_some_and(|written| written.covers(id))
    }

    /// A change that was written before is decoded again only if the transaction's events are counted.
    fn is_wanted(&self, id: ChangeId) -> bool {
        !self.is_written(id) || self.reader.options.transaction_topic.is_some()
    }

    fn advance(&mut self, id: ChangeId) {
        if !self.is_written(id) {
            (self.reader.position.change, self.has_moved) = (Some(id), true);
        }
    }

    fn emit(&mut self, relation: u32, change: Change, id: ChangeId) -> Result<()> {
        let place = Place {
            lsn: id.lsn,
            sequence: sequence(self.last_commit, id.lsn),
            ..self.place()?.clone()
        };
        let (is_written, reader) = (self.is_written(id), &mut self.reader);
        let Some(table) = known(&mut self.tables, relation)? else {
            return Ok(());
        };
        if reader.options.transaction_topic.is_some() {
            reader
                .emitter
                .in_transaction(format!("{}:{}", id.xid, id.lsn.0), place.time_us);
        }
        let source = reader.source(
            [table.schema.clone(), table.name.clone()],
            SnapshotMark::False,
            place,
        )?;
        let events = if is_written {
            &mut Events::default()
        } else {
            &mut reader.events
        };
        reader.emitter.emit(&table.events, change, source, events)
    }

    fn commit(&mut self, end: Lsn) -> Result<()> {
        let xid = self.place()?.xid;
        let reader = &mut self.reader;
        if reader.options.transaction_topic.is_some() {
            reader
                .emitter
                .end_transaction(&format!("{xid}:{}", end.0), &mut reader.events)?;
        }
        (reader.position.commit, reader.position.change) = (end.max(reader.position.commit), None);
        (self.transaction, self.last_commit, self.has_moved) = (None, Some(end), true);
        Ok(())
    }

    /// The server describes a table before its first change, and again after it has been altered.
    async fn relation(&mut self, relation: Relation) -> Result<()> {
        let mut catalog = self.catalog().await?;
        let own = TableName {
            schema: relation.schema.clone(),
            name: relation.name.clone(),
        };
        let xid = self.place()?.xid as u32;
        let is_visible = catalog::await_visible(&mut catalog, &self.reader.task, xid).await?;
        let info = catalog::tables(&mut catalog, Some(relation.oid)).await?;
        if info.is_empty() && !is_visible {
            return Err(ConnectError::retriable(format!(
                "transaction {xid}, which creates a table, is not visible yet; \
                 it may be waiting for a synchronous standby"
            )));
        }
        let lineage = std::iter::once(&own).chain(info.iter().flat_map(|info| &info.ancestors));
        let name = catalog::captured_as(&self.reader.options, lineage).cloned();
        let mut table = None;
        if let Some(name) = name {
            let columns = relation_columns(
                &relation,
                &catalog::columns(&mut catalog, relation.oid).await?,
            );
            table = Some(
                self.reader
                    .describe(&mut catalog, &name, &columns)
                    .await?
                    .with_identity(&relation),
            );
        }
        self.tables.insert(relation.oid, table);
        self.catalog = Some((catalog, self.now()));
        Ok(())
    }
}

fn known(
    tables: &mut HashMap<u32, Option<CapturedTable>>,
    oid: u32,
) -> Result<Option<&mut CapturedTable>> {
    let unknown = || {
        ConnectError::retriable(format!(
            "PostgreSQL sent a change of table {oid} without describing it"
        ))
    };
    tables.get_mut(&oid).map(Option::as_mut).ok_or_else(unknown)
}
