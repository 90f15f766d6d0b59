//! The handle through which the rest of a node uses remote storage. It outlives the restarts of the actors.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};
use odeon_kernel::{Rng, SharedClock, Slot};
use odeon_model::{LeaderEpoch, Offset, PartitionId, TieredStats, TopicId};

use super::archiver::Archiver;
use super::cache::{Cache, RemoteCache};
use super::heartbeats::Ownership;
use super::waiting::Waits;
use super::{Manifest, RemotePartition, SharedStore, TieringError};
use crate::partition::PartitionView;
use crate::tiering::TieringContext;

/// How long a failed read is reported if no reader tries again, unless an object is missing, corrupt or archived.
const FAILED_READ_EXPIRY: Duration = Duration::from_secs(60);

/// A node's remote storage. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RemoteStorage(pub(super) Arc<Shared>);

odeon_kernel::thread_safe!(RemoteStorage { 0 });

#[derive(Debug)]
pub(super) struct Shared {
    store: SharedStore,
    counters: TieringCounters,
    pub(super) cache_bytes: usize,
    pub(super) clock: SharedClock,
    pub(super) rng: Arc<Rng>,
    /// The result of the last store check.
    pub(super) check: Mutex<Option<Result<(), TieringError>>>,
    /// The monotonic time of the first of the failed checks.
    pub(super) check_failing_since: Mutex<Option<Duration>>,
    /// The monotonic time of the node's start.
    pub(super) started_at: Duration,
    pub(super) partitions: Mutex<BTreeMap<(TopicId, PartitionId), Published>>,
    pub(super) cache: Mutex<Weak<Cache>>,
    pub(super) waits: Waits,
    pub(super) ownership: Mutex<Ownership>,
}

/// What is known about the remote part of a partition that this node leads.
#[derive(Debug, Clone, Default)]
pub(super) struct Published {
    pub(super) leader_epoch: LeaderEpoch,
    /// The segments of the log's own history.
    pub(super) manifest: Option<Arc<Manifest>>,
    /// The offset up to which they have the log's records. The last one may continue with others.
    pub(super) shared_end: Offset,
    /// The end of the newest segment that this leader has seen, even if it has expired since.
    pub(super) uploaded_end: Option<Offset>,
    pub(super) error: Option<TieringError>,
    /// The monotonic time of the first of the worker's consecutive errors.
    pub(super) failing_since: Option<Duration>,
    pub(super) unreadable: Option<FailedRead>,
}

/// The reads that have failed since the last successful one.
#[derive(Debug, Clone)]
pub(super) struct FailedRead {
    pub(super) offset: Offset,
    pub(super) error: TieringError,
    /// The monotonic times of the first and the last.
    pub(super) times: Range<Duration>,
}

impl Published {
    /// A missing, corrupt or archived object is not replaced by an error that may pass.
    pub(super) fn note_failed_read(&mut self, offset: Offset, error: &TieringError, now: Duration) {
        let earlier = self.unreadable.as_ref().filter(|one| one.is_current(now));
        if error.is_lasting() || !earlier.is_some_and(|one| one.error.is_lasting()) {
            self.unreadable = Some(FailedRead {
                offset,
                error: error.clone(),
                times: earlier.map_or(now, |one| one.times.start)..now,
            });
        }
    }
}

impl FailedRead {
    fn duration(&self, now: Duration) -> Duration {
        let end = if self.error.is_lasting() { now } else { self.times.end };
        end.saturating_sub(self.times.start)
    }

    fn is_current(&self, now: Duration) -> bool {
        self.error.is_lasting() || now < self.times.end + FAILED_READ_EXPIRY
    }
}

/// A node's totals, for metrics.
#[derive(Debug, Default)]
pub struct TieringCounters {
    /// The bytes of records that were uploaded.
    pub uploaded_bytes: AtomicU64,
    /// The bytes of records that were downloaded.
    pub downloaded_bytes: AtomicU64,
    /// The failed attempts to upload, commit or delete.
    pub upload_errors: AtomicU64,
    /// The failed downloads.
    pub read_errors: AtomicU64,
    /// The memory that the cache uses now.
    pub cache_bytes: AtomicU64,
}

impl RemoteStorage {
    /// Creates the handle. Nothing happens until its [`children`](Self::children) run.
    pub fn new(store: SharedStore, cache_bytes: usize, clock: SharedClock, rng: Arc<Rng>) -> Self {
        Self(Arc::new(Shared {
            store,
            counters: TieringCounters::default(),
            cache_bytes,
            started_at: clock.monotonic(),
            check_failing_since: Mutex::default(),
            clock,
            rng,
            check: Mutex::default(),
            partitions: Mutex::default(),
            cache: Mutex::default(),
            waits: Mutex::default(),
            ownership: Mutex::default(),
        }))
    }

    /// Returns the Archiver and the RemoteCache, for their supervisor.
    pub fn children(&self, node: &TieringContext) -> Vec<ChildSpec> {
        let arguments = (node.clone(), self.clone());
        let archiver = ChildSpec::actor(
            "Archiver",
            Restart::Permanent,
            &Slot::new(node.clock.clone()),
            move || (Archiver, arguments.clone()),
        );
        let arguments = (node.clone(), self.clone());
        let cache = ChildSpec::actor(
            "RemoteCache",
            Restart::Permanent,
            &Slot::new(node.clock.clone()),
            move || (RemoteCache, arguments.clone()),
        );
        let backoff = || Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        vec![archiver.backoff(backoff()), cache.backoff(backoff())]
    }

    /// Returns the store.
    pub fn store(&self) -> &SharedStore {
        &self.0.store
    }

    /// Returns the node's totals.
    pub fn counters(&self) -> &TieringCounters {
        &self.0.counters
    }

    /// Returns why the last store check failed, if it did. The node writes nothing until a check passes.
    pub fn problem(&self) -> Option<String> {
        lock(&self.0.check).as_ref()?.as_ref().err().map(ToString::to_string)
    }

    pub(super) fn checked(&self) -> Result<(), TieringError> {
        let pending =
            || Err(TieringError::Other("remote storage is still being checked".to_owned()));
        lock(&self.0.check).clone().unwrap_or_else(pending)
    }

    /// Returns the sizes and the upload lag of a partition that this node leads, or `None` if it is not tiered.
    pub fn stats(&self, view: &PartitionView) -> Option<TieredStats> {
        view.reader.tiering()?;
        let published = self.published(view);
        let (manifest, log_start) = (published.manifest.as_deref(), view.log_start_offset());
        let mut stats = TieredStats::default();
        stats.local_start_offset = view.reader.view().local_start();
        stats.remote_end_offset = manifest.and_then(Manifest::tiered_end);
        stats.remote_bytes = manifest.map(Manifest::size_bytes);
        let known_end = stats.remote_end_offset.or(view.reader.view().tiered_end());
        let uploaded = known_end.unwrap_or(0).max(log_start);
        let segments = view.reader.segments();
        let pending = segments.windows(2).filter(|pair| pair[1].base_offset > uploaded);
        stats.upload_lag_bytes = pending.map(|pair| pair[0].size_bytes).sum();
        let now = self.0.clock.monotonic();
        let failed_read =
            published.unreadable.filter(|one| one.offset >= log_start && one.is_current(now));
        let readable_end = manifest.map_or(0, Manifest::next_offset).max(log_start);
        stats.is_unreadable = failed_read.is_some()
            || (published.error.is_some() && readable_end < stats.local_start_offset);
        stats.needs_take_over = published.error.as_ref().is_some_and(TieringError::needs_take_over);
        let reads = failed_read.as_ref().map(|one| one.duration(now));
        let since = [published.failing_since, *lock(&self.0.check_failing_since)];
        let longest =
            since.into_iter().flatten().map(|since| now.saturating_sub(since)).chain(reads).max();
        stats.failing_ms =
            u64::try_from(longest.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        let error = published.error.or(failed_read.map(|one| one.error));
        let error = error.map(|error| error.to_string());
        stats.error = self.problem().filter(|_| !stats.needs_take_over).or(error);
        Some(stats)
    }

    pub(super) fn partition(&self, view: &PartitionView) -> RemotePartition {
        RemotePartition::new(self.store().clone(), view.topic_id, view.partition)
    }

    pub(super) fn published(&self, view: &PartitionView) -> Published {
        let mut found = Published::default();
        self.publish(view, |published| found = published.clone());
        found
    }

    /// Changes what is published for a view's leader epoch, unless that has ended.
    pub(super) fn publish(&self, view: &PartitionView, change: impl FnOnce(&mut Published)) {
        let mut partitions = lock(&self.0.partitions);
        let published = partitions.get_mut(&(view.topic_id, view.partition));
        if let Some(published) = published.filter(|one| one.leader_epoch == view.leader_epoch) {
            change(published);
        }
    }
}
