//! The Raft log on disk.
//!
//! ```text
//! DIR/raft-state               the log's owner, the vote, the last purged entry (hard_state.rs)
//! DIR/raft-end                 the last entry that was synced (end_mark.rs)
//! DIR/.reserve-N               space for writes on a full disk (space.rs)
//! DIR/%020d.raft               segments, named by the index of their first entry
//! DIR/%020d-%010d.snapshot     snapshots, named by the last entry they cover and its term
//!
//! segment := frame*
//! frame   := body length u32 LE
//!          | crc32 u32 LE        of: the segment's base u64 LE, the frame's position u64 LE, the body
//!          | body                MessagePack map:
//!                                { s: bytes of this file that were durable when this was written,
//!                                  e: { l: { t: term, i: index },
//!                                       p: "b" | { p: { x: expected term, e: bytes } } | { m: membership } } }
//! ```
//!
//! Appends queue to one writer thread, which writes all queued entries together and syncs once.
//! Segments are rolled by size and dropped whole once purged.
//!
//! The commit index is not stored. After a restart, entries beyond the snapshot are applied once a leader commits them.
//!
//! **Recovery.** Only the tail of the last segment can be torn. An invalid frame there is truncated, unless a later
//! frame (`s`) shows that it had been durable: then the log does not open. A node first calls [`verify()`], which
//! also compares the log with `raft-end`, the vote and the snapshot.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use odeon_kernel::Blocking;
use odeon_kernel::disk::{SharedDisk, is_out_of_space};
use odeon_kernel::locks::lock;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::oneshot;

use crate::snapshot::SnapshotStore;
use crate::space::Space;
use crate::types::{Entry, LogId, ReplicaId, Types, Vote};

mod end_mark;
mod frame;
mod hard_state;
mod index;
pub mod offline;
mod recovery;
mod verify;
mod writer;

#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod power_tests;
#[cfg(test)]
mod tests;

use hard_state::HardState;
pub(crate) use index::weight;
use index::{Index, Located};
pub use verify::verify;
use writer::{Change, Writer, WriterHandle};

/// How a log is laid out and run.
#[derive(Debug, Clone)]
pub(crate) struct StoreOptions {
    /// A segment is closed once it has this many bytes.
    pub(crate) segment_bytes: u64,
    /// Bytes of the newest entries kept in memory.
    pub(crate) cache_bytes: usize,
    /// Bytes of entries sent in one message.
    pub(crate) max_read_bytes: usize,
    /// Where blocking work goes; inline means no writer thread either.
    pub(crate) blocking: Blocking,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 8 * 1024 * 1024,
            cache_bytes: 16 * 1024 * 1024,
            max_read_bytes: 192 * 1024,
            blocking: Blocking::Pool,
        }
    }
}

/// The log. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    index: Arc<Mutex<Index>>,
    handle: WriterHandle,
    space: Arc<Space>,
    options: StoreOptions,
    /// The snapshots that must cover every purged entry.
    pub(crate) snapshots: Option<SnapshotStore>,
}

/// Why a log was not opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{path} belongs to {what} {found}, but this node is configured for {expected}")]
    Foreign { path: String, what: &'static str, found: String, expected: String },
}

/// The cluster of the log in `dir`, if there are entries in it. Blocks.
pub(crate) fn held_by(disk: &SharedDisk, dir: &Path) -> io::Result<Option<String>> {
    if !disk.exists(dir) || !recovery::holds_entries(disk, dir)? {
        return Ok(None);
    }
    Ok(HardState::read(disk, dir)?.map(|state| state.cluster_id))
}

/// The cluster and the replica that the state in `dir` belongs to. Blocks.
pub(crate) fn owner(disk: &SharedDisk, dir: &Path) -> io::Result<Option<(String, ReplicaId)>> {
    Ok(HardState::read(disk, dir)?.map(|state| (state.cluster_id, state.replica)))
}

/// Reads the Raft state. A log without it is an error, because the replica could vote twice in a term.
fn read_state(disk: &SharedDisk, dir: &Path) -> io::Result<Option<HardState>> {
    match HardState::read(disk, dir)? {
        None if recovery::holds_anything(disk, dir)? => {
            Err(recovery::corrupt(dir, "raft-state is missing"))
        }
        state => Ok(state),
    }
}

impl LogStore {
    /// Opens the log in `dir`, and creates it if there is none. Blocks.
    pub(crate) fn open(
        disk: SharedDisk,
        dir: &Path,
        cluster_id: &str,
        replica: ReplicaId,
        options: StoreOptions,
    ) -> Result<Self, OpenError> {
        make_dir(&disk, dir)?;
        let state = match read_state(&disk, dir)? {
            Some(state) => checked(state, dir, cluster_id, replica)?,
            None => {
                let cluster_id = cluster_id.to_owned();
                let state = HardState { cluster_id, replica, vote: None, purged: None };
                state.write(&disk, dir)?;
                state
            }
        };
        let space = Arc::new(Space::new(disk.clone(), dir));
        // On a copy-on-write file system, rewriting the tail needs space.
        let (index, segments) = space.reserve.retry(is_out_of_space, || {
            let mut index = Index::new(options.cache_bytes);
            index.purged = state.purged.map(Into::into);
            index.vote = state.vote.map(Into::into);
            recovery::recover(&disk, dir, &mut index).map(|segments| (index, segments))
        })?;
        let index = Arc::new(Mutex::new(index));
        let writer = Writer {
            disk,
            dir: PathBuf::from(dir),
            segment_bytes: options.segment_bytes,
            segments: segments.into(),
            state,
            index: Arc::clone(&index),
            failed: None,
            space: Arc::clone(&space),
            queue: VecDeque::new(),
            unwritten: VecDeque::new(),
            waiting: Vec::new(),
        };
        let handle = match options.blocking {
            Blocking::Pool => WriterHandle::thread(writer)?,
            Blocking::Delayed(_) => WriterHandle::task(writer, options.blocking),
            Blocking::Inline => WriterHandle::inline(writer),
        };
        Ok(Self { index, handle, space, options, snapshots: None })
    }

    /// The disk space that the log shares with the snapshots.
    pub(crate) fn space(&self) -> &Arc<Space> {
        &self.space
    }

    /// The last entry that was purged.
    pub(crate) fn purged(&self) -> Option<LogId> {
        lock(&self.index).purged
    }

    /// The last entry, even if it was purged.
    pub(crate) fn last(&self) -> Option<LogId> {
        lock(&self.index).last()
    }

    /// Whether the log has never had an entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.last().is_none()
    }

    /// Whether nothing was ever written here.
    #[cfg(test)]
    pub(crate) fn is_pristine(&self) -> bool {
        let index = lock(&self.index);
        index.vote.is_none() && index.last().is_none()
    }

    /// Completes when all earlier changes are on disk.
    pub(crate) async fn drain(&self) -> io::Result<()> {
        self.change(Change::Barrier).await
    }

    async fn change(&self, change: Change) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        let done = move |outcome| {
            // The receiver is gone if the engine has stopped.
            let _ = sender.send(outcome);
        };
        self.handle.send(change, Box::new(done));
        receiver.await.map_err(|_| io::Error::other("the Raft log's writer has stopped"))?
    }

    async fn read(
        &self,
        range: impl RangeBounds<u64> + OptionalSend,
        max_bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let located = lock(&self.index).locate(&range, max_bytes)?;
        if located.iter().all(Located::is_cached) {
            return located.into_iter().map(Located::load).collect();
        }
        let load = move || located.into_iter().map(Located::load).collect();
        self.options.blocking.run(load).await
    }
}

/// Durably creates a directory and its missing parents.
fn make_dir(disk: &SharedDisk, dir: &Path) -> io::Result<()> {
    let missing = dir.ancestors().take_while(|ancestor| !disk.exists(ancestor)).count();
    disk.create_dir_all(dir)?;
    // A directory that was there may have been made by a process that died before syncing it.
    for parent in dir.ancestors().skip(1).take(missing.max(1)) {
        disk.sync_dir(parent)?;
    }
    Ok(())
}

fn checked(
    state: HardState,
    dir: &Path,
    cluster_id: &str,
    replica: ReplicaId,
) -> Result<HardState, OpenError> {
    let foreign = |what, found: String, expected: String| {
        let path = dir.display().to_string();
        Err(OpenError::Foreign { path, what, found, expected })
    };
    if state.cluster_id != cluster_id {
        return foreign("cluster", state.cluster_id, cluster_id.to_owned());
    }
    if state.replica.node_id != replica.node_id {
        let (found, expected) = (state.replica.node_id, replica.node_id);
        return foreign("node", found.to_string(), expected.to_string());
    }
    // Votes and acknowledgements belong to a directory id, so a replica must not use those of another.
    if state.replica != replica {
        let (found, expected) = (state.replica.directory_id, replica.directory_id);
        return foreign("directory", found.to_string(), expected.to_string());
    }
    Ok(state)
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(range, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start..end, self.options.max_read_bytes).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(lock(&self.index).vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let index = lock(&self.index);
        Ok(LogState { last_purged_log_id: index.purged, last_log_id: index.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let stored = lock(&self.index).vote.map(|vote| vote.leader_id.term);
        assert!(
            stored <= Some(vote.leader_id.term),
            "the vote {vote} is older than the stored term {stored:?}"
        );
        self.change(Change::Vote(*vote)).await
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // The library requires the entries to be readable on return, so that it can replicate them during the sync.
        // They count towards a commit only after `done`.
        let entries: Vec<Entry> = entries.into_iter().collect();
        {
            let mut index = lock(&self.index);
            for entry in &entries {
                index.push(entry.clone(), None)?;
            }
        }
        self.handle.send(Change::Append(entries), Box::new(|outcome| done.io_completed(outcome)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.change(Change::Truncate(last.map(|last| last.index))).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        // Only in debug builds, because it waits for a snapshot that is being written.
        debug_assert!(
            self.snapshots.iter().all(|snapshots| snapshots.last_log_id() >= Some(upto)),
            "no snapshot covers the purge up to {upto}"
        );
        self.change(Change::Purge(upto)).await
    }
}
