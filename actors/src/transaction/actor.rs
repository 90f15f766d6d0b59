//! The actor: runs decisions, appends their records, keeps replies until they are committed, and has
//! markers written.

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
use super::state::{Effects, Refusal, Transactions, Turn};
use crate::coordinators::journal::{Journal, Release};
use crate::coordinators::life;
use crate::coordinators::log::Entry;
use crate::coordinators::time::Alarm;
use crate::coordinators::{CoordinatorLog, CoordinatorLogError, Now};

/// A future that whoever asked may move around.
pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// What a coordinator needs of the cluster around it.
pub trait Surroundings: fmt::Debug + Send + Sync + 'static {
    /// The version by which the coordinator itself ends transactions.
    fn version(&self) -> TransactionVersion;

    /// The lowest producer id that may still be given to a producer.
    fn min_producer_id(&self) -> ProducerId;

    /// A producer id that nobody has or had.
    fn producer_id(&self) -> Pending<Result<ProducerId, ErrorCode>>;

    /// Writes a transaction's markers, signed with the coordinator's epoch. Completes when every
    /// partition has one, or is gone; goes on trying until then.
    fn write_markers(&self, ending: Ending, coordinator_epoch: LeaderEpoch) -> Pending<()>;
}

/// What a coordinator works with.
#[derive(Debug, Clone)]
pub struct TransactionArguments {
    /// Names the actor among its siblings: the partition of `__transaction_state`.
    pub partition: i32,
    /// The leader epoch of that partition, with which markers are signed.
    pub coordinator_epoch: LeaderEpoch,
    /// The partition's log.
    pub log: Arc<dyn CoordinatorLog>,
    /// The cluster.
    pub surroundings: Arc<dyn Surroundings>,
    /// Time.
    pub clock: SharedClock,
    /// The settings.
    pub config: TransactionConfig,
}

/// See [`crate::transaction`].
#[derive(Debug)]
pub(super) struct TransactionCoordinator;

/// What the actor owns.
pub(super) struct CoordinatorState {
    arguments: TransactionArguments,
    /// None until the log was read.
    transactions: Option<Box<Transactions>>,
    journal: Journal,
    alarm: Alarm,
    /// Those who write markers, by transactional id.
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
        let reading = log::load(
            arguments.partition,
            arguments.log.clone(),
            arguments.config.clone(),
        );
        let loaded = |loaded| TransactionMessage(Command::Loaded(loaded));
        Ok(CoordinatorState {
            journal: Journal::new(arguments.log.clone()),
            arguments,
            transactions: None,
            alarm: Alarm::default(),
            marking: BTreeMap::new(),
            _load: life::load(myself, reading, loaded),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<TransactionMessage>,
        TransactionMessage(command): TransactionMessage,
        state: &mut CoordinatorState,
    ) -> Result<(), ActorProcessingErr> {
        let done = state.take(&myself, command);
        done.or_else(|error| life::end(&myself, error))
    }
}

impl CoordinatorState {
    fn take(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        command: Command,
    ) -> Result<(), CoordinatorLogError> {
        match command {
            Command::Loaded(loaded) => {
                let mut transactions = loaded?;
                transactions.reconfigure(self.arguments.config.clone());
                self.transactions = Some(transactions);
                self.decide(myself, None, |transactions, turn| transactions.loaded(turn));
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
                self.decide(myself, None, |transactions, turn| {
                    transactions.complete(turn, &id);
                });
            }
            Command::Wake => {
                self.alarm.clear();
                if self.arguments.log.accepts() {
                    self.decide(myself, None, |transactions, turn| transactions.tick(turn));
                } else {
                    let later_ms = self.now().without_replicas_ms();
                    self.wake_at(myself, Some(later_ms));
                }
            }
            Command::Configure(config) => {
                self.arguments.config.clone_from(&config);
                self.decide(myself, None, |transactions, _| {
                    transactions.reconfigure(config)
                });
            }
            command => self.serve(myself, command),
        }
        Ok(())
    }

    /// Answers a request, now or later.
    fn serve(&mut self, myself: &ActorRef<TransactionMessage>, command: Command) {
        let now = self.now();
        if command.must_write() && !self.arguments.log.accepts() {
            return command.refuse(ErrorCode::CoordinatorNotAvailable);
        }
        match command {
            Command::Init(request, spare_id, port) => {
                let decided = self.decide(myself, spare_id, |transactions, turn| {
                    transactions.init(turn, &request)
                });
                let again = |id, port| Command::Init(request, Some(id), port);
                self.answer_or_fetch_id(myself, decided, port, again);
            }
            Command::End(request, spare_id, port) => {
                let decided = self.decide(myself, spare_id, |transactions, turn| {
                    transactions.end(turn, &request)
                });
                let again = |id, port| Command::End(request, Some(id), port);
                self.answer_or_fetch_id(myself, decided, port, again);
            }
            Command::Add(request, port) => {
                let decided = self.decide(myself, None, |transactions, turn| {
                    transactions.add(turn, &request)
                });
                self.answer(myself, port, decided);
            }
            Command::Describe(id, port) => {
                let described = self.decide(myself, None, |all, _| all.describe(&id));
                self.answer(myself, port, described);
            }
            Command::List(filter, port) => {
                let listed = self.decide(myself, None, |all, _| Ok(all.list(now, &filter)));
                self.answer(myself, port, listed);
            }
            _ => {}
        }
    }

    fn now(&self) -> Now {
        Now::of(&self.arguments.clock)
    }

    /// Decides, and keeps what was decided; none while the log is read.
    fn decide<T>(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        spare_id: Option<ProducerId>,
        decide: impl FnOnce(&mut Transactions, &mut Turn<'_>) -> T,
    ) -> Option<T> {
        let now = self.now();
        let transactions = self.transactions.as_mut()?;
        let mut effects = Effects::default();
        let mut turn = Turn {
            now,
            version: self.arguments.surroundings.version(),
            spare_id,
            min_producer_id: self.arguments.surroundings.min_producer_id(),
            effects: &mut effects,
        };
        let decided = decide(transactions, &mut turn);
        let next_ms = transactions.next_deadline_ms();
        let Effects { records, endings } = effects;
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

    /// Answers when everything that the decision may have seen is committed.
    fn answer<T: Send + 'static>(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        port: Port<T>,
        decided: Option<Result<T, ErrorCode>>,
    ) {
        let Some(answer) = decided else {
            let _ = port.send(Err(ErrorCode::CoordinatorLoadInProgress));
            return;
        };
        let release: Release = Box::new(move || drop(port.send(answer)));
        let flush = || myself.cast(TransactionMessage(Command::Flush)).is_ok();
        self.journal.keep(Vec::new(), vec![release], flush);
    }

    /// As [`Self::answer`], but a request that wants a new producer id comes `again` with one.
    fn answer_or_fetch_id<T: Send + 'static>(
        &mut self,
        myself: &ActorRef<TransactionMessage>,
        decided: Option<Result<T, Refusal>>,
        port: Port<T>,
        again: impl FnOnce(ProducerId, Port<T>) -> Command + Send + 'static,
    ) {
        let decided = match decided {
            Some(Err(Refusal::WantsProducerId)) => {
                let fetching = self.arguments.surroundings.producer_id();
                let myself = myself.clone();
                spawn(async move {
                    match fetching.await {
                        Ok(id) => drop(myself.cast(TransactionMessage(again(id, port)))),
                        Err(code) => drop(port.send(Err(code))),
                    }
                });
                return;
            }
            Some(Err(Refusal::Code(code))) => Some(Err(code)),
            Some(Ok(done)) => Some(Ok(done)),
            None => None,
        };
        self.answer(myself, port, decided);
    }

    fn append(&mut self, myself: &ActorRef<TransactionMessage>) -> Result<(), CoordinatorLogError> {
        let (wall_ms, myself) = (self.now().wall_ms, myself.clone());
        let max_batch_bytes = self.arguments.config.max_batch_bytes;
        self.journal
            .append(wall_ms, max_batch_bytes, move |appended| {
                let _ = myself.cast(TransactionMessage(Command::Committed(appended)));
            })
    }

    fn write_markers(&mut self, myself: &ActorRef<TransactionMessage>, ending: Ending) {
        let id = ending.transactional_id.clone();
        let epoch = self.arguments.coordinator_epoch;
        let writing = self.arguments.surroundings.write_markers(ending, epoch);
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
