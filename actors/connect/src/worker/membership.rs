//! `Membership`: a worker's part in its group.
//!
//! - Supervised by `Connect`. After a restart it stops all tasks and reads the control topic again.
//! - Owns the view of the control topic, the failure detector and the planner. It runs no plugin code.
//! - Receives records of the control topic, and notices that a task, a write or a cleanup has changed or ended.
//!
//! Every message ends in the same comparison of the control topic with what runs here, so a lost write needs no
//! special handling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{SupervisorHandle, TaskGuard, clock};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::reconcile::{self, Action, Local};
use super::{cleanup, session};
use crate::control::planner::{self, Cleanup, Planner};
use crate::control::{Entry, Liveness, Read, State, TaskId};
use crate::limits::MAX_TRACKED_TOPICS;
use crate::shared::{Connection, Shared};
use crate::task::{Task, child_spec};

/// How long a stopping worker tries to delete its registration.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often changed counters of tasks are written.
const COUNTERS_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed write or cleanup.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

pub(super) struct Membership;

#[derive(Debug)]
pub(super) enum Message {
    Read(Read),
    /// The records that the topic had when the worker joined are read.
    CaughtUp,
    /// The control topic can no longer be followed, or a background job has panicked.
    Broken(String),
    /// Another worker's process has exited.
    Exited(String),
    /// A task has changed its state, or a timer has expired.
    Wake,
    Stopped(TaskId),
    Written,
    CleanedUp(String),
}

impl ractor::Message for Message {}

pub(super) struct Member {
    shared: Arc<Shared>,
    myself: ActorRef<Message>,
    supervisor: SupervisorHandle,
    liveness: Liveness,
    planner: Planner,
    is_caught_up: bool,
    /// Each task, and the background job that stops it.
    tasks: BTreeMap<TaskId, (Arc<Task>, Option<TaskGuard<()>>)>,
    cleanups: BTreeMap<String, TaskGuard<()>>,
    /// There is one write at a time, so that each decision sees the effect of the last.
    writing: Option<TaskGuard<()>>,
    timer: Option<TaskGuard<()>>,
    counters_due: Duration,
    session: Option<TaskGuard<()>>,
}

#[ractor::async_trait]
impl Actor for Membership {
    type Msg = Message;
    type State = Member;
    type Arguments = (Arc<Shared>, SupervisorHandle);

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        (shared, supervisor): Self::Arguments,
    ) -> Result<Member, ActorProcessingErr> {
        stop_tasks(&supervisor).await;
        shared.state.send_replace(State::default());
        let (worker, membership) = (Arc::clone(&shared), myself.clone());
        let session = TaskGuard::spawn(async move {
            let (Ok(reason) | Err(reason)) =
                catch_panic(Box::pin(session::run(&worker, &membership))).await;
            drop(membership.cast(Message::Broken(reason)));
        });
        let missed = shared.config.keys.odeon_connect_worker_missed_heartbeats;
        Ok(Member {
            liveness: Liveness::new(&shared.id, shared.config.heartbeat_interval(), missed),
            shared,
            myself,
            supervisor,
            planner: Planner::default(),
            is_caught_up: false,
            tasks: BTreeMap::new(),
            cleanups: BTreeMap::new(),
            writing: None,
            timer: None,
            counters_due: Duration::ZERO,
            session: Some(session),
        })
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        member: &mut Member,
    ) -> Result<(), ActorProcessingErr> {
        let mut has_news = true;
        match message {
            Message::Read(read) => has_news = member.apply(read),
            Message::CaughtUp => member.is_caught_up = true,
            Message::Broken(reason) => return Err(reason.into()),
            Message::Exited(id) => member.liveness.exited(&id),
            Message::Wake => {}
            Message::Stopped(task) => drop(member.tasks.remove(&task)),
            Message::Written => member.writing = None,
            Message::CleanedUp(connector) => drop(member.cleanups.remove(&connector)),
        }
        if member.is_caught_up && (member.update_dead() | has_news) {
            member.step();
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<Message>,
        member: &mut Member,
    ) -> Result<(), ActorProcessingErr> {
        (member.writing, member.cleanups) = (None, BTreeMap::new());
        stop_tasks(&member.supervisor).await;
        member.session = None;
        let shared = &member.shared;
        let connection = shared.connection.borrow().clone();
        if let Connection::Open(log) = connection {
            let left = [
                Entry::Worker(shared.id.clone(), None),
                Entry::Heartbeat(shared.id.clone(), false),
            ];
            // If this fails, the others notice the missing heartbeats.
            drop(clock::timeout(&*shared.clock, LEAVE_TIMEOUT, log.append(&left)).await);
        }
        Ok(())
    }
}

async fn stop_tasks(supervisor: &SupervisorHandle) {
    let (children, _) = supervisor.which_children(usize::MAX).await.unwrap_or_default();
    join_all(children.iter().map(|child| supervisor.remove_child(&child.name))).await;
}

impl Drop for Member {
    fn drop(&mut self) {
        self.shared.connection.send_replace(Connection::None);
    }
}

impl Member {
    /// Applies records. Returns whether any of them is not a heartbeat.
    fn apply(&mut self, read: Read) -> bool {
        let now = self.shared.clock.monotonic();
        let has_news =
            read.entries.iter().any(|(_, entry)| !matches!(entry, Entry::Heartbeat(_, true)));
        self.shared.state.send_modify(|state| {
            for (offset, entry) in read.entries {
                // Heartbeats from before this worker's start, or restart, say nothing about the present.
                if self.is_caught_up || !matches!(entry, Entry::Heartbeat(..)) {
                    self.liveness.observe(&entry, now);
                }
                state.apply(offset, entry);
            }
            state.position = read.position;
        });
        has_news
    }

    /// Publishes which workers count as dead. Returns whether that has changed.
    fn update_dead(&self) -> bool {
        let state = self.shared.state.borrow();
        let dead = self.liveness.dead(&state);
        self.shared.dead.send_if_modified(|known| {
            for id in dead.difference(known) {
                let worker = &state.workers[id].name;
                tracing::warn!(
                    worker,
                    "Connect worker has exited or is unresponsive; its tasks will be reassigned"
                );
            }
            std::mem::replace(known, dead) != *known
        })
    }

    fn local(&self) -> BTreeMap<TaskId, Local> {
        let local = |(task, stopping): &(Arc<Task>, Option<_>)| Local {
            status: task.status(),
            is_stopping: stopping.is_some(),
        };
        self.tasks.iter().map(|(id, task)| (id.clone(), local(task))).collect()
    }

    fn step(&mut self) {
        let shared = Arc::clone(&self.shared);
        let (state, now) = (shared.state.borrow(), shared.clock.monotonic());
        for action in reconcile::actions(&state, &shared.id, &self.local()) {
            match action {
                Action::Start(id, epoch) => self.start(&state, id, epoch),
                Action::Stop(id) => self.stop(id),
            }
        }
        if self.writing.is_some() {
            return;
        }
        let with_counters = now >= self.counters_due;
        if with_counters {
            self.counters_due = now + COUNTERS_INTERVAL;
            self.tasks.values().for_each(|(task, _)| task.publish_problems());
        }
        let mut entries = reconcile::statuses(&state, &shared.id, &self.local(), with_counters);
        entries.extend(self.new_topics(&state));
        if !state.workers.contains_key(&shared.id) {
            entries.push(Entry::Worker(shared.id.clone(), Some(Arc::new(shared.record()))));
        }
        let dead = shared.dead.borrow();
        if planner::planner(&state, &dead) == Some(&shared.id) {
            let busy = self.cleanups.keys().cloned().collect();
            let plan = self.planner.plan(&state, &dead, &busy, now);
            entries.extend(plan.entries);
            plan.cleanups.into_iter().for_each(|cleanup| self.clean_up(cleanup));
        }
        if !entries.is_empty() {
            self.write(entries);
        }
        let counters_due = (!self.tasks.is_empty()).then_some(self.counters_due);
        let wake_at = counters_due.into_iter().chain(self.planner.next_deadline(now)).min();
        self.timer =
            wake_at.map(|at| self.spawn(shared.clock.sleep(at.saturating_sub(now)), Message::Wake));
    }

    /// The topics that tasks have used and the control topic does not list yet.
    fn new_topics(&self, state: &State) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (id, (task, _)) in &self.tasks {
            let known = state.topics.get(&id.connector);
            let is_new = |topic: &Arc<str>| {
                known.is_none_or(|known| {
                    known.len() < MAX_TRACKED_TOPICS && !known.contains(&**topic)
                })
            };
            let topics = task.take_topics().into_iter().filter(is_new);
            entries.extend(
                topics.map(|topic| Entry::Topic(id.connector.clone(), topic.to_string(), true)),
            );
        }
        entries
    }

    /// Runs `work` in the background, and then sends `done` to this actor.
    fn spawn(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
        done: Message,
    ) -> TaskGuard<()> {
        let myself = self.myself.clone();
        TaskGuard::spawn(async move {
            let outcome = catch_panic(work).await;
            drop(myself.cast(outcome.map_or_else(Message::Broken, |()| done)));
        })
    }

    fn start(&mut self, state: &State, id: TaskId, epoch: i64) {
        let (record, myself) =
            (Arc::clone(&state.connectors[&id.connector].value), self.myself.clone());
        let notify = move || drop(myself.cast(Message::Wake));
        let task = Task::new(id.clone(), epoch, record, Arc::clone(&self.shared), notify);
        tracing::info!(task = %id, epoch, "starting connector task");
        // If `Tasks` is down, this actor is about to be restarted with it.
        if self.supervisor.add_child_later(child_spec(Arc::clone(&task))).is_ok() {
            self.tasks.insert(id, (task, None));
        }
    }

    fn stop(&mut self, id: TaskId) {
        tracing::info!(task = %id, "stopping connector task");
        let (supervisor, name) = (self.supervisor.clone(), self.tasks[&id].0.actor_name());
        let removed = async move {
            let _ = supervisor.remove_child(&name).await;
        };
        let stopping = self.spawn(removed, Message::Stopped(id.clone()));
        self.tasks.entry(id).and_modify(|task| task.1 = Some(stopping));
    }

    fn write(&mut self, entries: Vec<Entry>) {
        let shared = Arc::clone(&self.shared);
        let work = async move {
            if let Err(error) = shared.write(&entries).await {
                tracing::warn!(%error, "Connect worker failed to write to its control topic; retrying");
                shared.note_failure("writing to the control topic", error);
                shared.clock.sleep(RETRY_BACKOFF).await;
            }
        };
        self.writing = Some(self.spawn(work, Message::Written));
    }

    fn clean_up(&mut self, tasks: Cleanup) {
        let (shared, connector) = (Arc::clone(&self.shared), tasks.connector.clone());
        let work = async move {
            if let Err(error) = Box::pin(cleanup::run(&shared, &tasks)).await {
                tracing::warn!(connector = tasks.connector, %error, "failed to fence old tasks; retrying");
                shared.note_failure(
                    format_args!("fencing the old tasks of {}", tasks.connector),
                    error,
                );
                shared.clock.sleep(RETRY_BACKOFF).await;
            }
        };
        let cleaning = self.spawn(work, Message::CleanedUp(connector.clone()));
        self.cleanups.insert(connector, cleaning);
    }
}
