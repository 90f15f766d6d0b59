//! A partition's objects in the store, and the protocol that commits its manifests.
//!
//! The manifest with the highest number counts. A writer creates the next number conditionally. Old manifests are
//! deleted, so a stale writer can create a number again. It therefore lists afterwards, and the commit counts only if
//! its manifest is the highest and its predecessor still exists.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use odeon_model::{LeaderEpoch, PartitionId, TopicId, Uuid};

use super::manifest::MANIFEST_BYTES_MAX;
use super::{Manifest, RemoteSegment, SegmentMeta, SharedStore, StoreError, TieringError};

/// The number of manifests that are kept.
const KEPT: usize = 3;
/// How often an operation is tried while other writers commit.
const ATTEMPTS: usize = 8;
const CONCURRENT_DELETES: usize = 16;

/// One partition's part of the store. All methods are cancel safe, but a cancelled write may still take effect.
#[derive(Debug, Clone)]
pub struct RemotePartition {
    store: SharedStore,
    directory: String,
}

impl RemotePartition {
    /// Makes no request.
    pub fn new(store: SharedStore, topic_id: TopicId, partition: PartitionId) -> Self {
        Self {
            store,
            directory: format!("{topic_id}/{partition}"),
        }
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
        let names = self
            .store
            .list(&format!("{}/manifest", self.directory))
            .await?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Reads the newest manifest, or returns `None` if there is none.
    ///
    /// # Errors
    /// `Store`, or `Corrupt`. An older manifest never stands in for a corrupt one.
    pub async fn load(&self) -> Result<Option<Manifest>, TieringError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let Some(number) = self.manifest_numbers().await?.pop() else {
                return Ok(None);
            };
            let key = self.manifest_key(number);
            let bytes = match self.store.get(&key, 0..MANIFEST_BYTES_MAX).await {
                Err(StoreError::NotFound(_)) if attempt < ATTEMPTS => continue,
                read => read?,
            };
            let manifest =
                Manifest::decode(&bytes).map_err(|reason| TieringError::corrupt(&key, reason))?;
            if manifest.number != number {
                return Err(TieringError::corrupt(
                    &key,
                    "it is a copy of another manifest",
                ));
            }
            return Ok(Some(manifest));
        }
    }

    /// Reads a segment's `.meta` object.
    ///
    /// # Errors
    /// `Store`, or `Corrupt`.
    pub async fn meta(&self, segment: &RemoteSegment) -> Result<SegmentMeta, TieringError> {
        let key = self.meta_key(segment);
        let bytes = self
            .store
            .get(&key, 0..u64::from(segment.meta_bytes))
            .await?;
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
        let invalid =
            |reason: &str| TieringError::Other(format!("cannot write manifest {key}: {reason}"));
        manifest.validate().map_err(invalid)?;
        if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            return Err(invalid(
                "it exceeds 32 MiB; raise segment.bytes or lower the retention",
            ));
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

    /// Loads the newest manifest, changes it and commits it, and starts again after a conflict. If there is none,
    /// `change` gets an empty manifest with number 0.
    ///
    /// # Errors
    /// Those of `change`, [`RemotePartition::load`] and [`RemotePartition::commit`].
    pub async fn update(
        &self,
        change: impl Fn(&mut Manifest) -> Result<(), TieringError>,
    ) -> Result<Manifest, TieringError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let mut manifest = self.load().await?.unwrap_or_default();
            if manifest.number == 0 && !self.unlisted(&[], LeaderEpoch::MAX).await?.is_empty() {
                // An empty manifest would have those segments deleted.
                return Err(TieringError::Other(format!(
                    "{} in remote storage has segments, but no manifest",
                    self.directory
                )));
            }
            change(&mut manifest)?;
            match self.commit(manifest).await {
                Err(TieringError::Conflict(_)) if attempt < ATTEMPTS => {}
                result => return result,
            }
        }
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

    /// Lists the keys of the segments' objects up to `leader_epoch` that are not among `listed`.
    pub(super) async fn unlisted(
        &self,
        listed: &[RemoteSegment],
        leader_epoch: LeaderEpoch,
    ) -> Result<Vec<String>, StoreError> {
        let mut objects = self.store.list(&self.directory).await?;
        let listed: BTreeSet<String> = listed.iter().map(RemoteSegment::name).collect();
        objects.retain(|object| {
            RemoteSegment::parse_name(object)
                .is_some_and(|(name, epoch)| epoch <= leader_epoch && !listed.contains(name))
        });
        Ok(objects
            .iter()
            .map(|object| format!("{}/{object}", self.directory))
            .collect())
    }

    pub(super) async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        for keys in keys.chunks(CONCURRENT_DELETES) {
            let deletes: Vec<_> = keys.iter().map(|key| self.store.delete(key)).collect();
            try_join_all(deletes).await?;
        }
        Ok(())
    }
}
