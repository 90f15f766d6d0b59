//! The recent lag of groups and connectors.
//!
//! A point is recorded when a user reads the resource. Each user has a series of their own, because the lag depends on
//! the topics that the user may see. After a resource has been opened, the console continues to read it as that user.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::Method;
use bytes::Bytes;
use odeon_kernel::locks;
use serde_json::{Value, json};

use super::session::Identified;
use super::{Api, Call, Target, routes};
use crate::agent::samples::{INTERVAL_MS, MAX_POINTS, rounded};

const MAX_SERIES: usize = 1_000;
/// The most series that are recorded in the background.
const MAX_WATCHED: usize = 100;
const SPAN_MS: i64 = INTERVAL_MS * MAX_POINTS as i64;

/// A principal, and the segments of a resource's path.
type Key = (String, Vec<String>);

#[derive(Default)]
pub(super) struct History(HashMap<Key, Series>);

#[derive(Default)]
struct Series {
    points: VecDeque<Point>,
    /// Set while a task records the series.
    watched_until_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Point {
    time_ms: i64,
    lag: Option<u64>,
    /// A connector's counter.
    records: Option<u64>,
    pub(super) records_per_s: Option<f64>,
}

impl Point {
    pub(super) fn json(&self) -> Value {
        json!({"time_ms": self.time_ms, "lag": self.lag, "records_per_s": self.records_per_s})
    }
}

impl History {
    fn add(&mut self, key: Key, mut point: Point) -> &mut Series {
        if self.0.len() >= MAX_SERIES && !self.0.contains_key(&key) {
            let unwatched = self.0.iter().filter(|(_, one)| one.watched_until_ms.is_none());
            let stalest = unwatched.min_by_key(|(_, one)| one.points.back().map(|one| one.time_ms));
            if let Some((stalest, _)) = stalest {
                self.0.remove(&stalest.clone());
            }
        }
        let series = self.0.entry(key).or_default();
        let recent = point.time_ms - SPAN_MS + 1..=point.time_ms;
        series.points.retain(|one| recent.contains(&one.time_ms));
        let last = series.points.back();
        if last.is_none_or(|last| point.time_ms - last.time_ms >= INTERVAL_MS) {
            point.records_per_s = last.and_then(|last| {
                // The counter starts again when a task moves.
                let added = point.records?.checked_sub(last.records?)?;
                Some(rounded(added as f64 * 1e3 / (point.time_ms - last.time_ms) as f64))
            });
            series.points.push_back(point);
        }
        series
    }
}

fn key(call: &Call, kind: &str, name: &str) -> Key {
    (call.caller.principal.clone(), vec![kind.to_owned(), name.to_owned()])
}

/// Records the resource `/kind/name`, and returns its series.
pub(super) fn record(
    call: &Call,
    kind: &str,
    name: &str,
    lag: Option<u64>,
    records: Option<u64>,
) -> Vec<Point> {
    let point = Point { time_ms: call.now_ms(), lag, records, records_per_s: None };
    let mut history = locks::lock(&call.api.history);
    history.add(key(call, kind, name), point).points.iter().copied().collect()
}

/// Drops the series of a resource that was deleted.
pub(super) fn forget(call: &Call, kind: &str, name: &str) {
    for ((_, segments), series) in &mut locks::lock(&call.api.history).0 {
        if *segments == [kind, name] {
            series.points.clear();
        }
    }
}

/// Keeps recording a resource that has just been recorded, for the length of its history.
pub(super) fn watch(call: &Call, kind: &str, name: &str) {
    if call.is_background {
        return;
    }
    let (key, history) = (key(call, kind, name), &mut locks::lock(&call.api.history).0);
    let watched = history.values().filter(|one| one.watched_until_ms.is_some()).count();
    if let Some(series) = history.get_mut(&key)
        && (series.watched_until_ms.is_some() || watched < MAX_WATCHED)
        && (series.watched_until_ms.replace(call.now_ms() + SPAN_MS)).is_none()
    {
        let identified = Identified { caller: call.caller.clone(), has_session: false };
        actix_rt::spawn(Box::pin(keep_recording(call.api.clone(), identified, key)));
    }
}

async fn keep_recording(api: Arc<Api>, identified: Identified, key: Key) {
    let clock = api.access.gateway().node.clock.clone();
    loop {
        clock.sleep(Duration::from_millis(INTERVAL_MS as u64)).await;
        let target = Target::of_segments(key.1.clone());
        let mut call = Call::new(&api, identified.clone(), Method::GET, target, Bytes::new());
        call.is_background = true;
        let result = Box::pin(routes::route(&call)).await;
        let is_gone = result.is_err_and(|error| error.status < 500);
        let mut history = locks::lock(&api.history);
        let Some(series) = history.0.get_mut(&key) else {
            return;
        };
        if is_gone || series.watched_until_ms < Some(clock.now_ms()) {
            series.watched_until_ms = None;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(time_ms: i64, records: u64) -> Point {
        Point { time_ms, lag: None, records: Some(records), records_per_s: None }
    }

    #[test]
    fn a_rate_is_measured_between_points_and_unknown_after_a_counter_reset() {
        let mut history = History::default();
        for (time_ms, records) in [(0, 0), (1_000, 7), (5_000, 100), (10_000, 3)] {
            history.add(Key::default(), point(time_ms, records));
        }
        let points = history.0[&Key::default()].points.iter();
        let rates: Vec<_> = points.map(|one| one.records_per_s).collect();
        assert_eq!(rates, [None, Some(20.0), None]);
    }

    #[test]
    fn the_numbers_of_series_and_points_are_bounded() {
        let mut history = History::default();
        for index in 0..1_100 {
            history.add((index.to_string(), Vec::new()), point(index, 0));
            history.add(Key::default(), point(index * INTERVAL_MS, 0));
        }
        assert_eq!(history.0.len(), MAX_SERIES);
        assert_eq!(history.0[&Key::default()].points.len(), MAX_POINTS);
    }
}
