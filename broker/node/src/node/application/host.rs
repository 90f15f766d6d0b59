//! The supervised child that stands for a user's actor.
//!
//! - Supervised by `Application`, which restarts it with backoff.
//! - Owns the actor's thread, and fails with the actor's error or when that thread is blocked.
//! - Receives the failure of its own run. It runs none of the user's code.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use odeon_actors::node::NodeHandle;
use odeon_client::ClientConfig;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::{ChildSpec, Fatal, MessageCounter, Restart, Shutdown, kill_tree};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Isolated, TaskGuard, watch};
use odeon_model::TopicId;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::claims::Holder;
use super::condition::{Condition, Phase};
use super::reference::Router;
use super::service::Inbox;
use super::thread::{Progress, TICKS, Work};
use super::{Definition, singleton};
use crate::node::{acls, local};

/// An actor fails permanently when this many of its threads are blocked.
const MAX_STUCK_THREADS: usize = 3;
/// How long an instance's thread gets to release its files and connections.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the subscriptions of an instance that has ended get to commit and leave their groups.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// What outlasts the restarts of an actor's host.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) definition: Definition,
    /// Present while an instance takes requests.
    pub(super) inbox: Mutex<Option<Inbox>>,
    pub(super) condition: Mutex<Condition>,
    /// Whether this node runs the singleton or is about to.
    pub(super) is_claiming: AtomicBool,
    /// The topic of claims that this node first saw.
    pub(super) topic_id: OnceLock<TopicId>,
    /// Threads of earlier instances that may still be running.
    threads: Mutex<Vec<Isolated>>,
    router: Router,
    node_alive: watch::Receiver<()>,
}

impl Entry {
    pub(super) fn new(
        definition: Definition,
        router: Router,
        node_alive: watch::Receiver<()>,
    ) -> Self {
        Self {
            definition,
            inbox: Mutex::default(),
            condition: Mutex::default(),
            is_claiming: AtomicBool::new(false),
            topic_id: OnceLock::new(),
            threads: Mutex::default(),
            router,
            node_alive,
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        lock(&self.condition).enter(phase, self.router.clock.monotonic());
    }

    pub(super) fn note_failure(&self, error: &ActorProcessingErr) {
        let next = if error.is::<Fatal>() { Phase::Abandoned } else { Phase::Down };
        lock(&self.condition).fail(next, error.to_string(), self.router.clock.monotonic());
    }

    pub(super) fn is_failing(&self) -> bool {
        lock(&self.condition).is_failing(self.router.clock.monotonic())
    }

    pub(super) fn problem(&self) -> Option<String> {
        lock(&self.condition).problem(self.definition.stall_timeout, self.router.clock.monotonic())
    }
}

pub(super) fn child_spec(entry: &Arc<Entry>) -> ChildSpec {
    let (name, entry) = (entry.definition.name.clone(), entry.clone());
    let start = move |parent| {
        let spawning = Actor::spawn_linked(None, HostActor, entry.clone(), parent);
        async { Ok(spawning.await?) }
    };
    let stop_timeout = STOP_TIMEOUT + CLEANUP_TIMEOUT + 2 * THREAD_EXIT_TIMEOUT;
    ChildSpec::new(name, Restart::Permanent, start)
        .backoff(super::backoff())
        .shutdown(Shutdown::After(stop_timeout))
}

struct HostActor;

struct Failed(ActorProcessingErr);

impl ractor::Message for Failed {}

#[ractor::async_trait]
impl Actor for HostActor {
    type Msg = Failed;
    type State = (watch::Sender<bool>, TaskGuard<()>);
    type Arguments = Arc<Entry>;

    async fn pre_start(
        &self,
        myself: ActorRef<Failed>,
        entry: Arc<Entry>,
    ) -> Result<Self::State, ActorProcessingErr> {
        let stop = watch::Sender::new(false);
        let host = Host {
            node: entry.router.gateway()?.node.clone(),
            entry,
            counter: MessageCounter::current(),
            cell: myself.get_cell(),
            stop: stop.clone(),
        };
        let run = TaskGuard::spawn(async move {
            let result = catch_panic(host.run()).await;
            host.counter.set_role(None, None);
            if let Err(error) = result.unwrap_or_else(|panic| Err(panic.into())) {
                let (actor, why) = (&host.entry.definition.name, error.to_string());
                if myself.cast(Failed(error)).is_err() {
                    tracing::warn!(actor, why, "actor failed while it was stopping");
                }
            }
        });
        Ok((stop, run))
    }

    async fn handle(
        &self,
        _: ActorRef<Failed>,
        Failed(error): Failed,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Err(error)
    }

    /// The thread reports the end of the user's actor.
    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Failed>,
        _: SupervisionEvent,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Failed>,
        (stop, run): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        stop.send_replace(true);
        run.join().await;
        Ok(())
    }
}

/// One incarnation of the host.
pub(super) struct Host {
    pub(super) entry: Arc<Entry>,
    pub(super) node: NodeHandle,
    pub(super) counter: MessageCounter,
    cell: ActorCell,
    /// Set when the host must stop.
    pub(super) stop: watch::Sender<bool>,
}

impl Host {
    async fn run(&self) -> Result<(), ActorProcessingErr> {
        let (mut image, own) = (self.node.image.clone(), Holder::of(&self.node));
        let Some(ready) = self.unless_stopped(image.wait_for(|image| own.is_active(image))).await
        else {
            return Ok(());
        };
        ready?;
        match self.entry.definition.is_singleton {
            true => Box::pin(singleton::run(self)).await,
            false => self.run_instance(|_| std::future::pending()).await,
        }
    }

    /// Runs `work`, or returns `None` as soon as the host must stop.
    pub(super) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stopping = self.stop.subscribe();
        tokio::select! {
            biased;
            _ = stopping.wait_for(|is_stopping| *is_stopping) => None,
            done = work => Some(done),
        }
    }

    /// The node handles this client's requests on the host's runtime, wherever the client itself runs.
    pub(super) fn client_config(&self) -> Result<ClientConfig, ActorProcessingErr> {
        let (gateway, node_alive) = (self.entry.router.gateway()?, self.entry.node_alive.clone());
        let principal = acls::local_principal(&self.node.config);
        let local = local::client_config(&gateway, None, principal, node_alive, Handle::current());
        Ok(match self.entry.definition.credentials.clone() {
            Some((config, stores)) => stores.apply(ClientConfig {
                bootstrap: local.bootstrap,
                transport: local.transport,
                ..config
            }),
            None => local,
        })
    }

    /// Runs one instance until it fails, the host must stop, or the future that `resign` returns completes.
    pub(super) async fn run_instance<F: Future<Output = ()>>(
        &self,
        resign: impl FnOnce(watch::Receiver<Progress>) -> F,
    ) -> Result<(), ActorProcessingErr> {
        self.entry.enter(Phase::Starting);
        let result = self.watch_instance(resign).await;
        result.inspect_err(|error| self.entry.note_failure(error))
    }

    async fn watch_instance<F: Future<Output = ()>>(
        &self,
        resign: impl FnOnce(watch::Receiver<Progress>) -> F,
    ) -> Result<(), ActorProcessingErr> {
        let instance = watch::Sender::new(());
        let (inbox, calls) = Inbox::new(instance.subscribe());
        let (stop, stopping) = oneshot::channel();
        let (reporter, progress) = watch::channel(Progress::default());
        let ticks = Arc::<AtomicU64>::default();
        let work = Work {
            definition: self.entry.definition.clone(),
            client: self.client_config()?,
            router: self.entry.router.clone(),
            holder: Holder::of(&self.node),
            host: self.cell.clone(),
            calls,
            stop: stopping,
            instance: instance.subscribe(),
            progress: reporter,
            ticks: ticks.clone(),
        };
        let thread = work.spawn(self.counter.clone());
        let running = Running {
            host: self,
            thread: Some(thread.map_err(|error| format!("failed to start a thread: {error}"))?),
            progress: progress.clone(),
        };
        let stopped = async {
            self.unless_stopped(resign(progress.clone())).await;
            *lock(&self.entry.inbox) = None;
            drop(stop);
            self.node.clock.sleep(STOP_TIMEOUT).await;
        };
        let limit = self.entry.definition.stall_timeout;
        let exit = tokio::select! {
            biased;
            exit = self.publish_until_exit(progress.clone(), inbox) => exit,
            () = self.stalled(&ticks) => Err(format!("the actor blocked its thread for more than {limit:?}")),
            () = stopped => Err(format!("the actor did not stop within {STOP_TIMEOUT:?}")),
        };
        drop(instance);
        lock(&self.entry.condition).note_end(self.node.clock.monotonic());
        running.clean_up().await;
        if self.stuck_threads().await >= MAX_STUCK_THREADS {
            let last = exit.err().unwrap_or_else(|| "it was stopped".to_owned());
            let error = format!(
                "the actor has blocked {MAX_STUCK_THREADS} threads and is not restarted: {last}"
            );
            return Err(Fatal(error).into());
        }
        Ok(exit?)
    }

    async fn publish_until_exit(
        &self,
        mut progress: watch::Receiver<Progress>,
        inbox: Inbox,
    ) -> Result<(), String> {
        loop {
            let now = progress.borrow_and_update().clone();
            if let Some(exit) = now.exit {
                return exit;
            }
            let role = if now.is_started { "active" } else { "starting" };
            self.counter.set_role(Some(role), now.epoch);
            if now.is_started {
                self.entry.enter(Phase::Running);
                *lock(&self.entry.inbox) = Some(inbox.clone());
                tracing::info!(
                    actor = self.entry.definition.name,
                    epoch = now.epoch,
                    "actor is active on this node"
                );
            }
            progress.changed().await.map_err(|_| "the actor's thread ended")?;
        }
    }

    /// Completes when the thread is blocked. It counts its own checks instead of time, so that a pause of the whole
    /// process is not taken for a stall.
    async fn stalled(&self, ticks: &AtomicU64) {
        let (mut last, mut unchanged) = (None, 0);
        while unchanged <= TICKS {
            self.node.clock.sleep(self.entry.definition.stall_timeout / TICKS).await;
            let now = Some((ticks.load(Ordering::Relaxed), self.counter.messages()));
            unchanged = if now == last { unchanged + 1 } else { 0 };
            last = now;
        }
    }

    /// Waits briefly for the threads of ended instances, and abandons and counts those that keep running.
    async fn stuck_threads(&self) -> usize {
        let exits: Vec<_> = lock(&self.entry.threads).iter().map(Isolated::finished).collect();
        let limit = THREAD_EXIT_TIMEOUT.min(self.entry.definition.stall_timeout);
        let _ = timeout(&*self.node.clock, limit, join_all(exits)).await;
        let mut threads = lock(&self.entry.threads);
        threads.retain(|thread| !thread.is_finished());
        threads.iter_mut().for_each(Isolated::abandon);
        threads.len()
    }
}

/// Ends an instance when it is dropped, also if the host is killed.
struct Running<'a> {
    host: &'a Host,
    thread: Option<Isolated>,
    progress: watch::Receiver<Progress>,
}

impl Running<'_> {
    fn end_actor(&self) {
        *lock(&self.host.entry.inbox) = None;
        self.host.counter.set_role(None, None);
        // An actor that is only slow must not handle its next message.
        self.host.cell.get_children().iter().for_each(kill_tree);
    }

    /// Ends the actor, and waits for its thread to clean up, unless that thread is blocked.
    async fn clean_up(mut self) {
        self.end_actor();
        let (clock, definition) = (&*self.host.node.clock, &self.host.entry.definition);
        let limit = THREAD_EXIT_TIMEOUT.min(definition.stall_timeout);
        let exited = self.progress.wait_for(|progress| progress.exit.is_some());
        if timeout(clock, limit, exited).await.is_err() {
            return;
        }
        // The thread drops its sender after the cleanup.
        let cleaned = async { while self.progress.changed().await.is_ok() {} };
        if timeout(clock, CLEANUP_TIMEOUT, cleaned).await.is_err() {
            tracing::warn!(
                actor = definition.name,
                "an actor's subscriptions did not stop in time; their groups wait for the session timeout"
            );
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.end_actor();
        if let Some(mut thread) = self.thread.take() {
            match self.progress.borrow().exit {
                Some(_) => thread.cancel(),
                None => thread.abandon(),
            }
            lock(&self.host.entry.threads).push(thread);
        }
    }
}
