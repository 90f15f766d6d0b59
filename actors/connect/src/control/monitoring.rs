//! Which worker reports a task in health and metrics, and what is wrong with the task.
//!
//! Every worker reports its own tasks, but only nodes have health checks. So one node also reports the tasks of
//! workers outside nodes, and those without a worker.

use std::collections::{BTreeMap, BTreeSet};

use super::status::{self, TaskReport};
use super::{State, Target, TaskId};

pub(crate) struct Reported {
    pub(crate) id: TaskId,
    pub(crate) is_local: bool,
    /// Whether this worker is the one that reports the task.
    pub(crate) is_ours: bool,
    pub(crate) report: TaskReport,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Problem {
    /// The task has failed, or has no worker.
    NotRunning,
    /// The task runs, and reports problems.
    Incomplete,
}

/// Whether `own` is the oldest live node or, without nodes, the oldest live worker.
pub(crate) fn reports_others(state: &State, dead: &BTreeSet<String>, own: &str) -> bool {
    let live = state.workers.iter().filter(|(id, _)| !dead.contains(*id));
    let first = live.min_by_key(|(_, worker)| (worker.location.node.is_none(), worker.offset));
    first.is_some_and(|(id, _)| id == own)
}

/// The group's tasks as the worker `own` sees them, ordered by connector.
pub(crate) fn tasks(state: &State, dead: &BTreeSet<String>, own: &str) -> Vec<Reported> {
    let is_node = |id: &str| state.workers.get(id).is_some_and(|one| one.location.node.is_some());
    let reports_others = reports_others(state, dead, own);
    let mut tasks = Vec::new();
    for name in state.names() {
        for report in status::tasks(state, dead, name) {
            let id = TaskId::new(name, report.index);
            let owner = state.assignments.get(&id).filter(|_| report.worker.is_some());
            let is_local = owner.is_some_and(|one| one.worker == own);
            let is_unreported = owner.is_none_or(|one| is_node(own) && !is_node(&one.worker));
            let is_ours = is_local || reports_others && is_unreported;
            tasks.push(Reported { id, is_local, is_ours, report });
        }
    }
    tasks
}

/// The problems that `own` reports of tasks that it does not run, each with its cause.
pub(crate) fn problems(
    state: &State,
    dead: &BTreeSet<String>,
    own: &str,
) -> BTreeMap<(TaskId, Problem), String> {
    let problem = |Reported { id, is_local, is_ours, report }: Reported| {
        if is_local || !is_ours || state.target(&id.connector) != Target::Running {
            return None;
        }
        let (problem, cause) = match report.state {
            "RUNNING" => (Problem::Incomplete, report.counters.report.summary()?),
            _ => (Problem::NotRunning, report.trace?),
        };
        let worker = report.worker.map(|name| format!("on worker {name}: ")).unwrap_or_default();
        Some(((id, problem), worker + cause.lines().next().unwrap_or_default()))
    };
    tasks(state, dead, own).into_iter().filter_map(problem).collect()
}
