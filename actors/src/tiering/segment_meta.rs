//! The `.meta` object: what readers and new replicas need to know about one remote segment.
//!
//! The segment is divided into blocks of whole batches. Their list is both the offset index and the time index. A
//! block's checksum also covers the base offsets and leader epochs, which the CRC of a batch does not.

use std::ops::Range;

use bytes::Bytes;
use odeon_log::AbortedTxn;
use odeon_model::{Offset, ProducerId};
use odeon_records::HEADER_BYTES;
use serde::{Deserialize, Serialize};

use super::repair::UNKNOWN_MS;
use super::{FormatError, RemoteSegment, envelope};

const MAGIC: &[u8; 4] = b"ODSM";

/// Consecutive batches of a remote segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The offset after its last batch.
    pub end_offset: Offset,
    /// Where it begins in the object.
    pub position: u32,
    /// Its size.
    pub size_bytes: u32,
    /// The largest timestamp of a record, or -1.
    pub max_timestamp: i64,
    /// The XXH3-64 of its bytes.
    pub checksum: u64,
}

/// The contents of a `.meta` object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SegmentMeta {
    /// The segment's [`RemoteSegment::attempt`], which exposes an object that is stored under the wrong key.
    pub attempt: u64,
    /// The blocks, in order. A segment that compaction has emptied has none.
    pub blocks: Vec<Block>,
    /// All aborted transactions that overlap the segment, in the order of their markers. Each has the fields of an
    /// [`AbortedTxn`].
    pub aborted: Vec<(ProducerId, Offset, Offset, Offset)>,
    /// The producer snapshot at the segment's end, in Kafka's format.
    #[serde(with = "serde_bytes")]
    pub producers: Vec<u8>,
}

impl SegmentMeta {
    /// Returns the aborted transactions that overlap `range`, which must lie within the segment.
    pub fn aborted_in(&self, range: Range<Offset>) -> Vec<AbortedTxn> {
        let first = self.aborted.partition_point(|txn| txn.2 < range.start);
        let mut found = Vec::new();
        for &(producer_id, first_offset, last_offset, last_stable_offset) in &self.aborted[first..]
        {
            if first_offset < range.end {
                found.push(AbortedTxn {
                    producer_id,
                    first_offset,
                    last_offset,
                    last_stable_offset,
                });
            }
            // Transactions that end later start at that offset or after it.
            if last_stable_offset >= range.end {
                break;
            }
        }
        found
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Bytes {
        envelope::encode(MAGIC, self)
    }

    /// Fills in the fields of a segment that its name lacks, from its `.meta` object. `None` if that is invalid.
    pub(super) fn describe(bytes: &[u8], segment: &mut RemoteSegment) -> Option<Self> {
        let blocks = envelope::decode::<Self>(MAGIC, bytes).ok()?.blocks;
        let last = blocks.last()?;
        segment.end_offset = last.end_offset;
        segment.size_bytes = last.position.checked_add(last.size_bytes)?;
        segment.meta_bytes = u32::try_from(bytes.len()).ok()?;
        segment.max_timestamp = blocks.iter().map(|block| block.max_timestamp).max()?;
        segment.newest_ms = Some(segment.max_timestamp).filter(|ms| *ms >= 0).unwrap_or(UNKNOWN_MS);
        Self::decode(bytes, segment).ok()
    }

    /// Parses the stored form, and checks that it describes `segment`.
    ///
    /// # Errors
    /// Returns what is wrong with the bytes.
    pub fn decode(bytes: &[u8], segment: &RemoteSegment) -> Result<Self, FormatError> {
        let meta: Self = envelope::decode(MAGIC, bytes)?;
        let (mut offset, mut position) = (segment.base_offset, 0);
        for block in &meta.blocks {
            let is_short = (block.size_bytes as usize) < HEADER_BYTES;
            if is_short || block.end_offset <= offset || u64::from(block.position) != position {
                return Err(FormatError::Invalid("its blocks are not consecutive"));
            }
            offset = block.end_offset;
            position += u64::from(block.size_bytes);
        }
        if meta.attempt != segment.attempt
            || offset > segment.end_offset
            || position != u64::from(segment.size_bytes)
        {
            return Err(FormatError::Invalid("it describes another segment"));
        }
        if !meta.aborted.is_sorted_by_key(|txn| txn.2) {
            return Err(FormatError::Invalid("its aborted transactions are out of order"));
        }
        Ok(meta)
    }
}
