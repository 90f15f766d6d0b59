//! Keeps slow user functions from delaying commits. Without a turn from the runtime, nothing is limited.
//!
//! The engine checks the time after each input record and each released result. A flush of the caches cannot be
//! interrupted, so the engine limits the rows that it has to pass on, by the speed of the last flush.

use std::time::Duration;

use odeon_kernel::SharedClock;

use super::Engine;
use super::task::TaskState;

/// How long the engine takes new records before it returns to the runtime.
const TURN: Duration = Duration::from_millis(20);
/// How long a flush, or a release of results that are due, should take at most.
const BURST: Duration = Duration::from_millis(500);
/// The most cached rows of the first bundle, when the speed is not known yet.
const FIRST_ROWS: usize = 16;

pub(super) struct Pacing {
    /// The clock, and the start of the current turn.
    turn: Option<(SharedClock, Duration)>,
    max_rows: usize,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { turn: None, max_rows: FIRST_ROWS }
    }
}

impl Pacing {
    #[inline]
    pub(super) fn elapsed(&self) -> Duration {
        self.turn
            .as_ref()
            .map_or(Duration::ZERO, |(clock, start)| clock.monotonic().saturating_sub(*start))
    }

    #[inline]
    pub(super) fn is_turn_over(&self) -> bool {
        self.elapsed() >= TURN
    }
}

impl TaskState {
    /// Whether the caches hold back as many rows as one flush should pass on.
    #[inline]
    pub(super) fn must_flush(&self) -> bool {
        self.open.cached_updates >= self.pacing.max_rows && self.pacing.turn.is_some()
    }

    /// Notes the end of a flush that started at this time in the turn.
    pub(super) fn record_flush(&mut self, started: Duration) {
        let rows = std::mem::take(&mut self.open.cached_updates);
        if rows > 0 {
            let took = self.pacing.elapsed().saturating_sub(started);
            let most = rows.saturating_mul(8).max(self.pacing.max_rows);
            self.pacing.max_rows =
                ((rows as f64 * BURST.div_duration_f64(took)) as usize).clamp(1, most);
        }
    }

    /// Whether a loop that releases results must stop before the next one. Time never stops it before its first.
    pub(crate) fn must_pause(&self, has_started: &mut bool) -> bool {
        self.is_full() || std::mem::replace(has_started, true) && self.pacing.elapsed() >= BURST
    }
}

impl Engine {
    pub(crate) fn start_turn(&mut self, clock: &SharedClock) {
        self.state.pacing.turn = Some((SharedClock::clone(clock), clock.monotonic()));
    }

    pub(crate) fn is_turn_over(&self) -> bool {
        self.state.pacing.is_turn_over()
    }
}
