//! The manifest: the list of a partition's remote segments.
//!
//! Segments ascend without gaps or overlaps. The first one may begin before the log start.

use bytes::Bytes;
use odeon_log::EpochEntry;
use odeon_model::{LeaderEpoch, Offset, Uuid};
use serde::{Deserialize, Serialize};

use super::{FormatError, TieringError, envelope};

const MAGIC: &[u8; 4] = b"ODMF";
/// The `leader_epoch` that lets the next leader replace the segments that its log does not have.
pub(super) const TAKEN_OVER: LeaderEpoch = -1;
/// The largest manifest: about 500,000 segments.
pub(super) const MANIFEST_BYTES_MAX: u64 = 32 << 20;
/// The largest `.meta` object.
pub(super) const META_BYTES_MAX: u32 = 256 << 20;

/// One version of a partition's remote state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Manifest {
    /// The number in its key. It is 0 for a manifest that was never committed.
    pub number: u64,
    /// The writer token of the cluster that may change the partition. It is zero if a rebuild has found none.
    pub owner: Uuid,
    /// The writer's leader epoch; -1 after the take-over of an existing topic, and the largest epoch during a deletion.
    pub leader_epoch: LeaderEpoch,
    /// The first offset of the whole log.
    pub log_start: Offset,
    /// The leader epochs of the segments, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The segments, oldest first.
    pub segments: Vec<RemoteSegment>,
}

/// A `.log` object and its `.meta` object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RemoteSegment {
    /// The first offset that it covers.
    pub base_offset: Offset,
    /// The offset after the last one that it covers.
    pub end_offset: Offset,
    /// The epoch of the leader that uploaded it.
    pub leader_epoch: LeaderEpoch,
    /// A random number that distinguishes attempts to upload the same offsets.
    pub attempt: u64,
    /// The size of the `.log` object.
    pub size_bytes: u32,
    /// The size of the `.meta` object.
    pub meta_bytes: u32,
    /// The largest timestamp of a record, or -1.
    pub max_timestamp: i64,
    /// The time from which `retention.ms` counts. Unlike a timestamp, it is never missing or far in the future.
    pub newest_ms: i64,
}

impl RemoteSegment {
    /// Returns the name of its objects, without the extension.
    pub fn name(&self) -> String {
        format!("{:020}-{}-{:016x}", self.base_offset, self.leader_epoch, self.attempt)
    }

    /// Returns a [name](Self::name) with the fields that it contains, or `None` if it is no segment's.
    pub(super) fn parse(name: &str) -> Option<(&str, Self)> {
        let mut fields = name.split('-');
        let segment = Self {
            base_offset: fields.next()?.parse().ok()?,
            leader_epoch: fields.next()?.parse().ok()?,
            attempt: u64::from_str_radix(fields.next()?, 16).ok()?,
            ..Self::default()
        };
        (segment.name() == name).then_some((name, segment))
    }
}

impl Manifest {
    /// Returns the offset after the last segment, or `None` if there is no segment.
    pub fn tiered_end(&self) -> Option<Offset> {
        self.segments.last().map(|last| last.end_offset)
    }

    /// Returns the offset at which the next segment must begin.
    pub fn next_offset(&self) -> Offset {
        self.tiered_end().unwrap_or(0).max(self.log_start)
    }

    /// Checks that a leader may commit the next manifest.
    pub(super) fn check_writer(
        &self,
        owner: Uuid,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), TieringError> {
        if !self.owner.is_zero() && self.owner != owner {
            return Err(TieringError::OtherOwner(self.owner));
        }
        if self.leader_epoch > leader_epoch {
            return Err(TieringError::Fenced(self.leader_epoch));
        }
        Ok(())
    }

    pub(super) fn is_taken_over(&self) -> bool {
        self.leader_epoch == TAKEN_OVER
    }

    /// Removes the segments that end after `end`, and their epochs.
    pub(super) fn truncate(&mut self, end: Offset) {
        let kept = self.segments.len() - self.segments_from(end).len();
        self.segments.truncate(kept);
        let end = self.next_offset();
        self.epochs.retain(|(_, start)| *start < end);
    }

    /// Returns the size of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|one| u64::from(one.size_bytes)).sum()
    }

    /// Returns the segments that end after `offset`.
    pub fn segments_from(&self, offset: Offset) -> &[RemoteSegment] {
        &self.segments[self.segments.partition_point(|one| one.end_offset <= offset)..]
    }

    /// Returns the leader epochs in the log's form.
    pub fn epoch_entries(&self) -> Vec<EpochEntry> {
        let epochs = self.epochs.iter();
        epochs.map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset }).collect()
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Bytes {
        envelope::encode(MAGIC, self)
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// Returns what is wrong with the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let manifest: Self = envelope::decode(MAGIC, bytes)?;
        manifest.validate()?;
        Ok(manifest)
    }

    pub(super) fn validate(&self) -> Result<(), FormatError> {
        let is_valid = |one: &RemoteSegment| {
            (0..one.end_offset).contains(&one.base_offset)
                && (1..=META_BYTES_MAX).contains(&one.meta_bytes)
        };
        if self.log_start < 0 || self.number == u64::MAX || !self.segments.iter().all(is_valid) {
            return Err(FormatError::Invalid("an offset or a size is out of range"));
        }
        let starts_late =
            self.segments.first().is_some_and(|first| first.base_offset > self.log_start);
        if starts_late || !self.segments.is_sorted_by(|a, b| a.end_offset == b.base_offset) {
            return Err(FormatError::Invalid("its segments have a gap or overlap"));
        }
        if !self.epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1) {
            return Err(FormatError::Invalid("its leader epochs do not ascend"));
        }
        Ok(())
    }
}
