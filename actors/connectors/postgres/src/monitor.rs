//! The queries that accompany the stream: watching the catalog, taking signals, and reading chunks.
//!
//! The stream pauses while they run. A query sees the present, so its result takes effect only when the stream has
//! reached the high watermark of the query's [`View`].

use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::ChunkRequest;
use postgres_protocol::escape::escape_literal;

use crate::chunks::{self, Chunks};
use crate::layout::Layout;
use crate::position::Lsn;
use crate::reader::Reader;
use crate::relations::Relations;
use crate::review::{self, Review};
use crate::session::Session;
use crate::visibility::{self, View};
use crate::{locks, unpublished};

/// How often the catalog is checked, and how soon a chunk is retried.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a table may have to be published, because its changes are missed until it is.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
/// The interval is at least this many times the duration of the last check's first query, up to a limit.
const IDLE_FACTOR: u32 = 20;
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// The pauses of the stream while a chunk waits for streamed transactions to become visible, in milliseconds.
const VISIBILITY_BACKOFF_MS: [u64; 4] = [2, 8, 30, 160];

#[derive(Default)]
pub(crate) struct Monitor {
    /// The transactions that a chunk must see, and that no query has seen yet.
    pub(crate) unconfirmed: Vec<u32>,
    /// The view of the last chunk.
    pub(crate) chunk_view: View,
    /// The latest layout and its fingerprint, and the fingerprint of the last one that was reviewed.
    pub(crate) layout: Arc<Layout>,
    fingerprint: String,
    reviewed: String,
    /// Whether the publication may need a change for that layout.
    must_publish: bool,
    review: Option<Review>,
    chunks: Chunks,
    signal: Option<odeon_connect::Signal>,
    pub(crate) next_check: Duration,
    /// The time of the next check with the short interval.
    early_check: Duration,
    /// Whether the review is of a changed catalog, and not a retry.
    is_first_review: bool,
    next_chunk: Duration,
}

impl Monitor {
    /// An earlier task may have streamed a commit that still waits for a synchronous standby. Or it queued a
    /// snapshot of a newly published table, to which an open transaction wrote before that.
    pub(crate) async fn start(&mut self, reader: &Reader, session: &mut Session) -> Result<()> {
        let condition = format!(
            "(current_setting('synchronous_standby_names') <> ''
                OR {} AND EXISTS (SELECT FROM pg_publication WHERE pubname = {} AND NOT puballtables))",
            !reader.incremental.is_idle(),
            escape_literal(&reader.options.publication)
        );
        self.unconfirmed = visibility::writers(session, &condition).await?;
        Ok(())
    }

    /// Uses the short interval for the next check, unless the publication has all tables anyway.
    pub(crate) fn check_early(&mut self) {
        if self.layout.publication.as_ref().is_some_and(|publication| !publication.has_all_tables) {
            self.next_check = self.next_check.min(self.early_check);
        }
    }

    /// The chunk that [`Self::step`] would read now.
    pub(crate) fn due_chunk(&self, reader: &Reader) -> Option<ChunkRequest> {
        // A review may queue a repair, which a pass that has begun could not absorb.
        if reader.options.common.copy.is_some() && self.review.is_some() && self.is_first_review {
            return None;
        }
        reader.incremental.next_chunk().filter(|_| reader.now() >= self.next_chunk)
    }

    /// Runs the queries that are due. The server must respond to those of the catalog within `timeout`.
    pub(crate) async fn step(&mut self, reader: &mut Reader, timeout: Duration) -> Result<()> {
        let is_new_signal = self.signal.is_none() && {
            self.signal = reader.task.next_signal();
            self.signal.is_some()
        };
        let is_check_due =
            reader.now() >= self.next_check && (reader.options.streams() || self.signal.is_some());
        if !is_new_signal && !is_check_due && self.due_chunk(reader).is_none() {
            return Ok(());
        }
        let mut session = reader.take_session().await?;
        session.timeout = timeout;
        match Box::pin(self.query(reader, &mut session)).await {
            Ok(()) => {
                session.query("ROLLBACK").await?;
                // This does not wait for the stream, since a table's changes are missed until it is published.
                if self.must_publish && is_check_due {
                    self.must_publish =
                        Box::pin(unpublished::publish(reader, &mut session, &self.layout)).await?;
                }
                reader.keep_session(session);
            }
            // DDL holds a lock, or has just dropped a table or the publication. A chunk's own errors were reported.
            Err(error)
                if matches!(error.sql_state(), Some("55P03" | "XX000" | "42P01" | "42704")) =>
            {
                reader.incremental.postpone(&error.to_string());
                (self.next_check, self.next_chunk) =
                    (reader.now() + INTERVAL, reader.now() + INTERVAL);
                self.early_check = self.next_check;
                session.close().await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Applies the review and writes the chunk, if the stream has reached their high watermarks.
    pub(crate) async fn advance(
        &mut self,
        reader: &mut Reader,
        relations: &mut Relations,
        reached: Lsn,
    ) -> Result<()> {
        if reached >= self.chunk_view.end && !reader.events.is_full() {
            if let Some(passes) = &reader.options.common.copy {
                passes.release(&mut reader.events);
            }
            let rows = reader.incremental.release();
            reader.write_rows(rows)?;
        }
        let Some(review) = self.review.take_if(|review| reached >= review.view.end) else {
            return Ok(());
        };
        if self.is_first_review {
            // The publication may have been extended, after which the table's snapshot needs another review.
            self.check_early();
        }
        Box::pin(review.apply(reader, relations, &mut self.unconfirmed)).await
    }

    /// Leaves the session in a transaction.
    async fn query(&mut self, reader: &mut Reader, session: &mut Session) -> Result<()> {
        let mut view = self.begin(reader, session).await?;
        self.check_catalog(reader, session, &view).await?;
        if let Some(signal) = self.signal.take() {
            let outcome = reader.incremental.apply(signal.value(), &self.layout.names());
            reader.events.batch.acknowledge(&signal, outcome);
            return Ok(());
        }
        let Some(request) = self.due_chunk(reader) else {
            return Ok(());
        };
        if let Some(reason) = self.obstacle(session, &request).await? {
            reader.incremental.postpone(&reason);
            self.next_chunk = reader.now() + INTERVAL;
            return Ok(());
        }
        view.tighten(&self.chunk_view);
        self.chunk_view = view;
        match self.chunks.read(reader, session, &self.layout, &request).await {
            Ok(true) => {}
            Ok(false) => self.fingerprint.clear(),
            Err(error) => {
                self.chunk_failed(reader, session, &request, error).await?;
                self.next_chunk = reader.now() + INTERVAL;
            }
        }
        Ok(())
    }

    /// Why a chunk must not be read yet.
    async fn obstacle(
        &self,
        session: &mut Session,
        request: &ChunkRequest,
    ) -> Result<Option<String>> {
        if let Some(&xid) = self.unconfirmed.first() {
            let owner = locks::owner(session, xid).await?;
            return Ok(Some(format!(
                "transaction {xid}{owner} is still running, or waits for a synchronous standby"
            )));
        }
        // Its rows may have no key, and would become stale.
        let tables = chunks::members(&self.layout, request);
        let is_deferred =
            !tables.is_empty() && tables.iter().all(|table| self.layout.is_deferred(table));
        Ok(is_deferred.then(|| "the table is not published".to_owned()))
    }

    /// Brings the layout up to date, and starts a review if one is due.
    async fn check_catalog(
        &mut self,
        reader: &mut Reader,
        session: &mut Session,
        view: &View,
    ) -> Result<()> {
        let query_time = reader.now() - view.taken;
        let is_due = reader.now() >= self.next_check;
        let is_requested = is_due && reader.inventory.needs_review && self.review.is_none();
        if view.fingerprint != self.fingerprint || is_requested {
            let layout = Layout::read(session, &reader.options).await?;
            review::count_problems(reader, &self.layout, &layout);
            crate::copy::hooks::survey(reader, &layout);
            self.must_publish = true;
            (self.layout, self.chunks) = (layout.into(), Chunks::default());
            self.fingerprint.clone_from(&view.fingerprint);
        }

        if is_due {
            // The layout is read only after a change, so its time must not blind the monitor for long.
            let idle = query_time * IDLE_FACTOR + (reader.now() - view.taken);
            self.next_check = reader.now() + idle.clamp(INTERVAL, MAX_INTERVAL);
            self.early_check = reader.now() + (idle / 2).clamp(SHORT_INTERVAL, MAX_INTERVAL);
        }
        let has_changed = self.reviewed != self.fingerprint && self.review.is_none();
        if (has_changed || is_requested) && self.layout.publication.is_some() {
            (self.reviewed, reader.inventory.needs_review) = (self.fingerprint.clone(), false);
            self.is_first_review = has_changed;
            let dropped = reader.inventory.dropped(&self.layout);
            self.review =
                Some(Review { layout: Arc::clone(&self.layout), view: view.clone(), dropped });
        }
        Ok(())
    }

    /// Begins a transaction. For a chunk, it tries a few times to see every transaction that has been streamed.
    async fn begin(&mut self, reader: &Reader, session: &mut Session) -> Result<View> {
        let mut backoff = VISIBILITY_BACKOFF_MS.into_iter();
        loop {
            let view = View::begin(session, reader.now()).await?;
            self.unconfirmed.retain(|xid| !view.is_standby && !view.sees(*xid));
            self.chunk_view.tighten(&view);
            if let Some(review) = &mut self.review {
                review.view.tighten(&view);
            }
            let must_wait = !self.unconfirmed.is_empty() && self.due_chunk(reader).is_some();
            let Some(pause) = backoff.next().filter(|_| must_wait) else {
                return Ok(view);
            };
            session.query("ROLLBACK").await?;
            reader.task.clock().sleep(Duration::from_millis(pause)).await;
        }
    }

    /// A table that cannot be read does not stop the stream. The session is left in a transaction.
    async fn chunk_failed(
        &self,
        reader: &mut Reader,
        session: &mut Session,
        request: &ChunkRequest,
        error: ConnectError,
    ) -> Result<()> {
        let code = error.sql_state();
        if code.is_none() && !reader.tolerates(&error) {
            return Err(error);
        }
        session.drain().await?;
        if let Some(passes) = reader.options.common.copy.as_ref().filter(|_| error.is_fatal()) {
            passes.fail(&request.table, &error.to_string());
            return Ok(());
        }
        match code {
            Some("55P03") => {
                session.query("ROLLBACK AND CHAIN").await?;
                let tables = Vec::from_iter(
                    chunks::members(&self.layout, request).iter().map(|table| table.oid),
                );
                reader.incremental.postpone(&locks::held(session, &tables).await?);
            }
            // A missing privilege can be granted, but a condition stays invalid.
            Some(code) if error.is_fatal() && code != "42501" && request.condition.is_some() => {
                reader.incremental.abandon(&error.to_string());
            }
            _ => reader.incremental.postpone(&error.to_string()),
        }
        Ok(())
    }
}
