//! The entries of a segment's indexes.
//!
//! ```text
//! .index       8 bytes an entry   relative offset i32, position i32
//! .timeindex   12 bytes an entry  timestamp i64, relative offset i32      (see `time_index`)
//! .txnindex    34 bytes an entry  an aborted transaction                  (see `txn_index`)
//! ```
//!
//! An offset entry holds the last offset of a batch and the position where that batch begins.

use std::fmt::Debug;

/// An entry's form on disk.
pub(crate) trait Entry: Copy + Debug + Send + Sync {
    /// The size of an entry in bytes.
    const SIZE: usize;
    fn encode(&self, out: &mut Vec<u8>);
    /// `bytes` are `SIZE` long.
    fn decode(bytes: &[u8]) -> Self;
    /// Whether this is preallocated space instead of an entry.
    fn is_padding(&self) -> bool;
}

/// `(last offset of a batch - base offset, the batch's position)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) relative_offset: u32,
    pub(crate) position: u32,
}

impl Entry for OffsetEntry {
    const SIZE: usize = 8;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Self {
        Self { relative_offset: be_u32(bytes, 0), position: be_u32(bytes, 4) }
    }

    fn is_padding(&self) -> bool {
        // The batch at position 0 never gets an entry.
        self.position == 0
    }
}

/// Four bytes at `at`; zeros when they are not there.
pub(crate) fn be_u32(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|b| b.try_into().ok()).map_or(0, u32::from_be_bytes)
}

/// Eight bytes at `at`; zeros when they are not there.
pub(crate) fn be_i64(bytes: &[u8], at: usize) -> i64 {
    bytes.get(at..at + 8).and_then(|b| b.try_into().ok()).map_or(0, i64::from_be_bytes)
}
