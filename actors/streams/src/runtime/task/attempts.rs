//! Runs the attempts of durable actors' calls, concurrently with their task.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::TaskGuard;
use odeon_kernel::task::catch_panic;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tracing::Instrument;

use super::{Role, role};
use crate::TaskId;
use crate::durable::activity::{Activity, Ended, Started, Work};
use crate::durable::call::{Run, Service, TimedOut};
use crate::durable::call_queue::Pacer;
use crate::durable::wire::key_text;
use crate::runtime::instance::{Context, Instance};

/// A service as one instance runs it. All its tasks share the permits.
pub(in crate::runtime) struct Runner {
    service: Arc<Service>,
    run: Run,
    permits: Semaphore,
    /// The rate limit by which the tasks choose attempts.
    choices: Arc<Pacer>,
    /// The same for their starts, which a slow commit or a wait for permits would bring together.
    starts: Pacer,
}

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Runner").field(&self.service.name).finish()
    }
}

impl Runner {
    pub(in crate::runtime) fn all(context: &Context) -> Vec<Self> {
        let runner = |service: &Arc<Service>| Self {
            service: Arc::clone(service),
            run: (service.open)(&context.client),
            permits: Semaphore::new(service.policy.concurrency),
            choices: Arc::default(),
            starts: Pacer::default(),
        };
        context.topology.services.iter().map(runner).collect()
    }

    /// Waits until the concurrency and the rate limit allow an attempt.
    async fn admit(&self, instance: &Instance) -> Option<SemaphorePermit<'_>> {
        let permit = self.permits.acquire().await.ok();
        let interval = self.service.policy.interval();
        if !interval.is_zero() {
            let now = instance.context.seams.clock.monotonic();
            instance
                .sleep(self.starts.reserve(now, interval) - now)
                .await;
        }
        permit
    }
}

/// The attempts of one ownership of a task. They outlive its engine.
pub(super) struct Attempts {
    instance: Arc<Instance>,
    id: TaskId,
    ownership: u64,
    /// By their rows, until the engine gets their outcome.
    running: BTreeMap<Bytes, TaskGuard<()>>,
    sender: mpsc::UnboundedSender<Ended>,
    /// The engine limits the attempts that have started and whose end it has not seen.
    pub(super) ended: mpsc::UnboundedReceiver<Ended>,
}

impl Attempts {
    pub(super) fn new(instance: &Arc<Instance>, id: TaskId, ownership: u64) -> Self {
        let (sender, ended) = mpsc::unbounded_channel();
        Self {
            instance: Arc::clone(instance),
            id,
            ownership,
            running: BTreeMap::new(),
            sender,
            ended,
        }
    }

    /// Prepares a new engine.
    pub(super) fn attach(&self, actors: &mut Activity) {
        let runners = self.instance.runners.iter();
        actors.calls.pacers = runners.map(|one| Arc::clone(&one.choices)).collect();
        actors.calls.inherited = self.running.keys().cloned().collect();
    }

    /// Drops and starts the attempts of a committed bundle. None starts once the task is to stop.
    pub(super) fn apply(&mut self, work: &Work) {
        for row in &work.cancelled {
            self.running.remove(row);
        }
        for started in work.started.iter().cloned() {
            let (instance, sender) = (Arc::clone(&self.instance), self.sender.clone());
            let (id, active, row) = (self.id, Role::Active(self.ownership), started.row.clone());
            let run = async move {
                let _permit = tokio::select! {
                    biased;
                    () = instance.until_assignment(|assignment| role(assignment, id) != active) => return,
                    permit = instance.runners[started.service].admit(&instance) => permit,
                };
                drop(sender.send(attempt(&instance, started).await));
            };
            self.running.insert(row, TaskGuard::spawn(run));
        }
    }

    /// Gives the engine an outcome that was already received, and all others.
    pub(super) fn deliver(&mut self, first: Option<Ended>, actors: &mut Activity) {
        let others = std::iter::from_fn(|| self.ended.try_recv().ok());
        for ended in first.into_iter().chain(others) {
            self.running.remove(&ended.0.row);
            actors.ended.push(ended);
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.values().any(|attempt| !attempt.is_finished())
    }

    /// Whether any task that is to stop has running attempts. Those tasks move together, and may ask each other, so
    /// all of them handle commands until then.
    pub(super) fn is_draining(&self) -> bool {
        let busy: Vec<TaskId> = (self.instance.reports.borrow().iter())
            .filter_map(|(id, report)| report.has_attempts.then_some(*id))
            .collect();
        let assignment = self.instance.assignment.borrow();
        busy.into_iter()
            .any(|id| !matches!(role(&assignment, id), Role::Active(_)))
    }

    pub(super) fn drop_all(&mut self) {
        self.running.clear();
    }
}

impl Drop for Attempts {
    fn drop(&mut self) {
        self.instance
            .report(self.id, |report| report.has_attempts = false);
    }
}

async fn attempt(instance: &Instance, started: Started) -> Ended {
    let Runner { service, run, .. } = &instance.runners[started.service];
    if instance.now_ms() >= started.deadline {
        return (
            started,
            Err("it waited for other calls until its deadline".into()),
        );
    }
    let span = tracing::info_span!(
        "call",
        application = instance.application(),
        name = service.name,
        key = key_text(&started.attempt.actor_key),
        idempotency_key = started.attempt.idempotency_key,
        traceparent = started.attempt.header("traceparent"),
    );
    let call = catch_panic(async { run(&started.argument, started.attempt.clone()).await });
    let result = match instance
        .within(service.policy.timeout, call.instrument(span))
        .await
    {
        Some(Ok(result)) => result,
        Some(Err(panic)) => Err(format!("the service panicked: {panic}").into()),
        None => Err(TimedOut(service.policy.timeout).into()),
    };
    (started, result)
}
