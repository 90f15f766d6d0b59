//! Dates and times without a zone. They reach 9999-12-31, a common "never", which `jiff::Timestamp` does not.

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use odeon_connect::ConfigError;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The zone that is the value of `key`: a name such as `Europe/Berlin`, or an offset such as `+02:00`.
pub(crate) fn zone(key: &str, name: &str) -> Result<TimeZone, ConfigError> {
    let fixed = || {
        let offset = name.trim_start_matches("GMT").trim_start_matches("UTC");
        let sign = [("+", 1), ("-", -1)];
        let (_, sign) = sign.iter().find(|(text, _)| offset.starts_with(text))?;
        let (hours, minutes) = offset[1..].split_once(':').unwrap_or((&offset[1..], "0"));
        let (hours, minutes): (u8, u8) = (hours.parse().ok()?, minutes.parse().ok()?);
        let seconds = sign * (i32::from(hours) * 3600 + i32::from(minutes) * 60);
        Some(Offset::from_seconds(seconds).ok()?.to_time_zone())
    };
    let reason = "expected a time zone such as UTC, Europe/Berlin or +02:00";
    let found = TimeZone::get(name).ok().or_else(fixed);
    found.ok_or_else(|| ConfigError::invalid(key, name, reason))
}

/// The time that is `count` units after 1970, where a second has `per_second` units.
pub(crate) fn from_epoch(count: i64, per_second: i64) -> Option<DateTime> {
    let nanos = count.rem_euclid(per_second) * (1_000_000_000 / per_second);
    let duration = SignedDuration::new(count.div_euclid(per_second), nanos as i32);
    EPOCH.checked_add(duration).ok()
}

pub(crate) fn epoch_nanos(time: DateTime) -> i128 {
    time.duration_since(EPOCH).as_nanos()
}

/// Rounds down.
pub(crate) fn epoch_ms(time: DateTime) -> i64 {
    epoch_nanos(time).div_euclid(1_000_000) as i64
}

pub(crate) fn to_local(utc: DateTime, zone: &TimeZone) -> Option<DateTime> {
    let instant = Offset::UTC.to_timestamp(utc).unwrap_or(Timestamp::MAX);
    let offset = zone.to_offset(instant).seconds();
    utc.checked_add(SignedDuration::from_secs(offset.into()))
        .ok()
}

/// A local time that a change of the clocks repeats or skips becomes the earlier of its two instants.
pub(crate) fn to_utc(local: DateTime, zone: &TimeZone) -> Option<DateTime> {
    let (AmbiguousOffset::Unambiguous { offset }
    | AmbiguousOffset::Fold { before: offset, .. }
    | AmbiguousOffset::Gap { after: offset, .. }) = zone.to_ambiguous_timestamp(local).offset();
    let offset = SignedDuration::from_secs(offset.seconds().into());
    local.checked_sub(offset).ok()
}

/// Parses ISO 8601 or a database's text. A time with an offset is converted to UTC.
pub(crate) fn parse(text: &str) -> Option<DateTime> {
    if let Some(utc) = text.strip_suffix('Z').or_else(|| text.strip_suffix("+00")) {
        return utc.parse().ok();
    }
    let instant = text.parse().map(|instant| Offset::UTC.to_datetime(instant));
    instant.or_else(|_| text.parse()).ok()
}

/// The text that both databases read, with or without the time of day. Only PostgreSQL has years before 1.
pub(crate) fn format(time: DateTime, with_time: bool) -> String {
    let (year, era) = match time.year() {
        year @ ..=0 => (1 - year, " BC"),
        year => (year, ""),
    };
    let date = format_args!("{year:04}-{:02}-{:02}", time.month(), time.day());
    match with_time {
        true => format!("{date} {}{era}", time.time()),
        false => format!("{date}{era}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_at_the_ends_of_the_range_and_before_1970_keep_their_text() {
        for text in ["9999-12-31 23:59:59.999", "1969-12-31 23:59:59.001"] {
            let time = from_epoch(epoch_ms(parse(text).unwrap()), 1000).unwrap();
            assert_eq!(format(to_local(time, &TimeZone::UTC).unwrap(), true), text);
        }
        assert_eq!(format(parse("0000-01-02").unwrap(), false), "0001-01-02 BC");
        assert_eq!(from_epoch(i64::MAX, 1), None);
        assert_eq!(from_epoch(i64::MIN, 1), None);
    }

    #[test]
    fn a_local_time_is_never_later_after_a_round_trip_through_utc() {
        let berlin = zone("k", "Europe/Berlin").unwrap();
        let again = |text| to_local(to_utc(parse(text).unwrap(), &berlin).unwrap(), &berlin);
        assert_eq!(again("2024-10-27 02:30:00"), parse("2024-10-27 02:30:00"));
        assert_eq!(again("2024-03-31 02:30:00"), parse("2024-03-31 01:30:00"));
        let fixed = zone("k", "GMT-2:30").unwrap();
        let utc = parse("2024-01-01T05:00:00+01:00").unwrap();
        assert_eq!(to_local(utc, &fixed), parse("2024-01-01 01:30:00"));
        assert!(zone("k", "Mars/Olympus").is_err());
    }
}
