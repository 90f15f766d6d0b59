//! Task placement: a pure function from the state of the control topic to its next records.
//!
//! The live worker with the oldest registration is the planner. Two workers may briefly plan concurrently. That is
//! safe, because the later record wins and a task checks its assignment after it has fenced its predecessor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{
    Assignment, ConnectorRecord, Entry, State, Target, TaskId, TaskState, WorkerRecord, denials,
};
use crate::limits::{MAX_TASKS_PER_WORKER, STOP_TIMEOUT};

/// Tasks of one connector to fence, after which their assignments are deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cleanup {
    pub(crate) connector: String,
    /// Each task with its epoch and, for a sink, its consumer group.
    pub(crate) tasks: Vec<(TaskId, i64, Option<String>)>,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Plan {
    pub(crate) entries: Vec<Entry>,
    pub(crate) cleanups: Vec<Cleanup>,
}

/// The id of the planner, when the workers in `dead` are left out.
pub(crate) fn planner<'a>(state: &'a State, dead: &BTreeSet<String>) -> Option<&'a str> {
    let live = state.workers.iter().filter(|(id, _)| !dead.contains(*id));
    let (id, _) = live.min_by_key(|(_, worker)| worker.offset)?;
    Some(id)
}

/// Whether a worker has the plugins and the files that a connector needs.
pub(crate) fn can_run(worker: &WorkerRecord, connector: &ConnectorRecord) -> bool {
    let has = |class: &String| worker.plugins.iter().any(|plugin| plugin.class == *class);
    let location = connector.location.as_ref();
    // Only a worker in a node can check the rights of a connector's users.
    let can_check = connector.users.is_empty() || worker.location.node.is_some();
    (can_check || connector.may_run_outside_nodes)
        && connector.plugins.iter().all(has)
        && location.is_none_or(|one| one.admits(&worker.location))
}

/// Remembers since when the planner has waited for tasks to stop.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    /// By epoch.
    stopping_since: BTreeMap<i64, Duration>,
}

impl Planner {
    /// When to plan again even if nothing changes.
    pub(crate) fn next_deadline(&self, now: Duration) -> Option<Duration> {
        let deadlines = self.stopping_since.values();
        let deadlines = deadlines.map(|since| *since + STOP_TIMEOUT);
        deadlines.filter(|deadline| *deadline > now).min()
    }

    /// Decides the next records. Connectors in `busy` have a cleanup in progress and are left alone.
    pub(crate) fn plan(
        &mut self,
        state: &State,
        dead: &BTreeSet<String>,
        busy: &BTreeSet<String>,
        now: Duration,
    ) -> Plan {
        let mut round = Round::new(state, dead);
        let mut stopping_since = BTreeMap::new();
        for (task, assignment) in &state.assignments {
            let is_gone = !round.load.contains_key(assignment.worker.as_str());
            let must_stop = assignment.is_revoked || !state.is_current(task, assignment);
            if must_stop {
                let since = self.stopping_since.get(&assignment.offset);
                let since = since.copied().unwrap_or(now);
                stopping_since.insert(assignment.offset, since);
                let status = state.status(task).map(|status| status.state);
                if status == Some(TaskState::Stopped) || now >= since + STOP_TIMEOUT {
                    round.stopped.insert(task);
                }
            }
            if is_gone {
                round.stopped.insert(task);
            }
        }
        self.stopping_since = stopping_since;

        let assigned = state.assignments.keys().map(|task| &task.connector);
        let names: BTreeSet<&String> = state.connectors.keys().chain(assigned).collect();
        for name in
            names.into_iter().filter(|name| !busy.contains(*name) && state.error_of(name).is_none())
        {
            round.place(name);
        }
        let is_settled = round.plan == Plan::default() && self.stopping_since.is_empty();
        if is_settled && busy.is_empty() {
            round.rebalance();
        }
        round.delete_leftovers(dead);
        round.plan
    }
}

/// The working state of one call of [`Planner::plan`].
struct Round<'a> {
    state: &'a State,
    /// The tasks of each live worker.
    load: BTreeMap<&'a str, usize>,
    /// Assigned tasks that are not running: they have stopped, timed out, or lost their worker.
    stopped: BTreeSet<&'a TaskId>,
    plan: Plan,
}

impl<'a> Round<'a> {
    fn new(state: &'a State, dead: &BTreeSet<String>) -> Self {
        let live = state.workers.keys().filter(|id| !dead.contains(*id));
        let mut load: BTreeMap<&str, usize> = live.map(|id| (id.as_str(), 0)).collect();
        for assignment in state.assignments.values() {
            if let Some(tasks) = load.get_mut(assignment.worker.as_str()) {
                *tasks += 1;
            }
        }
        Self { state, load, stopped: BTreeSet::new(), plan: Plan::default() }
    }

    /// The worker with the fewest tasks among those that can run another of `connector`, and their number.
    fn least_loaded(&self, connector: &ConnectorRecord) -> Option<(&'a str, usize)> {
        let workers = self.load.iter().map(|(id, tasks)| (*id, *tasks));
        workers
            .filter(|(_, tasks)| *tasks < MAX_TASKS_PER_WORKER)
            .filter(|(id, _)| can_run(&self.state.workers[*id], connector))
            .min_by_key(|(_, tasks)| *tasks)
    }

    fn place(&mut self, name: &str) {
        let state = self.state;
        let outdated =
            state.assignments_of(name).filter(|(task, one)| !state.is_current(task, one));
        let outdated: Vec<_> = outdated.collect();
        if !outdated.is_empty() {
            // A new configuration may divide the input differently, so all old tasks are fenced first.
            if outdated.iter().all(|(task, _)| self.stopped.contains(task)) {
                self.clean_up(name, outdated.iter().map(|(task, _)| (*task).clone()).collect());
            }
            return;
        }
        let Some(connector) = state.connectors.get(name) else {
            return;
        };
        if state.target(name) == Target::Stopped {
            return;
        }
        let mut without_successor = Vec::new();
        for task in (0..connector.tasks).map(|index| TaskId::new(name, index)) {
            let is_assigned = state.assignments.contains_key(&task);
            if is_assigned && !self.stopped.contains(&task) {
                continue;
            }
            if denials::of(state, name).is_none()
                && let Some((worker, tasks)) = self.least_loaded(connector)
            {
                self.load.insert(worker, tasks + 1);
                let assignment = Assignment {
                    worker: worker.to_owned(),
                    config: connector.offset,
                    is_revoked: false,
                    sink_group: connector.sink_group.clone(),
                };
                self.plan.entries.push(Entry::Assignment(task, Some(assignment)));
            } else if is_assigned {
                without_successor.push(task);
            }
        }
        if !without_successor.is_empty() {
            self.clean_up(name, without_successor);
        }
    }

    fn clean_up(&mut self, connector: &str, tasks: Vec<TaskId>) {
        let describe = |task: TaskId| {
            let assignment = &self.state.assignments[&task];
            (task, assignment.offset, assignment.sink_group.clone())
        };
        let cleanup = Cleanup {
            connector: connector.to_owned(),
            tasks: tasks.into_iter().map(describe).collect(),
        };
        self.plan.cleanups.push(cleanup);
    }

    /// Revokes one task whose worker has at least two more tasks than another that could run it.
    fn rebalance(&mut self) {
        let state = self.state;
        let lightest = self.load.values().copied().min().unwrap_or(0);
        let movable = state.assignments.iter().filter_map(|(task, assignment)| {
            let here = *self.load.get(assignment.worker.as_str())?;
            // A task that has failed permanently stays, or moving it would restart it.
            let has_given_up = state
                .status(task)
                .is_some_and(|status| status.state == TaskState::Failed && !status.is_retrying);
            if here < lightest + 2 || has_given_up || state.error_of(&task.connector).is_some() {
                return None;
            }
            let (_, there) = self.least_loaded(state.connectors.get(&task.connector)?)?;
            (here >= there + 2).then_some((here, task, assignment))
        });
        if let Some((_, task, assignment)) = movable.max_by_key(|(here, _, _)| *here) {
            let revoked = Assignment { is_revoked: true, ..assignment.value.clone() };
            self.plan.entries.push(Entry::Assignment(task.clone(), Some(revoked)));
        }
    }

    /// Deletes dead workers, and the records that belong to nothing any more.
    fn delete_leftovers(&mut self, dead: &BTreeSet<String>) {
        let (state, entries) = (self.state, &mut self.plan.entries);
        entries.extend(dead.iter().map(|id| Entry::Worker(id.clone(), None)));
        for id in &state.heartbeats {
            if !self.load.contains_key(id.as_str()) {
                entries.push(Entry::Heartbeat(id.clone(), false));
            }
        }
        for task in state.statuses.keys() {
            if !state.assignments.contains_key(task) {
                entries.push(Entry::Status(task.clone(), None));
            }
        }
        for (name, id) in state.signals.keys() {
            if !state.has(name) {
                entries.push(Entry::Signal(name.clone(), id.clone(), None));
            }
        }
        for (name, subject) in state.pins.keys() {
            if !state.has(name) {
                entries.push(Entry::Pin(name.clone(), subject.clone(), None));
            }
        }
        for (name, topics) in &state.topics {
            if !state.has(name) {
                let deleted = |topic: &String| Entry::Topic(name.clone(), topic.clone(), false);
                entries.extend(topics.iter().map(deleted));
            }
        }
    }
}
