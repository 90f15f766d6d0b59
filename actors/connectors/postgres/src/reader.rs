//! The course of a task: check the server, decide where to start, take a snapshot, and stream.

mod start;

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

use self::start::Start;
use crate::catalog::{self, ColumnInfo, Server, TableName, TypeInfo};
use crate::config::Options;
use crate::connection::code;
use crate::history::History;
use crate::inventory::Inventory;
use crate::layout::Layout;
use crate::monitor::Monitor;
use crate::position::{Lsn, Position};
use crate::relations::Relations;
use crate::session::{CATALOG_TIMEOUT, MAX_MESSAGE_BYTES, Mode, Session};
use crate::table::CapturedTable;
use crate::types::Types;
use crate::visibility::precedes;
use crate::witness::Witness;
use crate::{check, slot, snapshot, stream};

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

/// The fields of `source` that describe a change's place in the log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Place {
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
            (None, false) => Start::New { slot: None },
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
            Start::New { slot } => {
                self.position = Position {
                    commit: self.begin(&mut session, slot, takes_snapshots).await?,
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
        !self.options.is_strict && error.is_fatal() && code(error).is_none()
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

    /// Starts a new batch with a row that is too large to read, so that `errors.tolerance` decides.
    pub(crate) async fn reject_oversized(&mut self, topic: &str, bytes: usize) -> Result<()> {
        self.flush().await?;
        let reason =
            format!("a row has {bytes} bytes as text, but the limit is {MAX_MESSAGE_BYTES}");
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
        CapturedTable::new(&self.emitter, &types, name, columns)
    }

    /// The place of a row that a snapshot reads now.
    pub(crate) fn snapshot_place(&self) -> Place {
        let lsn = self.position.commit;
        Place {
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
        let source = self.source(names, SnapshotMark::Incremental, self.snapshot_place())?;
        let mut reads = rows.into_iter().map(Change::Read);
        reads.try_for_each(|read| self.emitter.emit(&table, read, source.clone(), &mut self.events))
    }

    /// The value of `source`.
    pub(crate) fn source(
        &self,
        [schema, table]: [Text; 2],
        snapshot: SnapshotMark,
        place: Place,
    ) -> Result<Struct> {
        let common = Origin {
            time_us: place.time_us,
            snapshot,
            database: self.database.clone(),
            sequence: Some(place.sequence),
        };
        let (origin, origin_lsn) = place.origin.unzip();
        let own = [
            schema.into(),
            table.into(),
            Value::Int64(place.xid),
            Value::Int64(place.lsn.0 as i64),
            Value::Null,
            origin.into(),
            origin_lsn.map(|lsn| lsn.0 as i64).into(),
        ];
        self.emitter.source(common, own)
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
