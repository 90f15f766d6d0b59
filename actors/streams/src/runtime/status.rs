//! What an instance and its tasks are doing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::Counters;
use crate::{ActorProblem, Error, ProblemKind, TaskId};

/// What a task is doing on this instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Phase {
    /// It is not assigned to this instance.
    #[default]
    Idle,
    /// It follows its changelogs as a standby or warm-up copy.
    Standby,
    /// It is assigned, and is restoring its state or waiting to restart.
    Restoring,
    /// It is processing records.
    Running,
    /// It failed repeatedly, and waits for [`Application::retry_failed`](crate::Application::retry_failed), or its
    /// state is [torn](Error::Torn).
    Failed,
}

impl Phase {
    /// The value of the metrics' `phase` label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Standby => "standby",
            Self::Restoring => "restoring",
            Self::Running => "running",
            Self::Failed => "failed",
        }
    }
}

/// The status of a task on this instance.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TaskStatus {
    /// What it is doing.
    pub phase: Phase,
    /// The input offsets that a running task has not read yet, or the changelog offsets that a restoring task or a
    /// standby lacks. `None` until that is known.
    pub lag: Option<u64>,
    /// What it has done and committed.
    pub counters: Counters,
    /// The changelog offsets that it has read.
    pub restored: u64,
    /// How often it has failed.
    pub failures: u64,
    /// Why it failed last, until the next commit. Otherwise a summary of `stalled`, or of the first problem that is not
    /// a call's.
    pub error: Option<Error>,
    /// The highest record time that it has processed, in milliseconds since the Unix epoch.
    pub stream_time: Option<i64>,
    /// The earliest stream time at which it may release a result that it holds back, if it holds any.
    pub held_until: Option<i64>,
    /// For how long its current step has not returned, from 30 s on, and the key of the durable actor that it is in.
    pub stalled: Option<(Duration, Option<String>)>,
    /// Up to ten of its durable actors that wait for another release, or had a problem in the last ten minutes.
    pub problems: Vec<ActorProblem>,
    /// The commands of its durable actors that wait for another release.
    pub held_commands: u64,
    /// The calls of its durable actors that have not ended.
    pub pending_calls: u64,
}

impl TaskStatus {
    /// Sets `error` if a running task needs attention.
    pub(super) fn with_summary(mut self) -> Self {
        let stalled = self.stalled.as_ref().map(|(time, key)| match key {
            Some(key) => format!("the handler of actor {key} has not returned for {time:.0?}"),
            None => format!("a function or the state file has blocked the task for {time:.0?}"),
        });
        let problem = self.problems.iter().find(|problem| problem.kind != ProblemKind::Call);
        let problem =
            problem.map(|ActorProblem { key, reason, .. }| format!("actor {key}: {reason}"));
        self.error = self.error.or(stalled.or(problem).map(Error::Runtime));
        self
    }

    /// Whether it is a copy that lags little enough to take the task over.
    pub(super) fn is_warm(&self, acceptable_lag: u64) -> bool {
        self.phase == Phase::Standby && self.lag.is_some_and(|lag| lag <= acceptable_lag)
    }
}

/// The status of an instance. Counts start again when the number of partitions of a topic changes.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Status {
    /// The instance's `group.instance.id`.
    pub instance_id: String,
    /// The number of instances in the group, or 0 while this one is not a member.
    pub instances: usize,
    /// Whether the group has given every task to an instance.
    pub is_assigned: bool,
    /// Every task of the application.
    pub tasks: BTreeMap<TaskId, TaskStatus>,
    /// How many assignments the instance has received.
    pub rebalances: u64,
    /// How many commits have succeeded.
    pub commits: u64,
    /// How many commits have failed and were retried or given up.
    pub failed_commits: u64,
    /// How many records the commits have written, including changelog records.
    pub records_written: u64,
}

impl Status {
    /// The tasks in a phase.
    pub fn tasks_in(&self, phase: Phase) -> Vec<TaskId> {
        let tasks = self.tasks.iter().filter(|(_, task)| task.phase == phase);
        tasks.map(|(id, _)| *id).collect()
    }

    /// The input records that this instance has processed and committed.
    pub fn processed(&self) -> u64 {
        self.tasks.values().map(|task| task.counters.processed).sum()
    }
}
