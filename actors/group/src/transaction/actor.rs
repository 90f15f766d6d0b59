//! The transaction coordinator's I/O shell: it runs requests against the pure state, appends the records, sends replies
//! and starts marker writes.
//!
//! A reply waits until all records that its request wrote or saw are committed. Markers are written only after the
//! decision to commit or abort is committed. A failed append ends the actor, which restarts by replaying the log.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use odeon_kernel::{SharedClock, TaskGuard, spawn};
use odeon_model::{ErrorCode, LeaderEpoch, ProducerId};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::command::{Command, Port, TransactionMessage};
use super::config::TransactionConfig;
use super::log;
use super::message::{Ending, TransactionVersion};
use super::state::{DecisionContext, Effects, Refusal, Transactions};
use crate::coordinators::journal::{Journal, Release};
use crate::coordinators::lifecycle;
use crate::coordinators::log::Entry;
use crate::coordinators::time::Alarm;
use crate::coordinators::{CoordinatorLog, CoordinatorLogError, Now};

/// A boxed future that can be moved to another task.
pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The cluster services that a transaction coordinator depends on.
pub trait ClusterServices: fmt::Debug + Send + Sync + 'static {
    /// The cluster's transaction version, used when the coordinator aborts a transaction itself.
    fn version(&self) -> TransactionVersion;

    /// The lowest producer id that may still be given to a producer.
    fn min_producer_id(&self) -> ProducerId;

    /// Allocates a producer id that has never been used.
    fn producer_id(&self) -> Pending<Result<ProducerId, ErrorCode>>;

    /// Writes a transaction's markers with the coordinator's epoch. Retries until every partition has its marker or has
    /// been deleted.
    fn write_markers(&self, ending: Ending, coordinator_epoch: LeaderEpoch) -> Pending<()>;
}

/// A transaction coordinator's dependencies.
#[derive(Debug, Clone)]
pub struct TransactionArguments {
    /// The partition of `__transaction_state`, which also names the actor in the supervision tree.
    pub partition: i32,
    /// That partition's leader epoch. Markers carry it, so that partitions can fence older coordinators.
    pub coordinator_epoch: LeaderEpoch,
    /// The partition's log.
    pub log: Arc<dyn CoordinatorLog>,
    /// Allocates producer ids and writes markers.
    pub cluster: Arc<dyn ClusterServices>,
    /// The clock for timeouts and record timestamps.
    pub clock: SharedClock,
    /// The coordinator's settings.
    pub config: TransactionConfig,
}

/// The actor that coordinates the transactional ids of one partition. See [`crate::transaction`].
#[derive(Debug)]
pub(super) struct TransactionCoordinator;

pub(super) struct CoordinatorState {
    arguments: TransactionArguments,
    /// `None` until the log has been replayed.
    transactions: Option<Box<Transactions>>,
    journal: Journal,
    alarm: Alarm,
    /// The tasks that are writing markers, by transactional id.
    marking: BTreeMap<Arc<str>, TaskGuard<()>>,
    _load: TaskGuard<()>,
}

#[ractor::async_trait]
impl Actor for TransactionCoordinator {
    type Msg = TransactionMessage;
    type State = CoordinatorState;
    type Arguments = TransactionArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<TransactionMessage>,
        arguments: TransactionArguments,
    ) -> Result<CoordinatorState, ActorProcessingErr> {
        let reading =
            log::load(arguments.partition, arguments.log.clone(), arguments.config.clone());
        let loaded = |loaded| TransactionMessage(Command::Loaded(loaded));
        Ok(CoordinatorState {
            journal: Journal::new(arguments.log.clone()),
            arguments,
            transactions: None,
            alarm: Alarm::default(),
            marking: BTreeMap::new(),
            _load: lifecycle::load(myself, reading, loaded),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<TransactionMessage>,
        TransactionMessage(command): TransactionMessage,
        state: &mut CoordinatorState,
    ) -> Result<(), ActorProcessingErr> {
        state.update_batch_limit();
        let done = state.handle_command(&myself, command);
        done.or_else(|error| lifecycle::end(&myself, error))
    }
}

impl CoordinatorState {
    fn update_batch_limit(&mut self) {
        let (config, bytes) = (&mut self.arguments.config, self.arguments.log.max_batch_bytes());
        if std::mem::replace(&mut config.max_batch_bytes, bytes) != bytes
            && let Some(transactions) = &mut self.transactions
        {
            transactions.reconfigure(config.clone());
        }
    }

    fn handle_command(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        command: Command,
    ) -> Result<(), CoordinatorLogError> {
        match command {
            Command::Loaded(loaded) => {
                let mut transactions = loaded?;
                transactions.reconfigure(self.arguments.config.clone());
                self.transactions = Some(transactions);
                self.decide(myself, None, |transactions, context| transactions.loaded(context));
            }
            Command::Flush => self.append(myself)?,
            Command::Committed(appended) => {
                self.journal.committed(appended)?;
                self.append(myself)?;
            }
            Command::WriteMarkers(endings) => {
                for ending in endings {
                    self.write_markers(myself, ending);
                }
            }
            Command::Marked(id) => {
                self.marking.remove(&id);
                self.decide(myself, None, |transactions, context| {
                    transactions.complete(context, &id);
                });
            }
            Command::Wake => {
                self.alarm.clear();
                if self.arguments.log.accepts() {
                    self.decide(myself, None, |transactions, context| transactions.tick(context));
                } else {
                    let later_ms = self.now().without_replicas_ms();
                    self.wake_at(myself, Some(later_ms));
                }
            }
            command => self.serve(myself, command),
        }
        Ok(())
    }

    /// Handles a request. The reply may be sent later.
    fn serve(&mut self, myself: &ActorRef<TransactionMessage>, command: Command) {
        let now = self.now();
        let can_write = self.arguments.log.accepts();
        if command.must_write() && !can_write {
            return command.refuse(ErrorCode::CoordinatorNotAvailable);
        }
        match command {
            Command::Init(request, spare_id, port) => {
                let decided = self.decide(myself, spare_id, |transactions, context| {
                    let result = transactions.init(context, &request);
                    context.confirm(result)
                });
                let retry = |id, port| Command::Init(request, Some(id), port);
                self.reply_or_fetch_id(myself, decided, port, retry);
            }
            Command::End(request, spare_id, port) => {
                let decided = self.decide(myself, spare_id, |transactions, context| {
                    let result = transactions.end(context, &request);
                    context.confirm(result)
                });
                let retry = |id, port| Command::End(request, Some(id), port);
                self.reply_or_fetch_id(myself, decided, port, retry);
            }
            Command::Add(request, port) => {
                let decided = self.decide(myself, None, |transactions, context| {
                    let result = transactions.add(context, &request);
                    context.confirm_add(&request, result, can_write)
                });
                self.reply(myself, port, decided);
            }
            Command::Describe(id, port) => {
                let described = self.decide(myself, None, |all, _| all.describe(&id));
                self.reply(myself, port, described);
            }
            Command::List(filter, port) => {
                let listed = self.decide(myself, None, |all, _| Ok(all.list(now, &filter)));
                self.reply(myself, port, listed);
            }
            _ => {}
        }
    }

    fn now(&self) -> Now {
        Now::of(&self.arguments.clock)
    }

    /// Runs a decision and stages its effects. Returns `None` while the log is being replayed.
    fn decide<T>(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        spare_id: Option<ProducerId>,
        decide: impl FnOnce(&mut Transactions, &mut DecisionContext<'_>) -> T,
    ) -> Option<T> {
        let now = self.now();
        let transactions = self.transactions.as_mut()?;
        let mut effects = Effects::default();
        let mut context = DecisionContext {
            now,
            version: self.arguments.cluster.version(),
            spare_id,
            min_producer_id: self.arguments.cluster.min_producer_id(),
            effects: &mut effects,
        };
        let decided = decide(transactions, &mut context);
        let next_ms = transactions.next_deadline_ms();
        let Effects { records, endings } = effects;
        transactions.charge(&records);
        let mut releases: Vec<Release> = Vec::new();
        if !endings.is_empty() {
            let myself = myself.clone();
            releases.push(Box::new(move || {
                let _ = myself.cast(TransactionMessage(Command::WriteMarkers(endings)));
            }));
        }
        let flush = || myself.cast(TransactionMessage(Command::Flush)).is_ok();
        let entries = records.into_iter().map(Entry::Record).collect();
        self.journal.keep(entries, releases, flush);
        self.wake_at(myself, next_ms);
        Some(decided)
    }

    fn wake_at(&mut self, myself: &ActorRef<TransactionMessage>, at_ms: Option<i64>) {
        let myself = myself.clone();
        self.alarm.set(&self.arguments.clock, at_ms, move || {
            let _ = myself.cast(TransactionMessage(Command::Wake));
        });
    }

    /// Replies once all records that the decision wrote or saw are committed.
    fn reply<T: Send + 'static>(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        port: Port<T>,
        decided: Option<Result<T, ErrorCode>>,
    ) {
        let Some(reply) = decided else {
            let _ = port.send(Err(ErrorCode::CoordinatorLoadInProgress));
            return;
        };
        let release: Release = Box::new(move || drop(port.send(reply)));
        let flush = || myself.cast(TransactionMessage(Command::Flush)).is_ok();
        self.journal.keep(Vec::new(), vec![release], flush);
    }

    /// Like [`Self::reply`], but if the request needs a new producer id, allocates one and resubmits the request.
    fn reply_or_fetch_id<T: Send + 'static>(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        decided: Option<Result<T, Refusal>>,
        port: Port<T>,
        retry: impl FnOnce(ProducerId, Port<T>) -> Command + Send + 'static,
    ) {
        let decided = match decided {
            Some(Err(Refusal::NeedsProducerId)) => {
                let fetching = self.arguments.cluster.producer_id();
                let myself = myself.clone();
                spawn(async move {
                    match fetching.await {
                        Ok(id) => drop(myself.cast(TransactionMessage(retry(id, port)))),
                        Err(code) => drop(port.send(Err(code))),
                    }
                });
                return;
            }
            Some(Err(Refusal::Code(code))) => Some(Err(code)),
            Some(Ok(done)) => Some(Ok(done)),
            None => None,
        };
        self.reply(myself, port, decided);
    }

    fn append(&mut self, myself: &ActorRef<TransactionMessage>) -> Result<(), CoordinatorLogError> {
        let (wall_ms, myself) = (self.now().wall_ms, myself.clone());
        let max_batch_bytes = self.arguments.config.max_batch_bytes;
        self.journal.append(wall_ms, max_batch_bytes, move |appended| {
            let _ = myself.cast(TransactionMessage(Command::Committed(appended)));
        })
    }

    fn write_markers(&mut self, myself: &ActorRef<TransactionMessage>, ending: Ending) {
        let id = ending.transactional_id.clone();
        let epoch = self.arguments.coordinator_epoch;
        let writing = self.arguments.cluster.write_markers(ending, epoch);
        let (myself, marked) = (myself.clone(), id.clone());
        let task = TaskGuard::spawn(async move {
            writing.await;
            let _ = myself.cast(TransactionMessage(Command::Marked(marked)));
        });
        self.marking.insert(id, task);
    }
}

impl fmt::Debug for CoordinatorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoordinatorState")
            .field("partition", &self.arguments.partition)
            .field("loaded", &self.transactions.is_some())
            .field("journal", &self.journal)
            .finish_non_exhaustive()
    }
}
