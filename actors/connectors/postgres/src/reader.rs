//! The course of a task: check the server, decide where to start, take a snapshot, and stream.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use odeon_connect::data::{Field, Struct, Text};
use odeon_connect::{ConnectError, Record, Result, Schema, SourceBatch, TaskContext, Value};
use odeon_connect_cdc::{Emitter, Events, Origin, SnapshotMark, SnapshotMode, SnapshotPosition};
use tokio::sync::mpsc;

use crate::catalog::{self, ColumnInfo, Server, TableName};
use crate::config::Options;
use crate::connection::{context, has_code, quote};
use crate::position::{Lsn, Position};
use crate::publication::{self, Publication};
use crate::session::{MAX_MESSAGE_BYTES, Mode, Session};
use crate::slot::{self, Slot};
use crate::table::CapturedTable;
use crate::types::Types;
use crate::{check, snapshot, stream};

const BEGIN: &str = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ";

/// Where a task starts.
#[derive(Debug)]
pub(crate) enum Start {
    /// At the stored position, which may be inside a snapshot.
    Stored,
    /// At the present, or at the slot's position if there is a slot and no snapshot is taken.
    New { slot: Option<Lsn> },
}

/// What the snapshot and the stream share.
pub(crate) struct Reader {
    pub(crate) options: Arc<Options>,
    pub(crate) task: TaskContext,
    pub(crate) server: Server,
    pub(crate) emitter: Emitter,
    /// The batch that is being filled, and the position after it.
    pub(crate) events: Events,
    pub(crate) position: Position,
    pub(crate) batches: mpsc::Sender<SourceBatch>,
    /// The positions that the worker commits, and the last that was taken from there.
    pub(crate) commits: mpsc::UnboundedReceiver<Lsn>,
    pub(crate) committed: Lsn,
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
        let stored = stored.map(Position::read).transpose()?;
        let owner = stored.as_ref().and_then(|position| position.owner.clone());
        let owner = owner.unwrap_or_else(|| format!("{:016x}", RandomState::new().hash_one(0)));
        let mode = if options.streams() {
            Mode::Replication
        } else {
            Mode::Sql
        };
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
            emitter,
            events: Events::default(),
            position: Position::default(),
            batches,
            commits,
            committed: Lsn::default(),
            owner,
        };
        let start = match (&stored, reader.options.streams()) {
            (_, true) => reader.prepare(&mut session, stored.as_ref()).await?,
            (Some(_), false) => Start::Stored,
            (None, false) => Start::New { slot: None },
        };
        reader.position = stored.unwrap_or_default();
        Ok((reader, session, start))
    }

    /// Checks the slot against the stored position, and sets up the publication.
    async fn prepare(&self, session: &mut Session, stored: Option<&Position>) -> Result<Start> {
        let (options, connector) = (&*self.options, self.task.connector());
        let mode = options.common.snapshot_mode;
        let existing = Slot::read(session, &options.slot).await?;
        if let Some(mismatch) = existing.and_then(|slot| slot.mismatch(options)) {
            return Err(ConnectError::fatal(mismatch));
        }
        let mut slot = slot::take_over(session, &self.task, &options.slot, &self.owner).await?;
        let publication = Publication::read(session, &options.publication).await?;
        let mut resumes = stored
            .is_some_and(|position| mode != SnapshotMode::Always || position.snapshot.is_some());
        if let Some(position) = stored.filter(|_| resumes) {
            let dropped = || format!("publication {} does not exist", quote(&options.publication));
            let gap = slot::gap(options, slot.as_ref(), position, self.server.lsn);
            if let Some(cause) = gap.or_else(|| publication.is_none().then(dropped)) {
                if !matches!(mode, SnapshotMode::WhenNeeded | SnapshotMode::Always) {
                    return Err(slot::gap_error(position, &cause));
                }
                tracing::warn!(
                    connector,
                    cause,
                    "changes may be lost; taking a new snapshot, which shows no deletes"
                );
                resumes = false;
            }
        }

        let tables = catalog::tables(session, None).await?;
        let plan = publication::plan(options, &self.server, publication.as_ref(), &tables);
        if let Some(statement) = plan.map_err(|error| ConnectError::fatal(error.message))? {
            tracing::info!(connector, ?statement, "setting up the publication");
            let result = session.query(&statement).await;
            let result =
                result.map_err(|error| context("failed to set up the publication", &error));
            // Another connector may have created the same publication at the same time.
            result.map_err(|error| {
                match ["42710", "23505"].iter().any(|code| has_code(&error, code)) {
                    true => ConnectError::retriable(error),
                    false => error,
                }
            })?;
        }
        let current = Publication::read(session, &options.publication).await?;
        let missing = current.unwrap_or_default().missing(options, &tables);
        if !missing.is_empty() {
            self.task.count_event("starts_with_unpublished_tables", 1);
            tracing::warn!(
                connector,
                publication = ?options.publication,
                tables = ?catalog::list(missing),
                "the changes of some captured tables are not streamed; add them with ALTER PUBLICATION ... ADD TABLE"
            );
        }
        if resumes {
            return Ok(Start::Stored);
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
        Ok(Start::New { slot })
    }

    /// Returns only with an error.
    pub(crate) async fn run(mut self, mut session: Session, start: Start) -> Result<()> {
        let options = Arc::clone(&self.options);
        let takes_snapshots = options.common.snapshot_mode != SnapshotMode::NoData;
        let is_owner_stored = self.position.owner.is_some();
        session.timeout = options.query_timeout;
        match start {
            Start::Stored if takes_snapshots && self.position.snapshot.is_some() => {
                drop(session.query(BEGIN).await?)
            }
            Start::Stored => self.position.snapshot = None,
            Start::New { slot } => {
                self.position = Position {
                    commit: self.begin(&mut session, slot, takes_snapshots).await?,
                    snapshot: takes_snapshots.then(SnapshotPosition::default),
                    ..Position::default()
                };
            }
        }
        self.position.owner = Some(self.owner.clone());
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
        std::future::pending().await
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
                slot::snapshot_beside(session, &name).await?
            }
        };
        self.task.set_progress("");
        Ok(lsn)
    }

    /// Opens another session under the task's name.
    pub(crate) async fn connect(&self, mode: Mode) -> Result<Session> {
        let application = slot::application_name(&self.owner, self.task.connector());
        Session::connect(&self.options.connection, &self.task, mode, &application).await
    }

    /// The last position that the worker has committed in this run.
    pub(crate) fn last_committed(&mut self) -> Lsn {
        while let Ok(lsn) = self.commits.try_recv() {
            self.committed = lsn;
        }
        self.committed
    }

    /// Takes the batch, with the position after it.
    pub(crate) fn take_batch(&mut self) -> SourceBatch {
        let mut batch = std::mem::take(&mut self.events).batch;
        batch.set_position(self.options.common.partition(), self.position.offset());
        batch
    }

    /// Hands the batch to the worker, and waits if the worker is behind.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        // This keeps the channel short during a long snapshot.
        self.last_committed();
        let batch = self.take_batch();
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

    /// Describes a table whose rows have these columns, and whose events get this name.
    pub(crate) async fn describe(
        &self,
        session: &mut Session,
        name: &TableName,
        columns: &[ColumnInfo],
    ) -> Result<CapturedTable> {
        let types = Types {
            options: &self.options,
            by_oid: catalog::types(
                session,
                columns.iter().map(|column| column.type_oid).collect(),
            )
            .await?,
            money_digits: self.server.money_digits,
        };
        CapturedTable::new(&self.emitter, &types, name, columns)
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
