//! A test harness for the pure transaction state, with a manual clock and a log of all written records.

use odeon_model::{ErrorCode, TopicPartition};

use crate::coordinators::{CoordinatorRecord, Now};
use crate::producer_ids::Producer;
use crate::transaction::message::*;
use crate::transaction::state::{DecisionContext, Effects, Refusal};
use crate::transaction::{TransactionConfig, Transactions};

pub(super) const ID: &str = "id";
pub(super) const TIMEOUT_MS: i32 = 60_000;

pub(super) struct Harness {
    pub(super) transactions: Transactions,
    pub(super) now: Now,
    /// The cluster's transaction version.
    pub(super) version: TransactionVersion,
    pub(super) log: Vec<CoordinatorRecord>,
    /// Transactions whose markers are not written.
    pub(super) endings: Vec<Ending>,
    pub(super) min_producer_id: i64,
    next_producer_id: i64,
}

impl Harness {
    pub(super) fn new(version: TransactionVersion) -> Self {
        let mut harness = Self {
            transactions: Transactions::new(TransactionConfig::default()),
            now: Now { wall_ms: 1_000_000, monotonic_ms: 50 },
            version,
            log: Vec::new(),
            endings: Vec::new(),
            min_producer_id: 0,
            next_producer_id: 1_000,
        };
        harness.act(|transactions, context| transactions.loaded(context));
        harness
    }

    /// Runs a decision and records its effects.
    pub(super) fn act<T>(
        &mut self,
        decide: impl FnOnce(&mut Transactions, &mut DecisionContext<'_>) -> T,
    ) -> T {
        self.act_with(None, decide)
    }

    fn act_with<T>(
        &mut self,
        spare_id: Option<i64>,
        decide: impl FnOnce(&mut Transactions, &mut DecisionContext<'_>) -> T,
    ) -> T {
        let mut effects = Effects::default();
        let mut context = DecisionContext {
            now: self.now,
            version: self.version,
            spare_id,
            min_producer_id: self.min_producer_id,
            effects: &mut effects,
        };
        let decided = decide(&mut self.transactions, &mut context);
        self.log.extend(effects.records);
        self.endings.extend(effects.endings);
        decided
    }

    /// Runs a request as the actor does, repeating it with a new producer id if it needs one.
    fn ask<T>(
        &mut self,
        mut decide: impl FnMut(&mut Transactions, &mut DecisionContext<'_>) -> Result<T, Refusal>,
    ) -> Result<T, ErrorCode> {
        let code = |refusal| match refusal {
            Refusal::Code(code) => code,
            Refusal::NeedsProducerId => panic!("it has a spare id"),
        };
        match self.act(&mut decide) {
            Err(Refusal::NeedsProducerId) => {
                self.next_producer_id += 1;
                let spare_id = Some(self.next_producer_id);
                self.act_with(spare_id, decide).map_err(code)
            }
            decided => decided.map_err(code),
        }
    }

    pub(super) fn init(&mut self, producer: Option<Producer>) -> Result<Producer, ErrorCode> {
        let request =
            InitRequest { transactional_id: ID.to_owned(), timeout_ms: TIMEOUT_MS, producer };
        self.ask(|transactions, context| transactions.init(context, &request))
    }

    /// Initializes a new producer, after completing any previous transaction.
    pub(super) fn take_over(&mut self) -> Producer {
        loop {
            match self.init(None) {
                Ok(producer) => return producer,
                Err(ErrorCode::ConcurrentTransactions) => self.mark_all(),
                Err(code) => panic!("{code}"),
            }
        }
    }

    pub(super) fn request(&self, producer: Producer, partitions: &[i32]) -> AddRequest {
        AddRequest {
            transactional_id: ID.to_owned(),
            producer,
            partitions: partitions.iter().map(|index| ("t".into(), *index)).collect(),
            verify_only: false,
            version: self.version,
        }
    }

    pub(super) fn add(&mut self, producer: Producer, partitions: &[i32]) -> Result<(), ErrorCode> {
        let request = self.request(producer, partitions);
        let missing = self.act(|transactions, context| transactions.add(context, &request))?;
        assert_eq!(missing, []);
        Ok(())
    }

    /// The partitions that are not in the transaction.
    pub(super) fn verify(
        &mut self,
        producer: Producer,
        partitions: &[i32],
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        let request = AddRequest { verify_only: true, ..self.request(producer, partitions) };
        self.act(|transactions, context| transactions.add(context, &request))
    }

    pub(super) fn end(&mut self, producer: Producer, commit: bool) -> Result<Producer, ErrorCode> {
        let request =
            EndRequest { transactional_id: ID.to_owned(), producer, commit, version: self.version };
        self.ask(|transactions, context| transactions.end(context, &request))
    }

    /// Writes all markers.
    pub(super) fn mark_all(&mut self) {
        for ending in std::mem::take(&mut self.endings) {
            self.act(|transactions, context| {
                transactions.complete(context, &ending.transactional_id)
            });
        }
    }

    pub(super) fn pass(&mut self, ms: i64) {
        self.now.wall_ms += ms;
        self.now.monotonic_ms += ms;
        let is_due = |next_ms: i64| next_ms <= self.now.monotonic_ms;
        if self.transactions.next_deadline_ms().is_some_and(is_due) {
            self.act(|transactions, context| transactions.tick(context));
        }
    }

    pub(super) fn state(&self) -> TransactionState {
        self.described().state
    }

    pub(super) fn described(&self) -> DescribedTransaction {
        self.transactions.describe(ID).unwrap()
    }

    /// Simulates a failover by rebuilding the state from the log.
    pub(super) fn fail_over(&mut self) {
        let mut transactions = Transactions::new(TransactionConfig::default());
        for record in &self.log {
            let applied = transactions.apply(&record.key, record.value.as_ref());
            assert_eq!(applied, Ok(true));
        }
        self.transactions = transactions;
        self.endings.clear();
        self.act(|transactions, context| transactions.loaded(context));
    }
}
