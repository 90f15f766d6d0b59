//! Watermarks, idle input and slow functions.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use odeon_kernel::{Clock, SharedClock};

use super::*;
use crate::engine::Watermark;

fn final_counts(plan: &Plan) {
    let windowed = plan.stream(&text("a")).group_by_key().windowed(Tumbling::of(ms(10)));
    windowed.count("s").when_closed().to(&counts());
}

#[test]
fn held_time_survives_a_restart_and_a_watermark_waits_for_its_offsets() {
    let mut task = Harness::new(EngineConfig::default(), final_counts);
    task.engine.hold_time(true);
    task.push(0, 0, "k", 95);
    task.run(0);
    task.restart();
    task.engine.hold_time(true);
    assert_eq!(task.engine.held_time(), Some(95));
    task.engine.push_watermark(Watermark {
        offsets: vec![(0, 3)],
        time: 20,
        ..Watermark::default()
    });
    task.push(0, 1, "k", 5);
    assert_eq!(task.run(0), [0; 0]);
    task.push(0, 2, "k", 15);
    assert_eq!(task.run(0), [5, 15]);
    task.push(0, 3, "k", 19);
    task.push(0, 4, "k", 20);
    task.process(0);
    assert_eq!(task.seal().counters.dropped(crate::DropReason::Late), 1);
}

#[test]
fn only_confirmed_idleness_advances_time() {
    let mut task = Harness::new(
        EngineConfig { advance_when_idle: Some(ms(100)), ..EngineConfig::default() },
        final_counts,
    );
    task.engine.expect_watermarks();
    task.push(0, 0, "k", 5);
    task.engine.set_position(0, 1, true);
    task.run(0);
    // No news, the end of an outage, an upstream task that lags, and idle input.
    for (checked_at, reachable_since, upstream_time, expected) in
        [(0, 0, i64::MAX, 5), (850, 800, i64::MAX, 5), (950, 800, 7, 7), (950, 800, i64::MAX, 155)]
    {
        task.engine.push_watermark(Watermark {
            checked_at,
            reachable_since,
            upstream_time,
            ..Watermark::default()
        });
        task.seal();
        task.run(1000);
        assert_eq!(task.engine.stream_time(), Some(expected));
    }
}

/// A clock that only the slow function advances.
#[derive(Debug, Default)]
struct WorkClock(AtomicU64);

impl Clock for WorkClock {
    fn now_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        ms(self.0.load(Ordering::Relaxed))
    }

    fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::pending())
    }
}

#[test]
fn a_slow_function_leaves_turns_short_after_a_source_a_cache_or_a_window() {
    for position in 0..3 {
        let work = Arc::new(WorkClock::default());
        let clock: SharedClock = Arc::<WorkClock>::clone(&work);
        let slow = move || _ = work.0.fetch_add(100, Ordering::Relaxed);
        let mut task = Harness::new(EngineConfig::default(), |plan| {
            let stream = plan.stream(&text("a"));
            match position {
                0 => stream.for_each(move |_| slow()),
                1 => stream.group_by_key().count("s").to_stream().for_each(move |_| slow()),
                _ => {
                    let windowed = stream.group_by_key().windowed(Tumbling::of(ms(100)));
                    windowed.count("s").when_closed().for_each(move |_| slow());
                }
            }
        });
        (0..100).for_each(|offset| task.push(0, offset, offset, offset));
        if position == 2 {
            task.push(0, 100, "next", 100);
        }
        for _ in 0..110 {
            let start = clock.monotonic();
            task.engine.start_turn(&clock);
            task.run(0);
            assert!(clock.monotonic() <= start + ms(1600), "position {position}");
        }
        assert_eq!(clock.monotonic(), ms(100 * 100), "position {position}");
    }
}
