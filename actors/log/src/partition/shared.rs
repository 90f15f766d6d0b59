//! The state that a log's writer, readers and directory share.
//!
//! The writer's state is under the `core` lock. Reads of records do not take that lock: they use a snapshot of the list
//! of segments, and retry if `generation` was odd or has changed.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use odeon_kernel::disk::DiskFile;
use odeon_kernel::locks::{lock, read, write};
use odeon_kernel::{Charge, SharedClock};
use odeon_model::{LeaderEpoch, Offset, ProducerId, TopicPartition, Uuid};
use odeon_records::{BatchHeader, PreparedBatch};

use crate::config::LogConfig;
use crate::error::{At, LogError, Result};
use crate::file_io::dir::DirState;
use crate::format::checkpoint;
use crate::format::epoch_cache::EpochCache;
use crate::format::producer_state::{ProducerEntry, ProducerStates};
use crate::format::txn_index::TxnStep;
use crate::lease::Lease;
use crate::partition::copies::Copies;
use crate::partition::journaling::AppendCopy;
use crate::partition::log::LogView;
use crate::partition::losses::Losses;
use crate::partition::positions::Positions;
use crate::partition::preallocation::{Growth, Reserve};
use crate::partition::recent_producers::RecentProducers;
use crate::partition::retention::Deletion;
use crate::partition::segment::{Place, Segment};
use crate::partition::tiering::HeadFile;
use crate::partition::write::AppendRate;

/// A staged batch, with the producer state to restore if it is dropped.
#[derive(Debug)]
pub(crate) struct StagedBatch {
    pub(crate) batch: PreparedBatch,
    pub(crate) undo: Option<(ProducerId, Option<ProducerEntry>)>,
    pub(crate) opens: Option<Opening>,
    pub(crate) txn: Option<TxnStep>,
}

/// A segment that a staged batch opens.
#[derive(Debug)]
pub(crate) struct Opening {
    /// The log end before the batch. Segments have no gaps between them, so a gap shows recovery that data is lost.
    pub(crate) base_offset: Offset,
    /// The producer snapshot at that offset, if there is a segment to close.
    pub(crate) snapshot: Option<Vec<u8>>,
}

/// The state of the active segment after all staged batches are written.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Projected {
    pub(crate) exists: bool,
    pub(crate) base_offset: Offset,
    pub(crate) size: u64,
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) batches: u64,
}

/// The files that a sync must cover.
#[derive(Debug, Default, Clone)]
pub(crate) struct Unsynced {
    pub(crate) segments: Vec<Arc<Segment>>,
    /// The number of bytes that were appended to them.
    pub(crate) size_bytes: u64,
    /// Closed segments, whose indexes must be synced too.
    pub(crate) sealed: Vec<Arc<Segment>>,
    pub(crate) snapshots: Vec<Arc<dyn DiskFile>>,
    pub(crate) folder: bool,
    /// Whether the partition directory and its `partition.metadata` are new. The first sync covers them.
    pub(crate) made: bool,
    /// An earlier process may have left names in the directory unsynced. The first sync covers them.
    pub(crate) inherited_names: bool,
    /// Whether the segments are written in small steps, so that commits of the journal can pass.
    pub(crate) is_paced: bool,
}

impl Unsynced {
    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty()
            && self.sealed.is_empty()
            && self.snapshots.is_empty()
            && !self.folder
    }

    pub(crate) fn add(&mut self, segment: &Arc<Segment>) {
        if !self.segments.iter().any(|known| Arc::ptr_eq(known, segment)) {
            self.segments.push(segment.clone());
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.segments.iter().for_each(|segment| self.add(segment));
        self.size_bytes += other.size_bytes;
        self.sealed.extend(other.sealed);
        self.snapshots.extend(other.snapshots);
        self.folder |= other.folder;
        self.made |= other.made;
        self.inherited_names |= other.inherited_names;
    }
}

/// The writer's state. Appending requires both its lock and the newest lease.
#[derive(Debug, Default)]
pub(crate) struct Core {
    pub(crate) lease: Option<Lease>,
    pub(crate) producers: ProducerStates,
    pub(crate) producer_charge: Charge,
    pub(crate) recent_producers: Option<Arc<RecentProducers>>,
    pub(crate) staged: Vec<StagedBatch>,
    /// One past the last staged offset.
    pub(crate) next_offset: Offset,
    pub(crate) projected: Projected,
    pub(crate) unsynced: Unsynced,
    /// The ticket and the files of the sync in flight.
    pub(crate) syncing: Option<(u64, Unsynced)>,
    pub(crate) tickets: u64,
    /// The latest appends in `unsynced`, for the journal.
    pub(crate) append_copy: Option<AppendCopy>,
    pub(crate) reserve: Reserve,
    pub(crate) append_rate: AppendRate,
    pub(crate) growth: Growth,
    pub(crate) deletions: Vec<Deletion>,
    /// The offset of the newest producer snapshot on disk.
    pub(crate) last_snapshot: Option<Offset>,
    /// Whether the log was recovered, appended to or truncated by this process.
    pub(crate) touched: bool,
}

/// A log accepts this many producers even above the node's limit, so that one topic cannot block all others.
const GUARANTEED_PRODUCERS: usize = 16;

impl Core {
    /// Reports the number of producers to the node's limit.
    pub(crate) fn charge_producers(&mut self) {
        self.producer_charge.set(self.producers.len() as u64);
    }

    /// Whether a batch's producer is known, or the node's limit admits it. One that is transactional or writes to
    /// another log already exists, so it only grows.
    pub(crate) fn admits_producer(&self, header: &BatchHeader) -> bool {
        let limit = self.producer_charge.limit();
        let recent = self.recent_producers.as_ref();
        let is_running = || recent.is_some_and(|recent| recent.contains(header.producer_id));
        self.producers.len() < GUARANTEED_PRODUCERS
            || self.producers.get(header.producer_id).is_some()
            || limit.admits_new()
            || ((header.is_transactional() || is_running()) && limit.admits_growth())
    }

    /// Hands all unsynced work to a new sync. Returns its ticket and the work.
    pub(crate) fn begin_sync(&mut self) -> (u64, &Unsynced) {
        self.append_copy = None;
        self.tickets += 1;
        let work = std::mem::take(&mut self.unsynced);
        let (ticket, work) = self.syncing.insert((self.tickets, work));
        (*ticket, work)
    }

    /// Returns all that is not known to be durable, including the work of a sync in flight.
    pub(crate) fn all_unsynced(&self) -> Unsynced {
        let mut work = self.unsynced.clone();
        if let Some((_, running)) = &self.syncing {
            work.merge(running.clone());
        }
        work
    }

    /// Returns whether the log grows too slowly to fill its preallocated blocks.
    pub(crate) fn has_excess_reserve(&self) -> bool {
        self.reserve.is_excessive(&self.growth)
    }
}

/// A log's location, which changes when it moves to another log directory.
#[derive(Debug, Clone)]
pub(crate) struct Home {
    pub(crate) place: Place,
    pub(crate) dir: Arc<DirState>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: RwLock<Uuid>,
    pub(crate) home: RwLock<Home>,
    pub(crate) view: LogView,
    pub(crate) config: RwLock<Arc<LogConfig>>,
    pub(crate) segments: RwLock<Arc<Vec<Arc<Segment>>>>,
    pub(crate) epochs: RwLock<EpochCache>,
    /// The epochs in the checkpoint file; `None` if they are unknown after a failed write.
    pub(crate) stored_epochs: Mutex<Option<EpochCache>>,
    pub(crate) positions: Positions,
    pub(crate) is_reading_ahead: AtomicBool,
    pub(crate) copies: Mutex<Copies>,
    /// Incremented before and after segments are truncated or replaced, so it is odd meanwhile.
    pub(crate) generation: AtomicU64,
    pub(crate) closed: AtomicBool,
    pub(crate) core: Mutex<Core>,
    /// Held during a sync. Linux reports a failure to only one of two concurrent fsyncs of an open file, so the
    /// other would succeed. Never lock `core` while holding it.
    pub(crate) fsync: Mutex<()>,
    /// The size of the appends since the last sync of the segments, including those that are in the journal.
    pub(crate) dirty_bytes: AtomicU64,
    pub(crate) clock: SharedClock,
    /// Spreads the rolling of segments over time.
    pub(crate) jitter_seed: u64,
    /// The first offset that is known to be damaged, or `i64::MAX`.
    pub(crate) damaged_from: AtomicI64,
    pub(crate) losses: Losses,
    pub(crate) head: HeadFile,
}

impl Shared {
    pub(crate) fn place(&self) -> Place {
        read(&self.home).place.clone()
    }

    pub(crate) fn dir(&self) -> Arc<DirState> {
        read(&self.home).dir.clone()
    }

    pub(crate) fn config(&self) -> Arc<LogConfig> {
        read(&self.config).clone()
    }

    pub(crate) fn segments(&self) -> Arc<Vec<Arc<Segment>>> {
        read(&self.segments).clone()
    }

    pub(crate) fn change_segments(&self, change: impl FnOnce(&mut Vec<Arc<Segment>>)) {
        let mut guard = write(&self.segments);
        let mut list = Vec::clone(&guard);
        change(&mut list);
        *guard = Arc::new(list);
    }

    /// Increments and returns the generation. Call it before and after a change that concurrent reads must not see.
    pub(crate) fn bump_generation(&self) -> u64 {
        let generation = self.generation.fetch_add(1, Ordering::AcqRel) + 1;
        self.positions.clear(generation);
        generation
    }

    /// Fails if the log is closed or its directory is offline.
    pub(crate) fn check_usable(&self) -> Result<()> {
        read(&self.home).dir.check()?;
        if self.closed.load(Ordering::Acquire) {
            return Err(LogError::Closed { partition: self.partition.clone() });
        }
        Ok(())
    }

    /// Asserts the order of the offsets and epochs. Recovery establishes it whatever the files contain.
    pub(crate) fn assert_order(&self, core: &Core) {
        let (log, view) = (&self.partition, &self.view);
        let end = view.log_end();
        assert!(
            view.log_start() <= end
                && view.high_watermark() <= end
                && (view.durable_end()..=end).contains(&view.flushed())
                && end <= core.next_offset,
            "the offsets of {log} are out of order: {view:?}, staged to {}",
            core.next_offset
        );
        debug_assert!(
            read(&self.epochs).is_ordered_up_to(core.next_offset),
            "the epochs of {log} are out of order: {:?}, log end {end}",
            self.epochs
        );
    }

    /// Takes the directory offline if the error is a disk failure.
    pub(crate) fn check_io<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(error) = &result {
            self.dir().check_io(error);
        }
        result
    }

    /// Records the start or end of a transaction. Call it before its batch becomes visible to readers.
    pub(crate) fn note_txn(&self, active: &Segment, step: TxnStep) -> Result<()> {
        self.view.unstable.apply(step);
        match step {
            TxnStep::Ended { aborted: Some(aborted), .. } => active.txn_index.push(aborted),
            _ => Ok(()),
        }
    }

    /// Notes an epoch's start in memory; the next checkpoint writes it.
    pub(crate) fn assign_epoch(&self, epoch: LeaderEpoch, start_offset: Offset) {
        if read(&self.epochs).latest().is_some_and(|latest| latest.epoch == epoch) {
            return;
        }
        write(&self.epochs).assign(epoch, start_offset);
    }

    /// Returns the epochs for the checkpoint file: only those with records, so that a leader change costs an idle
    /// partition no write. If all records were deleted, the first epoch stays, which shows recovery that they were not
    /// lost.
    pub(crate) fn epochs_to_store(&self) -> EpochCache {
        let mut epochs = read(&self.epochs).clone();
        let head = epochs.entries().first().map_or(0, |first| first.start_offset);
        epochs.truncate_end(match self.view.log_end() {
            0 => 0,
            end => end.max(head.saturating_add(1)),
        });
        epochs
    }

    /// Durably writes the epochs if they differ from their file.
    pub(crate) fn save_epochs(&self) -> Result<()> {
        let mut stored = lock(&self.stored_epochs);
        let epochs = self.epochs_to_store();
        if stored.as_ref() == Some(&epochs) {
            return Ok(());
        }
        *stored = None;
        let place = self.place();
        let path = place.folder.join(checkpoint::LEADER_EPOCHS);
        let text = epochs.render();
        let write = || place.disk.write_atomic(&path, text.as_bytes());
        self.dir().with_reserve(|| write().at("writing", &path))?;
        *stored = Some(epochs);
        Ok(())
    }

    /// Drops the staged batches and undoes their changes to the producer state.
    pub(crate) fn unstage(&self, core: &mut Core) {
        while let Some(staged) = core.staged.pop() {
            if let Some((id, previous)) = staged.undo {
                core.producers.restore(id, previous);
            }
        }
        core.charge_producers();
        core.next_offset = self.view.log_end();
        self.project(core);
    }

    /// Resets the projection to the active segment.
    pub(crate) fn project(&self, core: &mut Core) {
        core.projected = match self.segments().last() {
            None => Projected::default(),
            Some(active) => Projected {
                exists: true,
                base_offset: active.base_offset,
                size: active.size(),
                first_timestamp: None,
                batches: 0,
            },
        };
    }
}
