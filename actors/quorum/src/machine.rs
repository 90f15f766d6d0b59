//! The replicated state machine, and its adapter to the Raft library.

use std::any::Any;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use odeon_kernel::Blocking;
use odeon_kernel::locks;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::Notify;

use crate::snapshot::SnapshotStore;
use crate::space::Space;
use crate::types::{Entry, LogId, MembershipAt, Outcome, SnapshotMeta, Types};

type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Bytes>;

/// Encodes a frozen state; runs on the blocking pool.
pub type SnapshotJob = Box<dyn FnOnce() -> Bytes + Send>;

/// The state that the quorum replicates. It receives the same entries in the same order on every replica, and must be
/// deterministic, so it must not use a clock or randomness.
///
/// Calls come from the quorum's runtime, one at a time, and must not block. A panic stops the replica, and
/// [`Quorum::failed`](crate::Quorum::failed) reports its message. That is how to reject an entry of an unknown kind.
pub trait StateMachine: Send + 'static {
    /// Applies the committed entry `index`, which was appended in `term`. Indexes are consecutive, and each is applied
    /// once. `entry` is empty for a new leader's first entry, a membership change and a proposal of an earlier term.
    /// Those advance only the position.
    fn apply(&mut self, index: u64, term: u64, entry: &[u8]);

    /// The whole state after the last applied entry.
    fn snapshot(&self) -> Bytes;

    /// Returns a job that encodes the current state. The default encodes it immediately with
    /// [`StateMachine::snapshot`]. Override it if freezing the state is cheap and encoding it is not.
    fn snapshot_job(&self) -> SnapshotJob {
        let bytes = self.snapshot();
        Box::new(move || bytes)
    }

    /// Replaces the state with the result of [`StateMachine::snapshot`] after entry `index` of `term`.
    fn restore(&mut self, index: u64, term: u64, snapshot: &[u8]);
}

/// The state machine as the Raft library drives it.
pub(crate) struct Machine {
    /// Never contended. The mutex only makes the box `Sync`, which the library's trait requires.
    inner: Mutex<Box<dyn StateMachine>>,
    applied: Option<LogId>,
    membership: MembershipAt,
    snapshots: SnapshotStore,
    space: Arc<Space>,
    blocking: Blocking,
    snapshot_bytes: u64,
    bytes_since_snapshot: u64,
    /// Notified when enough bytes were applied for a snapshot.
    snapshot_due: Arc<Notify>,
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("applied", &self.applied).finish_non_exhaustive()
    }
}

/// Runs the state machine's code, and turns a panic into an error with its message.
fn catch_panic<T>(what: &str, work: impl FnOnce() -> T) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let message = panic_message(panic.as_ref());
        io::Error::other(format!("the metadata state machine panicked on {what}: {message}"))
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("a panic without a message")
}

impl Machine {
    pub(crate) fn new(
        inner: Box<dyn StateMachine>,
        snapshots: SnapshotStore,
        space: Arc<Space>,
        blocking: Blocking,
        snapshot_bytes: u64,
        snapshot_due: Arc<Notify>,
    ) -> Self {
        Self {
            inner: Mutex::new(inner),
            applied: None,
            membership: MembershipAt::default(),
            snapshots,
            space,
            blocking,
            snapshot_bytes,
            bytes_since_snapshot: 0,
            snapshot_due,
        }
    }

    fn apply_one(&mut self, entry: Entry) -> io::Result<Outcome> {
        let id = entry.log_id;
        let (index, term) = (id.index, id.leader_id.term);
        let mut outcome = Outcome::Applied;
        let bytes = match entry.payload {
            EntryPayload::Blank => Bytes::new(),
            EntryPayload::Normal(proposal) if proposal.expected_term == term => proposal.entry,
            EntryPayload::Normal(_) => {
                outcome = Outcome::Stale;
                Bytes::new()
            }
            EntryPayload::Membership(membership) => {
                self.membership = MembershipAt::new(Some(id), membership);
                Bytes::new()
            }
        };
        let inner = locks::get_mut(&mut self.inner);
        let applied = self.applied.map(|applied| applied.index);
        catch_panic(&format!("entry {index}"), || {
            assert!(applied < Some(index), "the entries up to {applied:?} are already applied");
            inner.apply(index, term, &bytes)
        })?;
        self.applied = Some(id);
        self.bytes_since_snapshot += bytes.len() as u64;
        Ok(outcome)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, MembershipAt), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let outcome = self.apply_one(entry)?;
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        if self.bytes_since_snapshot >= self.snapshot_bytes {
            self.bytes_since_snapshot = 0;
            self.snapshot_due.notify_one();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.bytes_since_snapshot = 0;
        let meta = self.meta();
        let inner = locks::get_mut(&mut self.inner);
        Builder {
            meta,
            job: Mutex::new(Some(catch_panic("starting a snapshot", || inner.snapshot_job()))),
            snapshots: self.snapshots.clone(),
            space: self.space.clone(),
            blocking: self.blocking,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Bytes,
    ) -> Result<(), io::Error> {
        let (snapshots, space) = (&self.snapshots, &self.space);
        // At a start the snapshot comes from the store itself.
        if snapshots.last_log_id() != meta.last_log_id {
            snapshots.save_when_there_is_space(space, self.blocking, meta, &snapshot).await?;
        }
        let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
        let inner = locks::get_mut(&mut self.inner);
        catch_panic("restoring a snapshot", || inner.restore(index, term, &snapshot))?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.bytes_since_snapshot = 0;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshots = self.snapshots.clone();
        let loaded = self.blocking.run(move || snapshots.load()).await?;
        Ok(loaded.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// A snapshot about to be encoded and written.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    /// Taken by the first build. The mutex makes it `Sync`, which the library requires.
    job: Mutex<Option<io::Result<SnapshotJob>>>,
    snapshots: SnapshotStore,
    space: Arc<Space>,
    blocking: Blocking,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let job = locks::get_mut(&mut self.job).take();
        let job = job.ok_or_else(|| io::Error::other("a snapshot is built once"))??;
        let encode = move || catch_panic("encoding a snapshot", job);
        let (meta, snapshot) = (self.meta.clone(), self.blocking.run(encode).await?);
        self.snapshots
            .save_when_there_is_space(&self.space, self.blocking, &meta, &snapshot)
            .await?;
        Ok(Snapshot { meta, snapshot })
    }
}
