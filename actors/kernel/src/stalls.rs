//! The operations of a node that are retried without end, and keep failing.
//!
//! A retry loop holds a [`Stall`], and reports each failure and success to it. Health checks and metrics read the
//! node's [`Stalls`]. Dropping a `Stall` ends it, so an operation that is cancelled leaves nothing behind.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::clock::SharedClock;
use crate::locks::lock;

/// An operation that has failed for this long is stalled.
pub const STALLED_AFTER: Duration = Duration::from_secs(30);
const MAX_CAUSE_CHARS: usize = 600;

/// An operation that is retried without end.
#[derive(Debug)]
pub struct StallKind {
    /// What fails, as the end of a sentence that starts with a node: `cannot compact logs`. Unique to the kind.
    pub symptom: &'static str,
    /// What an operator can do, in whole sentences.
    pub remedy: &'static str,
}

/// The stalled operations of one kind.
#[derive(Debug, Clone)]
pub struct StallReport {
    /// Their kind.
    pub kind: &'static StallKind,
    /// Their number.
    pub count: usize,
    /// How long the oldest one has failed.
    pub duration: Duration,
    /// The subject and the latest error of the oldest one.
    pub cause: String,
}

/// The failing operations of a node. Clones share the state.
#[derive(Debug, Clone)]
pub struct Stalls(Arc<Registry>);

#[derive(Debug)]
struct Registry {
    clock: SharedClock,
    failing: Mutex<Failing>,
}

#[derive(Debug, Default)]
struct Failing {
    last_id: u64,
    operations: BTreeMap<u64, Operation>,
}

/// Times are monotonic.
#[derive(Debug)]
struct Operation {
    kind: &'static StallKind,
    cause: String,
    first_failure: Duration,
    last_failure: Duration,
    /// See [`Stall::lapse_after`].
    lapses_at: Option<Duration>,
}

impl Operation {
    fn has_lapsed(&self, now: Duration) -> bool {
        self.lapses_at.is_some_and(|at| now >= at)
    }

    /// How long it is known to have failed.
    fn duration(&self, now: Duration) -> Duration {
        let end = self.lapses_at.map_or(now, |_| self.last_failure);
        end.saturating_sub(self.first_failure)
    }
}

impl Stalls {
    /// Creates an empty registry.
    pub fn new(clock: SharedClock) -> Self {
        let failing = Mutex::default();
        Self(Arc::new(Registry { clock, failing }))
    }

    /// Returns the handle for one operation. It takes no lock and allocates nothing until the operation fails.
    pub fn track(&self, kind: &'static StallKind) -> Stall {
        Stall { stalls: self.clone(), kind, id: None }
    }

    /// Returns one report for each kind of which an operation has failed for [`STALLED_AFTER`].
    pub fn reports(&self) -> Vec<StallReport> {
        let now = self.0.clock.monotonic();
        let mut reports = BTreeMap::new();
        // The ids follow the order of the first failures.
        for operation in lock(&self.0.failing).operations.values() {
            let duration = operation.duration(now);
            if duration >= STALLED_AFTER && !operation.has_lapsed(now) {
                let first = || StallReport {
                    kind: operation.kind,
                    count: 0,
                    duration,
                    cause: operation.cause.clone(),
                };
                reports.entry(operation.kind.symptom).or_insert_with(first).count += 1;
            }
        }
        reports.into_values().collect()
    }
}

/// One operation that is retried until it succeeds.
#[derive(Debug)]
pub struct Stall {
    stalls: Stalls,
    kind: &'static StallKind,
    /// Its entry, while it fails.
    id: Option<u64>,
}

impl Stall {
    /// Records a failed attempt. `subject` is what it worked on, such as a partition.
    pub fn fail(&mut self, subject: impl Display, error: impl Display) {
        let cause = format!("{subject}: {error}");
        let now = self.stalls.0.clock.monotonic();
        let mut failing = lock(&self.stalls.0.failing);
        let earlier = self.id.and_then(|id| Some((id, failing.operations.remove(&id)?)));
        let (id, first_failure) = match earlier {
            Some((id, earlier)) if !earlier.has_lapsed(now) => (id, earlier.first_failure),
            _ => {
                failing.last_id += 1;
                (failing.last_id, now)
            }
        };
        let operation = Operation {
            kind: self.kind,
            cause: cause.chars().take(MAX_CAUSE_CHARS).collect(),
            first_failure,
            last_failure: now,
            lapses_at: None,
        };
        failing.operations.insert(id, operation);
        self.id = Some(id);
    }

    /// Records that the operation has succeeded.
    pub fn clear(&mut self) {
        if let Some(id) = self.id.take() {
            lock(&self.stalls.0.failing).operations.remove(&id);
        }
    }

    /// Records the result of an attempt.
    pub fn record<T, E: Display>(&mut self, subject: impl Display, result: &Result<T, E>) {
        match result {
            Ok(_) => self.clear(),
            Err(error) => self.fail(subject, error),
        }
    }

    /// Ends the stall after `quiet`, unless the operation fails again by then. This is for operations whose success is
    /// no event, such as an actor that keeps running.
    pub fn lapse_after(&mut self, quiet: Duration) {
        let Some(id) = self.id else {
            return;
        };
        let at = self.stalls.0.clock.monotonic().saturating_add(quiet);
        if let Some(operation) = lock(&self.stalls.0.failing).operations.get_mut(&id) {
            operation.lapses_at = Some(at);
        }
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::SimClock;

    static COPYING: StallKind = StallKind { symptom: "cannot copy", remedy: "Repair it." };

    fn setup() -> (Stalls, impl Fn(u64)) {
        let clock = Arc::new(SimClock::default());
        let stalls = Stalls::new(clock.clone());
        (stalls, move |seconds| clock.advance(Duration::from_secs(seconds)))
    }

    fn reported(stalls: &Stalls) -> String {
        let describe = |one: StallReport| format!("{} {:?} {}", one.count, one.duration, one.cause);
        stalls.reports().into_iter().map(describe).collect()
    }

    #[test]
    fn an_operation_is_stalled_after_30_s_of_failures_until_it_succeeds_or_is_dropped() {
        let (stalls, wait) = setup();
        let mut first = stalls.track(&COPYING);
        let mut second = stalls.track(&COPYING);
        first.fail("a", "denied");
        wait(29);
        second.fail("b", "denied");
        first.fail("a", "full");
        assert_eq!(reported(&stalls), "");
        wait(1);
        assert_eq!(reported(&stalls), "1 30s a: full");
        wait(30);
        assert_eq!(reported(&stalls), "2 60s a: full");
        first.record("a", &Ok::<(), &str>(()));
        first.fail("a", "denied");
        assert_eq!(reported(&stalls), "1 31s b: denied");
        drop(second);
        assert_eq!(reported(&stalls), "");
    }

    #[test]
    fn a_lapsing_stall_needs_failures_that_span_30_s_and_ends_without_them() {
        let (stalls, wait) = setup();
        let mut stall = stalls.track(&COPYING);
        let mut fail_and_wait = |seconds| {
            stall.fail("a", "panic");
            stall.lapse_after(Duration::from_secs(60));
            wait(seconds);
            reported(&stalls)
        };
        assert_eq!(fail_and_wait(59), "");
        assert_eq!(fail_and_wait(59), "1 59s a: panic");
        assert_eq!(fail_and_wait(60), "");
        assert_eq!(fail_and_wait(1), "", "a later failure starts a new stall");
    }
}
