//! Which processes have the state of which tasks on their disks. Pure.
//!
//! A process that restarts joins with new members, so the previous targets do not show its state. The group therefore
//! keeps what a joining member reports. Not all clients report, so it also keeps the tasks of members that have left.
//! This is a hint for the assignor, and is not stored.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Tasks;
use super::assignor::Task;
use crate::group::reconciled::partitions::each;

/// The group remembers this many copies for each task, on average.
const COPIES: usize = 8;
/// The offset of a task that was not reported.
const UNKNOWN: i64 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Joined,
    Reported,
    Left,
}

#[derive(Debug, Default)]
struct Process {
    /// The sum of each task's changelog offsets.
    tasks: BTreeMap<Task, i64>,
    phase: Phase,
    /// The number of its last change.
    changed: u64,
}

#[derive(Debug, Default)]
pub(super) struct LocalState {
    processes: BTreeMap<String, Process>,
    changes: u64,
}

impl LocalState {
    /// Records that a member of a process has joined.
    pub(super) fn joined(&mut self, process: &str) {
        if let Some(process) =
            self.processes.get_mut(process).filter(|one| one.phase == Phase::Left)
        {
            process.phase = Phase::Joined;
        }
    }

    /// Records the offsets that a new member has reported. `task_count` is the size of the topology.
    pub(super) fn reported(&mut self, process: &str, offsets: Vec<(Task, i64)>, task_count: usize) {
        self.add(process, Phase::Reported, offsets, task_count);
    }

    /// Records the tasks of a member that leaves.
    pub(super) fn left(&mut self, process: &str, target: &Tasks, task_count: usize) {
        let tasks = each(target).map(|((_, subtopology), index)| ((subtopology, index), UNKNOWN));
        self.add(process, Phase::Left, tasks.collect(), task_count);
    }

    /// The members of a process add up within a phase. A new phase replaces what is known.
    fn add(&mut self, process: &str, phase: Phase, tasks: Vec<(Task, i64)>, task_count: usize) {
        if tasks.is_empty() {
            return;
        }
        let process = self.processes.entry(process.to_owned()).or_default();
        if std::mem::replace(&mut process.phase, phase) != phase {
            process.tasks.clear();
        }
        process.tasks.extend(tasks);
        self.changes += 1;
        process.changed = self.changes;
        let limit = COPIES * task_count.max(process.tasks.len());
        let mut total: usize = self.processes.values().map(|one| one.tasks.len()).sum();
        while total > limit
            && let Some((oldest, _)) = self.processes.iter().min_by_key(|(_, one)| one.changed)
            && let Some(removed) = self.processes.remove(&oldest.clone())
        {
            total -= removed.tasks.len();
        }
    }

    /// Returns the processes that have each task, best first: the newest state, and then the fewest tasks. Instances
    /// that stop one by one inherit the tasks of the earlier ones, without the time to restore them.
    pub(super) fn holders(&self, is_present: impl Fn(&str) -> bool) -> BTreeMap<Task, Vec<&str>> {
        let mut copies = Vec::new();
        for (id, process) in self.processes.iter().filter(|(id, _)| is_present(id)) {
            let tasks = process.tasks.iter();
            copies.extend(
                tasks.map(|(task, offset)| (Reverse(*offset), process.tasks.len(), id, task)),
            );
        }
        copies.sort();
        let mut holders = BTreeMap::<Task, Vec<&str>>::new();
        for (_, _, id, task) in copies {
            holders.entry(task.clone()).or_default().push(id);
        }
        holders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processes_that_changed_first_are_forgotten_beyond_the_limit() {
        let mut state = LocalState::default();
        for number in 0..1_000 {
            state.reported(&number.to_string(), vec![(("0".into(), 0), number)], 1);
        }
        let holders = state.holders(|_| true).into_values().next().unwrap();
        assert_eq!(holders.join(" "), "999 998 997 996 995 994 993 992");
    }
}
