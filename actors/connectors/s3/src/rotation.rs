//! When the open objects of a partition are written.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use odeon_connect::ConfigError;

use crate::config::S3Config;

pub(crate) struct Rotation {
    flush_size: usize,
    interval_ms: Option<i64>,
    schedule_ms: Option<i64>,
    zone: TimeZone,
}

/// The limits that the first record of a batch has set.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Deadlines {
    clock_ms: i64,
    timestamp_ms: i64,
}

impl Deadlines {
    /// Whether the clock, or the timestamp of the next record, has reached its limit.
    pub(crate) fn have_passed(self, now_ms: i64, timestamp_ms: Option<i64>) -> bool {
        now_ms >= self.clock_ms
            || timestamp_ms.is_some_and(|timestamp| timestamp >= self.timestamp_ms)
    }
}

impl Rotation {
    pub(crate) fn new(config: &S3Config) -> Result<Self, ConfigError> {
        let positive = |ms: i64| (ms > 0).then_some(ms);
        Ok(Self {
            flush_size: config.flush_size as usize,
            interval_ms: positive(config.rotate_interval_ms),
            schedule_ms: positive(config.rotate_schedule_interval_ms),
            zone: config.time_zone()?,
        })
    }

    pub(crate) fn is_full(&self, records: usize) -> bool {
        records >= self.flush_size
    }

    /// The deadlines of a batch whose first record arrives now, with the partitioner's timestamp if it has one.
    pub(crate) fn deadlines(&self, now_ms: i64, timestamp_ms: Option<i64>) -> Deadlines {
        let after_interval = |start: i64| Some(start.saturating_add(self.interval_ms?));
        let by_clock = [after_interval(now_ms), self.next_scheduled(now_ms)];
        Deadlines {
            clock_ms: by_clock.into_iter().flatten().min().unwrap_or(i64::MAX),
            timestamp_ms: timestamp_ms.and_then(after_interval).unwrap_or(i64::MAX),
        }
    }

    fn next_scheduled(&self, now_ms: i64) -> Option<i64> {
        let interval = self.schedule_ms?;
        let now = Timestamp::from_millisecond(now_ms).ok()?.to_zoned_datetime(self.zone.clone());
        let midnight = now.start_of_day().ok()?.timestamp().as_millisecond();
        let intervals = (now_ms - midnight) / interval + 1;
        Some(midnight.saturating_add(intervals.saturating_mul(interval)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn an_interval_ends_by_the_clock_or_by_the_timestamps() {
        let rotation = Rotation::new(&config(&[("rotate.interval.ms", "100")])).unwrap();
        let deadlines = rotation.deadlines(5_000, Some(20));
        assert!(!deadlines.have_passed(5_099, Some(119)));
        assert!(deadlines.have_passed(5_100, None));
        assert!(deadlines.have_passed(5_000, Some(120)));
    }

    #[test]
    fn a_schedule_counts_from_local_midnight() {
        let keys = [("rotate.schedule.interval.ms", "21600000"), ("timezone", "+05:30")];
        let deadlines = Rotation::new(&config(&keys)).unwrap().deadlines(HOUR, Some(0));
        // 01:00 UTC is 06:30 there, and 12:00 there is 06:30 UTC.
        assert_eq!(deadlines, Deadlines { clock_ms: 6 * HOUR + HOUR / 2, timestamp_ms: i64::MAX });
    }
}
