//! Deadlines and rate-limited warnings for retries. Time is injected, so that simulations are deterministic.
//!
//! A coordinator or a partition that has been failing for five seconds is logged, and again every minute. After
//! `THROTTLING_QUOTA_EXCEEDED` (KIP-599), only the rejected topics are retried. After `REBOOTSTRAP_REQUIRED`
//! (KIP-1102), the client forgets the brokers and connects to the bootstrap addresses again.

use std::time::Duration;

use odeon_kernel::{SharedClock, clock};

use crate::ClientError;

#[derive(Debug, Clone)]
pub(crate) struct Deadline {
    clock: SharedClock,
    at: Duration,
    timeout: Duration,
}

impl Deadline {
    pub(crate) fn after(clock: &SharedClock, whole: Duration) -> Self {
        Self {
            at: clock.monotonic().saturating_add(whole),
            clock: SharedClock::clone(clock),
            timeout: whole,
        }
    }

    pub(crate) fn left(&self) -> Duration {
        self.at.saturating_sub(self.clock.monotonic())
    }

    /// The time from the start to the deadline.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Runs `work` until `grace` after the deadline, and for at least `grace`. `what` names it in the timeout error.
    pub(crate) fn run<T>(
        &self,
        grace: Duration,
        what: &str,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> impl Future<Output = Result<T, ClientError>> {
        let (limit, work) = (self.left().saturating_add(grace), Box::pin(work));
        async move {
            let result = clock::timeout(&*self.clock, limit, work).await;
            result.unwrap_or_else(|_| Err(ClientError::timeout(what, limit)))
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.left().is_zero()
    }
}

/// A series of failed attempts. It decides when the failure is worth a warning: short ones are normal during a
/// failover.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Outage {
    since: Duration,
    last_failure: Duration,
    next_warning: Duration,
}

impl Outage {
    const FIRST_WARNING: Duration = Duration::from_secs(5);
    const WARNING_INTERVAL: Duration = Duration::from_secs(60);

    pub(crate) fn new(now: Duration) -> Self {
        Self { since: now, last_failure: now, next_warning: now + Self::FIRST_WARNING }
    }

    /// The time from the first failure to the last.
    pub(crate) fn duration(&self) -> Duration {
        self.last_failure.saturating_sub(self.since)
    }

    /// Records a failure, and returns whether to log a warning for it.
    pub(crate) fn note_failure(&mut self, now: Duration) -> bool {
        self.last_failure = now;
        let is_due = now >= self.next_warning;
        if is_due {
            self.next_warning = now + Self::WARNING_INTERVAL;
        }
        is_due
    }
}

/// Runs a request in a task, which continues if the caller is cancelled. Otherwise a caller with a short timeout would
/// never reach the request timeout, by which the client detects an unresponsive broker.
pub(crate) async fn to_the_end<T: Send + 'static>(
    asked: impl Future<Output = Result<T, ClientError>> + Send + 'static,
) -> Result<T, ClientError> {
    let asked = odeon_kernel::spawn(asked).await;
    asked.unwrap_or(Err(ClientError::Closed))
}

/// Converts a duration to the protocol's milliseconds, saturating at `i32::MAX`.
pub(crate) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
