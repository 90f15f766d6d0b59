//! `ConnectorWorker`: the actor of one task.
//!
//! - Supervised by `Tasks`, which restarts it with backoff.
//! - Owns the task's Kafka clients and the connector's thread.
//! - Receives the outcome of its own run. It runs no plugin code.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::supervisor::{
    Backoff, ChildSpec, Fatal, MessageCounter, Restart, Shutdown, spawn_counted,
};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Isolated, Stall, StallKind, TaskGuard, locks, watch};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

use super::batch_limit::BatchLimit;
use super::health::{Decision, Health};
use super::run;
use crate::api::Report;
use crate::control::{ConnectorRecord, TaskId, TaskState, TaskStatus};
use crate::failure::Failure;
use crate::limits::{MAX_TRACKED_TOPICS, STOP_TIMEOUT};
use crate::shared::Shared;

const FIRST_BACKOFF: Duration = Duration::from_millis(25);
const DEFAULT_MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A run of this length resets the backoff.
const BACKOFF_RESET: Duration = Duration::from_secs(5);

static FAILING: StallKind = StallKind {
    symptom: "cannot run a connector's task",
    remedy: "Repair the cause. A task that has given up then needs `odeon connector restart`. Or stop the connector \
             with `odeon connector stop`.",
};

static INCOMPLETE: StallKind = StallKind {
    symptom: "runs a connector that cannot deliver all of its data",
    remedy: "`odeon connector describe` lists each problem with its remedy.",
};

/// A task in one epoch: what its actor's incarnations share with each other and with `Membership`.
pub(crate) struct Task {
    pub(crate) id: TaskId,
    pub(crate) epoch: i64,
    pub(super) record: Arc<ConnectorRecord>,
    pub(super) worker: Arc<Shared>,
    progress: Mutex<Progress>,
    /// What the connector reports through its `TaskContext`.
    pub(super) report: Arc<Mutex<Report>>,
    /// Notifies `Membership` that the state has changed.
    notify: Box<dyn Fn() + Send + Sync>,
}

pub(super) struct Progress {
    pub(super) health: Health,
    /// The records in a sink's `put`, and between its flushes. They outlast a run, which a timeout ends.
    pub(super) put_limit: BatchLimit,
    pub(super) flush_limit: BatchLimit,
    /// Threads of earlier runs that may still be running.
    pub(super) threads: Vec<Isolated>,
    /// The topics used since `Membership` last collected them.
    topics: BTreeSet<Arc<str>>,
    /// Counts the task's records as its actor's messages.
    pub(super) messages: MessageCounter,
    stall: Stall,
    problems: Stall,
    /// The problems that the worker has found, in addition to those that the connector reports.
    pub(super) found: Vec<String>,
}

impl Task {
    pub(crate) fn new(
        id: TaskId,
        epoch: i64,
        record: Arc<ConnectorRecord>,
        worker: Arc<Shared>,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Self> {
        let progress = Mutex::new(Progress {
            health: Health::new(epoch),
            put_limit: BatchLimit::FIRST_PUT,
            flush_limit: BatchLimit::FIRST_FLUSH,
            threads: Vec::new(),
            topics: BTreeSet::new(),
            messages: MessageCounter::default(),
            stall: worker.stalls.track(&FAILING),
            problems: worker.stalls.track(&INCOMPLETE),
            found: Vec::new(),
        });
        let notify = Box::new(notify);
        Arc::new(Self { id, epoch, record, worker, progress, report: Arc::default(), notify })
    }

    /// The actor's name in the supervision tree.
    pub(crate) fn actor_name(&self) -> String {
        format!("ConnectorWorker {}", self.id)
    }

    pub(crate) fn child_spec(self: &Arc<Self>) -> ChildSpec {
        let max = self.record.config.get("errors.retry.delay.max.ms");
        let max = max.and_then(|max| max.trim().parse().ok());
        let max = max.map_or(DEFAULT_MAX_BACKOFF, Duration::from_millis);
        let mut backoff = Backoff::new(FIRST_BACKOFF, max.max(FIRST_BACKOFF));
        backoff.reset_after = BACKOFF_RESET;
        let task = Arc::clone(self);
        let start = move |parent| {
            task.progress().messages = MessageCounter::current();
            let spawning = spawn_counted(ConnectorWorker, Arc::clone(&task), parent);
            async { Ok(spawning.await?) }
        };
        let spec = ChildSpec::new(self.actor_name(), Restart::Transient, start);
        spec.backoff(backoff).shutdown(Shutdown::After(STOP_TIMEOUT))
    }

    pub(crate) fn status(&self) -> TaskStatus {
        let mut status = self.progress().health.status().clone();
        status.counters.report = self.full_report();
        status
    }

    fn full_report(&self) -> Report {
        let report = locks::lock(&self.report).clone();
        report.with_problems(&self.progress().found)
    }

    /// Passes the connector's problems to the node's health, also while a long call of the connector is in flight.
    pub(crate) fn publish_problems(&self) {
        self.update(|_| ());
    }

    /// The topics that were used since the last call.
    pub(crate) fn take_topics(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.progress().topics)
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        locks::lock(&self.progress)
    }

    pub(super) fn used_topic(&self, topic: &Arc<str>) {
        let topics = &mut self.progress().topics;
        if topics.len() < MAX_TRACKED_TOPICS && !topics.contains(topic) {
            topics.insert(Arc::clone(topic));
        }
    }

    /// Changes the task's health, and notifies `Membership` if the state or the error changed.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Health) -> T) -> T {
        let summary =
            |status: &TaskStatus| (status.state, status.is_retrying, status.error.clone());
        let problem = self.full_report().summary();
        let mut progress = self.progress();
        match problem {
            Some(_) if self.worker.host.authorization().is_some() => {
                progress.problems.fail(&self.id, "its status has problems");
            }
            Some(problem) => progress.problems.fail(&self.id, problem),
            None => progress.problems.clear(),
        }
        let before = summary(progress.health.status());
        let records = progress.health.status().counters.records;
        let result = change(&mut progress.health);
        let committed = progress.health.status().counters.records - records;
        progress.messages.add(committed);
        if summary(progress.health.status()) != before {
            let Progress { health, stall, .. } = &mut *progress;
            match health.failure() {
                // Health needs no right to describe the connector.
                Some(_) if self.worker.host.authorization().is_some() => {
                    stall.fail(&self.id, "`odeon connector describe` shows the error");
                }
                Some(error) => stall.fail(&self.id, error),
                None => stall.clear(),
            }
            (self.notify)();
        }
        result
    }

    fn retry_timeout(&self) -> Option<Duration> {
        let timeout = self.record.config.get("errors.retry.timeout")?;
        timeout.trim().parse().ok().map(Duration::from_millis)
    }
}

struct ConnectorWorker;

/// The run has ended by itself.
struct Failed(Failure);

impl ractor::Message for Failed {}

struct Running {
    task: Arc<Task>,
    stop: watch::Sender<bool>,
    run: TaskGuard<()>,
}

#[ractor::async_trait]
impl Actor for ConnectorWorker {
    type Msg = Failed;
    type State = Running;
    type Arguments = Arc<Task>;

    async fn pre_start(
        &self,
        myself: ActorRef<Failed>,
        task: Arc<Task>,
    ) -> Result<Running, ActorProcessingErr> {
        let now = task.worker.clock.monotonic();
        task.update(|health| health.start(now));
        let (stop, stopping) = watch::channel(false);
        let (id, running) =
            (task.id.clone(), run::run(Arc::clone(&task), myself.get_cell(), stopping));
        let run = TaskGuard::spawn(async move {
            let crashed = |panic| Err(Failure::crash(format!("the task panicked: {panic}")));
            if let Err(failure) = catch_panic(running).await.unwrap_or_else(crashed) {
                let error = failure.message.clone();
                if myself.cast(Failed(failure)).is_err() {
                    tracing::warn!(task = %id, error, "connector task failed while it was stopping");
                }
            }
        });
        Ok(Running { task, stop, run })
    }

    async fn handle(
        &self,
        myself: ActorRef<Failed>,
        Failed(failure): Failed,
        state: &mut Running,
    ) -> Result<(), ActorProcessingErr> {
        let task = &state.task;
        let now = task.worker.clock.monotonic();
        let decision = task.update(|health| health.failed(&failure, task.retry_timeout(), now));
        let status = task.status();
        let error = status.error.filter(|_| status.state == TaskState::Failed);
        match (decision, error) {
            // The supervisor logs it.
            (Decision::Restart, error) => return Err(error.unwrap_or_default().into()),
            (Decision::GiveUp, Some(error)) => {
                tracing::error!(task = %task.id, error, "connector task failed and will not restart by itself");
                return Err(Fatal(error).into());
            }
            (Decision::GiveUp, None) => myself.stop(Some(failure.message)),
        }
        Ok(())
    }

    /// The run learns of the end of the connector's actor through its mailbox, on the connector's thread.
    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Failed>,
        _: SupervisionEvent,
        _: &mut Running,
    ) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Failed>,
        state: &mut Running,
    ) -> Result<(), ActorProcessingErr> {
        state.stop.send_replace(true);
        state.run.join().await;
        Ok(())
    }
}
