//! The control topic as a value: the last record of every key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use super::{
    Assignment, ConnectorRecord, Entry, FORMAT, SignalRecord, Target, TaskId, TaskStatus,
    WorkerRecord,
};
use crate::limits::MAX_TASKS;

/// A value and the offset of its record.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Versioned<T> {
    pub(crate) offset: i64,
    pub(crate) value: T,
}

impl<T> Deref for Versioned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct State {
    /// The offset of the next record to apply.
    pub(crate) position: i64,
    pub(crate) connectors: BTreeMap<String, Versioned<Arc<ConnectorRecord>>>,
    targets: BTreeMap<String, Target>,
    pub(crate) workers: BTreeMap<String, Versioned<Arc<WorkerRecord>>>,
    /// The workers that have a heartbeat record.
    pub(crate) heartbeats: BTreeSet<String>,
    pub(crate) assignments: BTreeMap<TaskId, Versioned<Assignment>>,
    pub(crate) statuses: BTreeMap<TaskId, TaskStatus>,
    pub(crate) topics: BTreeMap<String, BTreeSet<String>>,
    /// By connector and id.
    pub(crate) signals: BTreeMap<(String, String), Versioned<SignalRecord>>,
    /// By connector and subject.
    pub(crate) pins: BTreeMap<(String, String), String>,
    /// The errors of [`Entry::Unreadable`].
    errors: BTreeMap<(String, &'static str), String>,
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

impl State {
    /// The topics that a connector has used.
    pub(crate) fn topics_of(&self, connector: &str) -> BTreeSet<String> {
        self.topics.get(connector).cloned().unwrap_or_default()
    }

    /// A connector's signals with their ids, in the order in which they were queued or handled.
    pub(crate) fn signals_of(&self, connector: &str) -> Vec<(&String, &Versioned<SignalRecord>)> {
        let from = self.signals.range((connector.to_owned(), String::new())..);
        let own =
            from.map_while(|((name, id), signal)| (name == connector).then_some((id, signal)));
        let mut signals: Vec<_> = own.collect();
        signals.sort_unstable_by_key(|(_, signal)| signal.offset);
        signals
    }

    /// The subjects of a connector's pins.
    pub(crate) fn pins_of(&self, connector: &str) -> impl Iterator<Item = &String> {
        let from = self.pins.range((connector.to_owned(), String::new())..);
        from.map_while(move |((name, subject), _)| (name == connector).then_some(subject))
    }

    /// The oldest format version among this worker and the other live ones; `None` if one runs Odeon 0.1.0.
    pub(crate) fn group_format(&self, dead: &BTreeSet<String>) -> Option<u32> {
        let live = self.workers.iter().filter(|(id, _)| !dead.contains(*id));
        live.map(|(_, worker)| worker.format).fold(Some(FORMAT), Ord::min)
    }

    pub(crate) fn apply(&mut self, offset: i64, entry: Entry) {
        fn at<T>(offset: i64, value: Option<T>) -> Option<Versioned<T>> {
            value.map(|value| Versioned { offset, value })
        }
        self.position = offset + 1;
        match entry {
            Entry::Config(name, mut record) => {
                // Any client may have written the record, so its task count is not trusted.
                if let Some(record) = record.as_mut().filter(|record| record.tasks > MAX_TASKS) {
                    Arc::make_mut(record).tasks = MAX_TASKS;
                }
                self.errors.remove(&(name.clone(), "config"));
                set(&mut self.connectors, name, at(offset, record));
            }
            Entry::Target(name, target) => {
                self.errors.remove(&(name.clone(), "target"));
                set(&mut self.targets, name, target);
            }
            Entry::Unreadable(name, kind, error) => {
                set(&mut self.errors, (name, kind), Some(error))
            }
            Entry::Worker(id, record) => set(&mut self.workers, id, at(offset, record)),
            Entry::Heartbeat(id, true) => drop(self.heartbeats.insert(id)),
            Entry::Heartbeat(id, false) => drop(self.heartbeats.remove(&id)),
            Entry::Assignment(id, value) => set(&mut self.assignments, id, at(offset, value)),
            Entry::Status(id, status) => set(&mut self.statuses, id, status),
            Entry::Signal(name, id, signal) => {
                set(&mut self.signals, (name, id), at(offset, signal))
            }
            Entry::Pin(name, subject, value) => set(&mut self.pins, (name, subject), value),
            Entry::Barrier => {}
            Entry::Topic(name, topic, true) => {
                self.topics.entry(name).or_default().insert(topic);
            }
            Entry::Topic(name, topic, false) => {
                let mut topics = self.topics.remove(&name).unwrap_or_default();
                topics.remove(&topic);
                let topics = Some(topics).filter(|topics| !topics.is_empty());
                set(&mut self.topics, name, topics);
            }
        }
    }

    /// Why a connector's configuration or target is unreadable. This worker then neither runs nor plans its tasks.
    pub(crate) fn error_of(&self, connector: &str) -> Option<&String> {
        let ((name, _), error) = self.errors.range((connector.to_owned(), "")..).next()?;
        (name == connector).then_some(error)
    }

    /// Why a connector has no current configuration. Its entry in `connectors`, if there is one, is then outdated.
    pub(crate) fn config_error_of(&self, connector: &str) -> Option<&String> {
        let error = self.errors.get(&(connector.to_owned(), "config"));
        let is_unknown = !self.connectors.contains_key(connector);
        error.or(self.error_of(connector).filter(|_| is_unknown))
    }

    /// Whether a connector exists, also if it is unreadable.
    pub(crate) fn has(&self, connector: &str) -> bool {
        self.connectors.contains_key(connector) || self.error_of(connector).is_some()
    }

    /// The names of all connectors, including the unreadable ones.
    pub(crate) fn names(&self) -> BTreeSet<&String> {
        let unreadable = self.errors.keys().map(|(name, _)| name);
        self.connectors.keys().chain(unreadable).collect()
    }

    pub(crate) fn target(&self, connector: &str) -> Target {
        self.targets.get(connector).copied().unwrap_or_default()
    }

    /// The assignments of one connector, including outdated ones.
    pub(crate) fn assignments_of(
        &self,
        connector: &str,
    ) -> impl Iterator<Item = (&TaskId, &Versioned<Assignment>)> {
        let tasks = TaskId::new(connector, 0)..=TaskId::new(connector, u32::MAX);
        self.assignments.range(tasks)
    }

    /// Whether an assignment belongs to the current configuration of a connector that is not stopped.
    pub(crate) fn is_current(&self, task: &TaskId, assignment: &Assignment) -> bool {
        let connector = self.connectors.get(&task.connector);
        connector.is_some_and(|one| one.offset == assignment.config && task.index < one.tasks)
            && self.target(&task.connector) != Target::Stopped
    }

    /// Whether the task should be running in `epoch`.
    pub(crate) fn should_run(&self, task: &TaskId, epoch: i64) -> bool {
        self.assignments.get(task).is_some_and(|assignment| {
            assignment.offset == epoch
                && !assignment.is_revoked
                && self.is_current(task, assignment)
                && self.target(&task.connector) == Target::Running
                && self.error_of(&task.connector).is_none()
        })
    }

    /// A task's status, if it belongs to the current assignment.
    pub(crate) fn status(&self, task: &TaskId) -> Option<&TaskStatus> {
        let epoch = self.assignments.get(task)?.offset;
        let status = self.statuses.get(task);
        status.filter(|status| status.epoch == epoch)
    }

    /// Whether workers must watch each other: there are several, and there are tasks to fail over.
    pub(crate) fn needs_heartbeats(&self) -> bool {
        let is_active = |name: &String| self.target(name) != Target::Stopped;
        self.workers.len() > 1
            && (!self.assignments.is_empty() || self.connectors.keys().any(is_active))
    }
}
