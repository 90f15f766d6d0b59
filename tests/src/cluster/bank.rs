//! A bank: each transfer debits one partition of a topic and credits another, in one transaction. Whichever nodes fail,
//! a `read_committed` consumer must find both entries or neither.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_model::ErrorCode;

use super::{Protocol, TestCluster, TransactionalProducer, read_committed};

/// How long a transfer may take before its coordinator aborts it, in ms.
const TIMEOUT_MS: i32 = 5_000;
/// The delay before accounts are read again.
const BACKOFF: Duration = Duration::from_millis(200);
/// How long the accounts may take to settle after the last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The names of the transfers whose outcome was acknowledged.
#[derive(Debug, Default)]
struct Outcomes {
    committed: BTreeSet<String>,
    aborted: BTreeSet<String>,
}

/// The committed entries of each account, as `NAME:AMOUNT`.
type View = Vec<Vec<String>>;

/// A topic whose partitions are accounts. Clones are the same bank.
#[derive(Debug, Clone)]
pub struct Bank {
    cluster: TestCluster,
    topic: String,
    accounts: i32,
    outcomes: Arc<Mutex<Outcomes>>,
    /// The entries that audits have read so far.
    view: Arc<Mutex<View>>,
}

impl Bank {
    /// A bank with a topic of its own.
    ///
    /// # Panics
    /// The topic takes too long.
    pub async fn open(cluster: &TestCluster, topic: &str, accounts: i32) -> Self {
        let replicas = cluster.ids().count().min(3) as i16;
        cluster.create_topic(topic, accounts, replicas).await;
        Self {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            accounts,
            outcomes: Arc::default(),
            view: Arc::new(Mutex::new(vec![Vec::new(); accounts as usize])),
        }
    }

    /// Creates a producer of transfers with the transactional id `id`.
    pub fn clerk(&self, id: &str, protocol: Protocol) -> Clerk {
        Clerk {
            bank: self.clone(),
            id: id.to_owned(),
            producer: TransactionalProducer::new(&self.cluster, id, protocol),
            is_initialized: false,
            count: 0,
        }
    }

    /// How many transfers were certainly committed.
    pub fn committed(&self) -> usize {
        self.outcomes().committed.len()
    }

    /// Reads all accounts, and checks that no entry has moved, is duplicated, or belongs to an aborted transfer. A new
    /// leader may briefly return fewer entries.
    ///
    /// # Errors
    /// A description of the violation.
    pub async fn audit(&self) -> Result<(), String> {
        for account in 0..self.accounts {
            let now = self.read_account(account).await;
            let mut view = lock(&self.view);
            let before = &mut view[account as usize];
            if let Some((was, is)) = before.iter().zip(&now).find(|(was, is)| was != is) {
                return Err(format!("account {account} showed {was} and shows {is}"));
            }
            if now.len() > before.len() {
                *before = now;
            }
        }
        let outcomes = self.outcomes();
        for (name, amounts) in self.transfers() {
            let once: BTreeSet<i64> = amounts.iter().copied().collect();
            if once.len() < amounts.len() {
                return Err(format!("{name} is there twice: {amounts:?}"));
            }
            if outcomes.aborted.contains(&name) {
                return Err(format!("{name} was aborted, and is seen"));
            }
        }
        Ok(())
    }

    /// Waits until every visible transfer has both entries and every acknowledged one is visible, and checks that the
    /// amounts add up to zero. Call it after the last transfer.
    ///
    /// # Errors
    /// An audit fails, the sum is wrong, or entries are still missing after the timeout.
    pub async fn settle(&self) -> Result<(), String> {
        let clock = self.cluster.clock();
        let until = clock.monotonic() + SETTLE_TIMEOUT;
        loop {
            self.audit().await?;
            let all = self.transfers();
            let torn = all.iter().find(|(_, amounts)| amounts.len() != 2);
            let lost = {
                let outcomes = self.outcomes();
                let lost = outcomes.committed.iter().find(|name| !all.contains_key(*name));
                lost.cloned()
            };
            if torn.is_none() && lost.is_none() {
                let sum: i64 = all.values().flatten().sum();
                return match sum {
                    0 => Ok(()),
                    sum => Err(format!("the sum of all accounts is {sum}")),
                };
            }
            if clock.monotonic() > until {
                return Err(format!("torn: {torn:?}, lost: {lost:?}"));
            }
            clock.sleep(BACKOFF).await;
        }
    }

    async fn read_account(&self, account: i32) -> Vec<String> {
        let mut client = self.cluster.client("auditor");
        let mut attempts = 0;
        loop {
            let running = self.cluster.running();
            attempts += 1;
            if !running.is_empty() {
                let via = running[attempts % running.len()];
                let seen = read_committed(&mut client, via, &self.topic, account).await;
                if let Some(seen) = seen {
                    return seen;
                }
            }
            self.cluster.clock().sleep(BACKOFF).await;
        }
    }

    /// The amounts of each transfer that was seen.
    fn transfers(&self) -> BTreeMap<String, Vec<i64>> {
        let mut all: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        for entry in lock(&self.view).iter().flatten() {
            let (name, amount) = entry.split_once(':').expect("a clerk wrote it");
            let amount = amount.parse().expect("a clerk wrote it");
            all.entry(name.to_owned()).or_default().push(amount);
        }
        all
    }

    fn outcomes(&self) -> MutexGuard<'_, Outcomes> {
        lock(&self.outcomes)
    }
}

/// A producer of transfers.
#[derive(Debug)]
pub struct Clerk {
    bank: Bank,
    id: String,
    producer: TransactionalProducer,
    is_initialized: bool,
    count: i32,
}

impl Clerk {
    /// Its transactional id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Makes one transfer, and returns whether its outcome is known. Every fourth transfer is aborted.
    ///
    /// # Errors
    /// The producer cannot be initialized, or a late EndTxn was accepted.
    pub async fn transfer(&mut self) -> Result<bool, String> {
        if !self.is_initialized {
            // This aborts the id's open transaction, unless it is committed already.
            let taken = self.producer.take_over(TIMEOUT_MS).await;
            taken.map_err(|code| format!("{} cannot begin anew: {}", self.id, code.name()))?;
            self.is_initialized = true;
        }
        self.count += 1;
        let (name, commit) = (format!("{}.{}", self.id, self.count), self.count % 4 != 0);
        match self.attempt(&name, commit).await {
            Ok(()) => {
                let mut outcomes = self.bank.outcomes();
                match commit {
                    true => outcomes.committed.insert(name),
                    false => outcomes.aborted.insert(name),
                };
                Ok(true)
            }
            // The coordinator has ended the transaction, or will at the next initialization.
            Err(Stop::Rejected) => {
                self.is_initialized = false;
                Ok(false)
            }
            Err(Stop::Violation(what)) => Err(what),
        }
    }

    async fn attempt(&mut self, name: &str, commit: bool) -> Result<(), Stop> {
        let (count, accounts, topic) = (self.count, self.bank.accounts, self.bank.topic.clone());
        let (from, to) = (count % accounts, (count + 1 + count % (accounts - 1)) % accounts);
        let producer = &mut self.producer;
        producer.send(&topic, from, &format!("{name}:-{count}")).await?;
        // A delayed EndTxn of the previous transaction must not end this one.
        if let Some(code) = producer.send_late_opposite_end().await
            && code == ErrorCode::None
        {
            let what = format!("{name}: the end of an earlier transaction was taken for its own");
            return Err(Stop::Violation(what));
        }
        producer.send(&topic, to, &format!("{name}:{count}")).await?;
        Ok(producer.end(commit).await?)
    }
}

/// Why a transfer has no known outcome.
enum Stop {
    Rejected,
    Violation(String),
}

impl From<ErrorCode> for Stop {
    fn from(_: ErrorCode) -> Self {
        Self::Rejected
    }
}
