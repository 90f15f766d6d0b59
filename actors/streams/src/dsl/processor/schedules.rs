//! When a processor's punctuations are due.

use std::time::Duration;

use crate::time::{MAX_TIME, millis};

/// How often a punctuation fires. If several intervals pass at once, it fires once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Every {
    interval: i64,
    wall_clock: bool,
    start: Option<i64>,
}

impl Every {
    /// Fires after the task's first record, and then when stream time reaches a multiple of the interval.
    /// The shortest interval is a millisecond.
    pub fn stream_time(interval: Duration) -> Self {
        Self { interval: millis(interval).max(1), wall_clock: false, start: None }
    }

    /// Fires one interval after it is scheduled, and then after each further one.
    pub fn wall_clock(interval: Duration) -> Self {
        Self { wall_clock: true, ..Self::stream_time(interval) }
    }

    /// Fires at this time, in milliseconds since the Unix epoch, and at whole intervals after it.
    #[must_use]
    pub fn starting_at(mut self, time: i64) -> Self {
        self.start = Some(time.clamp(0, MAX_TIME));
        self
    }
}

/// Identifies a punctuation of a processor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Schedule(u64);

#[derive(Default)]
pub(super) struct Schedules {
    /// Each with the time at which it is next due.
    active: Vec<(Schedule, Every, i64)>,
    created: u64,
}

/// The first time after `time` that is a whole number of intervals from `from`.
fn next_after(from: i64, interval: i64, time: i64) -> i64 {
    from + ((time - from).div_euclid(interval) + 1) * interval
}

impl Schedules {
    pub(super) fn add(&mut self, every: Every, now: i64) -> Schedule {
        let due = match (every.wall_clock, every.start) {
            (true, None) => now + every.interval,
            (true, Some(start)) if start < now => next_after(start, every.interval, now - 1),
            (_, start) => start.unwrap_or(0),
        };
        self.created += 1;
        self.active.push((Schedule(self.created), every, due));
        Schedule(self.created)
    }

    pub(super) fn cancel(&mut self, schedule: Schedule) {
        self.active.retain(|(active, ..)| *active != schedule);
    }

    /// Returns the schedule that has been due for longest, and moves it to its next time.
    pub(super) fn take_due(&mut self, wall_clock: bool, time: i64) -> Option<Schedule> {
        let due = self
            .active
            .iter_mut()
            .filter(|(_, every, due)| every.wall_clock == wall_clock && *due <= time);
        let (schedule, every, due) = due.min_by_key(|(.., due)| *due)?;
        *due = next_after(*due, every.interval, time);
        Some(*schedule)
    }

    pub(super) fn next_by_wall_clock(&self) -> Option<i64> {
        self.active.iter().filter(|(_, every, _)| every.wall_clock).map(|(.., due)| *due).min()
    }
}
