//! Finds how much of a manifest is a log's own history.
//!
//! Backups and clones copy owners and leader epochs, so those prove nothing. The log's [anchors](odeon_log::Anchor)
//! prove the segments up to one that it has seen before. All later segments are compared with the local records.
//!
//! A segment's random id stands for all records up to it, and each replica stores the last 250 ids as anchors. A log
//! from 0.1.1 has none, so only its leader epochs vouch for the records that it has removed. Blocks whose checksums
//! differ are compared batch by batch, because replicas of a formerly compacted topic differ.

use std::ops::Range;

use bytes::Bytes;
use odeon_kernel::Blocking;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::{Anchor, LogError, LogReader};
use odeon_model::Offset;
use odeon_records::{BatchHeader, split_batches};

use super::{Block, Manifest, RemotePartition, RemoteSegment, TieringError, envelope};

/// The size of a local read.
const READ_BYTES: usize = 256 << 10;

/// How a log relates to a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// The log has all of the manifest's records.
    Continues,
    /// The manifest has all of the log's records, and more.
    Behind,
    /// They have different records, or the store's cannot be shown to be the log's.
    Diverged,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lineage {
    pub(super) relation: Relation,
    /// The manifest's records before this offset are the log's.
    pub(super) shared_end: Offset,
}

impl Lineage {
    /// Returns an anchor with which the next comparison continues where this one has ended.
    pub(super) fn anchor(&self, manifest: &Manifest) -> Option<Anchor> {
        let segment = manifest.segments_from(self.shared_end - 1).first()?;
        (self.shared_end > manifest.log_start)
            .then_some(Anchor { segment_id: segment.attempt, end: self.shared_end })
    }
}

/// Returns the offset up to which `anchors` prove the manifest, or `None` if none reaches the local start.
pub(super) fn anchored_end(
    manifest: &Manifest,
    anchors: &[Anchor],
    local_start: Offset,
) -> Option<Offset> {
    if anchors.iter().all(|anchor| anchor.end < local_start) {
        return None;
    }
    let is_listed = |anchor: &&Anchor| {
        let mut newest_first = manifest.segments.iter().rev();
        newest_first.any(|one| one.attempt == anchor.segment_id)
    };
    let ends = anchors.iter().filter(is_listed).map(|anchor| anchor.end);
    Some(ends.max().unwrap_or(0))
}

/// Compares the manifests of one partition with its log.
#[derive(Debug)]
pub(super) struct Comparison<'a> {
    pub(super) remote: &'a RemotePartition,
    pub(super) reader: &'a LogReader,
    pub(super) blocking: Blocking,
    /// The result of an earlier comparison, if the log has only grown since.
    pub(super) known: Option<Anchor>,
}

impl Comparison<'_> {
    /// Returns the offset up to which the manifest needs no comparison. Does no I/O.
    pub(super) fn proven_end(&self, manifest: &Manifest) -> Offset {
        let view = self.reader.view();
        let local_start = view.local_start();
        let mut anchors = self.reader.anchors();
        anchors.extend(self.known);
        let proven = anchored_end(manifest, &anchors, local_start).unwrap_or_else(|| {
            // Release 0.1.1 removes local records without an anchor. Only their epochs are left to compare.
            let end = local_start.min(manifest.next_offset());
            let is_same = self.reader.continues(&manifest.epoch_entries(), end);
            if is_same { end } else { 0 }
        });
        proven.max(view.log_start())
    }

    /// Compares the records after the proven ones. Cancel safe.
    pub(super) async fn run(&self, manifest: &Manifest) -> Result<Lineage, TieringError> {
        let (view, end) = (self.reader.view(), manifest.next_offset());
        let mut shared_end = self.proven_end(manifest);
        if is_planted(Bug::TrustedManifest) && self.reader.continues(&manifest.epoch_entries(), end)
        {
            shared_end = end;
        }
        let lineage = |relation, shared_end| Lineage { relation, shared_end };
        let mut from = shared_end.max(manifest.log_start);
        for segment in manifest.segments_from(from) {
            // Retention may have continued.
            from = from.max(view.log_start());
            let reached = segment.end_offset.min(view.log_end());
            if from < reached {
                let same_end = self.compare_segment(segment, from).await?;
                if same_end > from {
                    (from, shared_end) = (same_end, same_end);
                }
                if same_end < reached {
                    return Ok(lineage(Relation::Diverged, shared_end));
                }
            }
            if from < segment.end_offset {
                return Ok(lineage(Relation::Behind, shared_end));
            }
        }
        if view.log_end() < end {
            return Ok(lineage(Relation::Behind, shared_end));
        }
        Ok(lineage(Relation::Continues, end))
    }

    /// Returns the offset up to which the segment has the local records, beginning at `from`.
    async fn compare_segment(
        &self,
        segment: &RemoteSegment,
        mut from: Offset,
    ) -> Result<Offset, TieringError> {
        let view = self.reader.view();
        if from < view.local_start() {
            return Ok(from);
        }
        let compared = async {
            let meta = self.remote.meta(segment).await?;
            let first = meta.blocks.partition_point(|block| block.end_offset <= from);
            for block in &meta.blocks[first..] {
                let end = block.end_offset.min(view.log_end());
                if from < end
                    && let Some(offset) = self.first_difference(segment, block, from, end).await?
                {
                    from = from.max(offset);
                    return Ok(());
                }
                from = end;
            }
            from = segment.end_offset.min(view.log_end());
            Ok(())
        };
        let compared: Result<(), TieringError> = compared.await;
        match compared {
            // A missing or corrupt object is no copy of the local records.
            Err(error) if !error.is_bad_object() => Err(error),
            _ => Ok(from),
        }
    }

    /// Compares a block with the local records in `from..end`. It is downloaded only if the checksums differ.
    async fn first_difference(
        &self,
        segment: &RemoteSegment,
        block: &Block,
        from: Offset,
        end: Offset,
    ) -> Result<Option<Offset>, TieringError> {
        let reader = self.reader.clone();
        let size = block.size_bytes as usize;
        let (checksum, local) =
            self.blocking.run(move || read_local(&reader, from..end, size)).await?;
        if checksum == block.checksum || local.is_empty() {
            return Ok(None);
        }
        let (key, start) = (self.remote.log_key(segment), u64::from(block.position));
        let bytes = self.remote.store.get(&key, start..start + u64::from(block.size_bytes)).await?;
        if envelope::checksum(&bytes) != block.checksum {
            return Ok(Some(from));
        }
        Ok(first_conflict(&local, &headers(bytes)))
    }
}

/// Returns the headers of the batches with any of these offsets, and a checksum that is theirs if they have at most
/// `size` bytes. Corrupt batches are left out, because the store's copy is all that remains of them.
fn read_local(
    reader: &LogReader,
    offsets: Range<Offset>,
    size: usize,
) -> Result<(u64, Vec<BatchHeader>), LogError> {
    let Range { start: mut offset, end } = offsets;
    let (mut kept, mut all) = (Vec::new(), Vec::new());
    while offset < end {
        let read = match reader.read_verified(offset, READ_BYTES, Offset::MAX) {
            Err(LogError::Corrupt { .. }) => break,
            read => read?,
        };
        if read.records.is_empty() {
            break;
        }
        let batches = split_batches(read.records).flatten();
        for (header, bytes) in batches.take_while(|(header, _)| header.base_offset < end) {
            if kept.len() <= size {
                kept.extend_from_slice(&bytes);
            }
            all.push(header);
        }
        offset = read.next_offset;
    }
    Ok((envelope::checksum(&kept), all))
}

fn headers(bytes: Bytes) -> Vec<BatchHeader> {
    split_batches(bytes).flatten().map(|(header, _)| header).collect()
}

/// Returns the first offset of two batches that overlap and differ. Replicas of a topic that was compacted before it
/// was tiered may lack different batches, and different records of a batch.
pub(super) fn first_conflict(local: &[BatchHeader], remote: &[BatchHeader]) -> Option<Offset> {
    let identity = |of: &BatchHeader| {
        let producer = (of.producer_id, of.producer_epoch, of.base_sequence);
        (of.base_offset, of.last_offset_delta, of.partition_leader_epoch, producer)
    };
    let is_as_written = |batch: &BatchHeader| {
        batch.record_count - 1 == batch.last_offset_delta && batch.delete_horizon_ms().is_none()
    };
    local.iter().find_map(|own| {
        let at = remote.partition_point(|other| other.last_offset() < own.base_offset);
        let other = remote.get(at).filter(|other| other.base_offset <= own.last_offset())?;
        let is_compacted = !is_as_written(own) || !is_as_written(other);
        let is_same = identity(own) == identity(other) && (is_compacted || own.crc == other.crc);
        (!is_same).then_some(own.base_offset.min(other.base_offset))
    })
}
