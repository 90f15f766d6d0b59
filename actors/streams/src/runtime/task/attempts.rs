//! Runs the attempts of durable actors' calls, concurrently with their task.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Clock, TaskGuard};
use tokio::sync::{Mutex, Notify, Semaphore, SemaphorePermit, mpsc};
use tracing::Instrument;

use super::{Role, role};
use crate::durable::activity::{Activity, Ended, Started, Work};
use crate::durable::call::{Notice, Output, Run, Service, TimedOut};
use crate::durable::call_queue::Pacer;
use crate::durable::wire::key_text;
use crate::runtime::instance::{Context, Instance};
use crate::{BoxError, TaskId};

/// A service as one instance runs it. All its tasks share the permits.
pub(in crate::runtime) struct Runner {
    service: Arc<Service>,
    run: Run,
    permits: Semaphore,
    /// The free memory for asks that wait for a later reply, in bytes.
    parking: Semaphore,
    /// The rate limit by which the tasks choose attempts.
    choices: Arc<Pacer>,
    /// The same for their starts, which a slow commit or a wait for permits would bring together.
    starts: StartLimit,
}

/// The most memory for the asks of one service that wait for a later reply.
const MAX_PARKED_BYTES: usize = 64 << 20;
/// An estimate for one of them, without the copies of its argument and headers.
const PARKED_OVERHEAD: usize = 6 << 10;

/// How late an attempt may start without delaying the next. Otherwise the resolution of timers would lower the rate.
const TIMER_SLACK: Duration = Duration::from_millis(5);

/// The earliest time of the next attempt. Only one attempt waits for it, so a pause does not release several together.
#[derive(Default)]
struct StartLimit(Mutex<Duration>);

impl StartLimit {
    /// Cancel safe: an attempt that is dropped uses no slot.
    async fn wait(&self, clock: &dyn Clock, interval: Duration) {
        let arrival = clock.monotonic();
        let mut next = self.0.lock().await;
        let slot = arrival.max(*next);
        let delay = slot.saturating_sub(clock.monotonic());
        if !delay.is_zero() {
            clock.sleep(delay).await;
        }
        *next = slot.max(clock.monotonic().saturating_sub(TIMER_SLACK)) + interval;
    }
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
            parking: Semaphore::new(MAX_PARKED_BYTES),
            choices: Arc::default(),
            starts: StartLimit::default(),
        };
        context.topology.services.iter().map(runner).collect()
    }

    /// Waits until the concurrency and the rate limit allow an attempt.
    async fn admit(&self, instance: &Instance) -> Option<SemaphorePermit<'_>> {
        let permit = self.permits.acquire().await.ok();
        let interval = self.service.policy.interval();
        if !interval.is_zero() {
            self.starts.wait(&*instance.context.seams.clock, interval).await;
        }
        permit
    }

    /// Reserves the memory of an ask that waits without a slot.
    fn park(&self, started: &Started) -> Result<SemaphorePermit<'_>, BoxError> {
        let headers = started.attempt.headers.iter();
        let headers = headers.map(|one| one.key.len() + one.value.as_ref().map_or(0, Bytes::len));
        let bytes = PARKED_OVERHEAD + 4 * (started.argument.len() + headers.sum::<usize>());
        let permit = self.parking.try_acquire_many(bytes.min(MAX_PARKED_BYTES) as u32);
        permit.map_err(|_| {
            "the actor replies later, and too many asks of this host already wait".into()
        })
    }
}

/// The attempts of one ownership of a task. They outlive its engine.
pub(super) struct Attempts {
    instance: Arc<Instance>,
    id: TaskId,
    ownership: u64,
    /// By their rows, until the engine gets their outcome.
    running: BTreeMap<Bytes, TaskGuard<()>>,
    /// Those of them that wait without a slot.
    parked: BTreeMap<Bytes, Started>,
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
            parked: BTreeMap::new(),
            sender,
            ended,
        }
    }

    /// Prepares a new engine.
    pub(super) fn attach(&self, actors: &mut Activity) {
        let runners = self.instance.runners.iter();
        actors.calls.pacers = runners.map(|one| Arc::clone(&one.choices)).collect();
        actors.calls.inherited = self.running.keys().cloned().collect();
        actors.ended.extend(self.parked.values().map(parked));
    }

    /// Drops and starts the attempts of a committed bundle. None starts once the task is to stop.
    pub(super) fn apply(&mut self, work: &Work) {
        for row in &work.cancelled {
            self.running.remove(row);
            self.parked.remove(row);
        }
        for started in work.started.iter().cloned() {
            let (instance, sender) = (Arc::clone(&self.instance), self.sender.clone());
            let (id, active, row) = (self.id, Role::Active(self.ownership), started.row.clone());
            let run = async move {
                let permit = tokio::select! {
                    biased;
                    () = instance.until_assignment(|assignment| role(assignment, id) != active) => return,
                    permit = instance.runners[started.service].admit(&instance) => permit,
                };
                let waits = Arc::new(Notify::new());
                let park = async {
                    waits.notified().await;
                    let _memory = instance.runners[started.service].park(&started)?;
                    drop(permit);
                    drop(sender.send(parked(&started)));
                    std::future::pending::<Result<Output, BoxError>>().await
                };
                let result = tokio::select! {
                    biased;
                    result = attempt(&instance, &started, Arc::clone(&waits)) => result,
                    result = park => result,
                };
                drop(sender.send((started, result)));
            };
            self.running.insert(row, TaskGuard::spawn(run));
        }
    }

    /// Gives the engine an outcome that was already received, and all others.
    pub(super) fn deliver(&mut self, first: Option<Ended>, actors: &mut Activity) {
        let others = std::iter::from_fn(|| self.ended.try_recv().ok());
        for ended in first.into_iter().chain(others) {
            let (started, result) = &ended;
            let notice = result.as_ref().err().and_then(|error| error.downcast_ref::<Notice>());
            if !matches!(notice, Some(Notice::Parked)) {
                self.running.remove(&started.row);
                self.parked.remove(&started.row);
            } else if self.running.contains_key(&started.row) {
                self.parked.insert(started.row.clone(), started.clone());
            }
            actors.ended.push(ended);
        }
    }

    /// A parked ask does not delay a stop: the next owner repeats it with its request id.
    pub(super) fn is_busy(&self) -> bool {
        self.running.len() > self.parked.len()
            && self
                .running
                .iter()
                .any(|(row, attempt)| !attempt.is_finished() && !self.parked.contains_key(row))
    }

    /// Whether any task that is to stop has running attempts. Those tasks move together, and may ask each other, so
    /// all of them handle commands until then.
    pub(super) fn is_draining(&self) -> bool {
        let busy: Vec<TaskId> = (self.instance.reports.borrow().iter())
            .filter_map(|(id, report)| report.has_attempts.then_some(*id))
            .collect();
        let assignment = self.instance.assignment.borrow();
        busy.into_iter().any(|id| !matches!(role(&assignment, id), Role::Active(_)))
    }

    pub(super) fn drop_all(&mut self) {
        self.running.clear();
        self.parked.clear();
    }
}

impl Drop for Attempts {
    fn drop(&mut self) {
        self.instance.report(self.id, |report| report.has_attempts = false);
    }
}

fn parked(started: &Started) -> Ended {
    (started.clone(), Err(Notice::Parked.into()))
}

async fn attempt(
    instance: &Instance,
    started: &Started,
    waits: Arc<Notify>,
) -> Result<Output, BoxError> {
    let Runner { service, run, .. } = &instance.runners[started.service];
    if instance.now_ms() >= started.deadline {
        return Err(Notice::Overdue.into());
    }
    let span = tracing::info_span!(
        "call",
        application = instance.application(),
        name = service.name,
        key = key_text(&started.attempt.actor_key),
        idempotency_key = started.attempt.idempotency_key,
        traceparent = started.attempt.header("traceparent"),
    );
    let call = catch_panic(async { run(&started.argument, started.attempt.clone(), waits).await });
    match instance.within(service.policy.timeout, call.instrument(span)).await {
        Some(Ok(result)) => result,
        Some(Err(panic)) => Err(format!("the service panicked: {panic}").into()),
        None => Err(TimedOut(service.policy.timeout).into()),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::task::Poll;

    use futures_util::FutureExt;

    use super::*;

    /// Has the time in milliseconds. It wakes no task.
    #[derive(Debug, Clone, Default)]
    struct ManualClock(Arc<AtomicU64>);

    impl Clock for ManualClock {
        fn now_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.0.load(Ordering::Relaxed))
        }

        fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
            let (clock, end) = (self.clone(), self.monotonic() + duration);
            Box::pin(std::future::poll_fn(move |_| match clock.monotonic() >= end {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }))
        }
    }

    /// When 100 waiting attempts start, if their process runs only at these times.
    fn starts(interval: Duration, times: impl Iterator<Item = u64>) -> Vec<u64> {
        let (clock, limit) = (ManualClock::default(), StartLimit::default());
        let mut waiting = Vec::from_iter((0..100).map(|_| Box::pin(limit.wait(&clock, interval))));
        let mut starts = Vec::new();
        for now in times {
            clock.0.store(now, Ordering::Relaxed);
            let started = waiting.extract_if(.., |wait| wait.as_mut().now_or_never().is_some());
            starts.extend(started.map(|_| now));
        }
        starts
    }

    #[test]
    fn attempts_keep_their_distance_after_a_pause() {
        let found = starts(Duration::from_millis(100), (0..150).chain(3_000..3_200));
        assert_eq!(found, [0, 100, 3_000, 3_095, 3_195]);
    }

    #[test]
    fn coarse_timers_do_not_lower_a_high_rate() {
        assert_eq!(starts(Duration::from_micros(100), (0..=8).step_by(2)).len(), 81);
    }
}
