//! A bank: each transfer takes from one partition of a topic and gives to another, in one transaction.
//! Whatever becomes of nodes, every reader of committed records finds a transfer whole or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_model::ErrorCode;

use super::{Protocol, TestCluster, TransactionalProducer, read_committed};

/// How long a transfer may take before its coordinator aborts it, in ms.
const TIMEOUT_MS: i32 = 5_000;
/// Between two looks at accounts that cannot be read.
const PAUSE: Duration = Duration::from_millis(200);
/// How long the accounts may take to settle once nothing goes wrong any more.
const PATIENCE: Duration = Duration::from_secs(60);

/// What is certain of transfers, by name.
#[derive(Debug, Default)]
struct Books {
    committed: BTreeSet<String>,
    aborted: BTreeSet<String>,
}

/// What each account shows to readers of committed records: names of transfers, and amounts.
type View = Vec<Vec<String>>;

/// A topic whose partitions are accounts. Clones are the same bank.
#[derive(Debug, Clone)]
pub struct Bank {
    cluster: TestCluster,
    topic: String,
    accounts: i32,
    books: Arc<Mutex<Books>>,
    /// What auditors have seen.
    view: Arc<Mutex<View>>,
}

impl Bank {
    /// A bank with a topic of its own.
    ///
    /// # Panics
    /// The topic takes too long.
    pub async fn open(cluster: &TestCluster, topic: &str, accounts: i32) -> Self {
        let copies = cluster.ids().count().min(3) as i16;
        cluster.create_topic(topic, accounts, copies).await;
        Self {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            accounts,
            books: Arc::default(),
            view: Arc::new(Mutex::new(vec![Vec::new(); accounts as usize])),
        }
    }

    /// Somebody who moves money under a transactional id of this name.
    pub fn clerk(&self, id: &str, protocol: Protocol) -> Clerk {
        Clerk {
            bank: self.clone(),
            id: id.to_owned(),
            producer: TransactionalProducer::new(&self.cluster, id, protocol),
            is_in_office: false,
            count: 0,
        }
    }

    /// How many transfers were certainly committed.
    pub fn committed(&self) -> usize {
        self.books().committed.len()
    }

    /// Looks at all accounts: nothing that was seen has changed its place, nothing is there twice,
    /// nothing of an aborted transfer. A leader that is new may show less for a moment.
    ///
    /// # Errors
    /// What is wrong.
    pub async fn audit(&self) -> Result<(), String> {
        for account in 0..self.accounts {
            let now = self.look(account).await;
            let mut view = lock(&self.view);
            let before = &mut view[account as usize];
            if let Some((was, is)) = before.iter().zip(&now).find(|(was, is)| was != is) {
                return Err(format!("account {account} showed {was} and shows {is}"));
            }
            if now.len() > before.len() {
                *before = now;
            }
        }
        let books = self.books();
        for (name, amounts) in self.transfers() {
            let once: BTreeSet<i64> = amounts.iter().copied().collect();
            if once.len() < amounts.len() {
                return Err(format!("{name} is there twice: {amounts:?}"));
            }
            if books.aborted.contains(&name) {
                return Err(format!("{name} was aborted, and is seen"));
            }
        }
        Ok(())
    }

    /// Waits, when nobody moves money any more, until every transfer that was seen is whole and every
    /// one that was acknowledged is seen; then the sum of all accounts is what it was.
    ///
    /// # Errors
    /// What is wrong, or does not come.
    pub async fn settle(&self) -> Result<(), String> {
        let clock = self.cluster.clock();
        let until = clock.monotonic() + PATIENCE;
        loop {
            self.audit().await?;
            let all = self.transfers();
            let torn = all.iter().find(|(_, amounts)| amounts.len() != 2);
            let lost = {
                let books = self.books();
                let lost = books.committed.iter().find(|name| !all.contains_key(*name));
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
            clock.sleep(PAUSE).await;
        }
    }

    async fn look(&self, account: i32) -> Vec<String> {
        let mut client = self.cluster.client("auditor");
        let mut turn = 0;
        loop {
            let running = self.cluster.running();
            turn += 1;
            if !running.is_empty() {
                let via = running[turn % running.len()];
                let seen = read_committed(&mut client, via, &self.topic, account).await;
                if let Some(seen) = seen {
                    return seen;
                }
            }
            self.cluster.clock().sleep(PAUSE).await;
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

    fn books(&self) -> MutexGuard<'_, Books> {
        lock(&self.books)
    }
}

/// Somebody who moves money.
#[derive(Debug)]
pub struct Clerk {
    bank: Bank,
    id: String,
    producer: TransactionalProducer,
    is_in_office: bool,
    count: i32,
}

impl Clerk {
    /// Its transactional id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Moves money once; whether it is certain how that ended. Every fourth transfer is aborted.
    ///
    /// # Errors
    /// Something happened that must not.
    pub async fn transfer(&mut self) -> Result<bool, String> {
        if !self.is_in_office {
            // What was open under the id is aborted, if it is not committed already.
            let taken = self.producer.take_over(TIMEOUT_MS).await;
            taken.map_err(|code| format!("{} cannot begin anew: {}", self.id, code.name()))?;
            self.is_in_office = true;
        }
        self.count += 1;
        let (name, commit) = (format!("{}.{}", self.id, self.count), self.count % 4 != 0);
        match self.attempt(&name, commit).await {
            Ok(()) => {
                let mut books = self.bank.books();
                match commit {
                    true => books.committed.insert(name),
                    false => books.aborted.insert(name),
                };
                Ok(true)
            }
            // Another has ended what it began, or will.
            Err(Stop::Refused) => {
                self.is_in_office = false;
                Ok(false)
            }
            Err(Stop::Wrong(what)) => Err(what),
        }
    }

    async fn attempt(&mut self, name: &str, commit: bool) -> Result<(), Stop> {
        let (count, accounts, topic) = (self.count, self.bank.accounts, self.bank.topic.clone());
        let (from, to) = (count % accounts, (count + 1 + count % (accounts - 1)) % accounts);
        let producer = &mut self.producer;
        producer.send(&topic, from, &format!("{name}:-{count}")).await?;
        // What the network kept back since the last transaction, and says the contrary.
        if let Some(code) = producer.repeat_last_end_as_its_contrary().await
            && code == ErrorCode::None
        {
            let what = format!("{name}: the end of an earlier transaction was taken for its own");
            return Err(Stop::Wrong(what));
        }
        producer.send(&topic, to, &format!("{name}:{count}")).await?;
        Ok(producer.end(commit).await?)
    }
}

/// Why a transfer came to no certain end.
enum Stop {
    Refused,
    Wrong(String),
}

impl From<ErrorCode> for Stop {
    fn from(_: ErrorCode) -> Self {
        Self::Refused
    }
}
