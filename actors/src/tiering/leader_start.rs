//! Decides whether a new leader whose log may lack records continues at the tiered end.
//!
//! It never gives up a committed local record that the store lacks. The worker then reports the divergence.
//!
//! A new leader waits for the store in these cases:
//!
//! - It was elected uncleanly.
//! - Its log is damaged, and it is the only in-sync replica.
//! - Its log is empty, and either the partition is past its first leader epoch or another cluster owns the topic's
//!   objects.
//! - A transaction that began before its first local record is still open.
//! - The cluster was recovered, and the partition has not been written since.
//!
//! Other leaders never wait, so one that was rolled back without knowing it can reuse offsets that the store has.

use odeon_kernel::Blocking;
use odeon_log::{Log, LogHead};
use odeon_model::{LeaderEpoch, TopicId, Uuid};

use super::lineage::{Comparison, Lineage, Relation};
use super::{Manifest, RemotePartition, RemoteStorage, SegmentMeta, TieringError};
use crate::partition::Archived;

/// A leader that has not started yet.
#[derive(Debug, Clone)]
pub(crate) struct StartingLeader {
    pub(crate) topic_id: TopicId,
    pub(crate) log: Log,
    pub(crate) blocking: Blocking,
    pub(crate) owner: Uuid,
    pub(crate) writer: Option<Uuid>,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) is_replicated: bool,
    /// Whether the log is empty, damaged or elected uncleanly.
    pub(crate) may_have_lost: bool,
    /// Whether the cluster was recovered after the log's last record was written.
    pub(crate) predates_recovery: bool,
    /// Whether the operator has postponed retention, in order to keep a backup's expired records.
    pub(crate) keeps_expired: bool,
}

/// What a leader's cluster may do with a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    /// The cluster is recovered, and has not taken the topic over.
    ReadOnly,
    /// Another cluster owns the manifest.
    Foreign,
    /// The cluster has taken the manifest over, and no leader has written to it since.
    TakenOver,
    Writer(Uuid),
}

impl StartingLeader {
    fn access(&self, manifest: &Manifest) -> Access {
        match self.writer {
            None => Access::ReadOnly,
            Some(writer) if manifest.check_writer(writer, LeaderEpoch::MAX).is_err() => {
                Access::Foreign
            }
            Some(_) if manifest.is_taken_over() => Access::TakenOver,
            Some(writer) => Access::Writer(writer),
        }
    }

    fn continues_at_tiered_end(
        &self,
        manifest: &Manifest,
        lineage: Lineage,
        access: Access,
    ) -> bool {
        let view = self.log.view();
        let is_uncommitted = self.is_replicated
            && lineage.shared_end >= view.high_watermark()
            && !self.log.reader().continues(&manifest.epoch_entries(), manifest.next_offset());
        match lineage.relation {
            Relation::Continues => return self.may_have_lost,
            Relation::Diverged if !is_uncommitted => return false,
            Relation::Diverged | Relation::Behind => {}
        }
        let is_backup = self.predates_recovery || view.log_end() == 0;
        // Continuing at the tiered end also gives up the local records that the original has deleted since.
        let keeps_all =
            manifest.log_start <= view.local_start() || view.local_start() == view.log_end();
        match access {
            Access::ReadOnly => is_backup && (keeps_all || !self.keeps_expired),
            Access::Foreign => false,
            Access::TakenOver => is_backup,
            Access::Writer(_) => self.may_have_lost || is_backup,
        }
    }
}

impl RemoteStorage {
    /// Returns what the leader needs to continue at the tiered end, or `None` if it keeps its log as it is. If its
    /// cluster writes to the store, it first fences the earlier leaders.
    pub(crate) async fn prepare(
        &self,
        leader: &StartingLeader,
    ) -> Result<Option<Archived>, TieringError> {
        let reader = &leader.log.reader();
        let remote = RemotePartition::new(
            self.store().clone(),
            leader.topic_id,
            reader.partition().partition,
        );
        let mut manifest = remote.load_or_rebuild().await?;
        let stored = manifest.log_start..manifest.next_offset();
        let access = leader.access(&manifest);
        match access {
            // An empty log would reuse all offsets.
            Access::Foreign if reader.view().log_end() == 0 => {
                return Err(TieringError::OtherOwner(manifest.owner));
            }
            Access::ReadOnly | Access::TakenOver => {
                remote.drop_incomplete(&mut manifest).await?;
            }
            Access::Foreign | Access::Writer(_) => {}
        }
        let comparison =
            Comparison { remote: &remote, reader, blocking: leader.blocking, known: None };
        let lineage = comparison.run(&manifest).await?;
        if !leader.continues_at_tiered_end(&manifest, lineage, access) {
            return Ok(None);
        }
        if let Some(&(epoch, _)) =
            manifest.epochs.last().filter(|last| last.0 > leader.leader_epoch)
        {
            // The store is from a later recovery than this one. A take-over raises this cluster's epochs.
            return Err(TieringError::Fenced(epoch));
        }
        if let Access::Writer(writer) = access {
            self.checked()?;
            manifest.check_writer(writer, leader.leader_epoch)?;
            (manifest.owner, manifest.leader_epoch) = (writer, leader.leader_epoch);
            assert_eq!(
                manifest.log_start..manifest.next_offset(),
                stored,
                "a starting leader would change the offsets in its manifest"
            );
            manifest = remote.commit(manifest).await?;
            if manifest.number == 1 {
                let partition = reader.partition();
                tracing::warn!(%partition, "remote storage had no manifest for a recovering partition");
            }
        }
        let mut archived = archived(&remote, &manifest, leader.owner).await?;
        let head = &mut archived.head;
        if lineage.relation == Relation::Continues && leader.log.damage().is_none() {
            // The log stays as it is. A rebuilt manifest may lack epochs, and the worker decides about the log start.
            head.epochs = reader.epochs();
            head.log_start = head.log_start.min(reader.view().local_start());
        }
        Ok(Some(archived))
    }
}

async fn archived(
    remote: &RemotePartition,
    manifest: &Manifest,
    owner: Uuid,
) -> Result<Archived, TieringError> {
    let last = manifest.segments.last();
    let (meta, offsets) = match last {
        Some(last) => (remote.meta(last).await?, last.base_offset..last.end_offset),
        None => (SegmentMeta::default(), 0..0),
    };
    let archived = Archived {
        aborted: meta.aborted_in(offsets),
        segment_id: last.map(|last| last.attempt),
        head: LogHead {
            owner,
            log_start: manifest.log_start,
            local_start: manifest.next_offset(),
            epochs: manifest.epoch_entries(),
            producers: meta.producers,
        },
    };
    if !archived.head.is_valid() {
        let key =
            last.map_or_else(|| remote.manifest_key(manifest.number), |last| remote.meta_key(last));
        return Err(TieringError::corrupt(
            &key,
            "its offsets or its producer snapshot are invalid",
        ));
    }
    Ok(archived)
}
