//! Decides what a follower does with a fetch response. Pure.
//!
//! Only whole batches with a valid checksum are appended, and never over existing offsets.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use odeon_log::LogHead;
use odeon_model::{LeaderEpoch, Offset};
use odeon_records::{BatchHeader, PreparedBatch, RecordsError, check_crc, split_batches};

use crate::partition::replication::wire::{Outcome, Part};

/// The largest batch that is put together from pieces.
const MAX_BATCH_BYTES: usize = 1 << 30;

#[derive(Debug)]
pub(super) enum Step {
    /// Append these batches, if any, and apply the leader's offsets. In an empty log, the first batch may begin before
    /// the log end, because the leader's log start can be inside a batch.
    Append(Vec<PreparedBatch>),
    /// Fetch again: the response had only a piece of a batch, or does not continue this log.
    FetchAgain,
    /// Truncate the log at this offset and fetch again.
    Truncate(Offset),
    /// Discard the log and restart it at this offset.
    StartAt(Offset),
    /// Discard the log and continue after this head.
    Install(LogHead),
    /// The response is invalid: fetch again after a backoff.
    Reject(RecordsError),
}

/// The state of the follower's own log.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalLog {
    pub(super) log_end: Offset,
    pub(super) is_empty: bool,
    /// The largest epoch not above the diverging one, and where it ends here.
    pub(super) end_of_epoch: Option<(LeaderEpoch, Offset)>,
}

/// The pieces of a large batch that have arrived so far.
#[derive(Debug, Default)]
pub(super) struct FollowerState {
    pieces: BytesMut,
}

impl FollowerState {
    /// The number of bytes received of the incomplete batch at the log end.
    pub(super) fn has_bytes(&self) -> u32 {
        u32::try_from(self.pieces.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn step(&mut self, part: &Part, own: LocalLog) -> Step {
        match part.outcome {
            Outcome::Records | Outcome::Tiered => self.records(part, own),
            Outcome::Diverging(_, end) | Outcome::OutOfRange(end) if end < 0 => {
                Step::Reject(RecordsError::Corrupt("the leader reports a negative end offset"))
            }
            Outcome::Diverging(epoch, end) => {
                self.pieces.clear();
                Step::Truncate(truncation(epoch, end, own))
            }
            Outcome::OutOfRange(leader_end) => {
                self.pieces.clear();
                if own.log_end < part.log_start {
                    Step::StartAt(part.log_start)
                } else {
                    Step::Truncate(leader_end)
                }
            }
            Outcome::NotLeader | Outcome::Failed => Step::FetchAgain,
        }
    }

    fn records(&mut self, part: &Part, own: LocalLog) -> Step {
        let (offset, bytes) = part.after;
        // A late first piece of the previous batch must not become the start of the next one.
        if bytes == 0 && (offset == own.log_end || !part.is_piece) {
            // The batch starts, or is being sent again.
            self.pieces.clear();
        } else if (offset, bytes) != (own.log_end, self.has_bytes()) {
            return Step::FetchAgain;
        }
        if part.is_piece || !self.pieces.is_empty() {
            if self.pieces.len() + part.records.len() > MAX_BATCH_BYTES {
                self.pieces.clear();
                return Step::Reject(RecordsError::Corrupt("a batch is larger than 1 GiB"));
            }
            self.pieces.extend_from_slice(&part.records);
            if part.is_piece {
                return Step::FetchAgain;
            }
        }
        let records = match self.pieces.is_empty() {
            true => part.records.clone(),
            false => std::mem::take(&mut self.pieces).freeze(),
        };
        if part.outcome == Outcome::Tiered {
            return match LogHead::decode(&records) {
                Some(head) if head.local_start > own.log_end => Step::Install(head),
                Some(_) => Step::FetchAgain,
                None => Step::Reject(RecordsError::Corrupt("an invalid log head")),
            };
        }
        match batches(records, own) {
            Ok(batches) => Step::Append(batches),
            Err(error) => Step::Reject(error),
        }
    }
}

/// The batches from `log_end` on, each whole and with its own checksum.
fn batches(records: Bytes, own: LocalLog) -> Result<Vec<PreparedBatch>, RecordsError> {
    let mut batches = Vec::new();
    let mut next = own.log_end;
    for batch in split_batches(records) {
        let (header, bytes): (BatchHeader, Bytes) = batch?;
        check_crc(&bytes)?;
        if header.next_offset() <= next {
            continue;
        }
        let is_first = own.is_empty && batches.is_empty();
        if header.base_offset < next && !is_first {
            return Err(RecordsError::Corrupt("a batch overlaps the log's end"));
        }
        next = header.next_offset();
        batches.push(PreparedBatch::from_trusted(bytes)?);
    }
    Ok(batches)
}

/// The committed records that a truncation at `offset` would lose. Those that the leader has deleted do not count.
pub(super) fn lost_by_truncation(
    part: &Part,
    offset: Offset,
    committed: Range<Offset>,
    is_compacted: bool,
) -> Range<Offset> {
    let leader_has = match part.outcome {
        // Compaction can remove all records of an epoch, and a leader that copied such a log does not know that epoch.
        Outcome::Diverging(_, end) if is_compacted => end,
        _ => offset,
    };
    leader_has.max(part.log_start).max(committed.start)..committed.end
}

/// An upper bound for the end of the common history. If this log lacks the leader's epoch, the next response lowers it.
fn truncation(epoch: LeaderEpoch, end: Offset, own: LocalLog) -> Offset {
    let common = match own.end_of_epoch {
        Some((same, own_end)) if same == epoch => own_end.min(end),
        Some((_, own_end)) => own_end,
        None => end,
    };
    // A bound that removes nothing would get the same response again, so the leader's end of the epoch applies then.
    if common < own.log_end { common } else { end.min(own.log_end) }
}
