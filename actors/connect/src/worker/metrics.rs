//! The state and counters of a worker's tasks, for the metrics of the process that runs it.

use super::Worker;
use crate::control::{TaskId, planner, status};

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
    /// Whether the task is assigned to this worker. If not, its counters are zero.
    pub is_local: bool,
    /// Records that the task has committed.
    pub records: u64,
    /// Bad records that `errors.tolerance=all` has skipped.
    pub skipped: u64,
    /// Restarts after a failure.
    pub restarts: u64,
    /// What a source reports as still to be read, in a unit of its choice.
    pub lag: Option<u64>,
}

impl Worker {
    /// The tasks of this worker, ordered by connector. The worker that plans assignments also reports the tasks that
    /// no worker has, so that all workers together report each task once. Does no I/O.
    pub fn task_metrics(&self) -> Vec<TaskMetrics> {
        let (state, dead) = (self.shared.state.borrow(), self.shared.dead.borrow());
        let own = self.shared.id.as_str();
        let plans = planner::planner(&state, &dead) == Some(own);
        let mut tasks = Vec::new();
        for name in state.names() {
            let owner = |index| state.assignments.get(&TaskId::new(name, index));
            for report in status::tasks(&state, &dead, name) {
                let is_local = owner(report.index).is_some_and(|one| one.worker == own);
                if is_local || plans && report.worker.is_none() {
                    tasks.push(TaskMetrics {
                        connector: name.clone(),
                        task: report.index,
                        state: report.state,
                        is_local,
                        records: report.counters.records,
                        skipped: report.counters.skipped,
                        restarts: report.counters.restarts,
                        lag: report.counters.lag,
                    });
                }
            }
        }
        tasks
    }
}
