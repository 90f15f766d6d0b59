//! Rebuilds a corrupt or missing manifest from the segments' objects, and keeps the manifests that a take-over replaces.
//!
//! Such a *branch* keeps its segments from being deleted until the log start passes them.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::Offset;

use super::manifest::{MANIFEST_BYTES_MAX, META_BYTES_MAX};
use super::{Manifest, RemotePartition, RemoteSegment, SegmentMeta, StoreError, TieringError};

/// The `attempt` of a listed range for which a rebuild has found no objects.
pub(super) const GAP: u64 = 0;
/// The `newest_ms` of a rebuilt segment without timestamps, until a leader commits the current time.
pub(super) const UNKNOWN_MS: i64 = i64::MAX;
const BRANCHES: &str = "branch";

impl RemotePartition {
    /// Reads the newest manifest. If that is corrupt or missing, returns the newest intact one with all later segments.
    /// If there is no intact one, the result has no owner.
    pub(super) async fn load_or_rebuild(&self) -> Result<Manifest, TieringError> {
        let mut loaded = self.load().await;
        if matches!(loaded, Err(TieringError::Corrupt { .. })) {
            // The object may be intact, and only its download corrupt.
            loaded = self.load().await;
        }
        let mut manifest = Manifest::default();
        match loaded {
            Ok(Some(manifest)) => return Ok(manifest),
            Ok(None) => {}
            Err(error @ TieringError::Corrupt { .. }) => {
                tracing::warn!(%error, "rebuilding a manifest from the older ones and the segments");
                let numbers = self.manifest_numbers().await?;
                for number in numbers.iter().rev() {
                    match self.read(&self.manifest_key(*number), *number).await {
                        Err(TieringError::Corrupt { .. }) => continue,
                        read => manifest = read?,
                    }
                    break;
                }
                manifest.number = numbers.last().copied().unwrap_or(0);
            }
            Err(error) => return Err(error),
        }
        self.extend(&mut manifest).await?;
        Ok(manifest)
    }

    /// Appends the complete segments that the store has after the manifest's end.
    pub(super) async fn extend(&self, manifest: &mut Manifest) -> Result<(), TieringError> {
        let objects = BTreeSet::from_iter(self.store.list(&self.directory).await?);
        let set_aside = self.branch_segments(&objects, 0).await?.0;
        let mut found = Vec::new();
        for (name, mut segment) in objects
            .iter()
            .filter_map(|object| RemoteSegment::parse(object.strip_suffix(".meta")?))
        {
            let is_foreign = set_aside.contains(name) && !manifest.owner.is_zero();
            if segment.base_offset < manifest.next_offset()
                || is_foreign
                || !objects.contains(&format!("{name}.log"))
            {
                continue;
            }
            let bytes = self
                .store
                .get(&self.meta_key(&segment), 0..u64::from(META_BYTES_MAX))
                .await?;
            if SegmentMeta::describe(&bytes, &mut segment).is_some() {
                found.push((segment, set_aside.contains(name)));
            }
        }
        append(manifest, &found);
        Ok(())
    }

    /// Removes the last segments up to one from which a leader can continue. Returns whether there were any.
    pub(super) async fn drop_incomplete(
        &self,
        manifest: &mut Manifest,
    ) -> Result<bool, TieringError> {
        let count = manifest.segments.len();
        while let Some(last) = manifest.segments.last() {
            let read = async {
                self.meta(last).await?;
                if last.size_bytes > 0 {
                    self.store.get(&self.log_key(last), 0..1).await?;
                }
                Ok::<_, TieringError>(())
            };
            match read.await {
                Err(error) if error.is_bad_object() => manifest.truncate(last.base_offset),
                read => return read.map(|()| manifest.segments.len() < count),
            }
        }
        Ok(count > 0)
    }

    /// Keeps a manifest as a branch.
    pub(super) async fn set_aside(&self, manifest: &Manifest) -> Result<(), TieringError> {
        let key = self.branch_key(manifest.number);
        match self.store.create(&key, manifest.encode()).await {
            Ok(()) | Err(StoreError::AlreadyExists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        tracing::warn!(
            key,
            end = manifest.next_offset(),
            "set a manifest aside; its records stay in remote storage"
        );
        Ok(())
    }

    /// Reads the branches, oldest first.
    pub(super) async fn branches(&self) -> Result<Vec<Manifest>, TieringError> {
        let mut branches = Vec::new();
        for number in self.numbers(BRANCHES).await? {
            branches.push(self.read(&self.branch_key(number), number).await?);
        }
        Ok(branches)
    }

    pub(super) fn branch_key(&self, number: u64) -> String {
        format!("{}/{BRANCHES}/{number:020}", self.directory)
    }

    /// Returns the names of the branches' segments that end after `log_start`, and the keys of the branches without
    /// one. `objects` is the listing of the partition's directory.
    pub(super) async fn branch_segments(
        &self,
        objects: &BTreeSet<String>,
        log_start: Offset,
    ) -> Result<(BTreeSet<String>, Vec<String>), TieringError> {
        let (mut names, mut expired) = (BTreeSet::new(), Vec::new());
        if objects.contains(BRANCHES) {
            for branch in self.branches().await? {
                let kept = branch.segments_from(log_start);
                names.extend(kept.iter().map(RemoteSegment::name));
                expired.extend(kept.is_empty().then(|| self.branch_key(branch.number)));
            }
        }
        Ok((names, expired))
    }

    /// Reads the manifest with this number.
    pub(super) async fn read(&self, key: &str, number: u64) -> Result<Manifest, TieringError> {
        let bytes = self.store.get(key, 0..MANIFEST_BYTES_MAX).await?;
        match Manifest::decode(&bytes) {
            Ok(manifest) if manifest.number == number => Ok(manifest),
            Ok(_) => Err(TieringError::corrupt(
                key,
                "it is a copy of another manifest",
            )),
            Err(reason) if super::envelope::is_newer(&bytes) => {
                Err(TieringError::Other(format!("cannot read {key}: {reason}")))
            }
            Err(reason) => Err(TieringError::corrupt(key, reason)),
        }
    }
}

/// Appends a chain of the `found` segments, each with whether a branch lists it. Offsets that none covers are listed
/// as a gap, so that reading them fails.
pub(super) fn append(manifest: &mut Manifest, found: &[(RemoteSegment, bool)]) {
    let mut by_base = BTreeMap::<Offset, Vec<_>>::new();
    for one in found {
        by_base.entry(one.0.base_offset).or_default().push(*one);
    }
    while let Some((_, attempts)) = by_base.range(manifest.next_offset()..).next() {
        let rank = |(one, is_set_aside): &&(RemoteSegment, bool)| {
            (
                !is_set_aside,
                by_base.contains_key(&one.end_offset),
                one.end_offset,
            )
        };
        let Some(&(segment, _)) = attempts.iter().max_by_key(rank) else {
            break;
        };
        if segment.base_offset > manifest.next_offset() {
            manifest.segments.push(RemoteSegment {
                base_offset: manifest.next_offset(),
                end_offset: segment.base_offset,
                attempt: GAP,
                size_bytes: 0,
                ..segment
            });
        }
        manifest.segments.push(segment);
    }
}
