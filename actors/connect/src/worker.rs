//! A Connect worker: its actors, and the handle that a node or a process holds.
//!
//! ```text
//! Connect                    rest_for_one; it starts without waiting for any topic
//! |- Tasks                   one_for_one with backoff
//! |  `- ConnectorWorker      one per task; the connector's actor runs below it, on a thread of its own
//! |- Membership              reads the control topic, sends heartbeats, plans, starts and stops tasks
//! `- Rest                    the HTTP server, which the caller provides
//! ```

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::supervisor::{
    Backoff, ChildSpec, Restart, Shutdown, StopOrder, Strategy, Supervisor, SupervisorHandle,
    SupervisorOptions,
};
use odeon_kernel::{SharedClock, Slot};

use self::membership::Membership;
use crate::api::copies::Tables;
use crate::config::WorkerConfig;
use crate::control::monitoring::{self, Reported};
use crate::host::Host;
use crate::limits::STOP_TIMEOUT;
use crate::plugin::Plugin;
use crate::shared::Shared;

mod cleanup;
mod membership;
mod memory;
mod monitor;
mod reconcile;
mod session;
mod standalone;

pub(crate) use standalone::config_without_rest;
pub use standalone::{RunningWorker, WorkerBuilder, WorkerError};

/// A handle to a worker. Cheap to clone.
///
/// Every `odeon::Node` has one. [`run`](crate::run) and [`Worker::builder`] start one without a broker.
#[derive(Clone)]
pub struct Worker {
    pub(crate) shared: Arc<Shared>,
    supervisor: SupervisorHandle,
    pub(crate) runtime: tokio::runtime::Handle,
}

impl Worker {
    /// Creates a worker with the built-in plugins and `plugins`. It does nothing until its [`child_spec`] is started.
    ///
    /// [`child_spec`]: Self::child_spec
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(
        config: WorkerConfig,
        plugins: Vec<Plugin>,
        host: Arc<dyn Host>,
        clock: SharedClock,
    ) -> Self {
        Self {
            supervisor: SupervisorHandle::new(Arc::clone(&clock)),
            shared: Arc::new(Shared::new(config, plugins, host, clock)),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// The worker's configuration.
    pub fn config(&self) -> &WorkerConfig {
        &self.shared.config
    }

    /// The supervisor `Connect`, to be started below another. It takes its clock and counters from `options`.
    /// `rest` provides the actor of the HTTP server, if there is one.
    pub fn child_spec(
        &self,
        options: &SupervisorOptions,
        rest: impl Fn() -> Option<ChildSpec> + Send + Sync + 'static,
    ) -> ChildSpec {
        let (clock, counters) = (Arc::clone(&options.clock), Arc::clone(&options.counters));
        let options = move |name: &str| {
            SupervisorOptions::new(name, Arc::clone(&clock)).counters(Arc::clone(&counters))
        };
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let connect = options("Connect").strategy(Strategy::RestForOne);
        let shared = Arc::clone(&self.shared);
        let children = move || {
            let tasks = SupervisorHandle::new(Arc::clone(&shared.clock));
            let equals = options("Tasks").stop_order(StopOrder::Concurrent);
            let supervisor = Supervisor::child(&tasks, equals, Restart::Permanent, Vec::new);
            let (slot, shared) = (Slot::new(Arc::clone(&shared.clock)), Arc::clone(&shared));
            let arguments = move || (Membership, (Arc::clone(&shared), tasks.clone()));
            let membership = ChildSpec::actor("Membership", Restart::Permanent, &slot, arguments)
                .shutdown(Shutdown::After(STOP_TIMEOUT + membership::LEAVE_TIMEOUT * 2));
            let children = [supervisor, membership].into_iter().chain(rest());
            children.map(|child| child.backoff(backoff)).collect()
        };
        Supervisor::child(&self.supervisor, connect, Restart::Transient, children).backoff(backoff)
    }

    /// Completes when the worker has read the control topic and is registered in its group.
    pub async fn joined(&self) {
        self.shared.registered().await;
    }

    /// Shuts the tasks down cleanly and leaves the group, so that other workers take the tasks over immediately.
    pub async fn stop(&self) {
        if let Some(supervisor) = self.supervisor.slot().get() {
            self.supervisor.stop();
            drop(supervisor.wait(None).await);
        }
    }

    /// The tasks of this worker, ordered by connector. One worker, a node's if there is any, also reports the tasks
    /// that no worker has. That node adds the tasks of workers outside nodes, so that all nodes together report each
    /// task once. Does no I/O.
    pub fn task_metrics(&self) -> Vec<TaskMetrics> {
        self.metrics_of(|task| task.is_ours)
    }

    /// The tasks of all workers in the group, ordered by connector. Does no I/O.
    pub fn group_task_metrics(&self) -> Vec<TaskMetrics> {
        self.metrics_of(|_| true)
    }

    fn metrics_of(&self, is_selected: fn(&Reported) -> bool) -> Vec<TaskMetrics> {
        let (state, dead) = (self.shared.state.borrow(), self.shared.dead.borrow());
        let metrics = |Reported { id, is_local, report, .. }: Reported| TaskMetrics {
            connector: id.connector,
            task: id.index,
            state: report.state,
            is_local,
            is_assigned: report.worker.is_some(),
            records: report.counters.records,
            skipped: report.counters.skipped,
            restarts: report.counters.restarts,
            lag: report.counters.lag,
            tables: report.counters.report.tables,
        };
        let tasks = monitoring::tasks(&state, &dead, &self.shared.id);
        tasks.into_iter().filter(is_selected).map(metrics).collect()
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

/// The state and counters of a task. The counters restart when the task is assigned again.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskMetrics {
    /// The connector's name.
    pub connector: String,
    /// The task's index within its connector.
    pub task: u32,
    /// `RUNNING`, `PAUSED`, `FAILED` or `UNASSIGNED`, as in the REST API.
    pub state: &'static str,
    /// Whether the task is assigned to this worker.
    pub is_local: bool,
    /// Whether the task has a live worker. If not, its counters are zero.
    pub is_assigned: bool,
    /// Records that the task has committed.
    pub records: u64,
    /// Bad records that `errors.tolerance=all` has skipped.
    pub skipped: u64,
    /// Restarts after a failure.
    pub restarts: u64,
    /// What a source reports as still to be read, in a unit of its choice.
    pub lag: Option<u64>,
    /// The tables of a copy's task.
    #[doc(hidden)]
    pub tables: Option<Tables>,
}
