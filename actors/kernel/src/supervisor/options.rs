//! A supervisor's settings: restart strategy, restart limit, stop order and counters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::SharedClock;
use crate::stalls::Stalls;

/// Which children are restarted when one fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Strategy {
    /// Only the failed child.
    #[default]
    OneForOne,
    /// All children. They are stopped in reverse order and started again in order.
    OneForAll,
    /// The failed child and those that were started after it.
    RestForOne,
}

/// A supervisor's restart limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Intensity {
    /// The restarts allowed within the window. One more makes the supervisor fail, so 0 allows none.
    pub max_restarts: u32,
    /// The window's length.
    pub window: Duration,
}

impl Default for Intensity {
    fn default() -> Self {
        Self { max_restarts: 3, window: Duration::from_secs(5) }
    }
}

/// How children are stopped when the supervisor ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StopOrder {
    /// One at a time, in reverse start order.
    #[default]
    Reverse,
    /// Concurrently, for large groups of independent children.
    Concurrent,
}

/// A supervisor's settings.
#[derive(Debug, Clone)]
pub struct SupervisorOptions {
    /// Its name in logs and in the tree.
    pub name: Arc<str>,
    /// Which children are restarted when one fails.
    pub strategy: Strategy,
    /// The restart limit. Children with a backoff do not count towards it.
    pub intensity: Intensity,
    /// How children are stopped when the supervisor ends.
    pub stop_order: StopOrder,
    /// The maximum number of children. Requests to add more are rejected.
    pub max_children: usize,
    /// The clock for restart windows, backoffs and timeouts.
    pub clock: SharedClock,
    /// The event counters, which many supervisors may share.
    pub counters: Arc<Counters>,
    /// Where children that keep failing are reported. Default: nowhere.
    pub(super) stalls: Option<Stalls>,
}

impl SupervisorOptions {
    /// The defaults: one for one, 3 restarts in 5 s, reverse stop order and at most 100,000 children.
    pub fn new(name: impl Into<Arc<str>>, clock: SharedClock) -> Self {
        Self {
            name: name.into(),
            strategy: Strategy::default(),
            intensity: Intensity::default(),
            stop_order: StopOrder::default(),
            max_children: 100_000,
            clock,
            counters: Arc::default(),
            stalls: None,
        }
    }

    /// Sets the restart strategy.
    #[must_use]
    pub fn strategy(mut self, strategy: Strategy) -> Self {
        self.strategy = strategy;
        self
    }

    /// Allows `max_restarts` within `window`.
    #[must_use]
    pub fn intensity(mut self, max_restarts: u32, window: Duration) -> Self {
        self.intensity = Intensity { max_restarts, window };
        self
    }

    /// Sets the order in which children are stopped.
    #[must_use]
    pub fn stop_order(mut self, stop_order: StopOrder) -> Self {
        self.stop_order = stop_order;
        self
    }

    /// Sets the maximum number of children.
    #[must_use]
    pub fn max_children(mut self, max_children: usize) -> Self {
        self.max_children = max_children;
        self
    }

    /// Sets the counters that the supervisor updates.
    #[must_use]
    pub fn counters(mut self, counters: Arc<Counters>) -> Self {
        self.counters = counters;
        self
    }

    /// Reports the children with a backoff that keep failing to `stalls`.
    #[must_use]
    pub fn stalls(mut self, stalls: Stalls) -> Self {
        self.stalls = Some(stalls);
        self
    }
}

/// Counts the starts, exits, restarts and kills of supervised actors.
#[derive(Debug, Default)]
pub struct Counters {
    pub(crate) starts: AtomicU64,
    pub(crate) failed_starts: AtomicU64,
    pub(crate) exits: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) restarts: AtomicU64,
    pub(crate) kills: AtomicU64,
    pub(crate) escalations: AtomicU64,
}

/// The values of [`Counters`] at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CountersNow {
    /// Children started, restarts included.
    pub starts: u64,
    /// Starts that failed.
    pub failed_starts: u64,
    /// Children that ended normally, stopped ones included.
    pub exits: u64,
    /// Children that panicked, returned an error or were killed.
    pub failures: u64,
    /// Decisions to start a child again after it ended or failed to start.
    pub restarts: u64,
    /// Children that had to be killed because they did not stop in time.
    pub kills: u64,
    /// Supervisors that failed because they exceeded their restart limit.
    pub escalations: u64,
}

impl Counters {
    /// The current values.
    pub fn now(&self) -> CountersNow {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CountersNow {
            starts: read(&self.starts),
            failed_starts: read(&self.failed_starts),
            exits: read(&self.exits),
            failures: read(&self.failures),
            restarts: read(&self.restarts),
            kills: read(&self.kills),
            escalations: read(&self.escalations),
        }
    }
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
