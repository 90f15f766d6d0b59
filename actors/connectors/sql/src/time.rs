//! Dates and times without a zone. They reach 9999-12-31, a common "never", which `jiff::Timestamp` does not.

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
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
    utc.checked_add(SignedDuration::from_secs(offset.into())).ok()
}

/// A local time that a change of the clocks repeats or skips becomes the earlier of its two instants.
pub(crate) fn to_utc(local: DateTime, zone: &TimeZone) -> Option<DateTime> {
    let (AmbiguousOffset::Unambiguous { offset }
    | AmbiguousOffset::Fold { before: offset, .. }
    | AmbiguousOffset::Gap { after: offset, .. }) = zone.to_ambiguous_timestamp(local).offset();
    let offset = SignedDuration::from_secs(offset.seconds().into());
    local.checked_sub(offset).ok()
}

/// The name of a zone in the form that both [`zone`] and MySQL read.
pub(crate) fn zone_name(zone: &TimeZone) -> String {
    let minutes = zone.to_offset(Timestamp::UNIX_EPOCH).seconds() / 60;
    let (sign, minutes) = (if minutes < 0 { '-' } else { '+' }, minutes.abs());
    // A server knows names only if its time zone tables are loaded.
    let name = zone.iana_name().filter(|_| zone.following(Timestamp::UNIX_EPOCH).next().is_some());
    name.map_or_else(|| format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60), String::from)
}

/// The start of the hour that occurs twice when the clocks go back, if `local` is in that hour.
pub(crate) fn repeated_hour(local: DateTime, zone: &TimeZone) -> Option<DateTime> {
    let AmbiguousOffset::Fold { before, after } = zone.to_ambiguous_timestamp(local).offset()
    else {
        return None;
    };
    let change = zone.following(before.to_timestamp(local).ok()?).next()?;
    Some(after.to_datetime(change.timestamp()))
}

/// Parses ISO 8601 or a database's text. A time with an offset is converted to UTC.
pub(crate) fn parse(text: &str) -> Option<DateTime> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset.seconds(),
        None if pieces.time_zone_annotation().is_some() => return None,
        None => 0,
    };
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    local.checked_sub(SignedDuration::from_secs(offset.into())).ok()
}

/// Splits text into a time and the offset or zone that follows it. Returns `None` if there is no such suffix.
pub(crate) fn split_zone(text: &str) -> Option<(&str, &str)> {
    let is_clock = |pair: &[u8]| pair[0].is_ascii_digit() && b":Tt".contains(&pair[1]);
    let clock = text.as_bytes().windows(2).position(is_clock)? + 2;
    let mut zone =
        text[clock..].trim_start_matches(|c: char| c.is_ascii_digit() || ":., ".contains(c));
    for word in ["AM", "PM", "BC", "AD"] {
        let (first, rest) = zone.split_once(' ').unwrap_or((zone, ""));
        if first.eq_ignore_ascii_case(word) {
            zone = rest;
        }
    }
    let time = text[..text.len() - zone.len()].trim();
    Some((time, zone.trim())).filter(|(_, zone)| !zone.is_empty())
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
    fn only_the_hour_before_the_clocks_go_back_is_repeated() {
        let berlin = zone("k", "Europe/Berlin").unwrap();
        let start = |text| repeated_hour(parse(text).unwrap(), &berlin);
        assert_eq!(start("2024-10-27 02:59:59"), parse("2024-10-27 02:00"));
        assert_eq!(start("2024-10-27 03:00:00"), None);
        assert_eq!(start("2024-03-31 02:30:00"), None);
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
