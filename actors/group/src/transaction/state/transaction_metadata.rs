//! The pure state machine of one transactional id. Kafka: `TransactionMetadata`.
//!
//! An id has at most one transaction at a time. Once a commit or abort is prepared, the outcome cannot change, and the
//! next transaction cannot start until all markers are written.

use std::collections::BTreeSet;

use odeon_model::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};

use super::{DecisionContext, Refusal};
use crate::producer_ids::Producer;
use crate::transaction::message::*;
use crate::transaction::record;

pub(crate) const NO_ID: ProducerId = -1;
const NO_EPOCH: ProducerEpoch = -1;
/// The highest epoch given to a producer. The one above it is reserved for fencing.
const LAST_EPOCH: ProducerEpoch = ProducerEpoch::MAX - 1;

/// The producer and the latest transaction of one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Transaction {
    /// The current producer. While a transaction ends, its markers name this producer.
    pub(crate) producer: Producer,
    /// The producer id before the last change, which a producer sends if it missed its new id.
    pub(crate) previous_id: ProducerId,
    /// The producer id to use after the transaction completes, if the epochs are exhausted.
    pub(crate) next_id: ProducerId,
    /// The epoch that a retried request may have. It is not stored, so a new coordinator fences such a retry.
    pub(crate) last_epoch: ProducerEpoch,
    /// The producer's `transaction.timeout.ms`.
    pub(crate) timeout_ms: i32,
    pub(crate) state: TransactionState,
    pub(crate) partitions: BTreeSet<TopicPartition>,
    /// When the transaction began, in ms since 1970; -1 for none.
    pub(crate) start_ms: i64,
    /// The time of the last change, in ms since 1970.
    pub(crate) last_update_ms: i64,
    /// The version that the transaction follows.
    pub(crate) version: TransactionVersion,
}

impl Transaction {
    /// Returns the state of a new transactional id.
    pub(super) fn new(producer: Producer, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer,
            previous_id: NO_ID,
            next_id: NO_ID,
            last_epoch: NO_EPOCH,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            start_ms: -1,
            last_update_ms: now_ms,
            version: TransactionVersion::Classic,
        }
    }

    /// Changes the state. The previous one may be any that the log can contain.
    fn enter(&mut self, next: TransactionState) {
        use TransactionState::*;
        let is_legal = match next {
            Empty => self.state != Ongoing && !self.state.is_ending(),
            Ongoing | PrepareAbort => !self.state.is_ending(),
            PrepareCommit => self.state == Ongoing,
            CompleteCommit => self.state == PrepareCommit,
            CompleteAbort => self.state == PrepareAbort,
            Dead | PrepareEpochFence => false,
        };
        assert!(is_legal, "a transaction cannot change to {next:?}: {self:?}");
        self.state = next;
    }

    /// Appends the current state to the log.
    pub(super) fn save(&self, context: &mut DecisionContext<'_>, id: &str) {
        // Encoding cannot fail: the lengths of the id and the topic names were checked when they were created.
        context.effects.records.extend(record::encode(id, Some(self)));
    }

    /// Handles InitProducerId, which fences earlier producers.
    pub(super) fn init(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        request: &InitRequest,
    ) -> Result<Producer, Refusal> {
        let expected = request.producer;
        if expected.is_some_and(|expected| !self.knows(expected)) {
            return Err(ErrorCode::ProducerFenced.into());
        }
        match self.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
                return Err(ErrorCode::ConcurrentTransactions.into());
            }
            TransactionState::Ongoing => {
                if expected.is_some_and(|expected| expected != self.producer) {
                    return Err(ErrorCode::ProducerFenced.into());
                }
                self.fence(context, id);
                // The client retries, and gets its epoch after the abort.
                return Err(ErrorCode::ConcurrentTransactions.into());
            }
            _ => self.renew(context, expected)?,
        }
        self.enter(TransactionState::Empty);
        self.timeout_ms = request.timeout_ms;
        self.start_ms = -1;
        self.last_update_ms = context.now.wall_ms;
        self.save(context, id);
        Ok(self.producer)
    }

    /// Whether the producer has the current id, or may have missed the response that replaced its id.
    fn knows(&self, expected: Producer) -> bool {
        let was_replaced = expected.epoch >= LAST_EPOCH || expected.epoch == self.last_epoch;
        expected.id == self.producer.id || (expected.id == self.previous_id && was_replaced)
    }

    /// Gives the producer its next epoch, or a new id if its epochs are exhausted or its id is below the cluster's
    /// range.
    fn renew(
        &mut self,
        context: &mut DecisionContext<'_>,
        expected: Option<Producer>,
    ) -> Result<(), Refusal> {
        let current = self.producer;
        match expected {
            Some(expected) if expected != current => {
                // This is a retry, unless another producer has initialized since.
                let is_repeated = expected.epoch >= 0 && expected.epoch == self.last_epoch;
                return match is_repeated {
                    true => Ok(()),
                    false => Err(ErrorCode::ProducerFenced.into()),
                };
            }
            _ => {}
        }
        // An id below the cluster's range may also be that of another producer in imported batches.
        self.producer = match current.epoch >= LAST_EPOCH || current.id < context.min_producer_id {
            true => Producer::new(context.take_producer_id()?, 0),
            false => Producer::new(current.id, current.epoch + 1),
        };
        self.previous_id = current.id;
        self.last_epoch = match expected {
            Some(_) => current.epoch,
            None => NO_EPOCH,
        };
        Ok(())
    }

    /// Validates the producer, and returns the requested partitions that are not in the transaction.
    pub(super) fn missing(&self, request: &AddRequest) -> Result<Vec<TopicPartition>, ErrorCode> {
        if self.is_early(request.producer) {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        if request.producer.id != self.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if request.producer.epoch != self.producer.epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        let requested = request.partitions.iter();
        let requested =
            requested.map(|(topic, partition)| TopicPartition::new(topic.clone(), *partition));
        Ok(requested.filter(|partition| !self.partitions.contains(partition)).collect())
    }

    /// Adds partitions to the transaction, and starts one if none is open.
    pub(super) fn add(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        partitions: Vec<TopicPartition>,
        version: TransactionVersion,
        max_record_bytes: usize,
    ) -> Result<(), ErrorCode> {
        let is_open = self.state == TransactionState::Ongoing;
        if is_open && partitions.is_empty() {
            return Ok(());
        }
        // The state must not change if its record turns out to be too large.
        let mut next = self.clone();
        next.partitions.extend(partitions);
        next.enter(TransactionState::Ongoing);
        // The producer has used its current id, so a request with the previous one is no longer a retry.
        next.previous_id = next.producer.id;
        next.version = version;
        next.last_update_ms = context.now.wall_ms;
        if !is_open {
            next.start_ms = context.now.wall_ms;
        }
        let record = record::encode(id, Some(&next))
            .filter(|record| record.size_bytes() <= max_record_bytes)
            .ok_or(ErrorCode::RecordListTooLarge)?;
        context.effects.records.push(record);
        *self = next;
        Ok(())
    }

    /// Commits or aborts the transaction.
    pub(super) fn end(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        request: &EndRequest,
    ) -> Result<Producer, Refusal> {
        match request.version {
            TransactionVersion::Classic => self.end_classic(context, id, request),
            TransactionVersion::EpochBump => self.end_and_bump(context, id, request),
        }
    }

    fn end_classic(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        request: &EndRequest,
    ) -> Result<Producer, Refusal> {
        use TransactionState::*;
        if request.producer.id != self.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        if request.producer.epoch != self.producer.epoch {
            return Err(ErrorCode::ProducerFenced.into());
        }
        match (self.state, request.commit) {
            (Ongoing, commit) => self.prepare(context, id, commit, request.version, NO_ID),
            (CompleteCommit, true) | (CompleteAbort, false) => {}
            (PrepareCommit, true) | (PrepareAbort, false) => {
                return Err(ErrorCode::ConcurrentTransactions.into());
            }
            _ => return Err(ErrorCode::InvalidTxnState.into()),
        }
        Ok(Producer::NONE)
    }

    /// EndTxn in version 2, where the epoch distinguishes a retry from a request for the next transaction. An abort is
    /// accepted without an open transaction, because the producer may not know whether one has started.
    fn end_and_bump(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        request: &EndRequest,
    ) -> Result<Producer, Refusal> {
        use TransactionState::*;
        let (requested, current) = (request.producer, self.producer);
        if self.is_early(requested) {
            return Err(ErrorCode::ConcurrentTransactions.into());
        }
        let got_new_id =
            requested == Producer::new(self.previous_id, LAST_EPOCH) && current.epoch == 0;
        if requested.id != current.id && !got_new_id {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        // A producer that was fenced at the last epoch has no epoch to continue with.
        let is_fenced = current.epoch > LAST_EPOCH && self.next_id == NO_ID;
        let is_next = requested.epoch.checked_add(1) == Some(current.epoch);
        let is_repeated = got_new_id || is_next && !is_fenced;
        let is_current = requested.epoch == current.epoch;
        let is_known = match self.state {
            PrepareCommit | PrepareAbort => is_repeated,
            CompleteCommit | CompleteAbort => is_repeated || is_current,
            _ => is_current,
        };
        if !is_known {
            return Err(ErrorCode::ProducerFenced.into());
        }
        match (self.state, request.commit) {
            (Ongoing, _) | (Empty, false) => {}
            (CompleteCommit | CompleteAbort, false) if !is_repeated => {}
            (CompleteCommit, true) | (CompleteAbort, false) if is_repeated => return Ok(current),
            (PrepareCommit, true) | (PrepareAbort, false) => {
                return Err(ErrorCode::ConcurrentTransactions.into());
            }
            // The coordinator aborted the transaction after its timeout (KAFKA-20785).
            (PrepareAbort | CompleteAbort, true) if is_repeated => {
                return Err(ErrorCode::ProducerFenced.into());
            }
            _ => return Err(ErrorCode::InvalidTxnState.into()),
        }
        // This can fail and make the caller repeat the request, so it precedes any change. The new id takes effect in
        // `complete`, because the markers must name the id that wrote the records.
        let next_id = match current.epoch >= LAST_EPOCH {
            true => context.take_producer_id()?,
            false => NO_ID,
        };
        self.prepare(context, id, request.commit, request.version, next_id);
        Ok(self.successor())
    }

    /// Aborts a transaction that timed out. In version 2 its producer can continue by aborting too, which counts as a
    /// retry (KAFKA-19367).
    pub(super) fn time_out(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let bumps = context.version == TransactionVersion::EpochBump;
        match bumps && self.producer.epoch < LAST_EPOCH {
            true => self.prepare(context, id, false, context.version, NO_ID),
            false => self.fence(context, id),
        }
    }

    /// Aborts the transaction and fences its producer.
    pub(super) fn fence(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        // In version 2, `prepare` raises the epoch again. After a single bump, the old producer's abort would count as
        // a retry, and would return the new epoch to it.
        self.producer.epoch = self.producer.epoch.saturating_add(1);
        self.prepare(context, id, false, context.version, NO_ID);
    }

    /// Records the decision to commit or abort, and requests the markers. `next_id` replaces a producer id whose epochs
    /// are exhausted.
    fn prepare(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        commit: bool,
        version: TransactionVersion,
        next_id: ProducerId,
    ) {
        let was_open = self.state == TransactionState::Ongoing;
        self.enter(match commit {
            true => TransactionState::PrepareCommit,
            false => TransactionState::PrepareAbort,
        });
        self.previous_id = self.producer.id;
        self.next_id = next_id;
        if version == TransactionVersion::EpochBump {
            self.last_epoch = self.producer.epoch;
            self.producer.epoch = self.producer.epoch.saturating_add(1);
        }
        self.version = version;
        self.last_update_ms = context.now.wall_ms;
        if !was_open {
            self.start_ms = context.now.wall_ms;
        }
        self.save(context, id);
        context.effects.endings.push(self.ending(id));
    }

    /// Returns the markers to write for the prepared transaction.
    pub(super) fn ending(&self, id: &str) -> Ending {
        Ending {
            transactional_id: id.into(),
            producer: self.producer,
            commit: self.state == TransactionState::PrepareCommit,
            version: self.version,
            partitions: self.partitions.iter().cloned().collect(),
        }
    }

    /// Completes the transaction after all its markers have been written.
    pub(super) fn complete(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        self.enter(match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        });
        self.previous_id = self.producer.id;
        self.producer = self.successor();
        self.next_id = NO_ID;
        self.partitions.clear();
        self.last_update_ms = context.now.wall_ms;
        self.save(context, id);
    }

    /// The producer id and epoch after the transaction completes.
    fn successor(&self) -> Producer {
        match self.next_id {
            NO_ID => self.producer,
            id => Producer::new(id, 0),
        }
    }

    /// Whether the producer starts its next transaction before all markers of the last one are written.
    fn is_early(&self, producer: Producer) -> bool {
        self.state.is_ending() && [self.producer, self.successor()].contains(&producer)
    }

    /// Whether an open transaction has exceeded its timeout.
    pub(super) fn is_overdue(&self, now_ms: i64) -> bool {
        let until_ms = self.start_ms.saturating_add(self.timeout_ms.into());
        self.state == TransactionState::Ongoing && until_ms < now_ms
    }

    /// Whether no transaction is open and the id has not changed after `since_ms`.
    pub(super) fn is_unused(&self, since_ms: i64) -> bool {
        let is_open = self.state == TransactionState::Ongoing || self.state.is_ending();
        !is_open && self.last_update_ms <= since_ms
    }
}

#[cfg(test)]
#[test]
#[should_panic(expected = "a transaction cannot change to CompleteCommit")]
fn committing_an_aborted_transaction_panics() {
    let mut transaction = Transaction::new(Producer::new(1, 0), 1_000, 0);
    transaction.enter(TransactionState::PrepareAbort);
    transaction.enter(TransactionState::CompleteCommit);
}
