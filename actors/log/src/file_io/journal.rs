//! A log directory's write-ahead journal: one fsync makes small appends to many logs durable.
//!
//! A log appends to its segment as usual and submits a copy of the bytes. A commit writes all submitted copies to the
//! active journal file and syncs it. When that file is full, commits continue in the other one, the segments are
//! synced in the background, and the full file is retired. After a crash, replay writes the copies to the segments
//! again before recovery reads them.
//!
//! # Invariants
//! 1. An entry continues what is already durable of its log, in a segment whose name is durable.
//! 2. A file is retired only after the segments of its entries have been synced.
//! 3. Before a log's bytes change other than by an append, and before another log takes its name, its entries are
//!    fenced: replay then ignores them. A log that stays is synced first.
//! 4. The journal may decline any entry. The log then syncs its segment, as it does without a journal.
//! 5. Both files and the fences exist before the first commit, so a start notices if one of them is missing.
//!
//! Locks are taken in the order `retiring`, a log's `core`, `files`, `fences`, `queue`. Only `queue` is taken on
//! async threads, and no I/O is done under it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_kernel::Signal;
use odeon_kernel::disk::{SharedDisk, SpaceReserve};
use odeon_kernel::locks::lock;
use odeon_model::{Offset, TopicPartition};

use crate::error::{LogError, Result};
use crate::format::checkpoint::{self, Table};
use crate::format::journal::{Entry, FENCES, Sequence, secret_key};

mod commit;
mod loading;
mod rotation;

pub use commit::{CommittedEntries, JournalCommit};
use rotation::Files;
pub(crate) use rotation::Retirement;

/// After this number of consecutive syncs by one log, the journal is bypassed: it would save no fsync.
const LONE_SYNCS: u32 = 16;

/// A log with this many bytes of entries is synced early, so that neither a retirement nor the kernel has much to
/// write at a time.
const EARLY_SYNC_BYTES: usize = 128 << 10;

/// Receives whether an entry was committed.
pub(crate) type OnCommit = Box<dyn FnOnce(bool) + Send>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Phase {
    /// The directory has not been loaded.
    #[default]
    Unread,
    /// The files of an earlier process are still needed. They may have entries of any partition.
    Replaying,
    /// Only this process has written to the files.
    Open,
}

struct Submitted {
    entry: Entry,
    on_commit: OnCommit,
}

impl std::fmt::Debug for Submitted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Submitted({})", self.entry.sequence)
    }
}

/// The last entry of a log that is neither retired nor fenced.
#[derive(Debug, Clone, Copy, Default)]
struct LastEntry {
    sequence: Sequence,
    end_offset: Offset,
    /// The size of the log's batches since its last early sync.
    unsynced_bytes: usize,
}

#[derive(Debug, Default)]
struct Queue {
    phase: Phase,
    /// Whether entries are accepted.
    is_enabled: bool,
    /// Whether committed entries of the earlier process may be missing.
    is_damaged: bool,
    /// Whether its files have entries that could not be read or applied.
    keeps_files: bool,
    /// The end offsets of the entries that cannot be replayed because their fences are unusable.
    skipped_ends: Table,
    submitted: Vec<Submitted>,
    /// Whether a [`JournalCommit`] exists.
    has_committer: bool,
    last_sequence: Sequence,
    /// No live file has an entry up to this one.
    retired_through: Sequence,
    logs: BTreeMap<TopicPartition, LastEntry>,
    /// The logs that wait for an early sync, oldest first.
    early_syncs: VecDeque<TopicPartition>,
    /// The log that synced last, and how many more of its syncs would use the journal.
    last_syncer: Option<(u64, u32)>,
}

impl Queue {
    /// Forgets the other logs. They also leave `early_syncs`, or their next entries would add them a second time.
    fn retain_logs(&mut self, keep: impl FnMut(&TopicPartition, &mut LastEntry) -> bool) {
        self.logs.retain(keep);
        self.early_syncs.retain(|partition| self.logs.contains_key(partition));
    }
}

#[derive(Debug)]
pub(crate) struct Journal {
    disk: SharedDisk,
    dir: PathBuf,
    reserve: Arc<SpaceReserve>,
    /// Whether the journal is enabled and several logs are syncing.
    is_in_use: AtomicBool,
    queue: Mutex<Queue>,
    files: Mutex<Files>,
    /// The content of the fences' file.
    fences: Mutex<Table>,
    /// Held during a step of a retirement. True once the directory is shutting down.
    pub(crate) retiring: Mutex<bool>,
    /// Notified when a file is ready to be retired, or a log joins the queue of early syncs.
    pub(crate) sync_due: Signal,
    /// Whether the log directory may have quarantined journal files.
    pub(crate) has_quarantine: AtomicBool,
}

impl Journal {
    pub(crate) fn new(disk: SharedDisk, dir: PathBuf, reserve: Arc<SpaceReserve>) -> Self {
        Self {
            disk,
            dir,
            reserve,
            is_in_use: AtomicBool::new(false),
            queue: Mutex::default(),
            files: Mutex::default(),
            fences: Mutex::default(),
            retiring: Mutex::default(),
            sync_due: Signal::new(),
            has_quarantine: AtomicBool::new(false),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        lock(&self.queue).phase
    }

    /// Returns whether logs should keep copies of their appends.
    pub(crate) fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Relaxed)
    }

    /// Records that the log with this id needs a sync, with or without the journal.
    pub(crate) fn note_sync(&self, log: u64) {
        let mut queue = lock(&self.queue);
        let left = match queue.last_syncer {
            None => 0,
            Some((last, left)) if last == log => left.saturating_sub(1),
            Some(_) => LONE_SYNCS,
        };
        queue.last_syncer = Some((log, left));
        let is_in_use = queue.is_enabled && left > 0;
        self.is_in_use.store(is_in_use, Ordering::Relaxed);
    }

    /// Numbers an entry and queues it. Returns whether the caller must start a [`JournalCommit`].
    pub(crate) fn submit(&self, mut entry: Entry, on_commit: OnCommit) -> bool {
        let mut queue = lock(&self.queue);
        queue.last_sequence += 1;
        entry.sequence = queue.last_sequence;
        let last = queue.logs.entry(entry.partition.clone()).or_default();
        let is_waiting = last.unsynced_bytes >= EARLY_SYNC_BYTES;
        *last = LastEntry {
            sequence: entry.sequence,
            end_offset: entry.end_offset,
            unsynced_bytes: last.unsynced_bytes + entry.batches.len(),
        };
        if !is_waiting && last.unsynced_bytes >= EARLY_SYNC_BYTES {
            queue.early_syncs.push_back(entry.partition.clone());
            self.sync_due.notify();
        }
        queue.submitted.push(Submitted { entry, on_commit });
        !std::mem::replace(&mut queue.has_committer, true)
    }

    /// Takes the log that has waited longest for an early sync, with the end offset of its last entry.
    pub(crate) fn next_early_sync(&self) -> Option<(TopicPartition, Offset)> {
        let mut queue = lock(&self.queue);
        let partition = queue.early_syncs.pop_front()?;
        let last = queue.logs.get_mut(&partition)?;
        last.unsynced_bytes = 0;
        Some((partition, last.end_offset))
    }

    /// Returns whether a replay could find entries of this partition.
    pub(crate) fn may_have_entries(&self, partition: &TopicPartition) -> bool {
        let queue = lock(&self.queue);
        queue.phase == Phase::Replaying || queue.logs.contains_key(partition)
    }

    /// Returns the logs that have entries, each with the end offset of its last one.
    pub(crate) fn logs(&self) -> Vec<(TopicPartition, Offset)> {
        let queue = lock(&self.queue);
        let ends = queue.logs.iter();
        ends.map(|(partition, last)| (partition.clone(), last.end_offset)).collect()
    }

    /// Durably invalidates all entries that were submitted for `partition`, including those that are still queued.
    /// The caller prevents further entries for it until this returns. Blocks.
    pub(crate) fn fence(&self, partition: &TopicPartition) -> Result<()> {
        self.fence_with(partition, |_| false)
    }

    /// As [`Journal::fence`]. If that needs a write, it also fences the logs that are gone, so that one write
    /// suffices for all partitions of a topic that is created again.
    pub(crate) fn fence_with(
        &self,
        partition: &TopicPartition,
        is_gone: impl Fn(&TopicPartition) -> bool,
    ) -> Result<()> {
        if !self.may_have_entries(partition) {
            return Ok(());
        }
        let mut fences = lock(&self.fences);
        let others = self.logs().into_iter().map(|(other, _)| other);
        let mut fenced: BTreeSet<_> = others.filter(is_gone).collect();
        fenced.insert(partition.clone());
        let (last, retired) = {
            let queue = lock(&self.queue);
            (queue.last_sequence, queue.retired_through)
        };
        let mut table = fences.clone();
        table.retain(|key, fence| *fence > retired || *key == secret_key());
        table.extend(fenced.iter().map(|partition| (partition.clone(), last)));
        let write = || checkpoint::write_offsets(&self.disk, &self.dir.join(FENCES), &table);
        self.reserve.retry(LogError::is_out_of_room, write)?;
        *fences = table;
        lock(&self.queue).retain_logs(|partition, _| !fenced.contains(partition));
        Ok(())
    }
}
