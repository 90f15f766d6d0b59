//! Parses a position in a partition from the command line.

use std::time::Duration;

use odeon_client::{OffsetSpec, OffsetTarget};
use odeon_connect::data::{civil_date, epoch_day};

use super::units::parse_duration;

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// The first record.
    Beginning,
    /// After the last record.
    End,
    /// An offset.
    Offset(i64),
    /// This number of offsets before the end.
    BeforeEnd(i64),
    /// The first record of this time or later, in ms since 1970.
    Time(i64),
    /// The first record that is at most this old.
    Ago(Duration),
}

/// The forms of a position, for `--help`.
pub(super) const POSITION_HELP: &str = "`beginning`, `end`, an offset, \
     `-N` for N offsets before the end, a duration such as `-2h` for that long ago, \
     `@MS` for a Unix time in \
     milliseconds, or a time such as 2026-11-22T09:30:00Z";

impl Position {
    /// Returns the offset query for this position, or `None` if the position must be calculated.
    pub(super) fn spec(self) -> Option<OffsetSpec> {
        match self {
            Self::Beginning => Some(OffsetSpec::Earliest),
            Self::End => Some(OffsetSpec::Latest),
            Self::Time(time_ms) => Some(OffsetSpec::Timestamp(time_ms)),
            Self::Offset(_) | Self::BeforeEnd(_) | Self::Ago(_) => None,
        }
    }

    /// Shows how a time was understood, because one without a zone is in UTC.
    pub(super) fn note_time(self) {
        // A later time has a year of five digits, which cannot be formatted.
        if let Self::Time(time_ms @ 0..253_402_300_800_000) = self {
            let time = std::time::UNIX_EPOCH + Duration::from_millis(time_ms.unsigned_abs());
            super::output::note(&format!(
                "The time is {} (UTC).",
                humantime::format_rfc3339_millis(time)
            ));
        }
    }

    pub(super) fn target(self) -> OffsetTarget {
        match self {
            Self::Beginning => OffsetTarget::Earliest,
            Self::End => OffsetTarget::Latest,
            Self::Offset(offset) => OffsetTarget::Offset(offset),
            Self::BeforeEnd(count) => OffsetTarget::BeforeEnd(count),
            Self::Time(time_ms) => OffsetTarget::Timestamp(time_ms),
            Self::Ago(age) => OffsetTarget::Ago(age),
        }
    }
}

impl std::str::FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "beginning" | "earliest" => return Ok(Self::Beginning),
            "end" | "latest" => return Ok(Self::End),
            _ => {}
        }
        if let Some(time) = text.strip_prefix('@') {
            let time: Option<i64> = time.parse().ok().filter(|time| *time >= 0);
            let time = time.ok_or_else(|| wrong(text))?;
            return odeon_console::groups::check_time(time).map(|()| Self::Time(time));
        }
        if let Ok(number) = text.parse::<i64>() {
            return Ok(match number {
                0.. => Self::Offset(number),
                _ => Self::BeforeEnd(number.checked_neg().ok_or_else(|| wrong(text))?),
            });
        }
        if let Some(age) = text.strip_prefix('-') {
            return parse_duration(age).map(Self::Ago).map_err(|_| wrong(text));
        }
        parse_time(text).map(Self::Time).ok_or_else(|| wrong(text))
    }
}

fn wrong(text: &str) -> String {
    format!("invalid position '{text}'; expected {POSITION_HELP}")
}

/// Reads `YYYY-MM-DD[Thh:mm[:ss[.fff]][Z|+hh:mm]]`, without a zone as UTC, to ms since 1970.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    let (date, rest) = match text.split_once(['T', ' ']) {
        Some((date, rest)) => (date, rest),
        None => (text, "00:00Z"),
    };
    let [year, month, day] = numbers(date, '-')?;
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || !(1970..=9999).contains(&year) {
        return None;
    }
    let days = epoch_day(year as i32, month as u32, day as u32);
    if civil_date(days) != (year, month as u32, day as u32) {
        return None;
    }
    let (clock, zone) = match rest.find(['Z', '+', '-']) {
        Some(at) => rest.split_at(at),
        None => (rest, "Z"),
    };
    let offset_minutes = match zone {
        "Z" => 0,
        _ => {
            let [hours, minutes] = numbers(&zone[1..], ':').filter(|[h, m]| *h < 24 && *m < 60)?;
            let sign = if zone.starts_with('-') { -1 } else { 1 };
            sign * (hours * 60 + minutes)
        }
    };
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, ""));
    let [hour, minute, second] = match clock.matches(':').count() {
        1 => numbers(clock, ':').map(|[hour, minute]| [hour, minute, 0])?,
        _ => numbers(clock, ':')?,
    };
    if hour > 23 || minute > 59 || second > 60 || !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let digits: String = fraction.chars().chain("000".chars()).take(3).collect();
    let millis: i64 = digits.parse().ok()?;
    let seconds = days * 86_400 + hour * 3600 + minute * 60 + second;
    Some((seconds - offset_minutes * 60) * 1000 + millis)
}

/// Numbers without signs, separated by `by`.
fn numbers<const N: usize>(text: &str, by: char) -> Option<[i64; N]> {
    let mut numbers = [0; N];
    let mut parts = text.split(by);
    for number in &mut numbers {
        let part = parts.next()?;
        let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        *number = part.parse().ok().filter(|_| is_number)?;
    }
    parts.next().is_none().then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_position_is_parsed() {
        for (text, position) in [
            ("beginning", Position::Beginning),
            ("end", Position::End),
            ("0", Position::Offset(0)),
            ("42", Position::Offset(42)),
            ("-5", Position::BeforeEnd(5)),
            ("-1h30m", Position::Ago(Duration::from_secs(5400))),
            ("@1700000000000", Position::Time(1_700_000_000_000)),
            ("1970-01-01", Position::Time(0)),
            ("1970-01-01T00:00:01Z", Position::Time(1_000)),
            ("2000-03-01T00:00Z", Position::Time(951_868_800_000)),
            ("2024-02-29T12:30:45.5Z", Position::Time(1_709_209_845_500)),
            ("2026-11-22T10:00:00+01:30", Position::Time(1_795_336_200_000)),
            ("2026-11-22 08:30", Position::Time(1_795_336_200_000)),
        ] {
            assert_eq!(text.parse::<Position>().unwrap(), position, "{text}");
        }
    }

    #[test]
    fn an_invalid_position_is_rejected() {
        for text in [
            "",
            "x",
            "@x",
            "@-1",
            "1.5",
            "2026-13-01",
            "2026-02-29",
            "2026-04-31",
            "2026-11-22T10:00+99:00",
            "2026-1",
            "2026-11-22T25:00Z",
            "-x",
            "2026-11-22T10",
            "2026-11-22T10:00+",
            "-9223372036854775808",
        ] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
