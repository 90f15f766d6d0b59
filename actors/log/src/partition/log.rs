//! The handle of one partition's log, which grants the writer's lease and closes the log.
//!
//! Only the [`LogWriter`] with the newest lease appends. Any number of [`LogReader`]s read concurrently. They see the
//! offsets in [`LogView`] and an immutable list of segments.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use odeon_kernel::SharedClock;
use odeon_kernel::locks::{lock, read, write};
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{Offset, TopicPartition, Uuid};

use crate::config::LogConfig;
use crate::error::{LogError, Result};
use crate::file_io::dir::DirState;
use crate::format::producer_snapshot;
use crate::lease::Lease;
use crate::partition::last_stable_offset::Unstable;
use crate::partition::positions::Positions;
use crate::partition::preallocation::Reserve;
use crate::partition::reader::LogReader;
use crate::partition::recovery::Recovered;
use crate::partition::shared::{Core, Home, Shared, Unsynced};
use crate::partition::tiering::HeadFile;
use crate::partition::writer::LogWriter;

/// The published offsets of a log, which any thread may read.
#[derive(Debug, Default)]
pub struct LogView {
    pub(crate) log_start: AtomicI64,
    pub(crate) durable_log_start: AtomicI64,
    /// The local start in the log's head file, or 0 without one.
    pub(crate) head_end: AtomicI64,
    /// -1 while it is unknown.
    pub(crate) tiered_end: AtomicI64,
    pub(crate) log_end: AtomicI64,
    pub(crate) flushed: AtomicI64,
    pub(crate) high_watermark: AtomicI64,
    pub(crate) recovery_point: AtomicI64,
    /// The end of the last committed journal entry since the log was loaded or truncated.
    pub(crate) journaled: AtomicI64,
    pub(crate) unstable: Unstable,
}

impl LogView {
    /// The first offset that may be read.
    pub fn log_start(&self) -> Offset {
        self.log_start.load(Ordering::Acquire)
    }

    /// The start offset that the log is certain to have after a crash. See [`LogWriter::save_log_start`].
    pub fn durable_log_start(&self) -> Offset {
        self.durable_log_start.load(Ordering::Acquire)
    }

    /// One past the last record written.
    pub fn log_end(&self) -> Offset {
        self.log_end.load(Ordering::Acquire)
    }

    /// Durable up to here; equal to the log end in [`SyncMode::PageCache`](crate::SyncMode).
    pub fn flushed(&self) -> Offset {
        self.flushed.load(Ordering::Acquire)
    }

    /// The high watermark that the partition's leader last published. It is checkpointed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark.load(Ordering::Acquire)
    }

    /// The first offset of an open transaction, or `i64::MAX`. Committed records end there or at the high watermark. To
    /// compare them, read the high watermark first.
    pub fn first_unstable_offset(&self) -> Offset {
        self.unstable.first_offset()
    }

    /// The log survives a power loss up to here in every mode, in its segments or in the journal.
    pub fn durable_end(&self) -> Offset {
        let journaled = self.journaled.load(Ordering::Acquire);
        journaled.max(self.recovery_point())
    }

    /// The segments are synced up to here: where recovery begins.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point.load(Ordering::Acquire)
    }

    /// Publishes the high watermark; only the partition's owner calls it. It never moves back.
    ///
    /// # Panics
    /// If `offset` is after the log end.
    pub fn set_high_watermark(&self, offset: Offset) {
        let end = self.log_end();
        assert!(offset <= end, "the high watermark {offset} is after the log end {end}");
        let before = self.high_watermark.fetch_max(offset, Ordering::AcqRel);
        self.unstable.replicated(before.max(offset));
    }
}

/// A partition's log. Cheap to clone; all clones are the same log.
#[derive(Debug, Clone)]
pub struct Log {
    pub(crate) shared: Arc<Shared>,
}

odeon_kernel::thread_safe!(Log { shared });

impl Log {
    pub(crate) fn assemble(
        partition: TopicPartition,
        topic_id: Uuid,
        home: Home,
        clock: SharedClock,
        config: LogConfig,
        recovered: Recovered,
    ) -> Self {
        let view = LogView::default();
        view.log_start.store(recovered.log_start, Ordering::Relaxed);
        view.durable_log_start.store(recovered.log_start, Ordering::Relaxed);
        let head = recovered.head.as_ref();
        view.head_end.store(head.map_or(0, |head| head.local_start), Ordering::Relaxed);
        view.tiered_end.store(-1, Ordering::Relaxed);
        view.log_end.store(recovered.log_end, Ordering::Relaxed);
        view.flushed.store(recovered.flushed, Ordering::Relaxed);
        view.recovery_point.store(recovered.flushed, Ordering::Relaxed);
        let high_watermark = recovered.high_watermark.clamp(view.local_start(), recovered.log_end);
        view.high_watermark.store(high_watermark, Ordering::Relaxed);
        view.unstable.reset(recovered.undecided, recovered.log_end);
        view.unstable.replicated(high_watermark);
        let seed = partition.topic.bytes().fold(partition.partition as u64, |seed, byte| {
            (seed ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3)
        });
        let core = Core {
            producers: match is_planted(Bug::ForgottenProducers) {
                true => Default::default(),
                false => recovered.producers,
            },
            next_offset: recovered.log_end,
            last_snapshot: recovered.last_snapshot,
            unsynced: Unsynced {
                // An earlier process may not have synced the names of its segments.
                folder: recovered.unsynced.folder
                    || (recovered.made && !recovered.segments.is_empty()),
                made: recovered.made,
                ..recovered.unsynced
            },
            touched: recovered.report.scanned_segments > 0,
            ..Core::default()
        };
        let shared = Shared {
            partition,
            topic_id: RwLock::new(topic_id),
            home: RwLock::new(home),
            view,
            config: RwLock::new(Arc::new(config)),
            segments: RwLock::new(Arc::new(recovered.segments)),
            epochs: RwLock::new(recovered.epochs),
            stored_epochs: Mutex::new(Some(recovered.stored_epochs)),
            positions: Positions::default(),
            is_reading_ahead: false.into(),
            copies: Mutex::default(),
            generation: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            core: Mutex::new(core),
            fsync: Mutex::default(),
            clock,
            dirty_bytes: 0.into(),
            jitter_seed: seed,
            damaged_from: AtomicI64::new(recovered.damage.unwrap_or(i64::MAX)),
            losses: recovered.losses,
            head: HeadFile {
                owner: Mutex::new(head.map(|head| head.owner)),
                ..HeadFile::default()
            },
        };
        shared.project(&mut lock(&shared.core));
        shared.assert_order(&lock(&shared.core));
        if recovered.report.scanned_segments > 0 {
            shared.resume_reserve();
        }
        Self { shared: Arc::new(shared) }
    }

    /// The log's partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.shared.partition
    }

    /// The topic's id. It is zero if `partition.metadata` is missing or corrupt and could not be restored, until
    /// [`LogManager::create`](crate::LogManager::create) sets it.
    pub fn topic_id(&self) -> Uuid {
        *read(&self.shared.topic_id)
    }

    /// The path of the partition directory.
    pub fn folder(&self) -> PathBuf {
        self.shared.place().folder.path()
    }

    /// The log directory that contains the partition directory.
    pub fn directory(&self) -> Arc<DirState> {
        self.shared.dir()
    }

    /// The published offsets.
    pub fn view(&self) -> &LogView {
        &self.shared.view
    }

    /// Returns a reader, which stays valid across changes of the writer and moves of the log.
    pub fn reader(&self) -> LogReader {
        LogReader { shared: self.shared.clone() }
    }

    /// The current settings.
    pub fn config(&self) -> Arc<LogConfig> {
        self.shared.config()
    }

    /// Changes the settings; the next append, roll or retention honours them. Disabling tiering moves the log start to
    /// the local start.
    pub fn set_config(&self, config: LogConfig) {
        if config.compact {
            self.directory().note_grown(self.partition());
        }
        if config.tiering.map(|tiering| tiering.owner) != self.shared.owner() {
            self.view().tiered_end.store(-1, Ordering::Release);
        }
        *write(&self.shared.config) = Arc::new(config);
        self.shared.drop_disowned_records();
    }

    /// Makes the caller the writer. Blocks until a write in progress has finished; what the older
    /// writer had staged but not written is dropped, and its syncs cannot be published any more.
    ///
    /// # Errors
    /// `Fenced` unless the lease is newer than the current one; `Closed`; `Offline`.
    pub fn take_lease(&self, lease: Lease) -> Result<LogWriter> {
        self.shared.check_usable()?;
        if self.shared.core.is_poisoned() {
            self.shared.dir().fail(&format!("a writer of {} panicked", self.shared.partition));
            self.shared.check_usable()?;
        }
        let mut core = lock(&self.shared.core);
        if let Some(current) = core.lease.filter(|current| *current >= lease) {
            let partition = self.shared.partition.clone();
            return Err(LogError::Fenced { partition, held: lease, current });
        }
        core.lease = Some(lease);
        self.shared.unstage(&mut core);
        if let Some((_, unfinished)) = core.syncing.take() {
            core.unsynced.merge(unfinished);
        }
        drop(core);
        Ok(LogWriter::new(self.shared.clone(), lease))
    }

    /// Drops staged batches, saves the producer state and syncs the log. Later operations fail with `Closed`.
    ///
    /// # Errors
    /// `Io`, which takes the directory offline unless the disk is full. The records are synced in that case too.
    pub fn close(&self) -> Result<()> {
        let mut core = lock(&self.shared.core);
        if self.shared.closed.load(Ordering::Acquire) {
            return Ok(());
        }
        self.shared.dir().check()?;
        self.shared.unstage(&mut core);
        let closed = self.close_files(&mut core);
        self.shared.closed.store(true, Ordering::Release);
        self.shared.check_io(closed)
    }

    /// Writes the producer snapshot and the ends of the indexes, so that the next start need not scan the log.
    fn write_final_state(&self, core: &Core, unsynced: &mut Unsynced) -> Result<()> {
        let shared = &self.shared;
        let end = shared.view.log_end();
        if let Some(active) = shared.segments().last().filter(|_| core.touched) {
            shared.dir().with_reserve(|| active.seal(false))?;
            unsynced.sealed.push(active.clone());
            // Its file may be new.
            unsynced.folder |= active.txn_index.len()? > 0;
        }
        let stale = core.last_snapshot != Some(end);
        if stale && (core.last_snapshot.is_some() || !core.producers.is_empty()) {
            let bytes = producer_snapshot::encode(&core.producers);
            let save = || shared.place().save_snapshot(end, &bytes);
            unsynced.snapshots.push(shared.dir().with_reserve(save)?);
            unsynced.folder = true;
        }
        Ok(())
    }

    fn close_files(&self, core: &mut Core) -> Result<()> {
        let shared = &self.shared;
        let mut unsynced = std::mem::take(&mut core.unsynced);
        if let Some((_, unfinished)) = core.syncing.take() {
            unsynced.merge(unfinished);
        }
        let end = shared.view.log_end();
        let segments = shared.segments();
        let written = self.write_final_state(core, &mut unsynced);
        if unsynced.is_empty() {
            // Nothing was ever written, so the directory can be recreated if it is lost.
            unsynced.made = false;
        }
        crate::partition::sync::sync_all(shared, &shared.dir(), &unsynced)?;
        written?;
        shared.save_epochs()?;
        segments.iter().try_for_each(|segment| segment.remove_wrong_index())?;
        core.reserve = Reserve::default();
        segments.iter().for_each(|segment| segment.close());
        shared.view.recovery_point.fetch_max(end, Ordering::AcqRel);
        shared.view.flushed.fetch_max(end, Ordering::AcqRel);
        Ok(())
    }

    pub(crate) fn mark_closed(&self) {
        // Waits for a write in progress.
        let mut core = lock(&self.shared.core);
        self.shared.closed.store(true, Ordering::Release);
        core.reserve = Reserve::default();
        // Remaining handles to the log must not keep its disk space in use.
        let segments = self.shared.segments();
        segments.iter().for_each(|segment| segment.close());
        core.deletions.iter().for_each(|deletion| deletion.segment.close());
    }
}
