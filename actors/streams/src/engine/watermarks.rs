//! Advances time for reasons other than a record: watermarks after a repartition, and idle input.
//!
//! A repartition mixes records of tasks that are at different times. An engine that *holds* its time processes them
//! immediately, but its operators close windows and call records late only as watermarks allow. An operator's time
//! never decreases.

use std::collections::VecDeque;

use super::program::Event;
use super::source::Source;
use super::task::Task;
use super::{Engine, Stores};
use crate::time::millis;
use crate::{Error, TopicId};

/// The most watermarks that wait for a task that lags. Beyond that, its time advances in larger steps.
const MAX_QUEUED: usize = 1024;

/// What is known about a task's input after some offsets.
#[derive(Debug, Clone, Default)]
pub(crate) struct Watermark {
    /// The watermark applies once the task has processed its sources up to these offsets.
    pub(crate) offsets: Vec<(TopicId, i64)>,
    /// Input that is in order has no later record with a lower time.
    pub(crate) time: i64,
    /// The time of the slowest upstream task that has input left, or `i64::MAX`.
    pub(crate) upstream_time: i64,
    /// The wall-clock time at which the brokers had no further input.
    pub(crate) checked_at: i64,
    /// The wall-clock time since which the brokers have responded promptly.
    pub(crate) reachable_since: i64,
}

#[derive(Default)]
pub(super) struct Watermarks {
    queued: VecDeque<Watermark>,
    /// The last one that applied. `None` in an engine that gets none, and trusts the wall clock instead.
    current: Option<Watermark>,
}

impl Engine {
    /// Counts input as idle only for as long as watermarks confirm it.
    pub(crate) fn expect_watermarks(&mut self) {
        self.watermarks.current = Some(Watermark::default());
    }

    /// Sets whether the operators' time waits for watermarks.
    pub(crate) fn hold_time(&mut self, holds: bool) {
        if !holds && self.held_time().is_some() {
            (self.state.backlog, self.moved) = (true, true);
        }
        for clock in &self.program.operator_clocks {
            self.state.limits[*clock] = if holds { self.state.time(*clock) } else { i64::MAX };
        }
    }

    /// The highest time that an operator has seen but not reached.
    pub(crate) fn held_time(&self) -> Option<i64> {
        let clocks = self.state.clocks.iter().zip(&self.state.limits);
        clocks.filter_map(|(time, limit)| (limit < time).then_some(*time)).max()
    }

    pub(crate) fn push_watermark(&mut self, watermark: Watermark) {
        self.watermarks.queued.truncate(MAX_QUEUED - 1);
        self.watermarks.queued.push_back(watermark);
    }

    /// Takes the watermarks whose offsets the task has reached, and returns their highest time.
    fn take_watermarks(&mut self) -> i64 {
        let mut time = -1;
        while let Some(next) = self.watermarks.queued.front() {
            let is_behind = |(topic, position)| {
                next.offsets.iter().any(|(other, end)| *other == topic && position < *end)
            };
            if self.sources.iter().filter_map(Source::position).any(is_behind) {
                break;
            }
            time = time.max(next.time);
            self.watermarks.current = self.watermarks.queued.pop_front();
        }
        time
    }

    /// Raises the operators' time. No record may be in flight to them, in a cache or in a call.
    pub(super) fn apply_watermarks(&mut self, stores: &dyn Stores) -> Result<(), Error> {
        let (time, mut has_advanced) = (self.take_watermarks(), false);
        let task = &mut Task::new(&mut self.state, stores);
        for clock in &self.program.operator_clocks {
            let limit = time.min(task.clocks[*clock]);
            if limit > task.limits[*clock] {
                (task.limits[*clock], has_advanced) = (limit, true);
            }
        }
        if has_advanced {
            self.moved = true;
            self.program.notify(Event::Release, task)?;
            task.flush(&self.program)?;
        }
        Ok(())
    }

    /// Lets stream time follow the wall clock, if `advance_when_idle` is set and all sources are idle.
    pub(super) fn advance_if_idle(&mut self, stores: &dyn Stores) -> Result<(), Error> {
        let (now, stream_time) = (self.state.now, self.state.stream_time());
        // Without hooks, no operator depends on time.
        let is_idle = !self.program.hooks.is_empty()
            && stream_time >= 0
            && self.sources.iter().all(Source::is_idle);
        let Some(after) = self.state.config.advance_when_idle.filter(|_| is_idle) else {
            self.idle_since = None;
            return Ok(());
        };
        let (since, from) = self.idle_since.get_or_insert((now, stream_time));
        let (mut until, mut limit) = (now, i64::MAX);
        if let Some(watermark) = &self.watermarks.current {
            if *since < watermark.reachable_since {
                (*since, *from) = (watermark.reachable_since, stream_time);
            }
            (until, limit) = (watermark.checked_at, watermark.upstream_time);
        }
        let idle = until - *since;
        if idle < millis(after) {
            return Ok(());
        }
        let time = from.saturating_add(idle).min(limit);
        self.advance_stream_time(stores, time)
    }
}
