//! All transactional ids of one coordinator: what it decides. Pure.
//!
//! Every method takes both clocks and gives effects: records to append, and transactions whose
//! markers may be written once those records, and all before them, are committed.
//! [`Transactions::apply`] rebuilds the ids from the records alone.

mod transaction_metadata;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_model::{ErrorCode, ProducerId, TopicPartition};
use odeon_schema::DecodeError;

use super::config::TransactionConfig;
use super::message::*;
use super::record;
use crate::coordinators::{CoordinatorRecord, Now};
use crate::producer_ids::Producer;

pub(crate) use transaction_metadata::Transaction;

/// The longest transactional id that the log's format can keep, in bytes.
const ID_MAX_BYTES: usize = i16::MAX as usize;
/// How many ids one look for expired ones forgets at most; the rest follows soon.
const EXPIRED_AT_ONCE: usize = 10_000;
/// After how long the rest follows, in ms.
const EXPIRY_PAUSE_MS: i64 = 1_000;

/// What a decision wants done.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Records to append, in this order.
    pub records: Vec<CoordinatorRecord>,
    /// Markers to write, once the records are committed.
    pub endings: Vec<Ending>,
}

/// Why something was not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// For good; what to answer.
    Code(ErrorCode),
    /// It takes a new producer id: ask again with one.
    WantsProducerId,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

/// What one decision has at hand.
#[derive(Debug)]
pub struct Turn<'a> {
    /// The time.
    pub now: Now,
    /// What the cluster's feature level says: how the coordinator itself ends transactions.
    pub version: TransactionVersion,
    /// A producer id that nobody has, if one was fetched.
    pub spare_id: Option<ProducerId>,
    /// InitProducerId replaces a lower producer id, which imported batches may have too.
    pub min_producer_id: ProducerId,
    /// Where effects go.
    pub effects: &'a mut Effects,
}

impl Turn<'_> {
    fn take_producer_id(&mut self) -> Result<ProducerId, Refusal> {
        self.spare_id.take().ok_or(Refusal::WantsProducerId)
    }
}

/// All transactional ids of one coordinator.
#[derive(Debug, Default)]
pub struct Transactions {
    config: TransactionConfig,
    ids: BTreeMap<Arc<str>, Transaction>,
    /// When to look for transactions that took too long, in ms of monotonic time; none while no
    /// transaction is open.
    next_abort_ms: Option<i64>,
    /// When to look for expired ids, in ms of monotonic time; none while there are no ids.
    next_expiry_ms: Option<i64>,
}

impl Transactions {
    /// A coordinator that knows no id.
    pub fn new(config: TransactionConfig) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    /// Takes over changed settings.
    pub fn reconfigure(&mut self, config: TransactionConfig) {
        self.config = config;
    }

    /// Replays a record of the log. False if it is of a kind that this coordinator does not know.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is not what its key says; nothing has changed then.
    pub fn apply(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<bool, DecodeError> {
        let Some((id, transaction)) = record::decode(key, value)? else {
            return Ok(false);
        };
        match transaction {
            Some(transaction) => self.ids.insert(id, transaction),
            None => self.ids.remove(&id),
        };
        Ok(true)
    }

    /// The log was read to its end: what was about to end goes on ending.
    pub fn loaded(&mut self, turn: &mut Turn<'_>) {
        let ending = self.ids.iter().filter(|(_, one)| one.state.is_ending());
        let endings = ending.map(|(id, one)| one.ending(id));
        turn.effects.endings.extend(endings);
        self.watch(turn.now);
    }

    /// How many ids there are.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there are no ids.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// When [`Transactions::tick`] is to be called, in ms of monotonic time.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        let both = self.next_abort_ms.into_iter().chain(self.next_expiry_ms);
        both.min()
    }

    /// Does what is due.
    pub fn tick(&mut self, turn: &mut Turn<'_>) {
        let now_ms = turn.now.monotonic_ms;
        let is_due = |at: &mut i64| *at <= now_ms;
        if self.next_abort_ms.take_if(is_due).is_some() {
            self.abort_overdue(turn);
        }
        let mut expiry_is_cut_short = false;
        if self.next_expiry_ms.take_if(is_due).is_some() {
            expiry_is_cut_short = self.forget_expired(turn);
        }
        self.watch(turn.now);
        if expiry_is_cut_short {
            self.next_expiry_ms = Some(turn.now.monotonic_ms.saturating_add(EXPIRY_PAUSE_MS));
        }
    }

    /// InitProducerId. `CONCURRENT_TRANSACTIONS` while the last transaction under the id ends; one
    /// that is open is aborted first.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `INVALID_TRANSACTION_TIMEOUT`, `PRODUCER_FENCED`,
    /// `CONCURRENT_TRANSACTIONS`.
    pub fn init(
        &mut self,
        turn: &mut Turn<'_>,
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
            return one.init(turn, id, request);
        }
        let producer = Producer::new(turn.take_producer_id()?, 0);
        let one = Transaction::new(producer, request.timeout_ms, turn.now.wall_ms);
        one.save(turn, id);
        self.ids.insert(id.into(), one);
        self.watch(turn.now);
        Ok(producer)
    }

    /// AddPartitionsToTxn. Those that are not in the transaction, if it was only asked.
    ///
    /// # Errors
    /// For all partitions: `INVALID_REQUEST`, `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED`,
    /// `CONCURRENT_TRANSACTIONS`, `RECORD_LIST_TOO_LARGE`.
    pub fn add(
        &mut self,
        turn: &mut Turn<'_>,
        request: &AddRequest,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        let id = &*request.transactional_id;
        let max_record_bytes = self.config.max_record_bytes();
        let one = self.get_mut(id)?;
        let missing = one.missing(request)?;
        if request.verify_only {
            return Ok(missing);
        }
        one.add(turn, id, missing, request.version, max_record_bytes)?;
        self.watch(turn.now);
        Ok(Vec::new())
    }

    /// EndTxn. The producer as it goes on: in version 2 with a newer epoch, or with a new id once
    /// the epochs are used up; none before.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `INVALID_PRODUCER_ID_MAPPING`, `PRODUCER_FENCED`, `INVALID_TXN_STATE`,
    /// `CONCURRENT_TRANSACTIONS`.
    pub fn end(&mut self, turn: &mut Turn<'_>, request: &EndRequest) -> Result<Producer, Refusal> {
        let id = &*request.transactional_id;
        self.get_mut(id)?.end(turn, id, request)
    }

    /// All partitions have their marker.
    pub fn complete(&mut self, turn: &mut Turn<'_>, id: &str) {
        if let Some(one) = self.ids.get_mut(id).filter(|one| one.state.is_ending()) {
            one.complete(turn, id);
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
        self.ids
            .get_mut(id)
            .ok_or(ErrorCode::InvalidProducerIdMapping)
    }

    fn abort_overdue(&mut self, turn: &mut Turn<'_>) {
        for (id, one) in &mut self.ids {
            if one.is_overdue(turn.now.wall_ms) {
                tracing::info!(
                    transactional_id = &**id,
                    "aborting a transaction that exceeded its timeout"
                );
                one.time_out(turn, id);
            }
        }
    }

    /// Forgets ids that nobody used for long; whether some are left for later.
    fn forget_expired(&mut self, turn: &mut Turn<'_>) -> bool {
        let since_ms = turn
            .now
            .wall_ms
            .saturating_sub(self.config.id_expiration_ms);
        let expired = self.ids.iter().filter(|(_, one)| one.is_unused(since_ms));
        let expired: Vec<Arc<str>> = expired
            .map(|(id, _)| id.clone())
            .take(EXPIRED_AT_ONCE)
            .collect();
        for id in &expired {
            // What is there was written under the same key, so it fits.
            turn.effects.records.extend(record::encode(id, None));
            self.ids.remove(id);
        }
        expired.len() == EXPIRED_AT_ONCE
    }

    /// Arranges the next looks, as far as there is something to look for.
    fn watch(&mut self, now: Now) {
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
