//! One run of a task: decides from the stored offset whether a snapshot is due, and then streams.

use odeon_connect::{ConnectError, Result, SourceBatch, TaskContext};
use odeon_connect_cdc::{Emitter, Events, SnapshotMark, SnapshotMode, SnapshotPosition};
use serde_json::Value as Json;
use tokio::sync::mpsc;

use crate::captured::Origin;
use crate::config::Options;
use crate::definitions::Definitions;
use crate::position::{Checkpoint, has_definitions};
use crate::protocol::Client;
use crate::schema_changes::{SchemaChanges, TableChange};
use crate::server::Server;
use crate::snapshot;
use crate::stream::{self, Gap};

/// What the snapshot and the stream share.
pub(crate) struct Capture {
    pub(crate) options: Options,
    pub(crate) server: Server,
    pub(crate) task: TaskContext,
    pub(crate) emitter: Emitter,
    pub(crate) definitions: Definitions,
    /// The batch that is being filled.
    pub(crate) events: Events,
    schema_changes: SchemaChanges,
    batches: mpsc::Sender<SourceBatch>,
}

impl Capture {
    pub(crate) fn new(
        options: Options,
        server: Server,
        task: &TaskContext,
        batches: mpsc::Sender<SourceBatch>,
    ) -> Self {
        let mut emitter = Emitter::new(options.common.clone(), task, Origin::fields());
        if let Some(topic) = &options.transaction_topic {
            emitter.report_transactions(topic);
        }
        Self {
            definitions: Definitions::load(task.positions(), &options.common.topic_prefix),
            schema_changes: SchemaChanges::new(&emitter),
            events: Events::default(),
            task: task.clone(),
            options,
            server,
            emitter,
            batches,
        }
    }

    /// Ends without an error only after the snapshot of `initial_only`.
    pub(crate) async fn run(mut self, mut client: Client) -> Result<()> {
        let mode = self.options.common.snapshot_mode;
        let stored = self
            .task
            .position(&self.options.common.partition())
            .cloned();
        let unfinished = stored.as_ref().and_then(SnapshotPosition::read);
        let mut checkpoint =
            match stored.filter(|_| mode != SnapshotMode::Always || unfinished.is_some()) {
                None => snapshot::take(&mut self, &mut client).await?,
                Some(offset) => {
                    let checkpoint = Checkpoint::read(&offset)?;
                    if has_definitions(&offset) {
                        self.definitions
                            .retain(|database| self.options.tracks(database));
                    } else {
                        self.read_definitions(&mut client).await?;
                    }
                    if let Some(unfinished) = unfinished.filter(|_| mode != SnapshotMode::NoData) {
                        snapshot::resume(&mut self, &mut client, &checkpoint, unfinished).await?;
                    }
                    checkpoint
                }
            };
        if mode == SnapshotMode::InitialOnly {
            self.task.set_progress(
                "the snapshot is complete, and snapshot.mode=initial_only streams no changes",
            );
            client.close().await;
            return Ok(());
        }
        let mut has_met_gap = false;
        loop {
            let Gap(reason) = Box::pin(stream::follow(&mut self, client, &checkpoint)).await?;
            let problem = format!(
                "the server cannot send the changes after {}: {reason}",
                checkpoint.position
            );
            if mode != SnapshotMode::WhenNeeded {
                return Err(ConnectError::fatal(format!(
                    "{problem}. To continue with a new snapshot, set snapshot.mode=when_needed or reset the offsets"
                )));
            }
            // A second gap in one run is reported, so that the restart's backoff separates the snapshots.
            if std::mem::replace(&mut has_met_gap, true) {
                return Err(ConnectError::retriable(problem));
            }
            self.task.count_event("snapshots_after_gaps", 1);
            tracing::warn!(
                connector = self.task.connector(),
                problem,
                "MySQL connector takes a new snapshot; rows deleted since its position produce no events"
            );
            client = self.connect().await?;
            checkpoint = snapshot::take(&mut self, &mut client).await?;
        }
    }

    pub(crate) async fn connect(&self) -> Result<Client> {
        Client::connect(&self.options.connection, &self.task).await
    }

    /// Replaces the definitions by the server's current ones, for a position that Debezium or an operator has set.
    async fn read_definitions(&mut self, client: &mut Client) -> Result<()> {
        let options = &self.options;
        self.definitions.retain(|_| false);
        let catalog = Server::catalog(client, options).await?;
        let tables = self.server.definitions(client, &catalog, options).await?;
        let read_at = self.server.position(client).await?;
        for (name, (charset, _)) in catalog.databases {
            self.definitions.set_database(&name, Some(charset));
        }
        for (name, created) in tables {
            self.definitions
                .set_table(&name, Some(created.table), Some(read_at.clone()));
        }
        Ok(())
    }

    /// Adds a record to the schema change topic, if the configuration asks for it.
    pub(crate) fn schema_change(
        &mut self,
        (origin, mark): (&Origin, SnapshotMark),
        database: &str,
        ddl: &str,
        change: Option<TableChange<'_>>,
    ) -> Result<()> {
        let options = &self.options;
        let is_wanted = |change: TableChange<'_>| {
            !options.only_captured_tables_ddl || options.captures(change.name)
        };
        if options.writes_schema_changes && change.is_none_or(is_wanted) {
            let table = change.map(|change| change.name.table.as_str().into());
            let source = origin.source(&self.emitter, mark, database.into(), table)?;
            let record = self.schema_changes.record(
                source,
                self.task.clock().now_ms(),
                database,
                ddl,
                change,
            )?;
            self.events.push(self.emitter.with_context(record));
        }
        Ok(())
    }

    /// Hands over the records so far, with the offset after them and the definitions that have changed.
    pub(crate) async fn flush(&mut self, offset: Json) -> Result<()> {
        self.emitter.heartbeat(&mut self.events)?;
        let settings = &self.options.common;
        self.definitions
            .store(&settings.topic_prefix, &mut self.events.batch);
        self.events.batch.set_position(settings.partition(), offset);
        self.send().await
    }

    /// Hands over the records so far without an offset, so that a restart repeats them.
    pub(crate) async fn send(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.events).batch;
        self.batches
            .send(batch)
            .await
            .map_err(|_| ConnectError::retriable("the task is stopping"))
    }
}
