//! The actor of a task. It follows the assignment: idle, a copy that follows the changelogs, or active.
//!
//! - Supervised by: `Tasks`, which restarts it alone and with a backoff. The group does not notice.
//! - Owns: the task's state, and its engine while it is active.
//! - Receives: the assignment, batches from the reader or the restorer, and the outcomes of its bundles.

mod active;
mod attempts;
mod consistency;
mod examination;
mod follower;
mod fork;
mod positions;
mod processing;
mod thread;

use std::sync::{Arc, Mutex};

use odeon_kernel::{Blocking, locks};

pub(super) use self::attempts::Runner;
use self::follower::Follower;
use self::thread::Thread;
use super::Phase;
use super::instance::{Assignment, Instance};
use super::state::{StateSpec, TaskState};
use crate::{Error, TaskId};

/// After this many failures without a commit between them, a task stops restarting.
const MAX_STRIKES: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Idle,
    Copy,
    /// With the number of its ownership.
    Active(u64),
}

fn role(assignment: &Assignment, id: TaskId) -> Role {
    match assignment.active.get(&id) {
        _ if assignment.is_stopping => Role::Idle,
        Some(ownership) if !ownership.is_ending => Role::Active(ownership.number),
        _ if assignment.copies.contains(&id) => Role::Copy,
        _ => Role::Idle,
    }
}

/// A task's state, or the global tables, as async code uses it.
struct Stored {
    instance: Arc<Instance>,
    /// `None` for the global tables.
    task: Option<TaskId>,
    spec: Arc<StateSpec>,
    /// Set while a state with stores is open, outside simulations.
    thread: Mutex<Option<Thread>>,
}

impl Stored {
    /// Starts without the state that a previous run left open: after a failure, only the file is trusted.
    async fn new(instance: Arc<Instance>, task: Option<TaskId>, spec: StateSpec) -> Self {
        let stored = Self { instance, task, spec: Arc::new(spec), thread: Mutex::default() };
        stored.with_slot(|slot| *slot = None).await;
        stored
    }

    /// If the system has no thread to give, the work stays on the blocking pool.
    fn start_thread(&self) {
        let mut thread = locks::lock(&self.thread);
        let is_real = matches!(self.instance.context.seams.blocking, Blocking::Pool);
        if thread.is_none() && is_real && !self.spec.logs.is_empty() {
            *thread = Thread::start(format!("task {}", self.spec.name)).ok();
        }
    }

    /// Runs blocking work on the slot. If the caller is cancelled, the next work waits for this one.
    async fn with_slot<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Option<TaskState>) -> T + Send + 'static,
    ) -> T {
        let mut slot = Arc::clone(&self.instance.slot(self.task).state).lock_owned().await;
        let (work, thread) = (move || work(&mut slot), locks::lock(&self.thread).clone());
        match thread {
            Some(thread) => thread.run(work).await,
            None => self.instance.context.seams.blocking.run(work).await,
        }
    }

    /// Runs blocking work on the state, which it opens if necessary. The work also gets the time.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut TaskState, i64) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (spec, now) = (Arc::clone(&self.spec), self.instance.now_ms());
        let work = move |slot: &mut Option<TaskState>| match slot {
            Some(state) => work(state, now),
            None => work(slot.insert(TaskState::open(StateSpec::clone(&spec), now)?), now),
        };
        self.start_thread();
        self.with_slot(work).await
    }

    /// Writes a checkpoint and closes the state. Returns the positions of its file, if it has one.
    async fn close(&self) -> Result<Vec<Option<i64>>, Error> {
        let (spec, now) = (Arc::clone(&self.spec), self.instance.now_ms());
        let work = move |slot: &mut Option<TaskState>| {
            let mut state = match slot.take() {
                Some(state) => state,
                None if spec.has_file() => TaskState::open(StateSpec::clone(&spec), now)?,
                None => return Ok(Vec::new()),
            };
            state.checkpoint(now)?;
            Ok(state.positions().to_vec())
        };
        let positions = self.with_slot(work).await;
        *locks::lock(&self.thread) = None;
        positions
    }

    fn set_readable(&self, is_readable: bool) {
        let mut view = locks::write(&self.spec.view);
        view.set_readable(is_readable);
        view.set_input_offsets(&[]);
    }

    /// The memory for its changes, in bytes.
    fn changes_limit(&self) -> usize {
        self.instance.budget.changes(self.instance.local_stateful_tasks())
    }
}

pub(super) async fn run(instance: Arc<Instance>, id: TaskId, spec: StateSpec) -> Result<(), Error> {
    let stored = Stored::new(Arc::clone(&instance), Some(id), spec).await;
    instance.report(id, |report| report.ownership = None);
    let outcome = follow_assignment(&stored, id).await;
    if let Err(error) = &outcome {
        stored.set_readable(false);
        instance.report(id, |report| {
            report.strikes += u32::from(!matches!(
                error,
                Error::Client(_) | Error::Runtime(_) | Error::Unavailable(_)
            ));
            report.status.failures += 1;
            report.status.error = Some(error.clone());
            report.stored.get_or_insert_default();
            if report.ownership.take().is_some() {
                (report.status.phase, report.status.lag) = (Phase::Restoring, None);
            }
        });
    }
    outcome
}

async fn follow_assignment(stored: &Stored, id: TaskId) -> Result<(), Error> {
    let instance = &stored.instance;
    let enter = |phase, ownership| {
        instance.report(id, |report| {
            (report.status.phase, report.status.lag, report.ownership) = (phase, None, ownership);
            (report.status.stream_time, report.status.held_until) = (None, None);
            (report.status.held_commands, report.status.pending_calls) = (0, 0);
            report.status.problems.clear();
            report.status.error.take_if(|error| matches!(error, Error::Torn(_)));
            report.status.stalled = None;
            report.stored.get_or_insert_default();
        });
    };
    loop {
        let current = role(&instance.assignment.borrow(), id);
        let changed = instance.until_assignment(|assignment| role(assignment, id) != current);
        let strikes = instance.reports.borrow()[&id].strikes;
        match current {
            Role::Idle => {
                instance.report(id, |report| (report.ownership, report.strikes) = (None, 0));
                let positions = stored.close().await?;
                let has_file = !positions.is_empty();
                instance.report(id, |report| report.stored = Some(positions));
                enter(Phase::Idle, None);
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = instance.sleep(instance.config().cleanup_delay), if has_file => {
                        let spec = Arc::clone(&stored.spec);
                        stored.with_slot(move |_| spec.delete()).await?;
                    }
                }
            }
            Role::Copy => {
                enter(Phase::Standby, None);
                tokio::select! {
                    biased;
                    () = changed => {}
                    outcome = Box::pin(follow(stored)) => outcome?,
                }
            }
            Role::Active(_) if strikes >= MAX_STRIKES => {
                let error =
                    instance.reports.borrow()[&id].status.error.as_ref().map(Error::to_string);
                let application = instance.application();
                tracing::error!(application, task = %id, error, "a task failed repeatedly and has stopped");
                enter(Phase::Failed, None);
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = instance.until_reports(|reports| reports[&id].strikes == 0) => {}
                }
            }
            Role::Active(ownership) => {
                enter(Phase::Restoring, Some(ownership));
                Box::pin(active::run(stored, id, ownership)).await?;
            }
        }
    }
}

/// Keeps a copy of the state up to date. Returns only with an error.
async fn follow(stored: &Stored) -> Result<(), Error> {
    let mut follower = Follower::start(stored).await?;
    follower.catch_up().await?;
    stored.set_readable(true);
    if stored.task.is_none() {
        stored.instance.global_lag.send_replace(0);
    }
    loop {
        follower.step().await?;
    }
}

/// The actor that keeps the global tables up to date.
pub(super) async fn run_global(instance: Arc<Instance>, spec: StateSpec) -> Result<(), Error> {
    if spec.logs.is_empty() {
        return Ok(());
    }
    instance.global_lag.send_replace(1);
    follow(&Stored::new(instance, None, spec).await).await
}
