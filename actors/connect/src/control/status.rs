//! The status of a task as the REST API reports it.

use std::collections::BTreeSet;

use super::planner::can_run;
use super::{ConnectorRecord, Counters, State, Target, TaskId, TaskState, denials};
use crate::limits::MAX_TASKS_PER_WORKER;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TaskReport {
    pub(crate) index: u32,
    /// One of Kafka Connect's states. Tools reject any other.
    pub(crate) state: &'static str,
    pub(crate) worker: Option<String>,
    /// Why the task is not running.
    pub(crate) trace: Option<String>,
    pub(crate) last_error: Option<String>,
    pub(crate) is_retrying: bool,
    pub(crate) counters: Counters,
}

/// The tasks of a connector. A stopped connector has none once they are cleaned up. An unreadable one has failed
/// tasks: one, if their number is unknown.
pub(crate) fn tasks(state: &State, dead: &BTreeSet<String>, name: &str) -> Vec<TaskReport> {
    if let Some(error) = state.error_of(name) {
        let count = state.connectors.get(name).map_or(1, |one| one.tasks);
        let failed = |index| TaskReport {
            index,
            state: "FAILED",
            trace: Some(error.clone()),
            ..TaskReport::default()
        };
        return (0..count).map(failed).collect();
    }
    let Some(connector) = state.connectors.get(name) else {
        return Vec::new();
    };
    let indexes: Vec<u32> = match state.target(name) {
        Target::Stopped => state.assignments_of(name).map(|(task, _)| task.index).collect(),
        _ => (0..connector.tasks).collect(),
    };
    let report = |index| task(state, dead, &TaskId::new(name, index), connector);
    indexes.into_iter().map(report).collect()
}

fn task(
    state: &State,
    dead: &BTreeSet<String>,
    task: &TaskId,
    connector: &ConnectorRecord,
) -> TaskReport {
    let mut report = TaskReport { index: task.index, state: "UNASSIGNED", ..TaskReport::default() };
    let assignment = state.assignments.get(task);
    let assignment = assignment.filter(|one| !dead.contains(&one.worker));
    let Some((assignment, worker)) =
        assignment.and_then(|one| Some((one, state.workers.get(&one.worker)?)))
    else {
        let denial = denials::of(state, &task.connector).cloned();
        report.trace = denial.or_else(|| why_unassigned(state, dead, connector));
        return report;
    };
    report.worker = Some(worker.name.clone());
    let is_current = state.is_current(task, assignment);
    let Some(status) = state.status(task).filter(|_| is_current) else {
        return report;
    };
    report.state = match status.state {
        TaskState::Starting | TaskState::Stopped => "UNASSIGNED",
        TaskState::Running => "RUNNING",
        TaskState::Paused => "PAUSED",
        TaskState::Failed => "FAILED",
    };
    if status.state == TaskState::Failed {
        report.trace.clone_from(&status.error);
    }
    report.last_error.clone_from(&status.error);
    report.is_retrying = status.is_retrying;
    report.counters.clone_from(&status.counters);
    report
}

/// Why no worker can take a task of `connector`; `None` if one can.
fn why_unassigned(
    state: &State,
    dead: &BTreeSet<String>,
    connector: &ConnectorRecord,
) -> Option<String> {
    let live = || state.workers.iter().filter(|(id, _)| !dead.contains(*id));
    let mut capable = live().filter(|(_, worker)| can_run(worker, connector)).peekable();
    if capable.peek().is_some() {
        let load = |id| state.assignments.values().filter(|one| one.worker == id).count();
        let is_full = capable.all(|(id, _)| load(id.clone()) >= MAX_TASKS_PER_WORKER);
        let reason =
            format!("every suitable worker runs its limit of {MAX_TASKS_PER_WORKER} tasks");
        return is_full.then_some(reason);
    }
    if let Some(location) = &connector.location
        && !live().any(|(_, worker)| location.admits(&worker.location))
    {
        let dir = location.dir.as_ref().map(|dir| format!(" with the file directory {dir}"));
        return Some(format!(
            "no worker runs on host {}{}, where the connector's files are; set odeon.host to move the connector, \
             or remove it and set odeon.shared.files=true if every worker sees the same files",
            location.host,
            dir.unwrap_or_default(),
        ));
    }
    let allowed = ConnectorRecord { may_run_outside_nodes: true, ..connector.clone() };
    let anywhere = ConnectorRecord { location: None, ..connector.clone() };
    let has_worker = |record: &ConnectorRecord| live().any(|(_, worker)| can_run(worker, record));
    if has_worker(&allowed) && !has_worker(&anywhere) {
        let reason = "only a separate worker could run the connector, and it cannot check the owner's ACLs; an owner \
                      with Alter on the cluster can allow that by submitting the configuration again";
        return Some(reason.to_owned());
    }
    let plugins = connector.plugins.join(", ");
    Some(format!("no suitable worker has all of these plugins: {plugins}"))
}
