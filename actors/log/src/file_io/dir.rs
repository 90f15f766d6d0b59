//! The state that all logs of a directory share: its health, free space and I/O concurrency limits. A directory that
//! goes offline stays offline until the process restarts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicIsize, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::disk::{SharedDisk, SpaceReserve};
use odeon_kernel::locks::lock;
use odeon_kernel::system::reserved_memory_limit;
use odeon_kernel::{ByteBudget, Signal};
use odeon_model::{TopicPartition, Uuid, is_disk_almost_full};

use crate::error::{At, LogError, Result};
use crate::file_io::checkpoints::Checkpoints;
use crate::file_io::disk_headroom::{self, Headroom};
use crate::file_io::journal::Journal;
use crate::file_io::read_window::{ReadWindow, WINDOW_BYTES_MAX};
use crate::file_io::stalls::Stalls;
use crate::file_io::tail::{MAX_TAILS, Tails};
use crate::file_io::write_path::WritePath;

/// The maximum number of concurrent syncs on a disk with spare capacity, where more would only cost CPU time.
const CONCURRENT_SYNCS: u64 = 4;
/// The same limit on a saturated disk. Concurrent syncs share the file system's commit and the device's flush.
const CONCURRENT_DIRECT_SYNCS: u64 = 64;
/// The same limit for followers that catch up. Each syncs about 1 MiB, for which a write may have to wait.
const CONCURRENT_CATCH_UP_SYNCS: u64 = 3;
/// A `ulimit` counts the 2 MiB stack of each sync's thread. With this much for each, they take 3% of it.
const MEMORY_PER_SYNC: u64 = 64 << 20;
/// The maximum number of threads that a stalled disk can block in writes.
const CONCURRENT_WRITES: u64 = 4;
/// The maximum number of background loads that share the read window with those of requests.
const CONCURRENT_READS_AHEAD: u64 = 4;
/// A quicker read says nothing about the disk. Some file systems report cached bytes as missing.
const CACHED_READ: Duration = Duration::from_micros(200);

/// Direct syncs of this many bytes prompt a checkpoint. A start after a crash rewrites what followed the last one.
const CHECKPOINT_BYTES: u64 = 128 << 20;

/// How long after a cluster's recovery its records and group offsets do not expire, in milliseconds.
pub const RECOVERY_GRACE_MS: i64 = 24 * 60 * 60 * 1000;

/// Returns the maximum number of concurrent syncs on a saturated disk, which is a multiple of [`CONCURRENT_SYNCS`].
fn direct_syncs(ulimit_bytes: Option<u64>) -> u64 {
    let affordable = ulimit_bytes.unwrap_or(u64::MAX) / MEMORY_PER_SYNC;
    affordable.clamp(1, CONCURRENT_DIRECT_SYNCS).next_multiple_of(CONCURRENT_SYNCS)
}

/// How full a disk is, from the best place for a new log to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fullness {
    HasSpace,
    AlmostFull,
    /// It rejects writes, or soon will.
    Full,
}

/// A class of disk work with its own concurrency limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Syncs that an acknowledgement or a topic's flush settings require, and small periodic syncs; a few at a time.
    Prompt,
    /// Syncs that only keep the page cache from filling; one at a time, so that the disk's queue is short.
    Behind,
    /// Syncs of followers that catch up; a few at a time, for the same reason.
    CatchUp,
    /// Log maintenance: retention and the removal of segments; one log at a time, for the same reason.
    Upkeep,
    /// Appends, while they are likely to stall; a few at a time.
    Write,
    /// Saving log start offsets; one at a time, because one write saves those of all logs.
    LogStart,
    /// Reads of a backlog, each of which takes its share of the read window.
    Read,
    /// Loads of a backlog that no request waits for; a few at a time, each of which also needs `Read`.
    ReadAhead,
}

/// One of `log.dirs`.
#[derive(Debug)]
pub struct DirState {
    path: PathBuf,
    id: Uuid,
    offline: AtomicBool,
    reason: Mutex<Option<String>>,
    pub(crate) ahead: PreallocationLimit,
    pub(crate) headroom: Headroom,
    pub(crate) internal_headroom: Headroom,
    pub(crate) reserve: Arc<SpaceReserve>,
    /// A write failed for lack of space since the free space was last refreshed.
    pub(crate) ran_out: AtomicBool,
    has_rejected_copy: AtomicBool,
    is_impaired: AtomicBool,
    slowness: Mutex<Option<String>>,
    pub(crate) appended_bytes: AtomicU64,
    pub(crate) compaction_bytes: AtomicU64,
    cold_read_bytes: AtomicU64,
    synced_bytes: AtomicU64,
    /// When the cluster was last recovered, in milliseconds since 1970; `i64::MIN` if never.
    pub(crate) recovered_ms: AtomicI64,
    disk: SharedDisk,
    logs: AtomicIsize,
    prompt: ByteBudget,
    behind: ByteBudget,
    catch_up: ByteBudget,
    maintenance: ByteBudget,
    write: ByteBudget,
    log_start: ByteBudget,
    read: ByteBudget,
    read_ahead: ByteBudget,
    read_window: Mutex<ReadWindow>,
    stalls: Stalls,
    write_path: Mutex<WritePath>,
    /// The decision of `write_path`, for appends to read without its lock.
    is_direct: AtomicBool,
    sealed: Signal,
    damage_found: Signal,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) journal: Journal,
    pub(crate) tails: Tails,
    /// The logs are being closed: no compaction replaces segments any more.
    pub(crate) swaps_are_over: Mutex<bool>,
    /// The compacted logs that may have more to compact since the last [`DirState::take_grown`].
    grown: Mutex<BTreeSet<TopicPartition>>,
    new_losses: Signal,
}

impl DirState {
    pub(crate) fn new(disk: SharedDisk, path: PathBuf, id: Uuid) -> Self {
        let (offline, reason) = (AtomicBool::new(false), Mutex::new(None));
        let reserve = Arc::new(SpaceReserve::new(disk.clone(), path.clone()));
        Self {
            checkpoints: Checkpoints::new(disk.clone(), path.clone(), reserve.clone()),
            journal: Journal::new(disk.clone(), path.clone(), reserve.clone()),
            tails: Tails::default(),
            path,
            id,
            offline,
            reason,
            ahead: PreallocationLimit::default(),
            headroom: Headroom::default(),
            internal_headroom: Headroom::for_internal_topics(),
            reserve,
            ran_out: AtomicBool::new(false),
            has_rejected_copy: AtomicBool::new(false),
            is_impaired: AtomicBool::new(false),
            slowness: Mutex::default(),
            appended_bytes: AtomicU64::new(0),
            compaction_bytes: AtomicU64::new(0),
            cold_read_bytes: AtomicU64::new(0),
            synced_bytes: AtomicU64::new(0),
            recovered_ms: AtomicI64::new(i64::MIN),
            disk,
            logs: AtomicIsize::new(0),
            prompt: ByteBudget::new(direct_syncs(reserved_memory_limit())),
            behind: ByteBudget::new(1),
            catch_up: ByteBudget::new(CONCURRENT_CATCH_UP_SYNCS),
            maintenance: ByteBudget::new(1),
            write: ByteBudget::new(CONCURRENT_WRITES),
            log_start: ByteBudget::new(1),
            read: ByteBudget::new(WINDOW_BYTES_MAX),
            read_ahead: ByteBudget::new(CONCURRENT_READS_AHEAD),
            read_window: Mutex::default(),
            stalls: Stalls::default(),
            write_path: Mutex::default(),
            is_direct: AtomicBool::new(false),
            sealed: Signal::new(),
            damage_found: Signal::new(),
            swaps_are_over: Mutex::new(false),
            grown: Mutex::default(),
            new_losses: Signal::new(),
        }
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// `directory.id` of its `meta.properties`; zero if it could not be read.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// Returns a lane's permits. Work holds one while it runs. Take a [`SyncJob`](crate::SyncJob) only after acquiring
    /// the permit, so that it covers the appends that arrived during the wait.
    pub fn slots(&self, lane: Lane) -> &ByteBudget {
        match lane {
            Lane::Prompt => &self.prompt,
            Lane::Behind => &self.behind,
            Lane::CatchUp => &self.catch_up,
            Lane::Upkeep => &self.maintenance,
            Lane::Write => &self.write,
            Lane::LogStart => &self.log_start,
            Lane::Read => &self.read,
            Lane::ReadAhead => &self.read_ahead,
        }
    }

    /// Returns the number of a lane's [permits](DirState::slots) that a sync takes.
    pub fn sync_permits(&self, lane: Lane) -> u64 {
        match lane == Lane::Prompt && !self.bypasses_journal() {
            true => self.prompt.capacity_bytes() / CONCURRENT_SYNCS,
            false => 1,
        }
    }

    /// Returns whether the disk is saturated, so that all but small appends are written only to their segments.
    pub fn bypasses_journal(&self) -> bool {
        self.is_direct.load(Ordering::Relaxed)
    }

    /// Returns how often [`DirState::bypasses_journal`] has changed.
    pub fn write_path_switches(&self) -> u64 {
        lock(&self.write_path).switches()
    }

    /// Records a sync that wrote `bytes`. Times are monotonic.
    pub(crate) fn note_sync(&self, began: Duration, ended: Duration, bytes: u64) {
        let mut path = lock(&self.write_path);
        path.note(began, ended, bytes);
        self.is_direct.store(path.is_direct(), Ordering::Relaxed);
    }

    /// Records a read of a backlog from the disk. Times are monotonic.
    pub(crate) fn note_read(&self, began: Duration, ended: Duration, bytes: u64) {
        self.cold_read_bytes.fetch_add(bytes, Ordering::Relaxed);
        if ended < began + CACHED_READ {
            return;
        }
        lock(&self.read_window).note(began, ended, self.appended_bytes());
        // Its bytes count towards the disk's rate, but its time is not that of a sync.
        self.note_sync(ended, ended, bytes);
    }

    /// Returns how many bytes of backlog may be read at a time.
    pub(crate) fn read_window_bytes(&self) -> u64 {
        lock(&self.read_window).bytes()
    }

    /// Returns the tracker of the directory's slow writes.
    pub fn stalls(&self) -> &Stalls {
        &self.stalls
    }

    /// Returns whether no sync or log maintenance is running.
    pub(crate) fn is_quiet(&self) -> bool {
        let is_free = |lane: &ByteBudget| lane.available_bytes() == lane.capacity_bytes();
        [&self.prompt, &self.behind, &self.catch_up, &self.maintenance].into_iter().all(is_free)
    }

    /// Records that a log's recovery point has advanced by `bytes`, and whether it has passed a closed segment.
    pub(crate) fn note_recovery_point(&self, bytes: u64, has_sealed: bool) {
        let before = self.synced_bytes.fetch_add(bytes, Ordering::Relaxed);
        if has_sealed || before % CHECKPOINT_BYTES + bytes >= CHECKPOINT_BYTES {
            self.sealed.notify();
        }
    }

    /// Notified when a checkpoint would shorten the next recovery: a closed segment or many bytes were synced, or a
    /// journal file was retired.
    pub fn sealed(&self) -> &Signal {
        &self.sealed
    }

    /// Notified when a read sets or lowers [`Log::damage`](crate::Log::damage) of one of its logs.
    pub fn damage_found(&self) -> &Signal {
        &self.damage_found
    }

    /// Notified when [`LogManager::sync_journaled`](crate::LogManager::sync_journaled) has work.
    pub fn sync_due(&self) -> &Signal {
        &self.journal.sync_due
    }

    /// Notified when [`DirState::write_oldest_tails`] has work.
    pub fn tail_added(&self) -> &Signal {
        &self.tails.added
    }

    /// Writes and frees the [deferred](crate::Deferral) appends of some logs; four calls reach all. Returns whether any
    /// are left. Blocks.
    pub fn write_oldest_tails(&self) -> bool {
        if !self.is_offline()
            && let Err(error) =
                self.tails.release(MAX_TAILS / 4).at("writing a segment in", &self.path)
        {
            self.check_io(&error);
        }
        !self.is_offline() && !self.tails.is_empty()
    }

    /// Returns the total size of the batches that this process has appended to the directory's logs.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Returns the total size of the backlog that was read from the disk for consumers and followers.
    pub fn cold_read_bytes(&self) -> u64 {
        self.cold_read_bytes.load(Ordering::Relaxed)
    }

    /// Returns the total size of the reads and writes of compaction.
    pub fn compaction_bytes(&self) -> u64 {
        self.compaction_bytes.load(Ordering::Relaxed)
    }

    /// Sets whether the controller has isolated the directory, so that new logs avoid it.
    pub fn set_impaired(&self, is_impaired: bool) {
        self.is_impaired.store(is_impaired, Ordering::Relaxed);
    }

    pub(crate) fn is_impaired(&self) -> bool {
        self.is_impaired.load(Ordering::Relaxed)
    }

    /// Sets the evidence that the disk is slow, for health to report.
    pub fn set_slowness(&self, evidence: Option<String>) {
        *lock(&self.slowness) = evidence;
    }

    /// Returns the evidence that the disk is slow, unless the directory is offline.
    pub fn slowness(&self) -> Option<String> {
        lock(&self.slowness).clone().filter(|_| !self.is_offline())
    }

    /// Notes that a follower's append has failed for lack of space.
    pub fn note_rejected_copy(&self) {
        self.has_rejected_copy.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`DirState::note_rejected_copy`] was called since the previous call of this method.
    pub fn take_rejected_copy(&self) -> bool {
        self.has_rejected_copy.swap(false, Ordering::Relaxed)
    }

    /// Returns the number of logs in the directory.
    pub fn logs(&self) -> usize {
        usize::try_from(self.logs.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Notified when a log of this directory records a loss.
    pub fn new_losses(&self) -> &Signal {
        &self.new_losses
    }

    /// Notes that there may be more to compact in a log.
    pub(crate) fn note_grown(&self, partition: &TopicPartition) {
        lock(&self.grown).insert(partition.clone());
    }

    pub(crate) fn take_grown(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut lock(&self.grown))
    }

    pub(crate) fn count_log(&self, change: isize) {
        self.logs.fetch_add(change, Ordering::Relaxed);
    }

    /// Returns why the directory is offline, or `None` if it is online.
    pub fn offline_reason(&self) -> Option<String> {
        if self.offline.load(Ordering::Acquire) { lock(&self.reason).clone() } else { None }
    }

    /// Whether it failed. It stays offline until the process restarts.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// Takes the directory offline: nothing in it is read or written any more.
    pub fn fail(&self, reason: &str) {
        let mut held = lock(&self.reason);
        if held.is_none() {
            tracing::error!(
                dir = %self.path.display(),
                reason,
                "log directory failed and is offline until the node restarts"
            );
            *held = Some(reason.to_owned());
        }
        self.offline.store(true, Ordering::Release);
    }

    pub(crate) fn check(&self) -> Result<()> {
        match self.offline_reason() {
            None => Ok(()),
            Some(reason) => Err(LogError::Offline { dir: self.path.clone(), reason }),
        }
    }

    /// Runs `operation`, and repeats it with space from the reserve if the disk is full.
    pub(crate) fn with_reserve<T>(&self, mut operation: impl FnMut() -> Result<T>) -> Result<T> {
        self.reserve.retry(LogError::is_out_of_room, || {
            operation().inspect_err(|error| self.note_if_full(error))
        })
    }

    /// Returns whether the disk is full or nearly so. Deleted files are then removed without delay. Blocks.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.ran_out.load(Ordering::Relaxed)
            || disk_headroom::is_low(self.disk.space_bytes(&self.path))
            || self.reserve.is_disk_full()
    }

    /// Measures the disk's free space. Blocks.
    pub(crate) fn fullness(&self) -> Fullness {
        let space = self.disk.space_bytes(&self.path);
        let is_almost_full = matches!(space, Ok((free, total)) if is_disk_almost_full(free, total));
        match self.ran_out.load(Ordering::Relaxed) || disk_headroom::is_low(space) {
            true => Fullness::Full,
            false if is_almost_full => Fullness::AlmostFull,
            false => Fullness::HasSpace,
        }
    }

    /// Returns whether an expired segment stays because a recent recovery has restored it. Blocks.
    pub(crate) fn keeps_restored(&self, newest_ms: i64, now_ms: i64) -> bool {
        let recovered_ms = self.recovered_ms.load(Ordering::Relaxed);
        newest_ms <= recovered_ms
            && now_ms < recovered_ms.saturating_add(RECOVERY_GRACE_MS)
            && self.fullness() != Fullness::Full
    }

    fn note_if_full(&self, error: &LogError) {
        if error.is_out_of_room() {
            self.ran_out.store(true, Ordering::Relaxed);
        }
    }

    /// Takes the directory offline if `error` is a disk failure.
    pub(crate) fn check_io(&self, error: &LogError) {
        self.note_if_full(error);
        if matches!(error, LogError::Io { .. }) && error.takes_dir_offline() {
            self.fail(&error.to_string());
        }
    }
}

/// Limits the space that all logs of a directory preallocate.
#[derive(Debug, Default)]
pub(crate) struct PreallocationLimit {
    reserved: AtomicU64,
    limit: AtomicU64,
}

impl PreallocationLimit {
    /// Sets the limit to a twentieth of the free space. `space` has the free and total bytes.
    pub(crate) fn follow(&self, space: std::io::Result<(u64, u64)>) {
        let bytes = space.map_or(0, |(free, _)| free / 20);
        self.limit.store(bytes, Ordering::Relaxed);
    }

    /// Takes `bytes` if they are within the limit.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        let limit = self.limit.load(Ordering::Relaxed);
        let taken = self.count(bytes);
        if taken > limit {
            self.release(bytes);
        }
        taken <= limit
    }

    /// Takes `bytes` regardless of the limit. Returns the new total.
    pub(crate) fn count(&self, bytes: u64) -> u64 {
        self.reserved.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    pub(crate) fn release(&self, bytes: u64) {
        self.reserved.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_low_ulimit_reduces_the_concurrent_syncs() {
        let limits = [Some(0), Some(400 << 20), Some(2 << 30), Some(1 << 40), None];
        assert_eq!(limits.map(super::direct_syncs), [4, 8, 32, 64, 64]);
    }
}
