//! The status of a task across its restarts, and whether and when a failure restarts it. It does no I/O.

use std::time::Duration;

use odeon_connect_data::Properties;
use odeon_kernel::Backoff;

use super::message::Message;
use crate::api::Report;
use crate::control::{Counters, TaskState, TaskStatus};
use crate::failure::{Cause, Failure};
use crate::limits::MAX_ERROR_BYTES;

pub(super) const FIRST_BACKOFF: Duration = Duration::from_millis(25);
/// A run of this length resets the backoff.
const BACKOFF_RESET: Duration = Duration::from_secs(5);
/// This many crashes without progress between them are fatal.
const MAX_CRASHES: u32 = 10;
/// A run of this length counts as progress, even without a record.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// `errors.retry.*`, which also apply while the rest of the configuration cannot be resolved.
#[derive(Clone, Copy)]
pub(super) struct Retries {
    pub(super) backoff: Backoff,
    timeout: Option<Duration>,
}

impl Retries {
    pub(super) fn of(config: &Properties) -> Self {
        let read = |key: &str| config.get(key)?.trim().parse().ok().map(Duration::from_millis);
        let max = read("errors.retry.delay.max.ms").unwrap_or(Duration::from_secs(30));
        let backoff = Backoff::new(FIRST_BACKOFF, max.max(FIRST_BACKOFF));
        Self { backoff, timeout: read("errors.retry.timeout") }
    }

    /// Makes a failure fatal if it has lasted for too long.
    pub(super) fn limit(&self, failure: &mut Failure, lasted: Duration) {
        if self.timeout.is_some_and(|timeout| lasted >= timeout) {
            failure.give_up("errors.retry.timeout");
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Unchanged,
    Publish,
    /// Starts a new run, which does not count as a restart.
    Reopen,
    Restart(String),
    GiveUp(String),
    Stop(String),
}

pub(super) struct State {
    status: TaskStatus,
    retries: Retries,
    /// The problems that the worker has found, in addition to those that the connector reports.
    found: Vec<String>,
    is_stalled: bool,
    /// When the current run started, or when the next one may.
    starts_at: Option<Duration>,
    backoff: Backoff,
    crashes: u32,
    /// When the connector started to return errors, if it has made no progress since.
    failing_since: Option<Duration>,
}

impl State {
    pub(super) fn new(epoch: i64, retries: Retries) -> Self {
        let state = TaskState::Starting;
        let counters = Counters::default();
        Self {
            status: TaskStatus { epoch, state, error: None, is_retrying: false, counters },
            retries,
            found: Vec::new(),
            is_stalled: false,
            starts_at: None,
            backoff: retries.backoff,
            crashes: 0,
            failing_since: None,
        }
    }

    pub(super) fn status_with(&self, report: Report) -> TaskStatus {
        let mut status = self.status.clone();
        status.counters.report = report.with_problems(&self.found);
        status
    }

    /// The first line of the error while the task is `FAILED`, whether it retries or has given up.
    pub(super) fn failure(&self) -> Option<&str> {
        let error = self.status.error.as_deref()?;
        (self.status.state == TaskState::Failed).then(|| error.lines().next().unwrap_or_default())
    }

    /// The actor starts. Returns the delay of its run. A failed task stays `FAILED` until the run shows that it works.
    pub(super) fn start(&mut self, now: Duration) -> Duration {
        self.is_stalled = false;
        if self.starts_at.is_some() {
            self.status.counters.restarts += 1;
        }
        if self.status.state == TaskState::Running {
            self.status.state = TaskState::Starting;
        }
        *self.starts_at.insert(self.starts_at.unwrap_or(now).max(now)) - now
    }

    pub(super) fn apply(&mut self, message: Message, now: Duration) -> Decision {
        match message {
            Message::Opened if self.status.state == TaskState::Starting => self.works(None),
            Message::Opened => Decision::Unchanged,
            Message::Idle { lag } => self.works(lag),
            Message::Committed { records, skipped, lag, at_ms } => {
                (self.crashes, self.failing_since) = (0, None);
                self.status.counters.records += records;
                self.status.counters.skipped += skipped;
                self.status.counters.last_commit_ms = Some(at_ms);
                self.works(lag)
            }
            Message::Problems { found, stall } => {
                self.found = found;
                match (std::mem::replace(&mut self.is_stalled, stall.is_some()), stall) {
                    (_, Some(error)) => self.show(TaskState::Failed, true, Some(&shortened(error))),
                    (true, None) => self.works(None),
                    (false, None) => Decision::Unchanged,
                }
            }
            Message::Failed(failure) => self.failed(failure, now),
        }
    }

    fn works(&mut self, lag: Option<u64>) -> Decision {
        self.status.counters.lag = lag.or(self.status.counters.lag);
        match self.is_stalled {
            true => Decision::Unchanged,
            false => self.show(TaskState::Running, false, None),
        }
    }

    /// Without a new error, the status keeps the last one.
    fn show(&mut self, state: TaskState, is_retrying: bool, error: Option<&str>) -> Decision {
        let status = &mut self.status;
        let is_same = error.is_none_or(|new| status.error.replace(new.into()).as_deref() == error)
            && (status.state, status.is_retrying) == (state, is_retrying);
        (status.state, status.is_retrying) = (state, is_retrying);
        if is_same { Decision::Unchanged } else { Decision::Publish }
    }

    fn failed(&mut self, mut failure: Failure, now: Duration) -> Decision {
        let ran = now.saturating_sub(self.starts_at.unwrap_or(now));
        if ran >= STABLE_AFTER && self.status.state == TaskState::Running {
            (self.crashes, self.failing_since) = (0, None);
        }
        if ran >= BACKOFF_RESET {
            self.backoff = self.retries.backoff;
        }
        failure.message = shortened(failure.message);
        match failure.cause {
            Cause::Search => return Decision::Reopen,
            Cause::Reassigned => {
                self.show(TaskState::Starting, false, None);
                return Decision::Stop(failure.message);
            }
            Cause::Fatal | Cause::Infrastructure => {}
            Cause::Crash if self.crashes + 1 < MAX_CRASHES => self.crashes += 1,
            Cause::Crash => failure.give_up(&format!("{MAX_CRASHES} crashes in a row")),
            Cause::Connector | Cause::Timeout => {
                self.retries.limit(&mut failure, now - *self.failing_since.get_or_insert(now));
            }
        }
        self.starts_at = Some(now + failure.delay().unwrap_or_else(|| self.backoff.next_delay()));
        let restarts = failure.cause != Cause::Fatal;
        self.show(TaskState::Failed, restarts, Some(&failure.message));
        let error = failure.message;
        if restarts { Decision::Restart(error) } else { Decision::GiveUp(error) }
    }
}

fn shortened(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;
    const COMMIT: Message = Message::Committed { records: 3, skipped: 1, lag: None, at_ms: 0 };

    fn state() -> State {
        State::new(7, Retries::of(&[("errors.retry.timeout".into(), "10000".into())].into()))
    }

    fn restarts(state: &mut State, cause: Cause, at_seconds: u64) -> bool {
        let now = Duration::from_secs(at_seconds);
        state.start(now);
        let decision = state.apply(Message::Failed(Failure::new(cause, "no")), now);
        assert!(state.failure().unwrap().starts_with("no"));
        assert_eq!(matches!(decision, Decision::Restart(_)), state.status.is_retrying);
        state.status.is_retrying
    }

    #[test]
    fn a_task_stays_failed_through_its_restart_and_while_it_is_stalled() {
        let mut state = state();
        assert!(restarts(&mut state, Cause::Connector, 0));
        assert!(state.start(NOW) >= FIRST_BACKOFF);
        let problems = |stall| Message::Problems { found: Vec::new(), stall };
        for message in [Message::Opened, problems(None), problems(Some("no".into())), COMMIT] {
            assert_eq!(state.apply(message, NOW), Decision::Unchanged);
        }
        assert_eq!(state.apply(problems(None), NOW), Decision::Publish);
        let TaskStatus { state, error, counters, .. } = state.status;
        assert_eq!((state, error.as_deref()), (TaskState::Running, Some("no")));
        assert_eq!((counters.restarts, counters.records, counters.skipped), (1, 3, 1));
    }

    #[test]
    fn the_tenth_crash_without_a_commit_is_fatal() {
        let mut state = state();
        for _ in 0..2 {
            state.apply(COMMIT, NOW);
            assert_eq!(state.failure(), None);
            assert!((0..9).all(|_| restarts(&mut state, Cause::Crash, 0)));
        }
        assert!(!restarts(&mut state, Cause::Crash, 0));
    }

    #[test]
    fn the_retry_timeout_limits_connector_errors_and_not_kafka_errors() {
        let mut state = state();
        assert!(restarts(&mut state, Cause::Connector, 5));
        assert!(restarts(&mut state, Cause::Timeout, 14));
        assert!(restarts(&mut state, Cause::Infrastructure, 20));
        assert!(!restarts(&mut state, Cause::Connector, 21));
    }
}
