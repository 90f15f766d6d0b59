//! What the actors of an instance share. It outlives their restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use odeon_client::{Client, GroupMetadata, TopicPartition};
use odeon_kernel::{Seams, watch};
use tokio::sync::{Notify, Semaphore, mpsc};

use super::committer::Request;
use super::directory::StateDirectory;
use super::group::Peer;
use super::layout::Layout;
use super::memory::Budget;
use super::reader::Subscribe;
use super::state::{Committed, StateSpec, TaskState};
use super::task::Runner;
use super::{Config, Status, TaskStatus};
use crate::engine::Watermark;
use crate::topology::GlobalRows;
use crate::{Error, TaskId, Topology};

/// How many starting tasks may examine a log concurrently, each with a consumer of its own.
const MAX_SCANS: usize = 16;

/// What does not depend on the topics.
#[derive(Debug, Clone)]
pub(super) struct Context {
    pub(super) topology: Topology,
    pub(super) client: Client,
    pub(super) config: Arc<Config>,
    pub(super) seams: Seams,
}

/// The right to commit for a task. A task gets a new number whenever another instance may have run it meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) number: u64,
    /// The task is moving. It may still commit, and should stop.
    pub(super) is_ending: bool,
}

/// The instance's tasks. The ownerships are valid in the generation of `group`, so the two are read together.
#[derive(Debug, Clone, Default)]
pub(super) struct Assignment {
    pub(super) group: Option<GroupMetadata>,
    pub(super) active: BTreeMap<TaskId, Ownership>,
    /// Standbys, warm-up copies, and tasks that are about to move here.
    pub(super) copies: BTreeSet<TaskId>,
    pub(super) peers: Vec<Peer>,
    /// The instance is stopping: all tasks commit and close.
    pub(super) is_stopping: bool,
}

/// What a task reports to the member and the application.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskReport {
    pub(super) status: TaskStatus,
    /// The ownership under which it runs.
    pub(super) ownership: Option<u64>,
    /// The changelog positions of its file while it is idle; empty without a file. `None` until it has looked.
    pub(super) stored: Option<Vec<Option<i64>>>,
    /// Failures since its last commit that a retry is unlikely to fix.
    pub(super) strikes: u32,
    /// The highest time for which it waits for a watermark.
    pub(super) held_time: Option<i64>,
    pub(super) has_misplaced_keys: bool,
    /// Whether attempts of durable actors' calls are running.
    pub(super) has_attempts: bool,
}

/// An actor's requests. The queue outlives the actor's restarts.
#[derive(Debug)]
pub(super) struct Mailbox<T> {
    sender: mpsc::UnboundedSender<T>,
    pub(super) receiver: tokio::sync::Mutex<mpsc::UnboundedReceiver<T>>,
}

impl<T> Mailbox<T> {
    fn new() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { sender, receiver: receiver.into() }
    }

    pub(super) fn send(&self, request: T) {
        // The receiver lives as long as the sender.
        let _ = self.sender.send(request);
    }
}

/// The state of a task, or the global tables.
#[derive(Debug, Default)]
pub(super) struct StateSlot {
    pub(super) view: Arc<RwLock<Committed>>,
    /// Blocking work owns the lock, so that an actor that was killed cannot overlap with its successor.
    pub(super) state: Arc<tokio::sync::Mutex<Option<TaskState>>>,
}

#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) rebalances: AtomicU64,
    pub(super) commits: AtomicU64,
    pub(super) failed_commits: AtomicU64,
    pub(super) records_written: AtomicU64,
    pub(super) ownerships: AtomicU64,
}

/// Waits until a watched value meets a condition. Cancel safe.
pub(super) async fn until<T>(watched: &watch::Sender<T>, condition: impl FnMut(&T) -> bool) {
    drop(watched.subscribe().wait_for(condition).await);
}

/// The steps of leaving the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    Staying,
    Requested,
    Done,
}

/// A running instance with one layout of its topics.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) context: Context,
    pub(super) layout: Layout,
    pub(super) instance_id: String,
    pub(super) budget: Budget,
    pub(super) assignment: watch::Sender<Assignment>,
    pub(super) reports: watch::Sender<BTreeMap<TaskId, TaskReport>>,
    pub(super) slots: BTreeMap<TaskId, StateSlot>,
    /// The newest watermark of each task.
    pub(super) watermarks: BTreeMap<TaskId, watch::Sender<Watermark>>,
    pub(super) global: StateSlot,
    /// What the global tables lack, in offsets; 0 once they are loaded.
    pub(super) global_lag: watch::Sender<u64>,
    pub(super) committer: Mailbox<Request>,
    pub(super) reader: Mailbox<Subscribe>,
    pub(super) restorer: Mailbox<Subscribe>,
    pub(super) scans: Semaphore,
    /// The offsets before which repartition topics and changelogs are to be purged.
    pub(super) purgeable: Mutex<BTreeMap<TopicPartition, i64>>,
    /// Asks the member for a rebalance.
    pub(super) rebalance: Notify,
    /// Asks the application to check the topics now.
    pub(super) recheck: Notify,
    pub(super) departure: watch::Sender<Departure>,
    /// The first error that no restart can fix.
    pub(super) fatal: watch::Sender<Option<Error>>,
    pub(super) totals: Totals,
    /// One for each service of the topology.
    pub(super) runners: Vec<Runner>,
}

impl Instance {
    pub(super) fn new(context: Context, layout: Layout, instance_id: &str) -> Self {
        let has_globals = !layout.logs(&context.topology, None).is_empty();
        Self {
            instance_id: instance_id.to_owned(),
            budget: Budget(context.config.memory_bytes),
            assignment: watch::Sender::new(Assignment::default()),
            reports: watch::Sender::new(
                layout.counts.tasks().map(|id| (id, TaskReport::default())).collect(),
            ),
            slots: layout.counts.tasks().map(|id| (id, StateSlot::default())).collect(),
            watermarks: layout
                .counts
                .tasks()
                .map(|id| (id, watch::Sender::new(Watermark::default())))
                .collect(),
            global: StateSlot::default(),
            global_lag: watch::Sender::new(u64::from(has_globals)),
            committer: Mailbox::new(),
            reader: Mailbox::new(),
            restorer: Mailbox::new(),
            scans: Semaphore::new(MAX_SCANS),
            purgeable: Mutex::default(),
            rebalance: Notify::new(),
            recheck: Notify::new(),
            departure: watch::Sender::new(Departure::Staying),
            fatal: watch::Sender::new(None),
            totals: Totals::default(),
            runners: Runner::all(&context),
            context,
            layout,
        }
    }

    pub(super) fn application(&self) -> &str {
        self.context.topology.application()
    }

    pub(super) fn config(&self) -> &Config {
        &self.context.config
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.context.seams.clock.now_ms()
    }

    pub(super) async fn sleep(&self, duration: Duration) {
        self.context.seams.clock.sleep(duration).await;
    }

    /// Returns `None` if `work` takes longer than `limit`.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        odeon_kernel::clock::timeout(&*self.context.seams.clock, limit, work).await.ok()
    }

    pub(super) fn is_stateful(&self, task: TaskId) -> bool {
        !self.context.topology.description().sub_topologies[task.sub_topology].stores.is_empty()
    }

    /// How many of the tasks on this instance have state. The global tables count as one.
    pub(super) fn local_stateful_tasks(&self) -> usize {
        let assignment = self.assignment.borrow();
        let active = assignment.active.keys().filter(|task| !assignment.copies.contains(task));
        active.chain(&assignment.copies).filter(|task| self.is_stateful(**task)).count()
            + self.global_files()
    }

    fn global_files(&self) -> usize {
        let stores = &self.context.topology.description().stores;
        usize::from(stores.iter().any(|store| store.sub_topology.is_none()))
    }

    /// The state of a task, or with `None` the global tables.
    pub(super) fn slot(&self, task: Option<TaskId>) -> &StateSlot {
        task.map_or(&self.global, |task| &self.slots[&task])
    }

    pub(super) fn state_spec(
        &self,
        directory: &Arc<StateDirectory>,
        task: Option<TaskId>,
    ) -> StateSpec {
        let files =
            self.slots.keys().filter(|task| self.is_stateful(**task)).count() + self.global_files();
        StateSpec {
            directory: Arc::clone(directory),
            name: task.map_or_else(|| "global".to_owned(), |task| task.to_string()),
            logs: self.layout.logs(&self.context.topology, task),
            global_rows: GlobalRows::new(&self.context.topology)
                .filter(|_| task.is_none())
                .map(|rows| Arc::new(rows.into())),
            page_cache_bytes: self.budget.page_cache(files),
            view: Arc::clone(&self.slot(task).view),
        }
    }

    /// Changes a task's report. A change of counts or times alone wakes no waiting actor.
    pub(super) fn report(&self, task: TaskId, change: impl FnOnce(&mut TaskReport)) {
        let acceptable = self.config().acceptable_lag;
        let summary = |report: &TaskReport| {
            let is_warm = report.status.is_warm(acceptable);
            (
                report.status.phase,
                report.ownership,
                report.stored.is_some(),
                report.strikes,
                is_warm,
            )
        };
        self.reports.send_if_modified(|reports| {
            let report = reports.entry(task).or_default();
            let before = summary(report);
            change(report);
            summary(report) != before
        });
    }

    /// Waits until the reports meet a condition. Cancel safe.
    pub(super) async fn until_reports(
        &self,
        condition: impl FnMut(&BTreeMap<TaskId, TaskReport>) -> bool,
    ) {
        until(&self.reports, condition).await;
    }

    /// Waits until the assignment meets a condition. Cancel safe.
    pub(super) async fn until_assignment(&self, condition: impl FnMut(&Assignment) -> bool) {
        until(&self.assignment, condition).await;
    }

    pub(super) fn status(&self) -> Status {
        let count = |total: &AtomicU64| total.load(Ordering::Relaxed);
        let tasks = self
            .reports
            .borrow()
            .iter()
            .map(|(id, report)| (*id, report.status.clone().with_summary()))
            .collect();
        let assignment = self.assignment.borrow();
        Status {
            instance_id: self.instance_id.clone(),
            instances: assignment.peers.len(),
            is_assigned: assignment.peers.iter().map(|peer| peer.active.len()).sum::<usize>()
                == self.slots.len(),
            tasks,
            rebalances: count(&self.totals.rebalances),
            commits: count(&self.totals.commits),
            failed_commits: count(&self.totals.failed_commits),
            records_written: count(&self.totals.records_written),
        }
    }
}
