//! The text of dates, times and intervals, with `DateStyle=ISO` and `IntervalStyle=postgres`.

use odeon_connect::Value;
use odeon_connect_cdc::temporal::{DAY_SECONDS, TimeFormat, epoch_day, iso_time, iso_timestamp};

use crate::config::IntervalMode;

const SECOND_US: i64 = 1_000_000;
/// A twelfth of 365.25 days.
const MONTH_SECONDS: i128 = 2_629_800;

/// Days since 1970-01-01. The infinities have the numbers that Debezium gives them.
pub(super) fn date(text: &str) -> Option<i32> {
    match text {
        "infinity" => Some(2_146_033_979),
        "-infinity" => Some(-2_147_472_691),
        _ => {
            let (text, is_bc) = era(text);
            day(text, is_bc)?.try_into().ok()
        }
    }
}

fn era(text: &str) -> (&str, bool) {
    text.strip_suffix(" BC").map_or((text, false), |text| (text, true))
}

fn day(text: &str, is_bc: bool) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let year = i32::try_from(year.parse::<u32>().ok()?).ok()?;
    let year = if is_bc { 1 - year } else { year };
    Some(epoch_day(year, month.parse::<u8>().ok()?.into(), day.parse::<u8>().ok()?.into()))
}

/// The microseconds of `H:MM:SS.ffffff`, in which everything after the hours is optional.
pub(super) fn time(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let mut parts = whole.split(':');
    let mut part = || parts.next().map_or(Some(0), |part| part.parse::<u32>().ok().map(i64::from));
    let seconds = part()? * 3_600 + part()? * 60 + part()?;
    let unit = 10i64.pow(6u32.checked_sub(fraction.len().try_into().ok()?)?);
    let micros = i64::from(fraction.parse::<u32>().ok()?) * unit;
    seconds.checked_mul(SECOND_US)?.checked_add(micros)
}

/// The microseconds of a time such as `01:02:03+05:30` in UTC. They may be outside the day.
fn time_in_utc(text: &str) -> Option<i64> {
    match text.find(['+', '-']).map(|sign| text.split_at(sign)) {
        Some((local, zone)) if zone.starts_with('+') => time(local)?.checked_sub(time(&zone[1..])?),
        Some((local, zone)) => time(local)?.checked_add(time(&zone[1..])?),
        None => time(text),
    }
}

pub(super) fn zoned_time(text: &str) -> Option<String> {
    Some(match text {
        "24:00:00+00" => "24:00:00Z".to_owned(),
        _ => iso_time(time_in_utc(text)?, 0),
    })
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Instant {
    NegativeInfinity,
    Finite { seconds: i64, micros: u32 },
    Infinity,
}

/// Reads a timestamp. One without a zone counts as UTC.
pub(super) fn instant(text: &str) -> Option<Instant> {
    match text {
        "infinity" => return Some(Instant::Infinity),
        "-infinity" => return Some(Instant::NegativeInfinity),
        _ => {}
    }
    let (text, is_bc) = era(text);
    let (date, time) = text.split_once(' ')?;
    let of_day = time_in_utc(time)?;
    Some(Instant::Finite {
        seconds: day(date, is_bc)? * DAY_SECONDS + of_day.div_euclid(SECOND_US),
        micros: of_day.rem_euclid(SECOND_US) as u32,
    })
}

impl Instant {
    /// `None` means that the format cannot hold the instant. The infinities have Debezium's numbers.
    pub(super) fn value(self, format: TimeFormat) -> Option<Value> {
        let is_fine = matches!(format, TimeFormat::Micros | TimeFormat::Nanos);
        match self {
            Self::Finite { seconds, micros } => format.timestamp(seconds, micros),
            Self::Infinity if is_fine => Some(Value::Int64(i64::MAX)),
            Self::NegativeInfinity if is_fine => Some(Value::Int64(i64::MIN)),
            Self::Infinity => format.timestamp(9_223_372_036_825_200, 0),
            Self::NegativeInfinity => format.timestamp(-9_223_372_036_832_400, 0),
        }
    }

    pub(super) fn zoned(self, digits: u32) -> String {
        match self {
            Self::Finite { seconds, micros } => iso_timestamp(seconds, micros, digits),
            Self::Infinity => "infinity".to_owned(),
            Self::NegativeInfinity => "-infinity".to_owned(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Interval {
    years: i32,
    months: i32,
    days: i32,
    micros: i64,
    is_infinite: bool,
}

impl Interval {
    /// Reads an interval such as `-1 years -2 mons +3 days -04:05:06.7`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (mut interval, mut words) = (Self::default(), text.split(' '));
        while let Some(word) = words.next() {
            if word.ends_with("infinity") {
                interval.is_infinite = true;
            } else if word.contains(':') {
                let sign = if word.starts_with('-') { -1 } else { 1 };
                interval.micros = sign * time(word.trim_start_matches(['+', '-']))?;
            } else {
                let field = match words.next()?.trim_end_matches('s') {
                    "year" => &mut interval.years,
                    "mon" => &mut interval.months,
                    "day" => &mut interval.days,
                    _ => return None,
                };
                *field = word.parse().ok()?;
            }
        }
        Some(interval)
    }

    /// Whether it has years, months or days, whose lengths vary.
    pub(super) fn has_calendar_units(&self) -> bool {
        [self.years, self.months, self.days] != [0; 3]
    }

    /// `None` means that the mode cannot hold the interval.
    pub(super) fn value(&self, mode: IntervalMode) -> Option<Value> {
        let &Self { years, months, days, micros, is_infinite: false } = self else {
            return None;
        };
        if mode == IntervalMode::Numeric {
            let months = i128::from(years) * 12 + i128::from(months);
            let seconds = months * MONTH_SECONDS + i128::from(days) * i128::from(DAY_SECONDS);
            let total = seconds * i128::from(SECOND_US) + i128::from(micros);
            return i64::try_from(total).ok().map(Value::Int64);
        }
        let (minutes, rest) = (micros / (60 * SECOND_US), micros % (60 * SECOND_US));
        let sign = if rest < 0 { "-" } else { "" };
        let seconds = format!("{sign}{}.{:06}", rest.abs() / SECOND_US, rest.abs() % SECOND_US);
        let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
        let (hours, minutes) = (minutes / 60, minutes % 60);
        Some(format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{seconds}S").into())
    }
}
