//! Logs an event that affects many partitions as one line, with their number and a few examples.
//!
//! Callers log each partition's details at debug level. Data loss and the detection of corruption are logged for each
//! partition; only the resulting ISR changes are summarized.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::{SharedClock, spawn};

#[cfg(test)]
mod tests;

/// A summary is logged after an interval of this length without its event.
const QUIET: Duration = Duration::from_secs(2);
/// The summary of an event that keeps occurring is logged after this many intervals.
const MAX_INTERVALS: u32 = 15;
const MAX_EXAMPLES: usize = 3;

/// The level and the message of a summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// Logged at info level.
    Info(&'static str),
    /// Logged as a warning.
    Warn(&'static str),
}

/// Collects events and logs their summaries. Clones share the state, and dropping the last one logs what is pending.
#[derive(Debug, Clone)]
pub struct Summaries(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clock: SharedClock,
    pending: Mutex<BTreeMap<Event, Summary>>,
    log: fn(Event, &Summary),
}

#[derive(Debug, Default)]
struct Summary {
    count: u64,
    examples: Vec<String>,
    /// The count at the end of the previous interval. The first event precedes the first interval.
    checked: u64,
    intervals: u32,
}

impl Summary {
    /// Ends an interval, and returns whether the summary is due.
    fn end_interval(&mut self) -> bool {
        self.intervals += 1;
        let before = std::mem::replace(&mut self.checked, self.count).max(1);
        self.count == before || self.intervals >= MAX_INTERVALS
    }
}

impl Summaries {
    /// Creates a collector without pending events.
    pub fn new(clock: SharedClock) -> Self {
        Self::with_log(clock, log)
    }

    fn with_log(clock: SharedClock, log: fn(Event, &Summary)) -> Self {
        Self(Arc::new(Inner { clock, pending: Mutex::default(), log }))
    }

    /// Counts an event of one partition. `example` names the partition, and may add a few details.
    pub fn note(&self, event: Event, example: impl Display) {
        let mut pending = lock(&self.0.pending);
        let summary = pending.entry(event).or_default();
        summary.count += 1;
        if summary.examples.len() < MAX_EXAMPLES {
            summary.examples.push(example.to_string());
        }
        let is_first = summary.count == 1;
        drop(pending);
        if is_first {
            let clock = self.0.clock.clone();
            spawn(log_when_due(Arc::downgrade(&self.0), event, clock));
        }
    }
}

async fn log_when_due(inner: Weak<Inner>, event: Event, clock: SharedClock) {
    loop {
        clock.sleep(QUIET).await;
        let Some(inner) = inner.upgrade() else {
            return;
        };
        let mut pending = lock(&inner.pending);
        if pending.get_mut(&event).is_some_and(Summary::end_interval)
            && let Some(summary) = pending.remove(&event)
        {
            drop(pending);
            return (inner.log)(event, &summary);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        for (event, summary) in lock(&self.pending).iter() {
            (self.log)(*event, summary);
        }
    }
}

fn log(event: Event, summary: &Summary) {
    let (count, examples) = (summary.count, summary.examples.join("; "));
    match event {
        Event::Info(message) => tracing::info!(count, examples, "{message}"),
        Event::Warn(message) => tracing::warn!(count, examples, "{message}"),
    }
}
