//! A supervisor's runtime state. It maps actors to children, and passes their events to the state machine.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ractor::{ActorCell, ActorId, ActorRef, ActorStatus, RpcReplyPort, SpawnErr};
use tokio::task::JoinHandle;

use super::activity::{ChildCounter, MessageCounter};
use super::actor::{Added, Msg, SupervisorMsg};
use super::handle::{AddChildError, RootExit};
use super::options::{StopOrder, SupervisorOptions, count};
use super::spec::{Child, ChildSpec, Shutdown, StartError, StartFn};
use super::state::{Effect, Exit, Key, Machine};
use super::stop::{StopJob, await_end, kill_tree};
use super::tree::{ActorSnapshot, ChildInfo, ChildState};
use crate::clock::{Clock, timeout};
use crate::stalls::{Stall, StallKind};
use crate::task::{TaskGuard, catch_panic};

/// The most exits that are buffered for children whose start has not been handled yet. Beyond this limit an exit is
/// still detected, but its reason is lost.
const MAX_EARLY_EXITS: usize = 4096;
/// A restarted child that runs this long no longer counts as failing.
const STABLE_AFTER: Duration = Duration::from_secs(15);

/// A child's runtime state, which the state machine does not need.
struct Entry {
    start: StartFn,
    start_timeout: Option<Duration>,
    shutdown: Shutdown,
    /// Distinguishes the result of an aborted start from that of the next start.
    attempt: u64,
    starting: Option<TaskGuard<Result<Child, String>>>,
    cell: Option<ActorCell>,
    /// The task of the current or last incarnation.
    task: Option<JoinHandle<()>>,
    stopping: Option<TaskGuard<()>>,
    pause: Option<TaskGuard<()>>,
    /// Exists from the child's first backoff on.
    stall: Option<Box<Stall>>,
    added: Option<Added>,
    removed: Vec<RpcReplyPort<bool>>,
    counter: ChildCounter,
}

/// A supervisor's state.
pub(crate) struct Shell {
    options: SupervisorOptions,
    myself: ActorRef<SupervisorMsg>,
    machine: Machine,
    /// Sorted in start order, which is the order in which starts are aborted when the supervisor is killed.
    entries: BTreeMap<Key, Box<Entry>>,
    by_actor: HashMap<ActorId, Key>,
    /// Starts whose result was not handled yet, and exits that may belong to them.
    starts_under_way: usize,
    early_exits: HashMap<ActorId, Exit>,
    exit: Arc<OnceLock<RootExit>>,
    /// Kept by the supervisor above, so that it survives a restart of this one.
    counter: MessageCounter,
}

impl Shell {
    pub(crate) fn new(
        options: SupervisorOptions,
        myself: ActorRef<SupervisorMsg>,
        exit: Arc<OnceLock<RootExit>>,
    ) -> Self {
        let machine = Machine::new(options.strategy, options.intensity);
        Self {
            options,
            myself,
            machine,
            entries: BTreeMap::new(),
            by_actor: HashMap::new(),
            starts_under_way: 0,
            early_exits: HashMap::new(),
            exit,
            counter: MessageCounter::current(),
        }
    }

    /// How the supervisor ended: `Stopped`, unless it has already recorded a failure.
    pub(crate) fn exit(&self) -> RootExit {
        self.exit.get_or_init(|| RootExit::Stopped).clone()
    }

    fn now(&self) -> Duration {
        self.options.clock.monotonic()
    }

    /// Performs the initial start of all children, one at a time. A child with a backoff that fails to start is retried
    /// later. With a group strategy, the children after it wait for it.
    pub(crate) async fn start_all(&mut self, specs: Vec<ChildSpec>) -> Result<(), StartError> {
        let mut keys = Vec::with_capacity(specs.len());
        for spec in specs {
            let name = Arc::clone(&spec.name);
            let key = self.insert(spec, false, None);
            keys.push(key.ok_or_else(|| format!("duplicate child name '{name}'"))?);
        }
        for key in keys {
            self.machine.bring_up(key);
            // With a group strategy, a failed child blocks the later ones until its backoff has elapsed.
            let effects = self.machine.effects();
            if !effects.contains(&Effect::Start(key)) {
                self.perform(effects);
                continue;
            }
            let Some(start) = self.prepare_start(key) else {
                continue;
            };
            match start.await {
                Ok(child) => {
                    self.install(key, child);
                    let now = self.now();
                    self.machine.started_quietly(key, now);
                }
                Err(why) => {
                    let child = self.machine.child(key);
                    if child.is_none_or(|child| !child.has_backoff()) {
                        let name = child.map_or("", |child| &*child.name);
                        return Err(format!("'{name}' failed to start: {why}").into());
                    }
                    self.start_failed(key, &why);
                }
            }
        }
        Ok(())
    }

    fn insert(&mut self, spec: ChildSpec, dynamic: bool, added: Option<Added>) -> Option<Key> {
        let key = self.machine.add(&spec.name, spec.restart, spec.backoff, dynamic)?;
        let entry = Entry {
            start: spec.start,
            start_timeout: spec.start_timeout,
            shutdown: spec.shutdown,
            attempt: 0,
            starting: None,
            cell: None,
            task: None,
            stopping: None,
            pause: None,
            stall: None,
            added,
            removed: Vec::new(),
            counter: self.counter.new_child(),
        };
        self.entries.insert(key, Box::new(entry));
        Some(key)
    }

    pub(crate) fn add(&mut self, spec: ChildSpec, reply: Option<Added>) {
        let refusal = if self.machine.len() >= self.options.max_children {
            Some(AddChildError::TooManyChildren)
        } else if self.machine.key_of(&spec.name).is_some() {
            Some(AddChildError::NameTaken)
        } else {
            None
        };
        match (refusal, reply) {
            (Some(refusal), Some(reply)) => drop(reply.send(Err(refusal))),
            (Some(refusal), None) => {
                let supervisor = &*self.options.name;
                tracing::warn!(supervisor, child = %spec.name, %refusal, "supervisor rejected a new actor");
            }
            (None, reply) => {
                if let Some(key) = self.insert(spec, true, reply) {
                    self.machine.bring_up(key);
                    self.perform_all();
                }
            }
        }
    }

    pub(crate) fn remove(&mut self, name: &str, reply: RpcReplyPort<bool>) {
        let Some(key) = self.machine.key_of(name) else {
            return drop(reply.send(false));
        };
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.removed.push(reply);
        }
        self.machine.remove(key);
        self.perform_all();
    }

    pub(crate) fn restart(&mut self, name: &str, reply: RpcReplyPort<bool>) {
        let key = self.machine.key_of(name);
        drop(reply.send(key.is_some()));
        if let Some(key) = key {
            self.machine.restart_now(key);
            self.perform_all();
        }
    }

    pub(crate) async fn start_done(&mut self, key: Key, attempt: u64) {
        let Some(entry) = self.entries.get_mut(&key).filter(|entry| entry.attempt == attempt)
        else {
            return;
        };
        // If the task is missing, a stop job has taken it.
        let Some(mut task) = entry.starting.take() else {
            return;
        };
        match task.join().await.unwrap_or_else(|| Err("the start was aborted".to_owned())) {
            Ok(child) => {
                let id = self.install(key, child);
                let now = self.now();
                self.machine.started(key, now);
                if let Some(exit) = self.early_exits.remove(&id) {
                    self.exited(id, exit);
                }
                self.perform_all();
            }
            Err(why) => self.start_failed(key, &why),
        }
        self.start_over();
    }

    fn start_over(&mut self) {
        self.starts_under_way = self.starts_under_way.saturating_sub(1);
        if self.starts_under_way == 0 {
            self.early_exits.clear();
        }
    }

    /// Registers a started actor as the child's current incarnation.
    fn install(&mut self, key: Key, child: Child) -> ActorId {
        count(&self.options.counters.starts);
        let id = child.cell.get_id();
        let is_ours = |cell: &ActorCell| {
            cell.try_get_supervisor().is_some_and(|own| own.get_id() == self.myself.get_id())
        };
        if !is_ours(&child.cell) {
            child.cell.link(self.myself.get_cell());
        }
        if child.cell.get_status() >= ActorStatus::Draining || !is_ours(&child.cell) {
            // Its exit event may have been handled already, or may never arrive. Check again after the supervision
            // events that are queued now have been handled.
            drop(self.myself.cast(SupervisorMsg(Msg::CheckAlive { key, id })));
        }
        self.by_actor.insert(id, key);
        if let Some(entry) = self.entries.get_mut(&key) {
            if let Some(reply) = entry.added.take() {
                drop(reply.send(Ok(child.cell.clone())));
            }
            entry.cell = Some(child.cell);
            entry.task = child.task;
            if let Some(stall) = &mut entry.stall {
                stall.lapse_after(STABLE_AFTER);
            }
        }
        if let Some(record) = self.machine.child(key) {
            let supervisor = &*self.options.name;
            tracing::debug!(supervisor, child = %record.name, actor = %id, "actor started");
        }
        id
    }

    fn start_failed(&mut self, key: Key, why: &str) {
        count(&self.options.counters.failed_starts);
        let supervisor = &*self.options.name;
        let Some(record) = self.machine.child(key) else {
            return;
        };
        tracing::warn!(supervisor, child = %record.name, why, "actor failed to start");
        let restarts = record.restarts;
        let now = self.now();
        self.machine.start_failed(key, why, now);
        self.count_restart(key, restarts);
        let retrying = self.machine.child(key).is_some();
        if let Some(reply) = self.entries.get_mut(&key).and_then(|entry| entry.added.take()) {
            let reason = why.to_owned();
            drop(reply.send(Err(AddChildError::StartFailed { reason, retrying })));
        }
        self.perform_all();
    }

    fn count_restart(&self, key: Key, before: u64) {
        if self.machine.child(key).is_some_and(|record| record.restarts > before) {
            count(&self.options.counters.restarts);
            self.counter.count_restart();
        }
    }

    pub(crate) fn exited(&mut self, id: ActorId, exit: Exit) {
        let Some(key) = self.by_actor.remove(&id) else {
            if self.starts_under_way > 0 && self.early_exits.len() < MAX_EARLY_EXITS {
                self.early_exits.insert(id, exit);
            }
            return;
        };
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.cell = None;
        }
        let Some(record) = self.machine.child(key) else {
            return;
        };
        let (supervisor, restarts) = (&*self.options.name, record.restarts);
        match &exit {
            Exit::Normal(reason) => {
                count(&self.options.counters.exits);
                let why = reason.as_deref().unwrap_or("");
                tracing::debug!(supervisor, child = %record.name, actor = %id, why, "actor stopped");
            }
            Exit::Failure(why) | Exit::Fatal(why) => {
                count(&self.options.counters.failures);
                tracing::warn!(supervisor, child = %record.name, actor = %id, why, "actor failed");
            }
        }
        let now = self.now();
        self.machine.exited(key, &exit, now);
        self.count_restart(key, restarts);
        self.perform_all();
    }

    pub(crate) fn check_alive(&mut self, key: Key, id: ActorId) {
        if self.by_actor.get(&id) == Some(&key) {
            self.exited(id, Exit::Failure("stopped without notifying its supervisor".to_owned()));
        }
    }

    pub(crate) fn stopped(&mut self, key: Key) {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.stopping = None;
            if let Some(cell) = entry.cell.take() {
                self.by_actor.remove(&cell.get_id());
            }
        }
        self.machine.stopped(key);
        self.perform_all();
    }

    pub(crate) fn delay_over(&mut self, key: Key, token: u64) {
        self.machine.delay_over(key, token);
        self.perform_all();
    }
}

// Performs the state machine's effects: starts, stops, backoff timers and escalation.

static RESTARTS: StallKind = StallKind {
    symptom: "cannot keep an actor running",
    remedy: "Repair the cause, and the actor recovers by itself. If it panics, report a bug with the node's log.",
};

impl Shell {
    fn perform_all(&mut self) {
        let effects = self.machine.effects();
        self.perform(effects);
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Start(key) => self.begin_start(key),
                Effect::Stop(key) => self.begin_stop(key),
                Effect::Delay(key, token, delay) => self.begin_backoff(key, token, delay.delay(1)),
                Effect::Forget(key) => self.forget(key),
                Effect::Escalate(why) => {
                    count(&self.options.counters.escalations);
                    let supervisor = &*self.options.name;
                    tracing::error!(
                        supervisor,
                        why,
                        "supervisor cannot recover its actors and is stopping"
                    );
                    drop(self.exit.set(RootExit::Failed(why)));
                    self.myself.stop(Some("too many restarts".to_owned()));
                }
            }
        }
    }

    /// Builds the future for a child's next start. It borrows nothing.
    fn prepare_start(
        &mut self,
        key: Key,
    ) -> Option<impl Future<Output = Result<Child, String>> + Send + 'static + use<>> {
        let name = Arc::clone(&self.machine.child(key)?.name);
        let entry = self.entries.get_mut(&key)?;
        entry.attempt += 1;
        let (predecessor, limit) = (entry.task.take(), entry.start_timeout);
        let start = entry.start.next(self.myself.get_cell());
        let counter = entry.counter.0.clone();
        let clock = Arc::clone(&self.options.clock);
        Some(async move {
            if let Some(predecessor) = predecessor {
                await_end(clock.as_ref(), &name, predecessor).await;
            }
            let start = start.ok_or("the actor cannot be restarted")?;
            let start = catch_panic(counter.scope(start));
            let result = match limit {
                None => start.await,
                Some(limit) => timeout(clock.as_ref(), limit, start)
                    .await
                    .unwrap_or_else(|_| Err(format!("the start took longer than {limit:?}"))),
            };
            match result {
                Ok(Ok(child)) => Ok(child),
                Ok(Err(error)) => Err(match error.downcast_ref::<SpawnErr>() {
                    // The text of this variant calls every error a panic.
                    Some(SpawnErr::StartupFailed(cause)) => cause.to_string(),
                    _ => error.to_string(),
                }),
                Err(panic) => Err(panic),
            }
        })
    }

    fn begin_start(&mut self, key: Key) {
        let Some(start) = self.prepare_start(key) else {
            return;
        };
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        let (myself, attempt) = (self.myself.clone(), entry.attempt);
        entry.pause = None;
        entry.starting = Some(TaskGuard::spawn(async move {
            let result = start.await;
            drop(myself.cast(SupervisorMsg(Msg::StartDone { key, attempt })));
            result
        }));
        self.starts_under_way += 1;
    }

    fn begin_stop(&mut self, key: Key) {
        let Some(job) = self.stop_job(key) else {
            return;
        };
        let myself = self.myself.clone();
        let stopping = TaskGuard::spawn(async move {
            job.run().await;
            drop(myself.cast(SupervisorMsg(Msg::Stopped { key })));
        });
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.stopping = Some(stopping);
        }
    }

    fn stop_job(&mut self, key: Key) -> Option<StopJob> {
        let name = Arc::clone(&self.machine.child(key)?.name);
        let entry = self.entries.get_mut(&key)?;
        let starting = entry.starting.take();
        let task = entry.task.take();
        let job = StopJob {
            name,
            starting,
            running: entry.cell.clone().map(|cell| Child { cell, task }),
            shutdown: entry.shutdown,
            clock: Arc::clone(&self.options.clock),
            counters: Arc::clone(&self.options.counters),
        };
        if job.starting.is_some() {
            self.start_over();
        }
        Some(job)
    }

    fn begin_backoff(&mut self, key: Key, token: u64, delay: Duration) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        if let (Some(stalls), Some(child)) = (&self.options.stalls, self.machine.child(key)) {
            let stall = entry.stall.get_or_insert_with(|| Box::new(stalls.track(&RESTARTS)));
            let path = format_args!("{}/{}", self.options.name, child.name);
            stall.fail(path, child.last_exit.as_deref().unwrap_or("ended"));
        }
        let (myself, clock) = (self.myself.clone(), Arc::clone(&self.options.clock));
        entry.pause = Some(TaskGuard::spawn(async move {
            clock.sleep(delay).await;
            drop(myself.cast(SupervisorMsg(Msg::DelayOver { key, token })));
        }));
    }

    fn forget(&mut self, key: Key) {
        let Some(entry) = self.entries.remove(&key) else {
            return;
        };
        if let Some(cell) = entry.cell {
            self.by_actor.remove(&cell.get_id());
        }
        entry.removed.into_iter().for_each(|reply| drop(reply.send(true)));
        if let Some(added) = entry.added {
            let reason = "the actor was removed before it started".to_owned();
            drop(added.send(Err(AddChildError::StartFailed { reason, retrying: false })));
        }
    }

    /// Stops all children in the configured order, and waits until they have ended.
    pub(crate) async fn stop_all(&mut self) {
        let keys: Vec<Key> = self.machine.children().map(|(key, _)| key).rev().collect();
        let mut jobs = Vec::new();
        for key in keys {
            let under_way = self.entries.get_mut(&key).and_then(|entry| entry.stopping.take());
            let Some(job) = self.stop_job(key) else {
                continue;
            };
            let job = async move {
                match under_way {
                    Some(mut under_way) => drop(under_way.join().await),
                    None => job.run().await,
                }
            };
            match self.options.stop_order {
                StopOrder::Reverse => Box::pin(job).await,
                StopOrder::Concurrent => jobs.push(TaskGuard::spawn(job)),
            }
        }
        for mut job in jobs {
            job.join().await;
        }
        self.entries.clear();
    }
}

// Lists a supervisor's children, and kills one on request.

impl Shell {
    pub(crate) fn children(&self, limit: usize) -> (Vec<ChildInfo>, usize) {
        let infos = self.machine.children().take(limit).map(|(key, _)| self.info(key));
        (infos.flatten().collect(), self.machine.len())
    }

    fn info(&self, key: Key) -> Option<ChildInfo> {
        let record = self.machine.child(key)?;
        let cell = self.entries.get(&key).and_then(|entry| entry.cell.as_ref());
        Some(ChildInfo {
            name: Arc::clone(&record.name),
            restart: record.restart,
            state: record.state(),
            actor_id: cell.map(ActorCell::get_id),
            restarts: record.restarts,
            last_exit: record.last_exit.clone(),
        })
    }

    /// Kills a child, or forwards the request to the nested supervisor that the path names.
    pub(crate) fn kill(&self, mut path: Vec<Arc<str>>, reply: RpcReplyPort<bool>) {
        let name = (!path.is_empty()).then(|| path.remove(0));
        let mut children = self.machine.children();
        let child = children.find(|(_, record)| Some(&record.name) == name.as_ref());
        let entry = child.and_then(|(key, _)| self.entries.get(&key));
        let Some(cell) = entry.and_then(|entry| entry.cell.clone()) else {
            drop(reply.send(false));
            return;
        };
        if path.is_empty() {
            tracing::warn!(
                supervisor = &*self.options.name,
                child = name.as_deref(),
                "killing an actor on request"
            );
            kill_tree(&cell);
            drop(reply.send(true));
        } else if let Some(nested) = supervisor(cell) {
            drop(nested.cast(SupervisorMsg(Msg::Kill { path, reply })));
        } else {
            drop(reply.send(false));
        }
    }

    /// Replies with a snapshot of the tree. Nested supervisors are queried in the background.
    pub(crate) fn tree(&self, limit: usize, reply: RpcReplyPort<ActorSnapshot>) {
        let (infos, all) = self.children(limit);
        let mut nodes = Vec::with_capacity(infos.len());
        for (info, (key, _)) in infos.into_iter().zip(self.machine.children()) {
            let entry = self.entries.get(&key);
            let cell = entry.and_then(|entry| entry.cell.clone());
            let mut node = ActorSnapshot::new(info.name, info.actor_id, info.state);
            (node.restarts, node.last_exit) = (info.restarts, info.last_exit);
            if let Some(entry) = entry {
                entry.counter.0.describe(&mut node);
            }
            nodes.push((node, cell.and_then(supervisor)));
        }
        // `assemble` adds the messages of the children that are listed.
        let omitted = self.machine.children().skip(nodes.len());
        let omitted = omitted.filter_map(|(key, _)| self.entries.get(&key));
        let omitted_messages: u64 = omitted.map(|entry| entry.counter.0.messages()).sum();
        let (name, id) = (Arc::clone(&self.options.name), self.myself.get_id());
        let root = ActorSnapshot {
            restarts_below: self.counter.restarts_below(),
            messages: self.counter.messages() + omitted_messages,
            omitted: all - nodes.len(),
            ..ActorSnapshot::new(name, Some(id), ChildState::Running)
        };
        let clock = Arc::clone(&self.options.clock);
        crate::spawn(async move {
            drop(reply.send(assemble(root, nodes, limit, clock.as_ref()).await));
        });
    }
}

/// The actor, if it is a supervisor.
fn supervisor(cell: ActorCell) -> Option<ActorRef<SupervisorMsg>> {
    let is_one = cell.is_message_type_of::<SupervisorMsg>() == Some(true);
    is_one.then(|| cell.into())
}

async fn assemble(
    mut root: ActorSnapshot,
    nodes: Vec<(ActorSnapshot, Option<ActorRef<SupervisorMsg>>)>,
    limit: usize,
    clock: &dyn Clock,
) -> ActorSnapshot {
    const TIMEOUT: Duration = Duration::from_secs(1);
    for (mut node, nested) in nodes {
        if let Some(nested) = nested {
            let (port, answer) = tokio::sync::oneshot::channel();
            drop(nested.cast(SupervisorMsg(Msg::Tree { limit, reply: port.into() })));
            match timeout(clock, TIMEOUT, answer).await {
                Ok(Ok(below)) => {
                    (node.children, node.omitted) = (below.children, below.omitted);
                    node.messages = below.messages;
                }
                _ => node.omitted = 1,
            }
        }
        root.messages += node.messages;
        root.children.push(node);
    }
    root
}
