//! The state of a task across its restarts, and the decision whether a failure restarts it.

use std::time::Duration;

use crate::control::{Counters, TaskState, TaskStatus};
use crate::failure::{Cause, Failure};
use crate::limits::MAX_ERROR_BYTES;

/// This many crashes without progress between them are fatal.
const MAX_CRASHES: u32 = 10;
/// A run of this length counts as progress, even without a record.
const STABLE_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Restart,
    GiveUp,
}

#[derive(Debug)]
pub(crate) struct Health {
    status: TaskStatus,
    /// When the current or last run started.
    started: Option<Duration>,
    crashes: u32,
    /// When the connector started to return errors, if it has made no progress since.
    failing_since: Option<Duration>,
    is_blocked: bool,
}

impl Health {
    pub(crate) fn new(epoch: i64) -> Self {
        Self {
            status: TaskStatus {
                epoch,
                state: TaskState::Starting,
                error: None,
                is_retrying: false,
                counters: Counters::default(),
            },
            started: None,
            crashes: 0,
            failing_since: None,
            is_blocked: false,
        }
    }

    pub(crate) fn status(&self) -> &TaskStatus {
        &self.status
    }

    /// The first line of the error while the task is `FAILED`, whether it retries or has given up.
    pub(crate) fn failure(&self) -> Option<&str> {
        let error = self.status.error.as_deref()?;
        (self.status.state == TaskState::Failed).then(|| error.lines().next().unwrap_or_default())
    }

    /// A run starts. A failed task stays `FAILED` until the run shows that it works.
    pub(crate) fn start(&mut self, now: Duration) {
        self.is_blocked = false;
        if self.started.replace(now).is_some() {
            self.status.counters.restarts += 1;
        }
        if self.status.state == TaskState::Running {
            self.status.state = TaskState::Starting;
        }
    }

    /// The connector has opened.
    pub(crate) fn opened(&mut self) {
        if self.status.state == TaskState::Starting {
            self.status.state = TaskState::Running;
        }
    }

    /// A sink that has nothing to write but its paused partitions is `FAILED` with their error, although it runs.
    pub(crate) fn set_blocked(&mut self, error: Option<String>) {
        let was_blocked = std::mem::replace(&mut self.is_blocked, error.is_some());
        if let Some(mut error) = error {
            error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
            (self.status.state, self.status.is_retrying) = (TaskState::Failed, true);
            self.status.error = Some(error);
        } else if was_blocked {
            self.idle(None);
        }
    }

    /// The task has nothing to do, so only a paused partition can be failing.
    pub(crate) fn idle(&mut self, lag: Option<u64>) {
        if !self.is_blocked {
            (self.status.state, self.status.is_retrying) = (TaskState::Running, false);
        }
        self.status.counters.lag = lag.or(self.status.counters.lag);
    }

    pub(crate) fn committed(&mut self, records: u64, skipped: u64, lag: Option<u64>, now_ms: i64) {
        self.idle(lag);
        (self.crashes, self.failing_since) = (0, None);
        let counters = &mut self.status.counters;
        counters.records += records;
        counters.skipped += skipped;
        counters.last_commit_ms = Some(now_ms);
    }

    /// A run has failed. `retry_timeout` is `errors.retry.timeout`, or `None` to retry indefinitely.
    pub(crate) fn failed(
        &mut self,
        failure: &Failure,
        retry_timeout: Option<Duration>,
        now: Duration,
    ) -> Decision {
        let was_stable = self.started.is_some_and(|started| now >= started + STABLE_AFTER);
        if was_stable && self.status.state == TaskState::Running {
            (self.crashes, self.failing_since) = (0, None);
        }
        let mut message = failure.message.clone();
        message.truncate(message.floor_char_boundary(MAX_ERROR_BYTES));
        let gives_up = match failure.cause {
            Cause::Reassigned => {
                (self.status.state, self.status.is_retrying) = (TaskState::Starting, false);
                return Decision::GiveUp;
            }
            Cause::Fatal => true,
            Cause::Infrastructure => false,
            Cause::Crash => {
                self.crashes += 1;
                if self.crashes >= MAX_CRASHES {
                    message += &format!(" (gave up after {MAX_CRASHES} crashes in a row)");
                }
                self.crashes >= MAX_CRASHES
            }
            Cause::Connector => {
                let since = *self.failing_since.get_or_insert(now);
                let is_over = retry_timeout.is_some_and(|timeout| now >= since + timeout);
                if is_over {
                    message += " (gave up after errors.retry.timeout)";
                }
                is_over
            }
        };
        self.status.state = TaskState::Failed;
        self.status.error = Some(message);
        self.status.is_retrying = !gives_up;
        if gives_up { Decision::GiveUp } else { Decision::Restart }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn fail(health: &mut Health, cause: Cause, timeout: Option<Duration>, at: u64) -> Decision {
        health.start(seconds(at));
        health.opened();
        health.failed(&Failure::new(cause, "no"), timeout, seconds(at))
    }

    #[test]
    fn a_blocked_sink_stays_failed_through_its_retries() {
        let mut health = Health::new(7);
        health.set_blocked(Some("no".into()));
        health.committed(1, 0, None, 0);
        assert_eq!((health.failure(), health.status().is_retrying), (Some("no"), true));
        health.set_blocked(None);
        assert_eq!(health.status().state, TaskState::Running);
    }

    #[test]
    fn a_restarted_task_stays_failed_until_it_commits_or_is_idle() {
        let mut health = Health::new(7);
        assert_eq!(fail(&mut health, Cause::Connector, None, 0), Decision::Restart);
        health.start(seconds(1));
        health.opened();
        assert_eq!(health.status().state, TaskState::Failed);
        health.committed(3, 1, None, 1_000);
        let status = health.status();
        assert_eq!((status.state, status.error.as_deref()), (TaskState::Running, Some("no")));
        assert_eq!(
            (status.counters.restarts, status.counters.records, status.counters.skipped),
            (1, 3, 1)
        );
    }

    #[test]
    fn a_task_has_a_failure_while_it_retries_and_after_it_gives_up() {
        let mut health = Health::new(0);
        fail(&mut health, Cause::Connector, None, 0);
        assert_eq!(health.failure(), Some("no"));
        health.idle(None);
        assert_eq!(health.failure(), None);
        assert_eq!(fail(&mut health, Cause::Fatal, None, 1), Decision::GiveUp);
        assert_eq!(health.failure(), Some("no"));
    }

    #[test]
    fn the_tenth_crash_without_a_commit_is_fatal() {
        let mut health = Health::new(0);
        for round in 0..2 {
            for _ in 0..9 {
                assert_eq!(fail(&mut health, Cause::Crash, None, 0), Decision::Restart);
            }
            if round == 0 {
                health.committed(1, 0, None, 0);
            }
        }
        assert_eq!(fail(&mut health, Cause::Crash, None, 0), Decision::GiveUp);
        assert!(!health.status().is_retrying);
    }

    #[test]
    fn the_retry_timeout_limits_connector_errors_and_not_kafka_errors() {
        let (mut health, timeout) = (Health::new(0), Some(seconds(10)));
        assert_eq!(fail(&mut health, Cause::Connector, timeout, 5), Decision::Restart);
        assert_eq!(fail(&mut health, Cause::Connector, timeout, 14), Decision::Restart);
        assert_eq!(fail(&mut health, Cause::Infrastructure, timeout, 20), Decision::Restart);
        assert_eq!(fail(&mut health, Cause::Connector, timeout, 21), Decision::GiveUp);
    }
}
