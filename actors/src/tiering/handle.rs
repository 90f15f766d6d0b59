//! The handle through which the rest of a node uses remote storage. It outlives the restarts of the actors.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};
use odeon_kernel::{Rng, SharedClock, Slot};
use odeon_log::LogHead;
use odeon_model::{LeaderEpoch, Offset, PartitionId, TieredStats, TopicId, Uuid};

use super::archiver::Archiver;
use super::cache::{Cache, RemoteCache};
use super::{Manifest, RemotePartition, SegmentMeta, SharedStore, TieringError};
use crate::partition::{Archived, PartitionView};
use crate::tiering::TieringContext;

/// A node's remote storage. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RemoteStorage(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    store: SharedStore,
    counters: TieringCounters,
    pub(super) cache_bytes: usize,
    pub(super) clock: SharedClock,
    pub(super) rng: Arc<Rng>,
    /// The result of the last store check.
    pub(super) check: Mutex<Option<Result<(), TieringError>>>,
    pub(super) partitions: Mutex<BTreeMap<(TopicId, PartitionId), Published>>,
    pub(super) cache: Mutex<Weak<Cache>>,
}

/// What is known about the remote part of a partition that this node leads.
#[derive(Debug, Clone, Default)]
pub(super) struct Published {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) manifest: Option<Arc<Manifest>>,
    /// The end of the newest segment that this leader has seen, even if it has expired since.
    pub(super) uploaded_end: Option<Offset>,
    pub(super) error: Option<TieringError>,
    /// An offset whose object a reader found missing or corrupt.
    pub(super) unreadable: Option<(Offset, TieringError)>,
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
            clock,
            rng,
            check: Mutex::default(),
            partitions: Mutex::default(),
            cache: Mutex::default(),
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
        lock(&self.0.check)
            .as_ref()?
            .as_ref()
            .err()
            .map(ToString::to_string)
    }

    pub(super) fn checked(&self) -> Result<(), TieringError> {
        let pending = || {
            Err(TieringError::Other(
                "remote storage is still being checked".to_owned(),
            ))
        };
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
        let pending = segments
            .windows(2)
            .filter(|pair| pair[1].base_offset > uploaded);
        stats.upload_lag_bytes = pending.map(|pair| pair[0].size_bytes).sum();
        let unreadable = published
            .unreadable
            .filter(|(offset, _)| *offset >= log_start);
        let error = published.error.or(unreadable.map(|(_, error)| error));
        stats.error = self.problem().or(error.map(|error| error.to_string()));
        Some(stats)
    }

    /// Fences the earlier leaders of a partition, and returns what a log needs to continue at its tiered end.
    pub(crate) async fn fence(
        &self,
        topic_id: TopicId,
        partition: PartitionId,
        owner: Uuid,
        leader_epoch: LeaderEpoch,
    ) -> Result<Archived, TieringError> {
        self.checked()?;
        let remote = RemotePartition::new(self.store().clone(), topic_id, partition);
        let manifest = remote.fence(owner, leader_epoch).await?;
        if manifest.number == 1 {
            tracing::warn!(%topic_id, partition, "remote storage had no manifest for a recovering partition");
        }
        let (meta, offsets) = match manifest.segments.last() {
            Some(last) => (remote.meta(last).await?, last.base_offset..last.end_offset),
            None => (SegmentMeta::default(), 0..0),
        };
        let archived = Archived {
            aborted: meta.aborted_in(offsets),
            head: LogHead {
                owner,
                log_start: manifest.log_start,
                local_start: manifest.next_offset(),
                epochs: manifest.epoch_entries(),
                producers: meta.producers,
            },
        };
        if !archived.head.is_valid() {
            let last = manifest.segments.last();
            let key = last.map_or_else(
                || remote.manifest_key(manifest.number),
                |last| remote.meta_key(last),
            );
            return Err(TieringError::corrupt(
                &key,
                "its offsets or its producer snapshot are invalid",
            ));
        }
        Ok(archived)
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
