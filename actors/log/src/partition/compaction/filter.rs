//! Decides which records of each batch compaction keeps. Does no I/O.
//!
//! | Item | Kept |
//! |---|---|
//! | a record | while no newer one has its key |
//! | a tombstone | for `delete.retention.ms` after the first pass that kept it, and until every copy has it |
//! | a record of an aborted transaction, or without a key | never |
//! | a transaction's marker | while batches of the transaction remain, and then as long as a tombstone |
//! | the last batch of a known producer | at least its header |

use std::collections::HashMap;

use bytes::Bytes;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{Offset, ProducerEpoch, ProducerId};
use odeon_records::{BatchHeader, Limits, RecordView, RecordsError, rebuild_batch, records};

use super::keys::Keys;
use super::txns::{Marker, Transactions};
use crate::format::producer_state::ProducerStates;
use crate::format::txn_index::AbortedTxn;
use crate::partition::writer::read_control;

/// The decision for a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The batch is kept unchanged.
    Keep,
    /// The batch is replaced by these bytes.
    Rewrite(Bytes),
    /// The batch is removed.
    Remove,
}

/// The batch that holds a producer's latest sequence or epoch.
#[derive(Debug, Clone, Copy)]
enum Last {
    Batch(Offset),
    /// The producer has only markers of this epoch.
    Marker(ProducerEpoch),
}

/// Filters batches in offset order.
#[derive(Debug, Clone)]
pub(super) struct Filter {
    pub(super) keys: Keys,
    /// The key table covers the offsets below this one.
    pub(super) known_to: Offset,
    /// No record from this offset on replaces an earlier one.
    pub(super) limit: Offset,
    pub(super) txns: Transactions,
    /// Tombstones and markers from this offset on are kept, because a copy lacks them.
    pub(super) removable_to: Offset,
    /// The offset after the last expired tombstone or marker that was kept for a copy, or 0.
    pub(super) held_to: Offset,
    /// The offset after the last one that was removed from the segment being written, or 0.
    pub(super) removed_to: Offset,
    last: HashMap<ProducerId, Last>,
    now_ms: i64,
    /// The deletion time for tombstones and markers that have none yet.
    horizon_ms: i64,
}

impl Filter {
    pub(super) fn new(
        keys: Keys,
        producers: &ProducerStates,
        now_ms: i64,
        delete_retention_ms: i64,
    ) -> Self {
        let last = producers.iter().map(|(id, entry)| {
            let last = match entry.last_offset() {
                -1 => Last::Marker(entry.epoch),
                offset => Last::Batch(offset),
            };
            (id, last)
        });
        Self {
            keys,
            known_to: 0,
            limit: Offset::MAX,
            txns: Transactions::default(),
            removable_to: Offset::MAX,
            held_to: 0,
            removed_to: 0,
            last: last.collect(),
            now_ms,
            horizon_ms: now_ms.saturating_add(delete_retention_ms),
        }
    }

    /// Adds a batch's keys from the offset `from` on to the key table. Returns `false` if the table is full, or
    /// at the limit.
    ///
    /// # Errors
    /// Fails if the records cannot be decoded.
    pub(super) fn learn(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        from: Offset,
    ) -> Result<bool, RecordsError> {
        if header.is_control() {
            if let Some(control) = read_control(batch) {
                self.txns.pass_marker(header, &control);
            }
        } else if !self.txns.pass(header) {
            for record in records(batch, Limits::default()) {
                let RecordView { offset, key, .. } = record?;
                if offset >= self.limit {
                    self.known_to = self.known_to.max(offset);
                    return Ok(false);
                }
                if let Some(key) = key.filter(|_| offset >= from)
                    && !self.keys.insert(&key, offset)
                {
                    return Ok(false);
                }
                self.known_to = self.known_to.max(offset + 1);
            }
        }
        self.known_to = self.known_to.max(header.next_offset());
        Ok(true)
    }

    /// Returns the decision for the next batch, and its entry for the transaction index.
    ///
    /// # Errors
    /// Fails if the records cannot be decoded or encoded.
    pub(super) fn classify(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<(Outcome, Option<AbortedTxn>), RecordsError> {
        if header.is_control() {
            return self.classify_marker(header, batch);
        }
        let is_aborted = self.txns.pass(header);
        if header.base_offset >= self.known_to && !is_aborted {
            return Ok((Outcome::Keep, None));
        }
        let mut kept = Vec::new();
        if !is_aborted {
            for record in records(batch, Limits::default()) {
                let record = record?;
                if self.keeps(header, &record) {
                    kept.push(record);
                }
            }
        }
        let is_last = matches!(
            self.last.get(&header.producer_id),
            Some(Last::Batch(offset)) if *offset == header.last_offset()
        );
        if kept.is_empty() && !is_last {
            return Ok((Outcome::Remove, None));
        }
        let has_tombstone = kept.iter().any(|record| record.value.is_none());
        let is_new = has_tombstone && header.delete_horizon_ms().is_none();
        let is_whole = usize::try_from(header.record_count) == Ok(kept.len());
        if is_whole && !is_new {
            return Ok((Outcome::Keep, None));
        }
        let horizon = header.delete_horizon_ms().unwrap_or(self.horizon_ms);
        let horizon = Some(horizon).filter(|_| has_tombstone);
        let changed = rebuild_batch(header, &kept, horizon)?;
        Ok((Outcome::Rewrite(Bytes::from(changed)), None))
    }

    fn keeps(&mut self, header: &BatchHeader, record: &RecordView) -> bool {
        if record.offset >= self.known_to {
            return true;
        }
        let Some(key) = &record.key else {
            return false;
        };
        let is_newest = self.keys.newest(key).is_none_or(|newest| record.offset >= newest);
        is_newest && (record.value.is_some() || !self.removes(header))
    }

    /// Decides whether the tombstones or the marker of a batch are removed, and records the decision.
    fn removes(&mut self, header: &BatchHeader) -> bool {
        let horizon = header.delete_horizon_ms();
        if horizon.is_none_or(|horizon| horizon > self.now_ms) && !is_planted(Bug::EagerTombstones)
        {
            return false;
        }
        let end = header.next_offset();
        let is_copied = end <= self.removable_to;
        match is_copied {
            true => self.removed_to = end,
            false => self.held_to = end,
        }
        is_copied
    }

    fn classify_marker(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<(Outcome, Option<AbortedTxn>), RecordsError> {
        let Some(control) = read_control(batch) else {
            // Kafka's compaction leaves empty control batches.
            return Ok((Outcome::Remove, None));
        };
        match self.txns.pass_marker(header, &control) {
            Marker::Needed => return Ok((Outcome::Keep, None)),
            Marker::Aborts(txn) => return Ok((Outcome::Keep, Some(txn))),
            Marker::Spent => {}
        }
        if header.delete_horizon_ms().is_none() {
            let marker: Vec<_> = records(batch, Limits::default()).collect::<Result<_, _>>()?;
            let changed = rebuild_batch(header, &marker, Some(self.horizon_ms))?;
            return Ok((Outcome::Rewrite(Bytes::from(changed)), None));
        }
        let is_last = matches!(
            self.last.get(&header.producer_id),
            Some(Last::Marker(epoch)) if *epoch == header.producer_epoch
        );
        match !is_last && self.removes(header) {
            true => Ok((Outcome::Remove, None)),
            false => Ok((Outcome::Keep, None)),
        }
    }
}

/// Returns an empty batch that replaces the removed last batch of a segment, to keep the segment's end offset.
///
/// # Errors
/// Does not fail in practice, because there are no records to encode.
pub(super) fn end_mark(header: &BatchHeader) -> Result<Vec<u8>, RecordsError> {
    // It has no producer, because it would reopen a transaction whose marker is removed.
    let mark = BatchHeader {
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        attributes: 0,
        ..*header
    };
    rebuild_batch(&mark, &[], None)
}
