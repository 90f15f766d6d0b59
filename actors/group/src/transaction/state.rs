//! The pure state machine for all transactional ids of one coordinator.
//!
//! Methods receive the current time and produce effects: records to append, and markers to write once those records and
//! all earlier ones are committed. [`Transactions::apply`] rebuilds the state from the records alone.
//!
//! Some replies must wait until the coordinator has confirmed that it still leads.
//!
//! A paused or partitioned coordinator does not know that it was replaced, and its producers continue with its
//! successor. A decision that writes a record is safe, because that append fails. One that writes nothing could fence a
//! healthy producer, or take a new commit for a retry of the last one.
//!
//! Such a decision therefore appends a tombstone for the empty id. Only successful verifications, descriptions and
//! lists come from memory alone.

mod transaction_metadata;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::Charge;
use odeon_model::{ErrorCode, ProducerId, TopicPartition};
use odeon_schema::DecodeError;

use super::config::TransactionConfig;
use super::message::*;
use super::record;
use crate::coordinators::footprint::Footprint;
use crate::coordinators::{CoordinatorRecord, Now};
use crate::producer_ids::Producer;

pub(crate) use transaction_metadata::Transaction;

/// The maximum length of a transactional id in the record format.
const ID_MAX_BYTES: usize = i16::MAX as usize;
/// The maximum number of ids deleted in one round of expiry.
const MAX_EXPIRED_PER_ROUND: usize = 10_000;
/// The delay before the next round, if one reached that limit.
const EXPIRY_BACKOFF_MS: i64 = 1_000;

/// The I/O that the actor must perform for a decision.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Records to append, in this order.
    pub records: Vec<CoordinatorRecord>,
    /// Markers to write, once the records are committed.
    pub endings: Vec<Ending>,
}

/// The reason why a request was not executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The error to return to the client.
    Code(ErrorCode),
    /// The caller must allocate a producer id and repeat the request with it.
    NeedsProducerId,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

/// The context of one decision.
#[derive(Debug)]
pub struct DecisionContext<'a> {
    /// The current time.
    pub now: Now,
    /// The cluster's transaction version, used when the coordinator aborts a transaction itself.
    pub version: TransactionVersion,
    /// An unused producer id, if one was allocated for this request.
    pub spare_id: Option<ProducerId>,
    /// InitProducerId replaces a lower producer id, which imported batches may have too.
    pub min_producer_id: ProducerId,
    /// Collects the decision's effects.
    pub effects: &'a mut Effects,
}

impl DecisionContext<'_> {
    fn take_producer_id(&mut self) -> Result<ProducerId, Refusal> {
        self.spare_id.take().ok_or(Refusal::NeedsProducerId)
    }

    /// Makes the result of InitProducerId or EndTxn depend on an append, unless the client will retry anyway.
    pub(crate) fn confirm(
        &mut self,
        result: Result<Producer, Refusal>,
    ) -> Result<Producer, Refusal> {
        match result {
            Err(Refusal::NeedsProducerId) => {}
            Err(Refusal::Code(code)) if !is_final(code) => {}
            _ => self.ensure_record(),
        }
        result
    }

    /// The same for AddPartitionsToTxn. A successful verification writes nothing, because every transaction of version
    /// 1 needs one for each partition. `can_write` is false while too few replicas are in sync.
    pub(crate) fn confirm_add(
        &mut self,
        request: &AddRequest,
        result: Result<Vec<TopicPartition>, ErrorCode>,
        can_write: bool,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        match &result {
            Ok(missing) if request.verify_only && missing.is_empty() => {}
            Err(code) if !is_final(*code) => {}
            _ if !can_write => return Err(ErrorCode::CoordinatorNotAvailable),
            _ => self.ensure_record(),
        }
        result
    }

    /// No producer can have the empty id, so its tombstone changes nothing, and compaction keeps at most one.
    fn ensure_record(&mut self) {
        if self.effects.records.is_empty() {
            self.effects.records.extend(record::encode("", None));
        }
    }
}

/// All transactional ids of one coordinator.
#[derive(Debug, Default)]
pub struct Transactions {
    config: TransactionConfig,
    ids: BTreeMap<Arc<str>, Transaction>,
    /// The time of the next transaction timeout check, in monotonic ms. Scheduled only if a transaction is open.
    next_abort_ms: Option<i64>,
    /// The time of the next id expiry check, in monotonic ms. Scheduled only if there are ids.
    next_expiry_ms: Option<i64>,
    footprint: Footprint,
    charge: Charge,
}

impl Transactions {
    /// Creates a state without transactional ids.
    pub fn new(config: TransactionConfig) -> Self {
        Self { charge: config.limit.charge(), config, ..Self::default() }
    }

    /// Applies changed settings.
    pub fn reconfigure(&mut self, config: TransactionConfig) {
        self.config = config;
    }

    /// Replays a record of the log. Returns false if its type is unknown.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is malformed. The state is then unchanged.
    pub fn apply(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<bool, DecodeError> {
        let Some((id, transaction)) = record::decode(key, value)? else {
            return Ok(false);
        };
        match transaction {
            Some(transaction) => self.ids.insert(id, transaction),
            None => self.ids.remove(&id),
        };
        self.footprint.note(key, value);
        self.charge.set_loaded(self.footprint.bytes());
        Ok(true)
    }

    /// Charges the records of a decision to the node's limit.
    pub fn charge(&mut self, records: &[CoordinatorRecord]) {
        self.footprint.note_all(records);
        self.charge.set(self.footprint.bytes());
    }

    /// Resumes the marker writes of prepared transactions after the log has been replayed.
    pub fn loaded(&mut self, context: &mut DecisionContext<'_>) {
        let ending = self.ids.iter().filter(|(_, one)| one.state.is_ending());
        let endings = ending.map(|(id, one)| one.ending(id));
        context.effects.endings.extend(endings);
        self.schedule_checks(context.now);
    }

    /// Returns the number of transactional ids.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there are no ids.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns when [`Transactions::tick`] is next due, in monotonic ms.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        let both = self.next_abort_ms.into_iter().chain(self.next_expiry_ms);
        both.min()
    }

    /// Aborts timed-out transactions and deletes expired ids, if those checks are due.
    pub fn tick(&mut self, context: &mut DecisionContext<'_>) {
        let now_ms = context.now.monotonic_ms;
        let is_due = |at: &mut i64| *at <= now_ms;
        if self.next_abort_ms.take_if(is_due).is_some() {
            self.abort_overdue(context);
        }
        let mut expiry_is_cut_short = false;
        if self.next_expiry_ms.take_if(is_due).is_some() {
            expiry_is_cut_short = self.delete_expired(context);
        }
        self.schedule_checks(context.now);
        if expiry_is_cut_short {
            self.next_expiry_ms = Some(context.now.monotonic_ms.saturating_add(EXPIRY_BACKOFF_MS));
        }
    }

    /// InitProducerId. Aborts the id's open transaction, and fails with `CONCURRENT_TRANSACTIONS` until the previous
    /// transaction has completed.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `INVALID_TRANSACTION_TIMEOUT`, `PRODUCER_FENCED`,
    /// `CONCURRENT_TRANSACTIONS`; `POLICY_VIOLATION` for a new id at the node's limit.
    pub fn init(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &InitRequest,
    ) -> Result<Producer, Refusal> {
        let id = &*request.transactional_id;
        if id.is_empty() || id.len() > ID_MAX_BYTES {
            return Err(ErrorCode::InvalidRequest.into());
        }
        if !(1..=self.config.max_timeout_ms).contains(&request.timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout.into());
        }
        if let Some(one) = self.ids.get_mut(id) {
            return one.init(context, id, request);
        }
        if !self.config.limit.admits_new() || !self.config.producer_limit.admits_growth() {
            return Err(ErrorCode::PolicyViolation.into());
        }
        let producer = Producer::new(context.take_producer_id()?, 0);
        let one = Transaction::new(producer, request.timeout_ms, context.now.wall_ms);
        one.save(context, id);
        self.ids.insert(id.into(), one);
        // A new id has no open transaction, so the search through all ids is needed only for the first one.
        if self.next_expiry_ms.is_none() {
            self.schedule_checks(context.now);
        }
        Ok(producer)
    }

    /// AddPartitionsToTxn. With `verify_only`, adds nothing and returns the partitions that are not in the transaction.
    ///
    /// # Errors
    /// For all partitions: `INVALID_REQUEST`, `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED`,
    /// `CONCURRENT_TRANSACTIONS`, `RECORD_LIST_TOO_LARGE`.
    pub fn add(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &AddRequest,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        let id = &*request.transactional_id;
        let max_record_bytes = self.config.max_record_bytes();
        let one = self.get_mut(id)?;
        let missing = one.missing(request)?;
        if request.verify_only {
            return Ok(missing);
        }
        one.add(context, id, missing, request.version, max_record_bytes)?;
        self.schedule_checks(context.now);
        Ok(Vec::new())
    }

    /// EndTxn. In transaction version 2, returns the producer's next epoch, or a new id if its epochs are exhausted. In
    /// earlier versions, returns `Producer::NONE`.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED`, `INVALID_TXN_STATE`,
    /// `CONCURRENT_TRANSACTIONS`.
    pub fn end(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &EndRequest,
    ) -> Result<Producer, Refusal> {
        let id = &*request.transactional_id;
        self.get_mut(id)?.end(context, id, request)
    }

    /// Completes a prepared transaction after all its markers have been written.
    pub fn complete(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        if let Some(one) = self.ids.get_mut(id).filter(|one| one.state.is_ending()) {
            one.complete(context, id);
        }
    }

    /// DescribeTransactions, for one id.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `TRANSACTIONAL_ID_NOT_FOUND`.
    pub fn describe(&self, id: &str) -> Result<DescribedTransaction, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let one = self.ids.get(id).ok_or(ErrorCode::TransactionalIdNotFound)?;
        Ok(DescribedTransaction {
            state: one.state,
            producer: one.producer,
            timeout_ms: one.timeout_ms,
            start_ms: one.start_ms,
            partitions: one.partitions.iter().cloned().collect(),
        })
    }

    /// ListTransactions.
    pub fn list(&self, now: Now, filter: &ListFilter) -> Vec<ListedTransaction> {
        let producer_ids: std::collections::BTreeSet<_> = filter.producer_ids.iter().collect();
        let passes = |one: &Transaction| {
            let age_ms = now.wall_ms.saturating_sub(one.start_ms);
            (filter.states.is_empty() || filter.states.contains(&one.state))
                && (producer_ids.is_empty() || producer_ids.contains(&one.producer.id))
                && filter.duration_ms.is_none_or(|wanted| age_ms > wanted)
        };
        let passing = self.ids.iter().filter(|(_, one)| passes(one));
        let listed = passing.map(|(id, one)| ListedTransaction {
            transactional_id: id.clone(),
            producer_id: one.producer.id,
            state: one.state,
        });
        listed.collect()
    }

    fn get_mut(&mut self, id: &str) -> Result<&mut Transaction, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        self.ids.get_mut(id).ok_or(ErrorCode::InvalidProducerIdMapping)
    }

    fn abort_overdue(&mut self, context: &mut DecisionContext<'_>) {
        for (id, one) in &mut self.ids {
            if one.is_overdue(context.now.wall_ms) {
                tracing::info!(
                    transactional_id = &**id,
                    "aborting a transaction that exceeded its timeout"
                );
                one.time_out(context, id);
            }
        }
    }

    /// Deletes expired ids. Returns whether the round reached its limit, so that more may remain.
    fn delete_expired(&mut self, context: &mut DecisionContext<'_>) -> bool {
        let since_ms = context.now.wall_ms.saturating_sub(self.config.id_expiration_ms);
        let expired = self.ids.iter().filter(|(_, one)| one.is_unused(since_ms));
        let expired: Vec<Arc<str>> =
            expired.map(|(id, _)| id.clone()).take(MAX_EXPIRED_PER_ROUND).collect();
        for id in &expired {
            // Encoding cannot fail, because the same key was written before.
            context.effects.records.extend(record::encode(id, None));
            self.ids.remove(id);
        }
        expired.len() == MAX_EXPIRED_PER_ROUND
    }

    /// Schedules the timeout and expiry checks that are needed and not yet scheduled.
    fn schedule_checks(&mut self, now: Now) {
        let after = |delay_ms: i64| now.monotonic_ms.saturating_add(delay_ms);
        let is_open = |one: &Transaction| one.state == TransactionState::Ongoing;
        if self.next_abort_ms.is_none() && self.ids.values().any(is_open) {
            self.next_abort_ms = Some(after(self.config.abort_check_interval_ms));
        }
        if self.next_expiry_ms.is_none() && !self.ids.is_empty() {
            self.next_expiry_ms = Some(after(self.config.expiration_check_interval_ms));
        }
    }
}

/// Whether an error follows from the id's state, and ends a transaction or its producer.
fn is_final(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(code, ProducerFenced | InvalidTxnState | InvalidProducerIdMapping)
}
