//! Counts of the messages that each supervised actor handles, and of the restarts below each supervisor.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use tokio::task::JoinHandle;

use super::hosted::Hosted;
use super::tree::ActorSnapshot;
use crate::locks::lock;

tokio::task_local! {
    /// The counter of the child whose start function is running.
    static STARTING: MessageCounter;
}

#[derive(Debug, Default)]
struct Counts {
    /// For a supervisor: the messages of its former children.
    messages: AtomicU64,
    restarts_below: AtomicU64,
    parent: Option<MessageCounter>,
    /// Allocated only for the host of a user's actor.
    hosted: OnceLock<Box<Mutex<Hosted>>>,
}

/// Counts the messages of one child of a supervisor, across its restarts. Clones share the count.
///
/// [`spawn_counted`] counts an actor's mailbox. An actor that does its work in a task takes its counter with
/// [`MessageCounter::current`] and counts the task's units of work.
#[derive(Debug, Clone, Default)]
pub struct MessageCounter(Arc<Counts>);

impl MessageCounter {
    /// The counter of the child that is being started. Call it in a start function, in `pre_start` or in a
    /// [scope](Self::scope); anywhere else it returns a counter that no supervisor reads.
    pub fn current() -> Self {
        STARTING.try_with(Self::clone).unwrap_or_default()
    }

    /// Counts `messages` more.
    #[inline]
    pub fn add(&self, messages: u64) {
        self.0.messages.fetch_add(messages, Ordering::Relaxed);
    }

    /// Sets the child's [`ActorSnapshot::role`] and [`ActorSnapshot::epoch`].
    pub fn set_role(&self, role: Option<&'static str>, epoch: Option<u64>) {
        let mut hosted = self.hosted();
        (hosted.role, hosted.epoch) = (role, epoch);
    }

    pub(super) fn hosted(&self) -> MutexGuard<'_, Hosted> {
        let hosted = self.0.hosted.get_or_init(Box::default);
        lock(hosted)
    }

    /// Adds the counts, and what is known of a hosted actor, to the child's snapshot.
    pub(super) fn describe(&self, child: &mut ActorSnapshot) {
        (child.messages, child.restarts_below) = (self.messages(), self.restarts_below());
        if let Some(hosted) = self.0.hosted.get() {
            lock(hosted).describe(child);
        }
    }

    /// The messages counted so far.
    pub fn messages(&self) -> u64 {
        self.0.messages.load(Ordering::Relaxed)
    }

    pub(super) fn restarts_below(&self) -> u64 {
        self.0.restarts_below.load(Ordering::Relaxed)
    }

    /// Counts the restart of a child in its supervisor, and in all supervisors above.
    pub(super) fn count_restart(&self) {
        for counter in std::iter::successors(Some(self), |counter| counter.0.parent.as_ref()) {
            counter.0.restarts_below.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn new_child(&self) -> ChildCounter {
        ChildCounter(Self(Arc::new(Counts { parent: Some(self.clone()), ..Counts::default() })))
    }

    /// Runs a future in which [`MessageCounter::current`] is this counter.
    pub fn scope<F: Future>(self, start: F) -> impl Future<Output = F::Output> {
        STARTING.scope(self, start)
    }
}

/// A supervisor's counter for a child. When the child is removed, its messages stay in the supervisor's total.
#[derive(Debug)]
pub(super) struct ChildCounter(pub(super) MessageCounter);

impl Drop for ChildCounter {
    fn drop(&mut self) {
        let Self(counter) = self;
        if let Some(parent) = &counter.0.parent {
            parent.add(counter.messages());
        }
    }
}

/// Spawns an actor linked to `parent`, and counts its messages for the supervision tree. Call it in the start
/// function of a [`ChildSpec`](super::ChildSpec); the future may run on another runtime.
///
/// # Errors
/// When the actor's `pre_start` fails.
pub fn spawn_counted<A: Actor>(
    actor: A,
    arguments: A::Arguments,
    parent: ActorCell,
) -> impl Future<Output = Result<(ActorRef<A::Msg>, JoinHandle<()>), SpawnErr>> + Send + 'static {
    let messages = MessageCounter::current();
    let scope = messages.clone();
    let counted = Counted { actor, messages, host: None };
    STARTING.scope(scope, Actor::spawn_linked(None, counted, arguments, parent))
}

pub(super) struct Counted<A> {
    pub(super) actor: A,
    pub(super) messages: MessageCounter,
    /// For a user's actor: where the exits of its children are recorded.
    pub(super) host: Option<MessageCounter>,
}

#[ractor::async_trait]
impl<A: Actor> Actor for Counted<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<A::Msg>,
        arguments: A::Arguments,
    ) -> Result<A::State, ActorProcessingErr> {
        self.actor.pre_start(myself, arguments).await
    }

    async fn post_start(
        &self,
        myself: ActorRef<A::Msg>,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.actor.post_start(myself, state).await
    }

    async fn post_stop(
        &self,
        myself: ActorRef<A::Msg>,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.actor.post_stop(myself, state).await
    }

    // The expanded form of an `async fn`, which would allocate a second future for every message.
    fn handle<'actor, 'state, 'future>(
        &'actor self,
        myself: ActorRef<A::Msg>,
        message: A::Msg,
        state: &'state mut A::State,
    ) -> Pin<Box<dyn Future<Output = Result<(), ActorProcessingErr>> + Send + 'future>>
    where
        'actor: 'future,
        'state: 'future,
        Self: 'future,
    {
        self.messages.add(1);
        if let Some(host) = &self.host {
            host.hosted().cause = None;
        }
        self.actor.handle(myself, message, state)
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(host) = &self.host {
            Hosted::observe(host, &event);
        }
        self.actor.handle_supervisor_evt(myself, event, state).await
    }
}
