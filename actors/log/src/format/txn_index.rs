//! The transaction index: which transactions were aborted in a segment.
//!
//! ```text
//! .txnindex    34 bytes an entry   version i16 = 0, producer id i64, first offset i64,
//!                                  last offset i64 (the marker's), last stable offset i64
//! ```
//!
//! Each abort marker adds an entry to the index of its segment, so entries ascend by last offset. The last stable
//! offset is the one at that moment, ignoring the high watermark: a transaction that is aborted later starts at or
//! after it. The file is created with the first entry.

use odeon_model::{Offset, ProducerId};

use crate::format::index_entry::{Entry, be_i64};

/// A transaction that was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTxn {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub last_offset: Offset,
    /// The first offset of any other open transaction when the marker was written, or else the offset after the marker.
    pub last_stable_offset: Offset,
}

impl Entry for AbortedTxn {
    const SIZE: usize = 34;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[0; 2]);
        out.extend_from_slice(&self.producer_id.to_be_bytes());
        out.extend_from_slice(&self.first_offset.to_be_bytes());
        out.extend_from_slice(&self.last_offset.to_be_bytes());
        out.extend_from_slice(&self.last_stable_offset.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Self {
        Self {
            producer_id: be_i64(bytes, 2),
            first_offset: be_i64(bytes, 10),
            last_offset: be_i64(bytes, 18),
            last_stable_offset: be_i64(bytes, 26),
        }
    }

    fn is_padding(&self) -> bool {
        // A marker is never the first record of a log: only a torn file has such an entry.
        self.last_offset == 0
    }
}

/// A batch's effect on its producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TxnStep {
    /// The batch begins the transaction at this offset.
    Began(Offset),
    /// The batch is the transaction's marker.
    Ended { first_offset: Offset, last_offset: Offset, aborted: Option<AbortedTxn> },
}
