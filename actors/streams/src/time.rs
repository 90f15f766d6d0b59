//! Durations and times. A time is a number of milliseconds since the Unix epoch.

use std::time::Duration;

/// One millisecond.
pub const MILLISECOND: Duration = Duration::from_millis(1);
/// One second.
pub const SECOND: Duration = Duration::from_secs(1);
/// One minute.
pub const MINUTE: Duration = Duration::from_secs(60);
/// One hour.
pub const HOUR: Duration = Duration::from_secs(3600);
/// One day.
pub const DAY: Duration = Duration::from_secs(86_400);

/// The limit of times and durations, about nine million years. Sums of a few of them cannot overflow.
pub(crate) const MAX_TIME: i64 = 1 << 58;

pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).map_or(MAX_TIME, |millis| millis.min(MAX_TIME))
}
