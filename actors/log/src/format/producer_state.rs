//! The state of a log's idempotent and transactional producers, which detects retries.
//!
//! Each producer id has its latest epoch and its last five batches. A batch among those is a duplicate, and one that
//! does not continue them is out of order. An unknown producer may start at any sequence, if the leader admits it.
//! Every replica derives the state from the log's batches. Snapshots (`producer_snapshot`) shorten that, and keep the
//! state of deleted segments.

use std::collections::HashMap;

use odeon_model::{Offset, ProducerEpoch, ProducerId};
use odeon_records::{BatchHeader, ControlRecord};

use crate::format::txn_index::{AbortedTxn, TxnStep};

pub(crate) const REMEMBERED_BATCHES: usize = 5;
pub(crate) const NO_SEQUENCE: i32 = -1;
pub(crate) const NO_EPOCH: ProducerEpoch = -1;
const NOT_IDLE: i64 = i64::MAX;
// The default of `odeon.limit.producers` depends on this size. The allocator would round a larger one up to 192 bytes.
const _: () = assert!(size_of::<ProducerEntry>() <= 160);

/// The metadata of one of a producer's latest batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BatchMeta {
    /// The sequence of its last record.
    pub last_sequence: i32,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// Last offset minus base offset.
    pub offset_delta: i32,
    /// Its largest timestamp, milliseconds.
    pub timestamp: i64,
}

impl BatchMeta {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        }
    }

    /// The offset of its first record.
    pub fn base_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }

    /// The sequence of its first record.
    pub fn base_sequence(&self) -> i32 {
        wrapping_sequence(self.last_sequence, -i64::from(self.offset_delta))
    }
}

/// The state of one producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerEntry {
    /// The newest epoch seen.
    pub epoch: ProducerEpoch,
    /// The epoch of the last coordinator that ended a transaction, -1 for none.
    pub coordinator_epoch: i32,
    /// The largest timestamp of its last batch, milliseconds.
    pub last_timestamp: i64,
    /// The first offset of its open transaction.
    pub current_txn_first_offset: Option<Offset>,
    /// A time at or after its last batch, in milliseconds; [`NOT_IDLE`] until the next expiry check.
    idle_since: i64,
    batches: [BatchMeta; REMEMBERED_BATCHES],
    count: u8,
}

impl Default for ProducerEntry {
    fn default() -> Self {
        Self {
            epoch: NO_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: -1,
            current_txn_first_offset: None,
            idle_since: NOT_IDLE,
            batches: Default::default(),
            count: 0,
        }
    }
}

impl ProducerEntry {
    /// The remembered batches, oldest first.
    pub fn batches(&self) -> &[BatchMeta] {
        self.batches.get(..usize::from(self.count)).unwrap_or_default()
    }

    /// The last sequence, or -1.
    pub fn last_sequence(&self) -> i32 {
        self.batches().last().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// The last offset, or -1.
    pub fn last_offset(&self) -> Offset {
        self.batches().last().map_or(-1, |batch| batch.last_offset)
    }

    /// Whether a transaction of this epoch is open.
    pub fn is_in_transaction(&self, epoch: ProducerEpoch) -> bool {
        self.current_txn_first_offset.is_some() && self.epoch == epoch
    }

    fn idle_since(&self) -> Option<i64> {
        (self.idle_since != NOT_IDLE).then_some(self.idle_since)
    }

    pub(crate) fn push(&mut self, epoch: ProducerEpoch, batch: BatchMeta) {
        self.raise_epoch(epoch);
        if usize::from(self.count) == REMEMBERED_BATCHES {
            self.batches.copy_within(1.., 0);
            self.count -= 1;
        }
        if let Some(place) = self.batches.get_mut(usize::from(self.count)) {
            *place = batch;
            self.count += 1;
        }
        self.last_timestamp = batch.timestamp;
    }

    pub(crate) fn raise_epoch(&mut self, epoch: ProducerEpoch) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.count = 0;
        }
    }
}

/// The result of checking a batch against its producer's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// The batch may be appended.
    Fresh,
    /// It is in the log already.
    Duplicate(BatchMeta),
    /// Its epoch is older than this one.
    OldEpoch(ProducerEpoch),
    /// It does not continue this sequence.
    Gap(i32),
    /// Its coordinator is older than this one.
    OldCoordinator(i32),
    /// It would be outside of its producer's transaction.
    NotInTransaction,
    /// The marker is a retry of one that has already ended the transaction.
    Ended,
}

/// All producers of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProducerStates {
    /// Boxed, because the smallest table has four slots and most logs have one producer.
    producers: HashMap<ProducerId, Box<ProducerEntry>>,
}

impl ProducerStates {
    /// Returns the number of producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns a producer's state.
    pub fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        self.producers.get(&id).map(|entry| &**entry)
    }

    /// All producers, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.producers.iter().map(|(id, entry)| (*id, &**entry))
    }

    pub(crate) fn entry_mut(&mut self, id: ProducerId) -> &mut ProducerEntry {
        self.producers.entry(id).or_default()
    }

    /// Puts back what [`ProducerStates::get`] returned before a change.
    pub(crate) fn restore(&mut self, id: ProducerId, previous: Option<ProducerEntry>) {
        match previous {
            Some(entry) => self.producers.insert(id, Box::new(entry)),
            None => self.producers.remove(&id),
        };
    }

    /// Forgets the batches below `imported_to` that have the producer id of a new batch, because another cluster may
    /// have given that id to another producer. A retry of one of them, which has the same timestamp, changes nothing.
    pub(crate) fn forget_imported(&mut self, header: &BatchHeader, imported_to: Offset) {
        let Some(entry) = self.producers.get_mut(&header.producer_id) else {
            return;
        };
        let imported = entry.batches().iter().take_while(|batch| batch.last_offset < imported_to);
        let is_retried = |batch: &BatchMeta| {
            (batch.last_sequence, batch.timestamp) == (header.last_sequence(), header.max_timestamp)
        };
        let count = imported.clone().count();
        // An entry that has only markers belongs to a transactional producer.
        let is_foreign = imported_to > 0 && entry.count == 0 && !header.is_transactional();
        if (count == 0 && !is_foreign) || imported.clone().any(is_retried) {
            return;
        }
        entry.batches.copy_within(count.., 0);
        entry.count -= count as u8;
        if entry.count == 0 && entry.current_txn_first_offset.is_none() {
            self.producers.remove(&header.producer_id);
        }
    }

    /// Checks a data batch against the state. With `may_begin`, the batch may start a transaction.
    pub(crate) fn check(&self, header: &BatchHeader, may_begin: bool) -> Check {
        let Some(entry) = self.producers.get(&header.producer_id) else {
            return match header.is_transactional() && !may_begin {
                true => Check::NotInTransaction,
                false => Check::Fresh,
            };
        };
        let (first, last) = (header.base_sequence, header.last_sequence());
        if header.producer_epoch == entry.epoch {
            let same = |b: &&BatchMeta| b.base_sequence() == first && b.last_sequence == last;
            if let Some(original) = entry.batches().iter().find(same) {
                return Check::Duplicate(*original);
            }
        }
        if header.producer_epoch < entry.epoch {
            return Check::OldEpoch(entry.epoch);
        }
        let belongs = match header.is_transactional() {
            true => may_begin || entry.is_in_transaction(header.producer_epoch),
            false => entry.current_txn_first_offset.is_none(),
        };
        if !belongs {
            return Check::NotInTransaction;
        }
        if entry.epoch == NO_EPOCH {
            return Check::Fresh;
        }
        let current =
            if header.producer_epoch == entry.epoch { entry.last_sequence() } else { NO_SEQUENCE };
        // An epoch without batches starts at 0: after -1 comes 0.
        if first == wrapping_sequence(current, 1) { Check::Fresh } else { Check::Gap(current) }
    }

    /// Checks a transaction marker against the state. With `is_bumped`, its epoch must be above that of the transaction
    /// (KIP-1228). If not, it is a late retry, which must not end a newer transaction.
    pub(crate) fn check_marker(
        &self,
        header: &BatchHeader,
        control: &ControlRecord,
        is_bumped: bool,
    ) -> Check {
        let Some(entry) = self.producers.get(&header.producer_id) else {
            return Check::Fresh;
        };
        if header.producer_epoch < entry.epoch {
            return Check::OldEpoch(entry.epoch);
        }
        if is_bumped && header.producer_epoch == entry.epoch {
            return match entry.current_txn_first_offset {
                Some(_) => Check::OldEpoch(entry.epoch),
                None => Check::Ended,
            };
        }
        match coordinator_epoch(control) {
            Some(epoch) if epoch < entry.coordinator_epoch => {
                Check::OldCoordinator(entry.coordinator_epoch)
            }
            _ => Check::Fresh,
        }
    }

    /// Applies a data batch without checking it. Returns a step if the batch starts a transaction.
    pub(crate) fn apply(&mut self, header: &BatchHeader) -> Option<TxnStep> {
        let entry = self.entry_mut(header.producer_id);
        entry.idle_since = NOT_IDLE;
        if header.base_sequence >= 0 {
            entry.push(header.producer_epoch, BatchMeta::of(header));
        } else {
            entry.raise_epoch(header.producer_epoch);
            entry.last_timestamp = header.max_timestamp;
        }
        if !header.is_transactional() || entry.current_txn_first_offset.is_some() {
            return None;
        }
        entry.current_txn_first_offset = Some(header.base_offset);
        Some(TxnStep::Began(header.base_offset))
    }

    /// Applies a transaction marker without checking it. Returns `None` if this log has no open transaction for it.
    pub(crate) fn apply_marker(
        &mut self,
        header: &BatchHeader,
        control: &ControlRecord,
    ) -> Option<TxnStep> {
        let coordinator_epoch = coordinator_epoch(control)?;
        let (producer_id, last_offset) = (header.producer_id, header.base_offset);
        let entry = self.entry_mut(producer_id);
        entry.raise_epoch(header.producer_epoch);
        entry.idle_since = NOT_IDLE;
        entry.coordinator_epoch = coordinator_epoch;
        entry.last_timestamp = header.max_timestamp;
        let first_offset = entry.current_txn_first_offset.take()?;
        let is_aborted = matches!(control, ControlRecord::Abort { .. });
        let aborted = is_aborted.then(|| AbortedTxn {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset: self.first_open_offset().unwrap_or(last_offset + 1),
        });
        Some(TxnStep::Ended { first_offset, last_offset, aborted })
    }

    /// Removes the producers that have been idle for `expiration_ms` and have no open transaction. Returns their
    /// number.
    ///
    /// Idle time counts from the first call after the producer's last batch, unless it is backdated. Record
    /// timestamps are not used, because producers set them and they may be years old.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) -> usize {
        let before = self.producers.len();
        self.producers.retain(|_, entry| {
            let since = entry.idle_since().unwrap_or(now_ms);
            entry.idle_since = since;
            entry.current_txn_first_offset.is_some() || now_ms.saturating_sub(since) < expiration_ms
        });
        self.producers.shrink_to(2 * self.producers.len());
        before - self.producers.len()
    }

    /// Lets each producer's idle time count from its last batch or marker. `time_of` returns a time at which the batch
    /// with an offset was in the log. A marker's timestamp is used as it is, because a broker has set it.
    pub(crate) fn backdate(&mut self, time_of: impl Fn(Offset) -> Option<i64>, now_ms: i64) {
        for entry in self.producers.values_mut() {
            let last = entry.batches().last();
            let batch_ms = last.map(|batch| time_of(batch.last_offset).unwrap_or(now_ms));
            let marker_ms = (entry.coordinator_epoch >= 0).then_some(entry.last_timestamp);
            let last_ms = batch_ms.max(marker_ms).unwrap_or(now_ms);
            entry.idle_since = last_ms.min(entry.idle_since().unwrap_or(now_ms));
        }
    }

    /// Returns whether [`Self::expire`] may remove a producer or start to count its idle time.
    pub(crate) fn needs_expiry(&self, now_ms: i64, expiration_ms: i64) -> bool {
        let is_due = |since| now_ms.saturating_sub(since) >= expiration_ms;
        let mut entries = self.producers.values();
        entries.any(|entry| entry.idle_since().is_none_or(is_due))
    }

    /// The first offsets of the open transactions, in no order.
    pub(crate) fn open_offsets(&self) -> impl Iterator<Item = Offset> {
        let entries = self.producers.values();
        entries.filter_map(|entry| entry.current_txn_first_offset)
    }

    fn first_open_offset(&self) -> Option<Offset> {
        self.open_offsets().min()
    }

    pub(crate) fn clear(&mut self) {
        self.producers.clear();
    }
}

fn coordinator_epoch(control: &ControlRecord) -> Option<i32> {
    match control {
        ControlRecord::Abort { coordinator_epoch }
        | ControlRecord::Commit { coordinator_epoch } => Some(*coordinator_epoch),
        ControlRecord::Other(_) => None,
    }
}

/// Returns `sequence + delta`, wrapping from `i32::MAX` to 0; -1 plus 1 is 0.
fn wrapping_sequence(sequence: i32, delta: i64) -> i32 {
    let sum = (i64::from(sequence) + delta) & i64::from(i32::MAX);
    i32::try_from(sum).unwrap_or(0)
}

#[cfg(test)]
mod tests;
