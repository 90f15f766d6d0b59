//! Rebuilds a corrupt or missing manifest from the segments' objects.
//!
//! It takes the newest intact manifest, or a later branch, and appends the later segments that no branch lists. Offsets
//! without objects become a gap, whose reads fail. So do those that compaction had removed from a segment's end.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::Offset;

use super::manifest::META_BYTES_MAX;
use super::{Manifest, RemotePartition, RemoteSegment, SegmentMeta, TieringError};

/// The `attempt` of a listed range for which a rebuild has found no objects.
pub(super) const GAP: u64 = 0;
/// The `newest_ms` of a rebuilt segment without timestamps, until a leader commits the current time.
pub(super) const UNKNOWN_MS: i64 = i64::MAX;

impl RemotePartition {
    /// Reads the newest manifest. If that is corrupt or missing, returns the newest intact one, or a later branch, with
    /// all later segments. If there is no intact manifest, the result has no owner.
    pub(super) async fn load_or_rebuild(&self) -> Result<Manifest, TieringError> {
        let mut loaded = self.load().await;
        if matches!(loaded, Err(TieringError::Corrupt { .. })) {
            // The object may be intact, and only its download corrupt.
            loaded = self.load().await;
        }
        let mut manifest = Manifest::default();
        let mut number = 0;
        match loaded {
            Ok(Some(manifest)) => return Ok(manifest),
            Ok(None) => {}
            Err(error @ TieringError::Corrupt { .. }) => {
                tracing::warn!(%error, "rebuilding a manifest from the older ones and the segments");
                let numbers = self.manifest_numbers().await?;
                for older in numbers.iter().rev() {
                    match self.read(*older).await {
                        Err(TieringError::Corrupt { .. }) => continue,
                        read => manifest = read?,
                    }
                    break;
                }
                number = numbers.last().copied().unwrap_or(0);
            }
            Err(error) => return Err(error),
        }
        self.extend(&mut manifest).await?;
        manifest.number = number;
        Ok(manifest)
    }

    /// Appends the complete segments that the store has after the end of an outdated manifest.
    pub(super) async fn extend(&self, manifest: &mut Manifest) -> Result<(), TieringError> {
        let branches = self.branches().await?;
        // A take-over may have replaced its segments since.
        if let Some(base) = branches.last().filter(|base| base.number > manifest.number) {
            manifest.log_start = base.log_start;
            manifest.epochs.clone_from(&base.epochs);
            manifest.segments.clone_from(&base.segments);
        }
        let set_aside: BTreeSet<u64> =
            branches.iter().flat_map(|one| &one.segments).map(|one| one.attempt).collect();
        let objects = BTreeSet::from_iter(self.store.list(&self.directory).await?);
        let mut found = Vec::new();
        for (name, mut segment) in
            objects.iter().filter_map(|object| RemoteSegment::parse(object.strip_suffix(".meta")?))
        {
            if segment.base_offset < manifest.next_offset()
                || set_aside.contains(&segment.attempt)
                || !objects.contains(&format!("{name}.log"))
            {
                continue;
            }
            let bytes =
                self.store.get(&self.meta_key(&segment), 0..u64::from(META_BYTES_MAX)).await?;
            if SegmentMeta::describe(&bytes, &mut segment).is_some() {
                found.push(segment);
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
}

/// Appends a chain of the `found` segments. Offsets that none covers are listed as a gap, so that reading them fails.
pub(super) fn append(manifest: &mut Manifest, found: &[RemoteSegment]) {
    let mut by_base = BTreeMap::<Offset, Vec<_>>::new();
    for one in found {
        by_base.entry(one.base_offset).or_default().push(*one);
    }
    while let Some((_, attempts)) = by_base.range(manifest.next_offset()..).next() {
        let rank = |one: &&RemoteSegment| (by_base.contains_key(&one.end_offset), one.end_offset);
        let Some(&segment) = attempts.iter().max_by_key(rank) else {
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
