//! Verification guards, which decide whether a batch may open a transaction in a partition (KIP-890).
//!
//! A transaction's first batch in a partition is appended only after its coordinator has confirmed that the transaction
//! is ongoing. The Produce handler takes a [`Guard`] before that request, and passes it with the append. A marker that
//! ends the transaction in between makes the guard stale. The batch would otherwise open a transaction that no
//! coordinator ever ends.
//!
//! Pure. Handlers take guards without using the leader's mailbox, and the leader records batches and markers.

use std::collections::HashMap;

use odeon_log::ProducerStates;
use odeon_model::{ErrorCode, LeaderEpoch, ProducerEpoch, ProducerId};
use odeon_records::BatchHeader;

/// The maximum number of remembered verifications whose batches have not been appended.
const MAX_VERIFYING: usize = 10_000;
/// Transactions of this version and later each have an epoch of their own (KIP-890).
pub(crate) const EPOCH_PER_TRANSACTION: i8 = 2;

/// Records when a verification began. It is invalid after a marker of its producer, and at another leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    leader_epoch: LeaderEpoch,
    issued_at: u64,
}

/// The result of checking a guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GuardStatus {
    /// The batch may begin a transaction.
    Valid,
    /// A marker came in between, so the batch may not begin a transaction.
    Stale,
    /// Another leader issued the guard, or an earlier batch of the producer was rejected meanwhile. The producer must
    /// resend its batches.
    Unknown,
}

#[derive(Debug, Clone, Copy)]
struct Producer {
    /// The newest epoch in the log.
    epoch: ProducerEpoch,
    is_open: bool,
    /// Guards that were issued earlier are stale.
    valid_from: u64,
}

/// The transactional producers of a partition, as its leader has staged their batches.
#[derive(Debug, Default)]
pub(crate) struct Guards {
    leader_epoch: LeaderEpoch,
    producers: HashMap<ProducerId, Producer>,
    /// The first sequence that is being verified, until a batch begins the transaction.
    verifying: HashMap<(ProducerId, ProducerEpoch), i32>,
    /// Counts the events that invalidate guards.
    now: u64,
    valid_from: u64,
}

impl Guards {
    pub(crate) fn new(leader_epoch: LeaderEpoch) -> Self {
        Self { leader_epoch, ..Self::default() }
    }

    /// Starts from the log's producer state, and invalidates all earlier guards.
    pub(crate) fn begin(&mut self, known: &ProducerStates) {
        self.now += 1;
        self.valid_from = self.now;
        self.verifying.clear();
        self.correct(known);
    }

    /// Reloads the log's producer state, after staged batches were discarded or producers expired.
    pub(crate) fn correct(&mut self, known: &ProducerStates) {
        let transactional = known.iter().filter(|(_, entry)| {
            entry.coordinator_epoch >= 0 || entry.current_txn_first_offset.is_some()
        });
        let now = transactional.map(|(id, entry)| {
            let before = self.producers.get(&id);
            let producer = Producer {
                epoch: entry.epoch,
                is_open: entry.current_txn_first_offset.is_some(),
                valid_from: before.map_or(0, |before| before.valid_from),
            };
            (id, producer)
        });
        self.producers = now.collect();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// See [`PartitionView::verification`](super::PartitionView::verification).
    pub(crate) fn issue(
        &mut self,
        batch: &BatchHeader,
        transaction_version: i8,
    ) -> Result<Option<Guard>, ErrorCode> {
        let (id, epoch) = (batch.producer_id, batch.producer_epoch);
        let known = self.producers.get(&id);
        if known.is_some_and(|known| epoch < known.epoch) {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if known.is_some_and(|known| known.is_open && known.epoch == epoch) {
            return Ok(None);
        }
        if self.verifying.len() >= MAX_VERIFYING {
            self.verifying.clear();
        }
        // An epoch that has no other transaction begins at 0, whether that batch has come or not.
        let first = match transaction_version >= EPOCH_PER_TRANSACTION {
            true => batch.base_sequence.min(0),
            false => batch.base_sequence,
        };
        let verifying = self.verifying.entry((id, epoch)).or_insert(first);
        if is_after(*verifying, first) {
            *verifying = first;
        }
        Ok(Some(Guard { leader_epoch: self.leader_epoch, issued_at: self.now }))
    }

    /// Checks the guard that accompanies a batch.
    pub(crate) fn check(&self, guard: Guard, batch: &BatchHeader) -> GuardStatus {
        let (id, epoch) = (batch.producer_id, batch.producer_epoch);
        let known = self.producers.get(&id);
        let is_mine = guard.leader_epoch == self.leader_epoch && guard.issued_at >= self.valid_from;
        let verifying = self.verifying.get(&(id, epoch));
        if !is_mine || verifying.is_some_and(|first| is_after(batch.base_sequence, *first)) {
            GuardStatus::Unknown
        } else if known.is_some_and(|known| guard.issued_at < known.valid_from) {
            GuardStatus::Stale
        } else {
            GuardStatus::Valid
        }
    }

    /// A transactional batch was staged.
    pub(crate) fn staged(&mut self, batch: &BatchHeader) {
        let (id, epoch) = (batch.producer_id, batch.producer_epoch);
        self.verifying.remove(&(id, epoch));
        let producer =
            self.producers.entry(id).or_insert(Producer { epoch, is_open: false, valid_from: 0 });
        producer.epoch = epoch;
        producer.is_open = true;
    }

    /// A marker was staged.
    pub(crate) fn ended(&mut self, marker: &BatchHeader, transaction_version: i8) {
        let (id, epoch) = (marker.producer_id, marker.producer_epoch);
        let mut valid_from = self.producers.get(&id).map_or(0, |known| known.valid_from);
        // From version 2 on, a marker has the epoch of the producer's next transaction. Guards for that one stay valid,
        // and older epochs are rejected anyway.
        let over = if transaction_version >= EPOCH_PER_TRANSACTION {
            epoch.saturating_sub(1)
        } else {
            self.now += 1;
            valid_from = self.now;
            epoch
        };
        self.verifying.remove(&(id, over));
        let ended = Producer { epoch, is_open: false, valid_from };
        self.producers.insert(id, ended);
    }
}

/// Whether a sequence comes after another, on the circle from 0 to `i32::MAX`.
fn is_after(sequence: i32, other: i32) -> bool {
    let ahead = sequence.wrapping_sub(other) & i32::MAX;
    ahead > 0 && ahead < 1 << 30
}

#[cfg(test)]
mod tests;
