//! The queries of incremental snapshots. [`odeon_connect_cdc::Incremental`] has their state and describes the method.
//!
//! Queries run between two transactions of the stream, take no row locks and write nothing. A table without a usable
//! index has no chunks: one query reads it while the stream waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::{ConnectError, Result, Value};
use odeon_connect_cdc::{Change, Chunk, ChunkRequest, SnapshotMark, TableId};

use super::Stream;
use crate::captured::CapturedTable;
use crate::position::BinlogPosition;
use crate::protocol::{Client, Failure, LONG_TIMEOUT};
use crate::server::Server;
use crate::snapshot::{self, TableQuery};
use crate::table::TableName;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The additional backoff after an attempt that may have read a whole chunk.
const UNREADABLE_BACKOFF: Duration = Duration::from_secs(4);
/// How long a query waits for the streamed transactions to become visible.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct ChunkReader {
    client: Option<Client>,
    query: Option<Arc<TableQuery>>,
    /// Whether the stream decodes with the definition of `query`.
    shares_definition: bool,
    /// The stream must reach this position before the next step.
    watermark: Option<BinlogPosition>,
    /// The table for which the stream has been given time to catch up.
    awaited: Option<TableName>,
    retry_at: Duration,
}

impl Stream<'_> {
    /// Applies a signal from the topic or the REST API, if there is one.
    pub(super) async fn take_signal(&mut self) -> Result<()> {
        let Some(signal) = self.capture.task.next_signal() else {
            return Ok(());
        };
        let tables = match self.capture.options.common.copy.is_some() {
            true => Box::pin(self.run_survey()).await.map(|()| Vec::new())?,
            false => Box::pin(self.captured_tables()).await?,
        };
        let outcome = self.capture.incremental.apply(signal.value(), &tables);
        self.capture.events.batch.acknowledge(&signal, outcome);
        self.flush().await
    }

    /// The tables that a signal may name: those at the stream's position, and the current ones.
    pub(super) async fn captured_tables(&mut self) -> Result<Vec<TableId>> {
        let (options, mut client) = (&self.capture.options, self.capture.connect().await?);
        let catalog = Server::catalog(&mut client, options).await?;
        client.close().await;
        let names: BTreeSet<_> =
            catalog.tables.keys().chain(self.capture.definitions.names()).collect();
        Ok(names.into_iter().filter(|name| options.captures(name)).map(TableName::id).collect())
    }

    /// Drops what has been read of a table that a statement changes.
    pub(super) fn discard_chunk(&mut self, name: &TableName) {
        if let Some(passes) = &self.capture.options.common.copy {
            passes.restart(&name.id());
            self.survey.run_early();
        }
        self.chunks.awaited.take_if(|awaited| awaited == name);
        if self.chunks.query.take_if(|query| query.name == *name).is_some() {
            self.capture.incremental.discard();
        }
    }

    /// Writes the held chunk if it is due, and reads the next one. Returns whether it has run a query.
    pub(super) async fn advance_snapshots(&mut self) -> Result<bool> {
        let Some(offset) = self.read_to else {
            return Ok(false);
        };
        let is_reached = |at: &BinlogPosition| !at.is_after(&self.origin.file, offset);
        if self.capture.complete_list_change(is_reached)? {
            // The changes of the added tables may have been skipped so far.
            self.tables.clear();
        }
        if self.chunks.watermark.take_if(|at| is_reached(at)).is_some() {
            self.release()?;
            self.flush_if_full().await?;
        }
        if self.chunks.watermark.is_some() {
            return Ok(false);
        }
        let Some(request) = self.capture.incremental.next_chunk() else {
            if let Some(client) = std::mem::take(&mut self.chunks).client {
                client.close().await;
            }
            return Ok(false);
        };
        if self.capture.task.clock().monotonic() < self.chunks.retry_at {
            return Ok(false);
        }
        let read = Box::pin(self.request(&request, offset)).await;
        read.map_err(|error| {
            error.in_context(format_args!("incremental snapshot of {}", request.table))
        })?;
        Ok(true)
    }

    fn release(&mut self) -> Result<()> {
        let copy = self.capture.options.common.copy.clone();
        let is_holding = self.capture.incremental.held().is_some()
            || copy.as_ref().is_some_and(|passes| passes.is_holding());
        let Some(query) = self.chunks.query.clone().filter(|_| is_holding) else {
            return Ok(());
        };
        // No statement has changed the table since the query, so its definition is the right one here.
        if !std::mem::replace(&mut self.chunks.shares_definition, true) {
            let agrees = self
                .capture
                .definitions
                .table(&query.name)
                .is_some_and(|known| query.agrees_with(known));
            self.capture.definitions.set_table(&query.name, Some(query.table.clone()), None);
            self.tables.retain(|_, mapped| mapped.name != query.name);
            if !agrees {
                // Changes that were decoded differently may have failed to supersede their rows.
                self.capture.incremental.discard();
            }
        }
        if let Some(passes) = copy {
            passes.release(&mut self.capture.events);
        }
        let mut rows = self.capture.incremental.release().into_iter().flat_map(|chunk| chunk.rows);
        rows.try_for_each(|row| self.emit_read(&query.captured, row))
    }

    pub(super) fn emit_read(&mut self, table: &CapturedTable, row: Vec<Value>) -> Result<()> {
        let capture = &mut *self.capture;
        let origin = snapshot::origin(capture, self.tracker.position());
        let source = table.source(&origin, &capture.emitter, SnapshotMark::Incremental)?;
        capture.emitter.emit(&table.events, Change::Read(row), source, &mut capture.events)
    }

    /// Runs a request in a transaction of its own. An error of the server does not stop the stream.
    async fn request(&mut self, request: &ChunkRequest, offset: u64) -> Result<()> {
        let name = TableName::new(&request.table.namespace, &request.table.table);
        if !self.capture.options.captures(&name) {
            self.capture.incremental.abandon("the table is no longer captured");
            return Ok(());
        }
        let mut client = match self.chunks.client.take() {
            Some(client) => client,
            None => {
                let mut client = self.capture.connect().await?;
                snapshot::prepare_session(&mut client, &self.capture.server).await?;
                client.query("SET SESSION lock_wait_timeout = 1").await?;
                client
            }
        };
        // After a failover, the tracker has the other server's offset until a transaction arrives.
        let mut at = self.tracker.position().clone();
        at.offset = at.offset.min(offset);
        if self
            .capture
            .wait_for_commits(&mut client, &at, self.tracker.last_gtid(), COMMIT_TIMEOUT)
            .await?
            && self.sees_xa_commits(&mut client).await?
        {
            // A filter could call a function that writes.
            let access = if request.condition.is_some() { "READ ONLY" } else { "" };
            client.query(&format!("START TRANSACTION {access}")).await?;
            match self.read(&mut client, &name, request).await {
                Ok(()) => {}
                // The connection may be inside a result, so it is dropped.
                Err(Failure { code: None, error }) => return self.unreadable(&name, &error),
                Err(failure)
                    if failure.error.is_fatal()
                        && !failure.is_denied()
                        && request.condition.is_some() =>
                {
                    self.capture.incremental.abandon(&failure.error.to_string());
                }
                Err(failure)
                    if failure.error.is_fatal() && self.capture.options.common.copy.is_some() =>
                {
                    self.unreadable(&name, &failure.error)?
                }
                Err(failure) => self.postpone(&failure.error.to_string()),
            }
            client.query("ROLLBACK").await?;
        } else {
            self.postpone("a transaction is in the binlog but has not committed");
        }
        self.chunks.client = Some(client);
        Ok(())
    }

    /// Handles a table whose columns or values cannot be converted.
    fn unreadable(&mut self, name: &TableName, error: &ConnectError) -> Result<()> {
        Self::check_skippable(self.capture.options.on_bad_event, error)?;
        if let Some(passes) = &self.capture.options.common.copy {
            passes.fail(&name.id(), &error.to_string());
            self.chunks.query = None;
            return Ok(());
        }
        let (reason, incremental) = (error.to_string(), &mut self.capture.incremental);
        // Each attempt at a table without chunks would repeat its first rows.
        if self.chunks.query.take().is_some_and(|query| query.name == *name && !query.is_ordered())
        {
            incremental.problems().mark_incomplete(Some(&name.id()), &reason);
            incremental.abandon(&reason);
        } else {
            self.postpone(&reason);
            self.chunks.retry_at += UNREADABLE_BACKOFF;
        }
        Ok(())
    }

    fn postpone(&mut self, reason: &str) {
        self.capture.incremental.postpone(reason);
        self.chunks.query = None;
        self.chunks.retry_at = self.capture.task.clock().monotonic() + RETRY_BACKOFF;
    }

    async fn read(
        &mut self,
        client: &mut Client,
        name: &TableName,
        request: &ChunkRequest,
    ) -> Result<(), Failure> {
        let shown = self.capture.server.locked_definition(client, name).await?;
        let query = match (shown, self.chunks.query.take()) {
            (None, _) => None,
            (Some(shown), Some(query)) if query.name == *name && query.shown == shown => {
                Some(query)
            }
            (Some(shown), _) => {
                self.chunks.shares_definition = false;
                Some(Arc::new(TableQuery::new(self.capture, client, name, shown).await?))
            }
        };
        self.chunks.query.clone_from(&query);
        let has_caught_up = self.chunks.awaited.take().as_ref() == Some(name);
        let timeout = client.set_timeout(LONG_TIMEOUT);
        match (query, self.capture.options.common.copy.clone()) {
            (Some(query), Some(passes)) => {
                super::passes::read(&passes, client, &query, request).await?
            }
            (Some(query), None) if query.is_ordered() => {
                self.read_chunk(client, &query, request).await?
            }
            // The binlog may show that a missing table was renamed. An unordered one repeats the changes in the lag.
            _ if !has_caught_up => self.chunks.awaited = Some(name.clone()),
            (Some(query), None) => self.read_whole_table(client, &query, request).await?,
            (None, _) => self.capture.incremental.abandon("the table does not exist"),
        }
        client.set_timeout(timeout);
        self.chunks.watermark = Some(self.capture.server.end(client).await?);
        Ok(())
    }

    async fn read_chunk(
        &mut self,
        client: &mut Client,
        query: &TableQuery,
        request: &ChunkRequest,
    ) -> Result<(), Failure> {
        let sql = query.sql(&request.after, request.condition.as_deref());
        client.start_query(&format!("{sql} LIMIT {}", request.limit)).await?;
        let (mut chunk, mut last, mut count) =
            (Chunk::new(Arc::clone(&query.captured.events)), None, 0);
        while let Some(row) = client.next_row().await? {
            if !chunk.is_full() {
                chunk.push(query.values(&row)?, row.len());
                (last, count) = (Some(row), count + 1);
            }
        }
        let next = last
            .filter(|_| chunk.is_full() || count == request.limit)
            .map(|row| query.cursor(&row))
            .transpose()?;
        if next.as_ref() == Some(&request.after) {
            return Err(
                ConnectError::fatal("the server returns a row as following its own key").into()
            );
        }
        self.capture.incremental.hold(chunk, next);
        Ok(())
    }

    /// As after a resumed snapshot, the stream then repeats the changes that the query has already seen.
    async fn read_whole_table(
        &mut self,
        client: &mut Client,
        query: &TableQuery,
        request: &ChunkRequest,
    ) -> Result<(), Failure> {
        let (capture, name) = (&mut *self.capture, &query.name);
        let end = capture.server.position(client).await?;
        if capture.definitions.table(name).is_none() {
            capture.definitions.set_table(name, Some(query.table.clone()), Some(end.clone()));
            self.tables.retain(|_, mapped| mapped.name != *name);
        }
        capture.state.snapshot_end = Some(end);
        capture.task.set_progress(format!(
            "incremental snapshot of {name} in one query, because it has no usable index"
        ));
        client.start_query(&query.sql(&[], request.condition.as_deref())).await?;
        while let Some(row) = client.next_row().await? {
            self.capture.events.add_bytes(row.len());
            self.emit_read(&query.captured, query.values(&row)?)?;
            self.flush_if_full().await?;
        }
        self.capture.incremental.hold(Chunk::new(Arc::clone(&query.captured.events)), None);
        self.capture.incremental.release();
        Ok(self.flush().await?)
    }
}
