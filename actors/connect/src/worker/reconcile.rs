//! Pure comparisons of a worker's tasks with the control topic: what to start, stop and report.

use std::collections::BTreeMap;

use crate::control::{Counters, Entry, State, TaskId, TaskState, TaskStatus};

/// A task that has an actor on this worker.
#[derive(Debug, Clone)]
pub(super) struct Local {
    pub(super) status: TaskStatus,
    pub(super) is_stopping: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// With its epoch.
    Start(TaskId, i64),
    Stop(TaskId),
}

/// A task starts only after its predecessor on this worker has stopped.
pub(super) fn actions(state: &State, own_id: &str, local: &BTreeMap<TaskId, Local>) -> Vec<Action> {
    let stop = local
        .iter()
        .filter(|(task, one)| !one.is_stopping && !state.should_run(task, one.status.epoch));
    let start = state.assignments.iter().filter(|(task, assignment)| {
        assignment.worker == own_id
            && !local.contains_key(task)
            && state.should_run(task, assignment.offset)
    });
    let stop = stop.map(|(task, _)| Action::Stop(task.clone()));
    stop.chain(start.map(|(task, assignment)| Action::Start(task.clone(), assignment.offset)))
        .collect()
}

/// The statuses of this worker's tasks that the control topic has wrong. Counters count only `with_counters`.
pub(super) fn statuses(
    state: &State,
    own_id: &str,
    local: &BTreeMap<TaskId, Local>,
    with_counters: bool,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (task, assignment) in state.assignments.iter().filter(|(_, one)| one.worker == own_id) {
        let (epoch, stored) = (assignment.offset, state.status(task));
        let actual = match local.get(task) {
            Some(one) if one.status.epoch == epoch && !one.is_stopping => one.status.clone(),
            Some(_) => continue,
            None => TaskStatus {
                epoch,
                state: match assignment.is_revoked || !state.is_current(task, assignment) {
                    true => TaskState::Stopped,
                    false => TaskState::Paused,
                },
                error: stored.and_then(|stored| stored.error.clone()),
                is_retrying: false,
                counters: stored.map_or_else(Counters::default, |stored| stored.counters.clone()),
            },
        };
        let is_same = |stored: &TaskStatus| {
            let counters = if with_counters { &actual.counters } else { &stored.counters };
            *stored == TaskStatus { counters: counters.clone(), ..actual.clone() }
        };
        // A task without a status is shown as starting anyway.
        if !stored.map_or(actual.state == TaskState::Starting, is_same) {
            entries.push(Entry::Status(task.clone(), Some(actual)));
        }
    }
    entries
}
