//! Reads a topic's manifests for a restore, and gives them to a new owner.

use std::collections::BTreeSet;

use futures_util::future::FutureExt;
use odeon_model::{LeaderEpoch, PartitionId, TopicId, Uuid};

use super::{Result, StoredPartition, StoredTopic, concurrently, other};
use crate::controller::TopicOrigin;
use crate::tiering::branches::BRANCHES;
use crate::tiering::commit::retry_conflicts;
use crate::tiering::group_offsets::{GroupOffsets, Offsets};
use crate::tiering::manifest::TAKEN_OVER;
use crate::tiering::repair::GAP;
use crate::tiering::{Manifest, RemotePartition, SharedStore};

/// A topic's objects.
pub(super) struct Source<'a> {
    pub(super) store: &'a SharedStore,
    pub(super) id: TopicId,
    pub(super) count: PartitionId,
    /// Whether the cluster has the topic. Its leaders then decide which segments stay.
    pub(super) exists: bool,
    /// Whether to read the manifests that the last take-over has replaced.
    pub(super) wants_set_aside: bool,
    /// The cluster's writer token, if it has one.
    pub(super) writer: Option<Uuid>,
}

/// What was read of one partition.
struct Found {
    stored: StoredPartition,
    latest_epoch: LeaderEpoch,
    notes: Vec<String>,
}

impl Source<'_> {
    /// Fills in the topic's partitions and groups, and returns the notes on them. With `take_over`, each manifest gets
    /// the writer token.
    pub(super) async fn read(
        &self,
        take_over: bool,
        topic: &mut StoredTopic,
    ) -> Result<(TopicOrigin, Vec<String>)> {
        let read = concurrently(self.count as usize, |index| {
            retry_conflicts(move || self.partition(index as PartitionId, take_over)).boxed()
        });
        let found = read.await?;
        let origin = TopicOrigin {
            topic_id: self.id,
            latest_epochs: found.iter().map(|one| one.latest_epoch).collect(),
        };
        let notes = found.iter().flat_map(|one| one.notes.clone()).collect();
        topic.partitions = found.into_iter().map(|one| one.stored).collect();
        topic.groups = GroupOffsets::load(&**self.store, self.id, !self.exists).await?;
        cap(&mut topic.groups, &topic.partitions);
        Ok((origin, notes))
    }

    async fn partition(&self, index: PartitionId, take_over: bool) -> Result<Found> {
        let remote = RemotePartition::new(self.store.clone(), self.id, index);
        let newest = remote.load_or_rebuild().await?;
        check_not_deleted(&newest)?;
        let objects = BTreeSet::from_iter(self.store.list(&remote.directory).await?);
        let is_foreign = newest.number > 0 && Some(newest.owner) != self.writer;
        let (mut manifest, mut notes) = (newest.clone(), Vec::new());
        if self.wants_set_aside
            && is_foreign
            && let [.., replaced, _] = remote.branch_names().await?[..]
        {
            manifest = Manifest {
                number: newest.number,
                owner: newest.owner,
                leader_epoch: latest_epoch(&newest),
                ..remote.branch(replaced).await?
            };
        }
        let end = manifest.next_offset();
        let is_shortened =
            !self.exists && self.keep_intact(&remote, &mut manifest, &objects).await?;
        if is_shortened {
            let (first, last) = (manifest.next_offset(), end - 1);
            notes.push(format!(
                "partition {index} is restored without offsets {first} to {last}, whose objects are missing or corrupt"
            ));
        }
        if objects.contains(BRANCHES)
            && let [.., replaced, _] = remote.branch_names().await?[..]
            && !self.wants_set_aside
        {
            notes.push(format!(
                "partition {index} has another history up to offset {}, which a take-over has set aside in \
                 {}/{BRANCHES}; a cluster without the topic restores it with --set-aside",
                remote.branch(replaced).await?.next_offset(),
                remote.directory
            ));
        }
        if let Some(writer) = self.writer.filter(|writer| take_over && manifest.owner != *writer) {
            if manifest.segments != newest.segments && (is_shortened || self.wants_set_aside) {
                remote.set_aside(&newest, &manifest, manifest.next_offset()).await?;
            } else {
                // The next sweep deletes the objects that neither the manifest nor a branch lists.
                let dropped = newest.segments.strip_suffix(manifest.segments.as_slice());
                assert!(
                    dropped.is_some_and(|dropped| dropped.iter().all(|one| one.attempt == GAP)),
                    "a take-over would drop segments of partition {index} without setting them aside"
                );
            }
            manifest.owner = writer;
            manifest.leader_epoch = if self.exists { TAKEN_OVER } else { latest_epoch(&manifest) };
            manifest = remote.commit(manifest).await?;
        }
        Ok(Found {
            stored: StoredPartition { is_foreign, ..summary(index, &manifest, &objects) },
            latest_epoch: latest_epoch(&manifest),
            notes,
        })
    }

    /// Reduces a manifest to what an empty leader can start from. Returns whether segments were removed from its end.
    async fn keep_intact(
        &self,
        remote: &RemotePartition,
        manifest: &mut Manifest,
        objects: &BTreeSet<String>,
    ) -> Result<bool> {
        // A leader would delete them as the remains of failed uploads.
        if manifest == &Manifest::default() && objects.iter().any(|name| name.ends_with(".log")) {
            return Err(other(format!(
                "the store has segments under {}, but lacks their manifest and their .meta objects; put those back, \
                 or move the segments away",
                remote.directory
            )));
        }
        if let Some(first) = manifest.segments.first().filter(|first| first.attempt == GAP) {
            // Without a manifest, expired records look like missing ones.
            manifest.log_start = first.end_offset;
            manifest.segments.remove(0);
        }
        remote.drop_incomplete(manifest).await
    }
}

/// A rebuilt manifest, or one that was just taken over, lacks its writer's epoch.
fn latest_epoch(manifest: &Manifest) -> LeaderEpoch {
    let uploaders = manifest.segments.iter().map(|one| one.leader_epoch);
    uploaders.fold(manifest.leader_epoch.max(0), LeaderEpoch::max)
}

fn check_not_deleted(manifest: &Manifest) -> Result<()> {
    match manifest.leader_epoch {
        LeaderEpoch::MAX => Err(other("the topic was deleted, and its objects are being removed")),
        _ => Ok(()),
    }
}

fn summary(
    partition: PartitionId,
    manifest: &Manifest,
    objects: &BTreeSet<String>,
) -> StoredPartition {
    let (start_offset, segments) = (manifest.log_start, manifest.segments_from(manifest.log_start));
    let mut stored = StoredPartition {
        partition,
        start_offset,
        end_offset: manifest.next_offset(),
        segments: manifest.segments.len(),
        size_bytes: manifest.size_bytes(),
        max_timestamp: segments.iter().map(|one| one.max_timestamp).filter(|ms| *ms >= 0).max(),
        oldest_ms: segments.first().map(|first| first.newest_ms),
        manifest_number: manifest.number,
        leader_epoch: manifest.leader_epoch,
        ..StoredPartition::default()
    };
    for segment in segments {
        let has = |extension: &str| objects.contains(&format!("{}.{extension}", segment.name()));
        match stored.missing.last_mut() {
            _ if has("log") && has("meta") => {}
            Some(last) if last.end == segment.base_offset => last.end = segment.end_offset,
            _ => stored.missing.push(segment.base_offset.max(start_offset)..segment.end_offset),
        }
    }
    stored
}

/// A group that had read records which the store lacks would otherwise skip the new records at their offsets.
fn cap(groups: &mut Offsets, partitions: &[StoredPartition]) {
    for offsets in groups.values_mut() {
        offsets.retain(|index, offset| {
            let stored = usize::try_from(*index).ok().and_then(|index| partitions.get(index));
            *offset = stored.map_or(-1, |stored| stored.end_offset.min(*offset));
            *offset >= 0
        });
    }
}
