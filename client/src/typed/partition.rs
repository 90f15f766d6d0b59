//! The actor of one partition of a typed consumer.
//!
//! - Supervised by: the consumer's supervisor, which restarts it with backoff.
//! - Owns: a task for each running record. The queue outlives the actor, so a restart repeats only those records.
//! - Receives: [`Event`]s, after each of which it starts the records that may run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::supervisor::{Backoff, Restart, spawn_counted};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{ChildSpec, SupervisorHandle, TaskGuard, locks};
use odeon_model::TopicId;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::Notify;

use super::handler::Handler;
use super::queue::Queue;
use crate::{ClientError, ConsumedRecord};

/// For this long, a drain still starts records that are older than a finished one.
const GAP_TIMEOUT: Duration = Duration::from_secs(1);

enum Event {
    /// The queue has new records, or a running record waits for its retry.
    Changed,
    Finished(u64),
    /// A task panicked outside the handler, for example while it formatted the handler's error.
    Panicked(String),
}

impl ractor::Message for Event {}

#[derive(Clone)]
struct PartitionActor {
    handler: Arc<Handler>,
    queue: Arc<Mutex<Queue>>,
    /// The current incarnation. It is set before the actor first reads the queue, so no record is missed.
    address: Arc<Mutex<Option<ActorRef<Event>>>>,
    /// Notified when the queue is drained or no longer full.
    progress: Arc<Notify>,
}

#[ractor::async_trait]
impl Actor for PartitionActor {
    type Msg = Event;
    type State = BTreeMap<u64, TaskGuard<()>>;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<Event>,
        (): (),
    ) -> Result<Self::State, ActorProcessingErr> {
        locks::lock(&self.queue).restart();
        *locks::lock(&self.address) = Some(myself.clone());
        myself.cast(Event::Changed)?;
        Ok(BTreeMap::new())
    }

    async fn handle(
        &self,
        myself: ActorRef<Event>,
        event: Event,
        tasks: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let mut queue = locks::lock(&self.queue);
        let was_full = queue.is_full();
        match event {
            Event::Changed => {}
            Event::Finished(number) => {
                tasks.remove(&number);
                queue.finish(number);
            }
            Event::Panicked(panic) => return Err(panic.into()),
        }
        while let Some((number, record)) = queue.start() {
            let (handler, myself) = (Arc::clone(&self.handler), myself.clone());
            let shared = Arc::clone(&self.queue);
            let task = TaskGuard::spawn(async move {
                let on_backoff = || {
                    locks::lock(&shared).back_off(number);
                    let _ = myself.cast(Event::Changed);
                };
                let may_retry = |is_blocked| locks::lock(&shared).retry(number, is_blocked);
                let result = catch_panic(handler.process(&record, on_backoff, may_retry)).await;
                let _ =
                    myself.cast(result.map_or_else(Event::Panicked, |()| Event::Finished(number)));
            });
            tasks.insert(number, task);
        }
        if queue.is_drained() || was_full && !queue.is_full() {
            self.progress.notify_one();
        }
        Ok(())
    }
}

/// The member's handle of a partition's actor.
pub(super) struct Partition {
    name: String,
    actor: PartitionActor,
    /// The topic that the queued records came from.
    pub(super) topic_id: Option<TopicId>,
    drain: Option<Drain>,
}

/// The times of a drain, on the monotonic clock.
#[derive(Clone, Copy)]
struct Drain {
    halt_at: Duration,
    cancel_at: Duration,
}

impl Partition {
    /// Starts the actor in the background. `name` must be unique in the supervisor.
    pub(super) fn start(
        supervisor: &SupervisorHandle,
        name: String,
        topic_id: Option<TopicId>,
        queue: Queue,
        handler: Arc<Handler>,
        progress: Arc<Notify>,
    ) -> Result<Self, ClientError> {
        let queue = Arc::new(Mutex::new(queue));
        let actor = PartitionActor { handler, queue, address: Arc::default(), progress };
        let template = actor.clone();
        let spec = ChildSpec::new(&*name, Restart::Permanent, move |parent| {
            let started = spawn_counted(template.clone(), (), parent);
            async move { Ok(started.await?) }
        });
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
        supervisor
            .add_child_later(spec.backoff(backoff))
            .map_err(|error| ClientError::SubscriptionFailed(error.to_string().into()))?;
        Ok(Self { name, actor, topic_id, drain: None })
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, Queue> {
        locks::lock(&self.actor.queue)
    }

    pub(super) fn push(&self, records: Vec<ConsumedRecord>) {
        for mut record in records {
            record.detach();
            self.queue().push(record);
        }
        if let Some(actor) = &*locks::lock(&self.actor.address) {
            // If the actor has failed, its successor finds the records.
            let _ = actor.cast(Event::Changed);
        }
    }

    /// Starts a drain, or sets another timeout for the one in progress.
    pub(super) fn drain(&mut self, now: Duration, timeout: Duration) {
        self.queue().drain();
        self.drain = Some(Drain {
            halt_at: now + GAP_TIMEOUT.min(timeout / 2),
            cancel_at: now.saturating_add(timeout),
        });
    }

    pub(super) fn is_draining(&self) -> bool {
        self.drain.is_some()
    }

    /// Advances a drain, and returns whether it has finished or timed out.
    pub(super) fn has_drain_ended(&self, now: Duration) -> bool {
        let Some(drain) = self.drain else {
            return false;
        };
        let mut queue = self.queue();
        if now >= drain.halt_at {
            queue.halt();
        }
        queue.is_drained() || now >= drain.cancel_at
    }

    /// Discards the queue, and stops the actor in the background, which cancels the running handlers.
    pub(super) fn stop(self, supervisor: &SupervisorHandle) {
        *self.queue() = Queue::default();
        let supervisor = supervisor.clone();
        odeon_kernel::spawn(async move { _ = supervisor.remove_child(&self.name).await });
    }
}
