//! A coordinator's clocks, and the timer for its next deadline.

use std::time::Duration;

use odeon_kernel::{SharedClock, TaskGuard};

/// Both clocks, read once per message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Milliseconds since 1970, for records and the expiry of offsets.
    pub wall_ms: i64,
    /// Monotonic milliseconds, for timeouts.
    pub monotonic_ms: i64,
}

impl Now {
    /// Reads the clock.
    pub fn of(clock: &SharedClock) -> Self {
        Self {
            wall_ms: clock.now_ms(),
            monotonic_ms: i64::try_from(clock.monotonic().as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// The monotonic time, in ms, to which deadlines are postponed while too few replicas are in sync.
    pub(crate) fn without_replicas_ms(self) -> i64 {
        self.monotonic_ms + NO_REPLICAS_BACKOFF_MS
    }
}

/// The delay of due deadlines while nothing can be committed.
const NO_REPLICAS_BACKOFF_MS: i64 = 1_000;

/// The timer for a coordinator's next deadline.
#[derive(Debug, Default)]
pub struct Alarm {
    /// When it ends, in ms of monotonic time.
    set: Option<(i64, TaskGuard<()>)>,
}

impl Alarm {
    /// Calls `ring` at `at_ms` of monotonic time, unless the timer is already set to an earlier time.
    pub fn set(
        &mut self,
        clock: &SharedClock,
        at_ms: Option<i64>,
        ring: impl FnOnce() + Send + 'static,
    ) {
        let Some(at_ms) = at_ms else { return };
        if self.set.as_ref().is_some_and(|(set_ms, _)| *set_ms <= at_ms) {
            return;
        }
        let delay_ms = at_ms.saturating_sub(Now::of(clock).monotonic_ms);
        let sleep = clock.sleep(Duration::from_millis(delay_ms.max(0).unsigned_abs()));
        let task = TaskGuard::spawn(async move {
            sleep.await;
            ring();
        });
        self.set = Some((at_ms, task));
    }

    /// Resets the timer after it has fired.
    pub fn clear(&mut self) {
        self.set = None;
    }
}
