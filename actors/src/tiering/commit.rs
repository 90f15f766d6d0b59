//! A partition's objects in the store, and the protocol that commits its manifests.
//!
//! The manifest with the highest number counts. A writer creates the next number conditionally. Old manifests are
//! deleted, so a stale writer can create a number again. It therefore lists afterwards, and the commit counts only if
//! its manifest is the highest and its predecessor still exists.
//!
//! A new leader *fences* by committing the newest manifest again with its own epoch. It writes nothing if it finds a
//! higher epoch, another token, or a manifest that its log does not continue.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use odeon_model::{LeaderEpoch, PartitionId, TopicId, Uuid};

use super::branches::BRANCHES;
use super::manifest::MANIFEST_BYTES_MAX;
use super::{
    FormatError, Manifest, RemoteSegment, SegmentMeta, SharedStore, StoreError, TieringError,
    envelope,
};

/// The number of manifests that are kept.
const KEPT: usize = 3;
/// How often an operation is tried while other writers commit.
const ATTEMPTS: usize = 8;
const CONCURRENT_DELETES: usize = 16;

/// One partition's part of the store. All methods are cancel safe, but a cancelled write may still take effect.
#[derive(Debug, Clone)]
pub struct RemotePartition {
    pub(super) store: SharedStore,
    pub(super) directory: String,
}

impl RemotePartition {
    /// Makes no request.
    pub fn new(store: SharedStore, topic_id: TopicId, partition: PartitionId) -> Self {
        Self { store, directory: format!("{topic_id}/{partition}") }
    }

    /// Returns the key of a segment's records.
    pub fn log_key(&self, segment: &RemoteSegment) -> String {
        format!("{}/{}.log", self.directory, segment.name())
    }

    /// Returns the key of a segment's [`SegmentMeta`].
    pub fn meta_key(&self, segment: &RemoteSegment) -> String {
        format!("{}/{}.meta", self.directory, segment.name())
    }

    pub(super) fn manifest_key(&self, number: u64) -> String {
        format!("{}/manifest/{number:020}", self.directory)
    }

    /// Lists the numbers of the manifests, in ascending order.
    pub(super) async fn manifest_numbers(&self) -> Result<Vec<u64>, StoreError> {
        let names = self.store.list(&format!("{}/manifest", self.directory)).await?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Reads the newest manifest, or returns `None` if there is none.
    ///
    /// # Errors
    /// `Store`, or `Corrupt`.
    pub async fn load(&self) -> Result<Option<Manifest>, TieringError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let Some(number) = self.manifest_numbers().await?.pop() else {
                return Ok(None);
            };
            match self.read(number).await {
                Err(TieringError::Store(StoreError::NotFound(_))) if attempt < ATTEMPTS => {}
                read => return read.map(Some),
            }
        }
    }

    /// Reads the manifest with this number.
    pub(super) async fn read(&self, number: u64) -> Result<Manifest, TieringError> {
        let key = self.manifest_key(number);
        let bytes = self.store.get(&key, 0..MANIFEST_BYTES_MAX).await?;
        match Manifest::decode(&bytes) {
            Ok(manifest) if manifest.number == number => Ok(manifest),
            Ok(_) => Err(TieringError::corrupt(&key, "it is a copy of another manifest")),
            Err(reason @ FormatError::Version(version)) if version > envelope::VERSION => {
                Err(TieringError::Other(format!("cannot read {key}: {reason}")))
            }
            Err(reason) => Err(TieringError::corrupt(&key, reason)),
        }
    }

    /// Reads a segment's `.meta` object.
    ///
    /// # Errors
    /// `Store`, or `Corrupt`.
    pub async fn meta(&self, segment: &RemoteSegment) -> Result<SegmentMeta, TieringError> {
        let key = self.meta_key(segment);
        let bytes = self.store.get(&key, 0..u64::from(segment.meta_bytes)).await?;
        SegmentMeta::decode(&bytes, segment).map_err(|reason| TieringError::corrupt(&key, reason))
    }

    /// Commits a changed copy of the newest manifest, and returns it with its new number.
    ///
    /// # Errors
    /// `Store`, or `Conflict`. In both cases the change may have taken effect.
    pub async fn commit(&self, mut manifest: Manifest) -> Result<Manifest, TieringError> {
        let previous = manifest.number;
        manifest.number += 1;
        let (key, bytes) = (self.manifest_key(manifest.number), manifest.encode());
        let invalid = |reason: FormatError| {
            TieringError::Other(format!("cannot write manifest {key}: {reason}"))
        };
        manifest.validate().map_err(invalid)?;
        if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            return Err(invalid(FormatError::Invalid("its list of segments exceeds 32 MiB")));
        }
        match self.store.create(&key, bytes).await {
            Err(StoreError::AlreadyExists(_)) => return Err(TieringError::Conflict(key)),
            created => created?,
        }
        let numbers = self.manifest_numbers().await?;
        if numbers.last() != Some(&manifest.number) {
            return Err(TieringError::Conflict(key));
        }
        if previous > 0 && !numbers.contains(&previous) {
            // The topic was deleted.
            self.store.delete(&key).await?;
            return Err(TieringError::Conflict(key));
        }
        for old in &numbers[..numbers.len().saturating_sub(KEPT)] {
            if let Err(error) = self.store.delete(&self.manifest_key(*old)).await {
                tracing::debug!(%error, "failed to delete an old manifest; the next commit will retry");
                break;
            }
        }
        Ok(manifest)
    }

    /// Loads or rebuilds the newest manifest, changes it and commits it, and starts again after a conflict. If there is
    /// none, `change` gets an empty manifest with number 0.
    ///
    /// # Errors
    /// Those of `change`, [`RemotePartition::load`] and [`RemotePartition::commit`].
    pub async fn update(
        &self,
        change: impl Fn(&mut Manifest) -> Result<(), TieringError>,
    ) -> Result<Manifest, TieringError> {
        retry_conflicts(|| async {
            let mut manifest = self.load_or_rebuild().await?;
            change(&mut manifest)?;
            self.commit(manifest).await
        })
        .await
    }

    /// Commits a manifest with `leader_epoch`. No earlier leader, and no request still in flight, can commit after it.
    ///
    /// # Errors
    /// `OtherOwner`, `Fenced`, and those of [`RemotePartition::update`].
    pub async fn fence(
        &self,
        owner: Uuid,
        leader_epoch: LeaderEpoch,
    ) -> Result<Manifest, TieringError> {
        self.update(|manifest| {
            manifest.check_writer(owner, leader_epoch)?;
            manifest.owner = owner;
            manifest.leader_epoch = leader_epoch;
            Ok(())
        })
        .await
    }

    /// Lists the keys of the segments' objects that neither `manifest` nor a branch needs, and of the expired branches.
    pub(super) async fn unlisted(&self, manifest: &Manifest) -> Result<Vec<String>, TieringError> {
        let objects = BTreeSet::from_iter(self.store.list(&self.directory).await?);
        let mut listed: BTreeSet<_> = manifest.segments.iter().map(RemoteSegment::name).collect();
        let mut keys = Vec::new();
        if objects.contains(BRANCHES) {
            for name in self.branch_names().await? {
                if manifest.log_start > name.end {
                    keys.push(self.branch_key(name));
                } else {
                    listed
                        .extend(self.branch(name).await?.segments.iter().map(RemoteSegment::name));
                }
            }
        }
        for object in &objects {
            if let Some((name, "log" | "meta")) = object.split_once('.')
                && RemoteSegment::parse(name).is_some()
                && !listed.contains(name)
            {
                keys.push(format!("{}/{object}", self.directory));
            }
        }
        Ok(keys)
    }

    pub(super) async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        for keys in keys.chunks(CONCURRENT_DELETES) {
            let deletes: Vec<_> = keys.iter().map(|key| self.store.delete(key)).collect();
            try_join_all(deletes).await?;
        }
        Ok(())
    }
}

/// Repeats an operation that commits a manifest, while other writers commit first.
pub(super) async fn retry_conflicts<T, F: Future<Output = Result<T, TieringError>>>(
    operation: impl Fn() -> F,
) -> Result<T, TieringError> {
    for _ in 1..ATTEMPTS {
        match operation().await {
            Err(TieringError::Conflict(_)) => {}
            result => return result,
        }
    }
    operation().await
}
