//! One run of a task: decides from the stored offset whether a snapshot is due, and then streams.

use std::time::Duration;

use odeon_connect::{Backoff, ConnectError, Result, SourceBatch, TaskContext};
use odeon_connect_cdc::{
    Emitter, Events, Incremental, SnapshotMark, SnapshotMode, SnapshotPosition,
};
use serde_json::Value as Json;
use tokio::sync::mpsc;

use crate::binlog::event::Query;
use crate::captured::Origin;
use crate::charset::Charset;
use crate::config::Options;
use crate::ddl::{self, Statement};
use crate::definitions::Definitions;
use crate::gtid::Gtid;
use crate::position::{BinlogPosition, Checkpoint, has_definitions};
use crate::protocol::Client;
use crate::schema_changes::{SchemaChanges, TableChange};
use crate::server::Server;
use crate::snapshot;
use crate::state::{self, ListChange, State};
use crate::stream::{self, Gap};
use crate::table::TableName;

/// What the snapshot and the stream share.
pub(crate) struct Capture {
    pub(crate) options: Options,
    pub(crate) server: Server,
    pub(crate) task: TaskContext,
    pub(crate) emitter: Emitter,
    pub(crate) definitions: Definitions,
    pub(crate) incremental: Incremental,
    pub(crate) state: State,
    /// The state in the last batch that had it.
    stored_state: Option<State>,
    pub(crate) list_change: Option<ListChange>,
    /// The batch that is being filled.
    pub(crate) events: Events,
    schema_changes: SchemaChanges,
    batches: mpsc::Sender<SourceBatch>,
}

impl Capture {
    pub(crate) fn new(
        options: Options,
        mut server: Server,
        task: &TaskContext,
        batches: mpsc::Sender<SourceBatch>,
    ) -> Result<Self> {
        let mut emitter = Emitter::new(options.common.clone(), task, Origin::fields());
        if let Some(topic) = &options.transaction_topic {
            emitter.report_transactions(topic);
        }
        let (settings, prefix) = (&options.common, &options.common.topic_prefix);
        let stored_state = task.position(&State::partition(prefix)).map(State::read).transpose()?;
        let incremental = Incremental::new(settings, task, task.position(&settings.partition()))?;
        let problems = incremental.problems();
        problems.retain(|table| options.captures(&TableName::new(&table.namespace, &table.table)));
        problems.watch_writes(options.is_strict());
        if settings.snapshot_mode != SnapshotMode::InitialOnly {
            problems.check_reset();
        }
        server.problems = Some((task.clone(), problems.clone()));
        Ok(Self {
            definitions: Definitions::load(task.positions(), prefix)?,
            incremental,
            state: stored_state.clone().unwrap_or_default(),
            stored_state,
            list_change: None,
            schema_changes: SchemaChanges::new(&emitter),
            events: Events::default(),
            task: task.clone(),
            options,
            server,
            emitter,
            batches,
        })
    }

    /// Ends without an error only after the snapshot of `initial_only`.
    pub(crate) async fn run(mut self, mut client: Client) -> Result<()> {
        let mode = self.options.common.snapshot_mode;
        let stored = self.task.position(&self.options.common.partition()).cloned();
        let unfinished = stored.as_ref().map(SnapshotPosition::parse).transpose()?.flatten();
        self.state.keeps_booleans |=
            self.stored_state.is_none() && stored.as_ref().is_some_and(has_definitions);
        let resumes = mode != SnapshotMode::Always || unfinished.is_some();
        let mut checkpoint = match stored.filter(|_| resumes) {
            None => snapshot::take(&mut self, &mut client).await?,
            Some(offset) => {
                let checkpoint = Checkpoint::read(&offset)?;
                if self.stored_state.is_none() && unfinished.is_none() {
                    self.state.xa_written_before = Some(checkpoint.position.clone());
                }
                Box::pin(self.update_definitions(&mut client, has_definitions(&offset))).await?;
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
                    "{problem}. To continue with a new snapshot, set snapshot.mode=when_needed. A snapshot removes no \
                     rows, so empty the copies first"
                )));
            }
            // A second gap in one run is reported, so that the restart's backoff separates the snapshots.
            if std::mem::replace(&mut has_met_gap, true) {
                return Err(ConnectError::retriable(problem));
            }
            self.task.count_event("snapshots_after_gaps", 1);
            self.incremental.problems().mark_incomplete(None, &problem);
            client = self.connect().await?;
            checkpoint = snapshot::take(&mut self, &mut client).await?;
        }
    }

    /// Opens another connection. Positions are compared between connections, so it must reach the same server.
    pub(crate) async fn connect(&self) -> Result<Client> {
        let mut client = Client::connect(&self.options.connection, &self.task).await?;
        let variables = self.server.identity_variables().join(", @@GLOBAL.");
        let identity =
            client.query_row(&format!("SELECT CONCAT_WS('/', @@GLOBAL.{variables})")).await?;
        match identity.get(0) == self.server.identity() {
            true => Ok(client),
            false => Err(ConnectError::retriable("database.hostname now leads to another server")),
        }
    }

    /// Adapts the stored definitions to the configuration. They are not valid at a position that Debezium or an
    /// operator has set.
    async fn update_definitions(&mut self, client: &mut Client, are_valid: bool) -> Result<()> {
        let lists = state::lists(self.task.properties());
        self.definitions.retain(|database| are_valid && self.options.tracks(database));
        if self.stored_state.is_none() {
            self.state.lists = vec![lists.clone()];
            self.definitions.mark_unknown_labels();
        }
        if self.stored_state.is_none() || !are_valid {
            snapshot::add_definitions(self, client, |capture, name| {
                !capture.definitions.has_database(&name.database)
            })
            .await?;
        }
        if !self.state.lists.contains(&lists) {
            self.state.lists.push(lists);
        }
        if self.state.lists.len() > 1
            && self.options.common.snapshot_mode != SnapshotMode::InitialOnly
        {
            let mut change = ListChange::new(&self.state.lists)?;
            change.at =
                snapshot::add_definitions(self, client, |_, name| change.adds(name)).await?;
            self.list_change = Some(change);
        }
        self.follow_column_lists()
    }

    /// Reads the tables again that have a column which the last run's lists left out.
    fn follow_column_lists(&mut self) -> Result<()> {
        let (lists, settings) =
            (state::lists_of(self.task.properties(), &["column"]), &self.options.common);
        let old = self.state.columns.replace(lists.clone());
        let Some(old) =
            old.filter(|old| *old != lists && settings.snapshot_mode != SnapshotMode::InitialOnly)
        else {
            return Ok(());
        };
        let (old, mut widened) = (state::filter(&old, "column")?, Vec::new());
        for name in self.definitions.names() {
            let is_added = |column: &str| {
                settings.includes_column(&name.database, &name.table, column)
                    && !old.accepts(&format!("{name}.{column}"))
            };
            let table = self.definitions.table(name);
            if table.is_none_or(|table| table.columns.iter().any(|column| is_added(&column.name))) {
                widened.push((name.clone(), table.is_none_or(|table| !table.key().is_empty())));
            }
        }
        widened.iter().try_for_each(|(name, has_key)| self.reshaped(name, *has_key))
    }

    /// Handles a table whose rows have new values without events. Without a key, or with another one, a snapshot would
    /// repeat the rows instead of replacing them.
    pub(crate) fn reshaped(&mut self, name: &TableName, keeps_key: bool) -> Result<()> {
        if !self.options.captures(name) || self.is_being_added(name) {
            return Ok(());
        }
        if keeps_key && self.incremental.repairs(&name.id()) {
            return self.incremental.repair(name.id(), "its columns have changed");
        }
        self.incremental.problems().mark_reshaped(&name.id());
        Ok(())
    }

    /// Fails if another captured table has this table's topic.
    pub(crate) fn check_topic(&self, name: &TableName) -> Result<()> {
        let others = self.definitions.names().map(|other| [&*other.database, &*other.table]);
        let captures =
            |[database, table]: [&str; 2]| self.options.captures(&TableName::new(database, table));
        self.options.common.check_topic([&name.database, &name.table], others, captures)
    }

    /// Forgets what a new snapshot makes obsolete.
    pub(crate) fn reset_state(&mut self) {
        self.state.columns = Some(state::lists_of(self.task.properties(), &["column"]));
        self.state.lists = vec![state::lists(self.task.properties())];
        (self.state.snapshot_end, self.state.xa_written_before, self.list_change) =
            (None, None, None);
    }

    /// Whether a captured table is part of a change of the lists that the stream has not reached.
    pub(crate) fn is_being_added(&self, name: &TableName) -> bool {
        self.list_change.as_ref().is_some_and(|change| change.adds(name))
            && !self.options.common.is_signal_table(&name.database, &name.table)
    }

    /// Queues snapshots of the tables that a change of the lists adds, if the stream has just reached it.
    pub(crate) fn complete_list_change(
        &mut self,
        is_reached: impl Fn(&BinlogPosition) -> bool,
    ) -> Result<bool> {
        let is_due = self.list_change.as_ref().is_some_and(|change| is_reached(&change.at));
        if is_due {
            let added = self
                .definitions
                .names()
                .filter(|name| self.options.captures(name) && self.is_being_added(name));
            let added: Vec<_> = added.map(TableName::id).collect();
            let reason = "the table was added to the captured tables";
            let queued =
                added.iter().try_for_each(|table| self.incremental.repair(table.clone(), reason));
            // A full queue must not be stored, or shorter lists would not fit either.
            queued.inspect_err(|_| {
                added.iter().for_each(|table| self.incremental.rename(table, None))
            })?;
            (self.state.lists, self.list_change) =
                (vec![state::lists(self.task.properties())], None);
        }
        Ok(is_due)
    }

    /// Waits for [`Server::has_committed`], and returns whether it became true in time.
    pub(crate) async fn wait_for_commits(
        &self,
        client: &mut Client,
        at: &BinlogPosition,
        last: Option<&Gtid>,
        timeout: Duration,
    ) -> Result<bool> {
        let mut backoff = Backoff::new(Duration::from_millis(1), timeout);
        while !self.server.has_committed(client, at, last).await? {
            if backoff.initial * 2 > timeout {
                return Ok(false);
            }
            self.task.clock().sleep(backoff.next_delay()).await;
        }
        Ok(true)
    }

    /// Reads the mappings of those character sets that are not loaded yet.
    pub(crate) async fn load_charsets(&mut self, names: Vec<&str>) -> Result<()> {
        for name in names {
            if self.server.charsets.named(name).is_none() {
                let mut client = Box::pin(self.connect()).await?;
                self.server.charsets.load(&mut client, name).await?;
                client.close().await;
            }
        }
        Ok(())
    }

    /// The text and the meaning of a statement in the binlog.
    pub(crate) async fn parse(&mut self, query: &Query) -> Result<(String, Statement)> {
        let collations = query.collations.filter(|_| !query.sql.is_ascii());
        let name = collations
            .and_then(|(client, _)| self.server.charsets.of_collation(client))
            .unwrap_or("utf8mb4")
            .to_owned();
        self.load_charsets(vec![&name]).await?;
        let sql = self
            .server
            .charsets
            .named(&name)
            .unwrap_or(Charset::Utf8)
            .decode(&query.sql)
            .into_owned();
        let mut session = self.server.session(&query.database, query.sql_mode);
        session.keeps_booleans = self.state.keeps_booleans;
        let statement = ddl::parse(&sql, &session);
        Ok((sql, statement))
    }

    /// Whether something must be stored even if the position has not moved.
    pub(crate) fn take_changed(&mut self) -> bool {
        self.incremental.take_changed()
            || self.definitions.has_changes()
            || self.stored_state.as_ref() != Some(&self.state)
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
    pub(crate) async fn flush(&mut self, mut offset: Json) -> Result<()> {
        self.emitter.heartbeat(&mut self.events)?;
        let settings = &self.options.common;
        self.definitions.store(&settings.topic_prefix, &mut self.events.batch);
        if self.stored_state.as_ref() != Some(&self.state) {
            self.events
                .batch
                .set_position(State::partition(&settings.topic_prefix), self.state.to_json());
            self.stored_state = Some(self.state.clone());
        }
        if let Some(passes) = &settings.copy {
            passes.store(&mut self.events.batch)?;
        }
        self.incremental.write(&mut offset);
        self.incremental.problems().store(&mut self.events.batch);
        self.events.batch.set_position(settings.partition(), offset);
        self.send().await
    }

    /// Hands over the records so far without an offset, so that a restart repeats them.
    pub(crate) async fn send(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.events).batch;
        self.batches.send(batch).await.map_err(|_| ConnectError::retriable("the task is stopping"))
    }
}
