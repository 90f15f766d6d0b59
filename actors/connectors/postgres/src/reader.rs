//! The course of a task: check the server, decide where to start, take a snapshot, and stream.
//!
//! At the start, the slot is checked against the stored position, or created with the publication.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use odeon_connect::data::{Field, Struct, Text};
use odeon_connect::{ConnectError, Record, Result, Schema, SourceBatch, TaskContext, Value};
use odeon_connect_cdc::{
    Change, Emitter, Events, Incremental, Origin, Problems, Rows, SnapshotMark, SnapshotMode,
    SnapshotPosition,
};
use tokio::sync::mpsc;

use crate::catalog::{self, ColumnInfo, Server, TableName, TypeInfo};
use crate::config::Options;
use crate::connection::quote;
use crate::history::History;
use crate::inventory::Inventory;
use crate::layout::Layout;
use crate::monitor::Monitor;
use crate::position::{Lsn, Position};
use crate::relations::Relations;
use crate::session::{CATALOG_TIMEOUT, MAX_MESSAGE_BYTES, Mode, Session};
use crate::slot::{self, Slot};
use crate::table::CapturedTable;
use crate::types::Types;
use crate::visibility::precedes;
use crate::witness::{self, Witness};
use crate::{check, publication, snapshot, stream, unpublished};

/// How often a task that does not stream checks for signals.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(500);
pub(crate) const BEGIN: &str = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ";

/// What the snapshot and the stream share.
pub(crate) struct Reader {
    pub(crate) options: Arc<Options>,
    pub(crate) task: TaskContext,
    /// The server when the task started.
    pub(crate) server: Server,
    /// Set if the task streams.
    pub(crate) history: Option<History>,
    pub(crate) emitter: Emitter,
    /// The batch that is being filled, and the position after it.
    pub(crate) events: Events,
    pub(crate) position: Position,
    pub(crate) batches: mpsc::Sender<SourceBatch>,
    /// The positions that the worker commits, and the last that was taken from there.
    pub(crate) commits: mpsc::UnboundedReceiver<Lsn>,
    pub(crate) committed: Lsn,
    pub(crate) incremental: Incremental,
    pub(crate) inventory: Inventory,
    /// The built-in base types of domains, as the stream names them. A dropped domain is no longer in the catalog.
    pub(crate) base_types: BTreeMap<u32, String>,
    /// The connection for queries while the task streams.
    session: Option<Session>,
    owner: String,
    database: Text,
}

/// The fields of `source` that describe where a change is in the log.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogLocation {
    pub(crate) time_us: i64,
    pub(crate) xid: i64,
    pub(crate) lsn: Lsn,
    pub(crate) sequence: Text,
    /// The replication origin, and the transaction's position there.
    pub(crate) origin: Option<(Text, Lsn)>,
}

/// `source.sequence`: the last commit and the change.
pub(crate) fn sequence(last_commit: Option<Lsn>, lsn: Lsn) -> Text {
    match last_commit {
        Some(commit) => format!(r#"["{}","{}"]"#, commit.0, lsn.0).into(),
        None => format!(r#"[null,"{}"]"#, lsn.0).into(),
    }
}

impl Reader {
    /// Connects, and does everything that is quick, so that a task that cannot work is never shown as running.
    pub(crate) async fn open(
        options: Options,
        task: &TaskContext,
        batches: mpsc::Sender<SourceBatch>,
        commits: mpsc::UnboundedReceiver<Lsn>,
    ) -> Result<(Self, Session, Start)> {
        let stored = task.position(&options.common.partition());
        let incremental = Incremental::new(&options.common, task, stored)?;
        incremental.problems().retain(|table| options.captures(&table.namespace, &table.table));
        incremental.problems().watch_writes(options.is_strict);
        let inventory = Inventory::load(task.positions(), &options.common.topic_prefix)?;
        let stored = stored.map(Position::read).transpose()?;
        let owner = stored.as_ref().and_then(|position| position.owner.clone());
        let owner = owner.unwrap_or_else(|| format!("{:016x}", RandomState::new().hash_one(0)));
        let mode = if options.streams() { Mode::Replication } else { Mode::Sql };
        let application = slot::application_name(&owner, task.connector());
        let mut session = Session::connect(&options.connection, task, mode, &application).await?;
        let server = catalog::server(&mut session).await?;
        if let Some(error) = check::server_errors(&options, &server).pop() {
            return Err(ConnectError::fatal(error.message));
        }
        let mut emitter = Emitter::new(options.common.clone(), task, source_fields());
        if let Some(topic) = &options.transaction_topic {
            emitter.report_transactions(topic);
        }
        let mut reader = Self {
            database: options.database.as_str().into(),
            options: options.into(),
            task: task.clone(),
            server,
            history: None,
            emitter,
            events: Events::default(),
            position: Position::default(),
            batches,
            commits,
            committed: Lsn::default(),
            incremental,
            inventory,
            base_types: BTreeMap::new(),
            session: None,
            owner,
        };
        let start = match (&stored, reader.options.streams()) {
            (_, true) => reader.prepare(&mut session, stored.as_ref()).await?,
            (Some(_), false) => Start::Stored,
            (None, false) => Start::New { slot: None, can_search: false },
        };
        reader.position = stored.unwrap_or_default();
        let publication = &reader.options.publication;
        reader.position.witness.take_if(|witness| witness.publication != *publication);
        Ok((reader, session, start))
    }

    /// Returns only with an error.
    pub(crate) async fn run(mut self, mut session: Session, start: Start) -> Result<()> {
        let options = Arc::clone(&self.options);
        let takes_snapshots = options.common.snapshot_mode != SnapshotMode::NoData;
        let is_owner_stored = self.position.owner.is_some();
        session.timeout = options.query_timeout;
        session.problems = Some(self.problems().clone());
        match Box::pin(self.verify(&mut session, start)).await? {
            Start::Gap(cause) => return self.store_gap(cause).await,
            Start::Stored if takes_snapshots && self.position.snapshot.is_some() => {
                drop(session.query(BEGIN).await?)
            }
            Start::Stored | Start::Unverified { .. } => self.position.snapshot = None,
            Start::New { slot, can_search } => {
                Box::pin(crate::copy::hooks::start_over(&self, &mut session)).await?;
                let commit = self.begin(&mut session, slot, takes_snapshots).await?;
                if let Some(slot) = slot.filter(|_| can_search) {
                    if !Box::pin(witness::is_quiet(&self, slot, commit)).await {
                        self.problems().discard_position();
                    }
                    slot::take_over(&mut session, &self.task, &options.slot, &self.owner).await?;
                }
                self.position = Position {
                    commit,
                    snapshot: takes_snapshots.then(SnapshotPosition::default),
                    ..Position::default()
                };
            }
        }
        if !self.position.has_inventory {
            let (layout, snapshot) =
                (Layout::read(&mut session, &options).await?, self.position.snapshot.as_ref());
            self.inventory.reset(&layout, |table| {
                // Release 0.1.0 did not read the children of a parent by `INHERITS`.
                let parent = layout.root(table).and_then(|root| table.inherited_root(root.oid));
                is_owner_stored && parent.is_some()
                    || snapshot.is_some_and(|snapshot| {
                        snapshot.remaining(&table.name.to_string()).is_some()
                    })
            });
            self.position.has_inventory = true;
        }
        self.position.owner = Some(self.owner.clone());
        if options.streams() && self.position.witness.is_none() {
            self.position.witness = Some(Witness {
                publication: options.publication.clone(),
                since: self.position.commit.0,
                transaction: None,
            });
        }
        self.flush().await?;
        // A successor recognises this task's session by the stored owner, so that is committed first.
        if !is_owner_stored {
            self.committed = self.commits.recv().await.unwrap_or_default();
        }
        if self.position.snapshot.is_some() {
            snapshot::run(&mut self, &mut session).await?;
            session.query("COMMIT").await?;
        }
        session.close().await;
        if options.streams() {
            return stream::run(self).await;
        }
        self.task.set_progress(
            "the snapshot is complete, and snapshot.mode=initial_only streams no changes",
        );
        let mut monitor = Monitor::default();
        loop {
            self.incremental.repair_dropped();
            monitor.step(&mut self, CATALOG_TIMEOUT).await?;
            // Without a stream, a chunk has nothing to wait for.
            monitor.advance(&mut self, &mut Relations::default(), Lsn(u64::MAX)).await?;
            if self.incremental.take_changed() || !self.events.batch.is_empty() {
                self.flush().await?;
            } else if let Some(idle) = self.session.take() {
                idle.close().await;
            } else {
                self.task.clock().sleep(SIGNAL_INTERVAL).await;
            }
        }
    }

    /// Opens another session under the task's name.
    pub(crate) async fn connect(&self, mode: Mode) -> Result<Session> {
        let application = slot::application_name(&self.owner, self.task.connector());
        let mut session =
            Session::connect(&self.options.connection, &self.task, mode, &application).await?;
        session.problems = Some(self.problems().clone());
        Ok(session)
    }

    pub(crate) fn problems(&self) -> &Problems {
        self.incremental.problems()
    }

    /// Whether the task continues without a table whose columns or values cause this error.
    pub(crate) fn tolerates(&self, error: &ConnectError) -> bool {
        !self.options.is_strict && error.is_fatal() && error.sql_state().is_none()
    }

    /// Whether the task skips and reports a row whose values cause this error.
    pub(crate) fn skips_row(&self, error: &ConnectError) -> bool {
        self.task.may_set_aside() && self.options.streams() && self.tolerates(error)
    }

    /// Takes the connection for queries, or opens one. The caller returns it unless a query failed.
    pub(crate) async fn take_session(&mut self) -> Result<Session> {
        match self.session.take() {
            Some(session) => Ok(session),
            None if self.follows_standby() => Box::pin(self.connect(Mode::Replication)).await,
            None => Box::pin(self.connect(Mode::Sql)).await,
        }
    }

    pub(crate) fn keep_session(&mut self, mut session: Session) {
        session.timeout = CATALOG_TIMEOUT;
        self.session = Some(session);
    }

    /// Whether the server can change its timeline without ending the task's sessions.
    fn follows_standby(&self) -> bool {
        self.server.is_standby && self.history.is_some()
    }

    /// Whether a transaction is older than the task, so that no check of the catalog has accompanied it.
    pub(crate) fn is_backlog(&self, xid: u32) -> bool {
        precedes(xid, self.server.next_xid as u32)
    }

    /// The monotonic time.
    pub(crate) fn now(&self) -> Duration {
        self.task.clock().monotonic()
    }

    /// The last position that the worker has committed in this run.
    pub(crate) fn last_committed(&mut self) -> Lsn {
        while let Ok(lsn) = self.commits.try_recv() {
            self.committed = lsn;
        }
        self.committed
    }

    /// Takes the batch, with the position after it.
    pub(crate) async fn take_batch(&mut self) -> Result<SourceBatch> {
        if self.follows_standby() {
            let mut session = self.take_session().await?;
            if let Some(history) = &mut self.history {
                Box::pin(history.refresh(&mut session)).await?;
            }
            self.keep_session(session);
        }
        if let Some(history) = &self.history {
            self.position.timeline = Some(history.at(self.position.reach()).clone());
        }
        let mut batch = std::mem::take(&mut self.events).batch;
        if let Some(passes) = &self.options.common.copy {
            passes.store(&mut batch)?;
        }
        let mut offset = self.position.offset();
        self.incremental.write(&mut offset);
        self.inventory.report_vacated(self.incremental.problems());
        self.problems().store(&mut batch);
        self.inventory.store(&self.options.common.topic_prefix, &mut batch);
        batch.set_position(self.options.common.partition(), offset);
        Ok(batch)
    }

    /// Hands the batch to the worker, and waits if the worker is behind.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        // This keeps the channel short during a long snapshot.
        self.last_committed();
        let batch = self.take_batch().await?;
        Ok(self.batches.send(batch).await?)
    }

    /// Skips and reports a row that is too large to read. If `errors.tolerance` is set, that decides instead.
    pub(crate) async fn reject_oversized(&mut self, topic: &str, bytes: usize) -> Result<()> {
        let reason =
            format!("a row has {bytes} bytes as text, but the limit is {MAX_MESSAGE_BYTES}");
        if !self.options.is_strict && !self.task.properties().contains_key("errors.tolerance") {
            let cause = format!("{reason}; shorten the row");
            self.problems().mark_incomplete(self.problems().table_of(topic).as_ref(), &cause);
            return Ok(());
        }
        self.flush().await?;
        self.events.batch.reject(Record::to(topic), reason);
        self.events.add_bytes(bytes);
        Ok(())
    }

    /// Describes a table whose rows have these columns, and whose events get the name of the table `root`.
    pub(crate) async fn describe(
        &self,
        session: &mut Session,
        name: &TableName,
        root: u32,
        columns: &[ColumnInfo],
    ) -> Result<CapturedTable> {
        let others = self.inventory.entries().filter(|(_, entry)| entry.root != root);
        self.options.common.check_topic(
            [&name.schema, &name.name],
            others.map(|(_, entry)| [&*entry.name.schema, &*entry.name.name]),
            |[schema, table]| self.options.captures(schema, table),
        )?;
        let mut types = Types {
            options: &self.options,
            by_oid: catalog::types(session, columns.iter().map(|column| column.type_oid).collect())
                .await?,
            money_digits: self.server.money_digits,
        };
        for (&oid, name) in self.base_types.iter().filter(|(_, name)| !name.starts_with('_')) {
            let base =
                || TypeInfo { oid, name: name.clone(), is_scalar: true, ..TypeInfo::default() };
            types.by_oid.entry(oid).or_insert_with(base);
        }
        let table = CapturedTable::new(&self.emitter, &types, name, columns)?;
        self.problems().register_topic(table.events.topic(), name.id());
        Ok(table)
    }

    /// The location of a row that a snapshot reads now.
    pub(crate) fn snapshot_location(&self) -> LogLocation {
        let lsn = self.position.commit;
        LogLocation {
            time_us: self.task.clock().now_ms() * 1_000,
            xid: self.server.next_xid,
            lsn,
            sequence: sequence(None, lsn),
            origin: None,
        }
    }

    /// Adds rows of an incremental snapshot to the batch.
    pub(crate) fn write_rows(&mut self, rows: Option<Rows>) -> Result<()> {
        let Some(Rows { id, table, rows }) = rows else {
            return Ok(());
        };
        let names = [id.namespace.into(), id.table.into()];
        let source = self.source(names, SnapshotMark::Incremental, self.snapshot_location())?;
        let mut reads = rows.into_iter().map(Change::Read);
        reads.try_for_each(|read| self.emitter.emit(&table, read, source.clone(), &mut self.events))
    }

    /// The value of `source`.
    pub(crate) fn source(
        &self,
        [schema, table]: [Text; 2],
        snapshot: SnapshotMark,
        location: LogLocation,
    ) -> Result<Struct> {
        let common = Origin {
            time_us: location.time_us,
            snapshot,
            database: self.database.clone(),
            sequence: Some(location.sequence),
        };
        let (origin, origin_lsn) = location.origin.unzip();
        let own = [
            schema.into(),
            table.into(),
            Value::Int64(location.xid),
            Value::Int64(location.lsn.0 as i64),
            Value::Null,
            origin.into(),
            origin_lsn.map(|lsn| lsn.0 as i64).into(),
        ];
        self.emitter.source(common, own)
    }

    /// Checks the slot against the stored position, and sets up the publication.
    async fn prepare(&mut self, session: &mut Session, stored: Option<&Position>) -> Result<Start> {
        let mut slot = self.claim_slot(session).await?;
        let history = self.history.insert(History::read(session).await?);
        let (options, connector) = (&*self.options, self.task.connector());
        let mode = options.common.snapshot_mode;
        let layout = Layout::read(session, options).await?;
        let publication = &layout.publication;
        let mut resumes = stored
            .is_some_and(|position| mode != SnapshotMode::Always || position.snapshot.is_some());
        let skipped = stored.filter(|_| !resumes);
        let can_search = skipped.is_some_and(|position| {
            position.gap.is_none()
                && publication.is_some()
                && slot::gap(options, slot.as_ref(), position, history, self.server.lsn).is_none()
        });
        if let Some(position) = stored.filter(|_| resumes) {
            let dropped = || format!("publication {} does not exist", quote(&options.publication));
            let (end, reach) = (self.server.lsn, position.reach());
            let is_behind = end < reach
                && position.timeline.as_ref().is_none_or(|read| history.has_system_of(read));
            // After a crash, a standby accepts connections before it has replayed what it had sent.
            if is_behind && self.server.is_standby && slot.is_some() && position.gap.is_none() {
                return Err(ConnectError::retriable(format!(
                    "waiting for the standby, which has replayed its log up to {end}, to reach the position {reach}"
                )));
            }
            let gap = position
                .gap
                .clone()
                .or_else(|| slot::gap(options, slot.as_ref(), position, history, end));
            if let Some(cause) = gap.or_else(|| publication.is_none().then(dropped)) {
                // Another system or timeline is recognised at every start, and the right server may come back.
                let is_restored = is_behind
                    && !self.server.is_standby
                    && position
                        .timeline
                        .as_ref()
                        .map_or(slot.is_some(), |read| history.divergence(read, reach).is_none());
                match (self.accepts_gap(&cause), is_restored && position.gap.is_none()) {
                    (true, _) => resumes = false,
                    (false, true) => return Ok(Start::Gap(cause)),
                    (false, false) => return Err(slot::gap_error(position, &cause)),
                }
            }
        }
        self.problems().check_reset();
        if skipped.is_some() && !can_search {
            self.problems().discard_position();
        }
        let names = layout.tables.iter().map(|table| table.name.to_string());
        if let Some(text) = options.common.unmatched_entries(names) {
            tracing::warn!(connector, "{text}");
        }
        for name in self.inventory.mark_unpublished(&layout) {
            self.problems().mark_incomplete(Some(&name.id()), unpublished::INTERRUPTED);
        }
        match publication {
            Some(_) => _ = Box::pin(unpublished::publish(self, session, &layout)).await?,
            None => self.create_publication(session, &layout).await?,
        }
        if resumes {
            let slot = slot.and_then(|slot| slot.confirmed).unwrap_or_default();
            return Ok(Start::Unverified { slot });
        }
        // A slot cannot be read from a time before its publication existed.
        let is_unusable = |slot: &mut Slot| {
            slot.invalidation.is_some() || (publication.is_none() && mode == SnapshotMode::NoData)
        };
        if slot.take_if(is_unusable).is_some() {
            tracing::warn!(
                connector,
                slot = options.slot,
                "replacing a replication slot that cannot be read"
            );
            slot::remove(session, &options.slot).await?;
        }
        let slot = slot.and_then(|slot| slot.confirmed);
        Ok(Start::New { slot, can_search })
    }

    /// Whether a new snapshot follows a gap. The gap is then reported.
    fn accepts_gap(&self, cause: &str) -> bool {
        let accepts = matches!(
            self.options.common.snapshot_mode,
            SnapshotMode::WhenNeeded | SnapshotMode::Always
        );
        if accepts {
            self.problems().mark_incomplete(None, cause);
        }
        accepts
    }

    /// Resolves [`Start::Unverified`], which can take as long as the server needs to decode its log.
    async fn verify(&self, session: &mut Session, start: Start) -> Result<Start> {
        let Start::Unverified { slot } = start else {
            return Ok(start);
        };
        let is_same = witness::matches(self, slot, self.position.commit).await?;
        slot::take_over(session, &self.task, &self.options.slot, &self.owner).await?;
        let cause = "the server's log has other transactions than the connector has read, so it was restored";
        Ok(if is_same {
            Start::Stored
        } else if self.accepts_gap(cause) {
            if let Some(passes) = &self.options.common.copy {
                passes.note_restore();
            }
            Start::New { slot: Some(slot), can_search: false }
        } else {
            Start::Gap(cause.to_owned())
        })
    }

    /// Returns the gap's error. The worker commits the batch before it handles that.
    async fn store_gap(&mut self, cause: String) -> Result<()> {
        let error = slot::gap_error(&self.position, &cause);
        // The position keeps its own timeline.
        (self.position.gap, self.history) = (Some(cause), None);
        self.flush().await?;
        Err(error)
    }

    /// The slot, once no other session uses it.
    async fn claim_slot(&self, session: &mut Session) -> Result<Option<Slot>> {
        let (options, name) = (&*self.options, &self.options.slot);
        let existing = Slot::read(session, name).await?;
        if let Some(mismatch) = existing.as_ref().and_then(|slot| slot.mismatch(options)) {
            return Err(ConnectError::fatal(mismatch));
        }
        if self.server.is_standby && existing.is_some_and(|slot| slot.is_copy) {
            return Err(ConnectError::retriable(format!(
                "replication slot {name} is a standby's copy, which cannot be read until the server is promoted"
            )));
        }
        let slot = slot::take_over(session, &self.task, name, &self.owner).await?;
        if !options.slot_failover || self.server.is_standby {
            return Ok(slot);
        }
        if slot.as_ref().is_some_and(|slot| !slot.has_failover && slot.invalidation.is_none()) {
            slot::enable_failover(session, name).await?;
        }
        if !self.server.waits_for_standbys {
            tracing::warn!(
                connector = self.task.connector(),
                "slot.failover is set, but not the server's synchronized_standby_slots; the connector may read changes \
                 that a standby lacks, and then needs a new snapshot after a failover"
            );
        }
        Ok(slot)
    }

    async fn create_publication(&self, session: &mut Session, layout: &Layout) -> Result<()> {
        let statement =
            publication::creation_statement(&self.options, &self.server, &layout.tables)
                .map_err(|error| ConnectError::fatal(error.message))?;
        tracing::info!(connector = self.task.connector(), ?statement, "setting up the publication");
        let Err(error) = session.query(&statement).await else {
            return Ok(());
        };
        let error = error.in_context("failed to set up the publication");
        Err(if publication::is_outdated(&error) { error.into_retriable() } else { error })
    }

    /// Returns where streaming starts. With `takes_snapshot`, the session is left in a transaction that sees exactly
    /// the changes before that.
    async fn begin(
        &self,
        session: &mut Session,
        slot: Option<Lsn>,
        takes_snapshot: bool,
    ) -> Result<Lsn> {
        if takes_snapshot {
            session.query(BEGIN).await?;
        }
        self.task.set_progress(
            "creating the replication slot, which waits for running transactions to end",
        );
        let lsn = match slot {
            _ if !self.options.streams() => self.server.lsn,
            None => slot::create(session, &self.options, takes_snapshot).await?,
            Some(confirmed) if !takes_snapshot => confirmed,
            Some(_) => {
                let name = format!("odeon_snapshot_{:016x}", RandomState::new().hash_one(0));
                slot::snapshot_for_existing_slot(session, &name).await?
            }
        };
        self.task.set_progress("");
        Ok(lsn)
    }
}

fn source_fields() -> Vec<Field> {
    vec![
        Field::new("schema", Schema::string()),
        Field::new("table", Schema::string()),
        Field::new("txId", Schema::int64().optional()),
        Field::new("lsn", Schema::int64().optional()),
        Field::new("xmin", Schema::int64().optional()),
        Field::new("origin", Schema::string().optional()),
        Field::new("origin_lsn", Schema::int64().optional()),
    ]
}

/// Where a task starts.
#[derive(Debug)]
pub(crate) enum Start {
    /// At the stored position, which may be inside a snapshot.
    Stored,
    /// The same, if the log between the slot and that position is the one that was read.
    Unverified { slot: Lsn },
    /// Nowhere, for a cause that must be stored because later writes would hide it.
    Gap(String),
    /// At the present, or at the slot's position if there is a slot and no snapshot is taken. `can_search` means
    /// that this skips a part of the log which the slot still has.
    New { slot: Option<Lsn>, can_search: bool },
}
