//! Looks up the aborted transactions that a `read_committed` consumer must skip. It fails instead of returning a list
//! that may be incomplete.

use std::ops::Range;

use odeon_kernel::Blocking;
use odeon_model::Offset;

use crate::error::Result;
use crate::format::txn_index::AbortedTxn;
use crate::partition::reader::{LogReader, Source};

impl LogReader {
    /// Returns the aborted transactions with records in `range`, in the order of their markers. `range.end` must not
    /// exceed the last stable offset.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn aborted(&self, range: Range<Offset>) -> Result<Vec<AbortedTxn>> {
        self.aborted_from(&range, Source::Disk).map(Option::unwrap_or_default)
    }

    /// As [`LogReader::aborted`], but uses the blocking pool unless the entries are in memory. Cancel safe.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub async fn aborted_aside(
        &self,
        blocking: Blocking,
        range: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>> {
        if let Some(aborted) = self.aborted_from(&range, Source::Memory)? {
            return Ok(aborted);
        }
        let reader = self.clone();
        blocking.run(move || reader.aborted(range)).await
    }

    fn aborted_from(&self, range: &Range<Offset>, from: Source) -> Result<Option<Vec<AbortedTxn>>> {
        self.steadily(Some(range.start), |generation| {
            let segments = self.shared.segments();
            let first =
                segments.partition_point(|s| s.base_offset <= range.start).saturating_sub(1);
            let mut found = Vec::new();
            for segment in segments.iter().skip(first) {
                // An odd generation means that the indexes are being rebuilt.
                if (segment.is_damaged() || !generation.is_multiple_of(2))
                    && self.shared.damage().is_some()
                {
                    return Err(segment
                        .corrupt(0, "the aborted transactions of a damaged segment are unknown"));
                }
                let is_before = |txn: &AbortedTxn| txn.last_offset < range.start;
                let visit = |txn: &AbortedTxn| {
                    // A transaction that ended before the range would hide its producer's later commits.
                    if !is_before(txn) && txn.first_offset < range.end {
                        found.push(*txn);
                    }
                    // Transactions that end later start at that offset or after it.
                    txn.last_stable_offset >= range.end
                };
                let in_memory = from == Source::Memory;
                match segment.txn_index.scan(in_memory, is_before, visit)? {
                    None => return Ok(None),
                    Some(true) => break,
                    Some(false) => {}
                }
            }
            Ok(Some(found))
        })
    }
}
