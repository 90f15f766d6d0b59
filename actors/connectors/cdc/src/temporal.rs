//! Dates, times and timestamps under `time.precision.mode`, in the proleptic Gregorian calendar.
//!
//! No date library is used, because PostgreSQL's years reach far beyond 9999.

use std::fmt::Write;

pub use odeon_connect::data::{civil_date, epoch_day};
use odeon_connect::{Schema, Value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::logical::named;

/// The seconds in a day.
pub const DAY_SECONDS: i64 = 86_400;

/// `time.precision.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TimePrecision {
    /// Milliseconds for a column with up to three fraction digits, else microseconds.
    Adaptive,
    /// As `adaptive`, but times of day are always in microseconds.
    AdaptiveTimeMicroseconds,
    /// Connect's own types, in milliseconds.
    Connect,
    /// ISO 8601 strings in UTC.
    Isostring,
    /// Microseconds.
    Microseconds,
    /// Nanoseconds.
    Nanoseconds,
}

/// How the values of one column are written. Each `*_schema` is required, and matches the method of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeFormat {
    /// Debezium's types in milliseconds.
    Millis,
    /// Debezium's types in microseconds.
    Micros,
    /// Debezium's types in nanoseconds.
    Nanos,
    /// Connect's types.
    Connect,
    /// ISO 8601 strings.
    Iso,
}

impl TimePrecision {
    /// The format of dates.
    pub fn date(self) -> TimeFormat {
        self.timestamp(0)
    }

    /// The format of times of day with this many fraction digits.
    pub fn time(self, digits: u32) -> TimeFormat {
        match self {
            Self::AdaptiveTimeMicroseconds => TimeFormat::Micros,
            _ => self.timestamp(digits),
        }
    }

    /// The format of timestamps without a zone that have this many fraction digits.
    pub fn timestamp(self, digits: u32) -> TimeFormat {
        match self {
            Self::Adaptive | Self::AdaptiveTimeMicroseconds if digits <= 3 => TimeFormat::Millis,
            Self::Adaptive | Self::AdaptiveTimeMicroseconds | Self::Microseconds => {
                TimeFormat::Micros
            }
            Self::Nanoseconds => TimeFormat::Nanos,
            Self::Connect => TimeFormat::Connect,
            Self::Isostring => TimeFormat::Iso,
        }
    }
}

impl TimeFormat {
    /// The schema of [`Self::date`].
    pub fn date_schema(self) -> Schema {
        match self {
            Self::Connect => Schema::date(),
            Self::Iso => named(Schema::string(), "time.IsoDate"),
            _ => named(Schema::int32(), "time.Date"),
        }
    }

    /// Converts days since 1970-01-01.
    pub fn date(self, days: i32) -> Value {
        match self {
            Self::Connect => Value::Date(days),
            Self::Iso => {
                let mut text = String::new();
                write_date(&mut text, days.into());
                (text + "Z").into()
            }
            _ => Value::Int32(days),
        }
    }

    /// The schema of [`Self::time`].
    pub fn time_schema(self) -> Schema {
        match self {
            Self::Millis => named(Schema::int32(), "time.Time"),
            Self::Micros => named(Schema::int64(), "time.MicroTime"),
            Self::Nanos => named(Schema::int64(), "time.NanoTime"),
            Self::Connect => Schema::time(),
            Self::Iso => named(Schema::string(), "time.IsoTime"),
        }
    }

    /// Converts microseconds since midnight. `None` means that the format cannot hold the time.
    pub fn time(self, micros: i64) -> Option<Value> {
        let is_in_day = (0..=DAY_SECONDS * 1_000_000).contains(&micros);
        match self {
            Self::Millis => i32::try_from(micros / 1_000).ok().map(Value::Int32),
            Self::Micros => Some(Value::Int64(micros)),
            Self::Nanos => micros.checked_mul(1_000).map(Value::Int64),
            Self::Connect => is_in_day.then_some(Value::Time((micros / 1_000) as i32)),
            Self::Iso => is_in_day.then(|| iso_time(micros, 0).into()),
        }
    }

    /// The schema of [`Self::timestamp`].
    pub fn timestamp_schema(self) -> Schema {
        match self {
            Self::Millis => named(Schema::int64(), "time.Timestamp"),
            Self::Micros => named(Schema::int64(), "time.MicroTimestamp"),
            Self::Nanos => named(Schema::int64(), "time.NanoTimestamp"),
            Self::Connect => Schema::timestamp(),
            Self::Iso => named(Schema::string(), "time.IsoTimestamp"),
        }
    }

    /// Converts seconds since the Unix epoch and microseconds after them. `None` means that 64 bits cannot hold it.
    pub fn timestamp(self, seconds: i64, micros: u32) -> Option<Value> {
        let count = |per_second: i64| {
            let fraction = i64::from(micros) * per_second / 1_000_000;
            seconds.checked_mul(per_second)?.checked_add(fraction)
        };
        match self {
            Self::Millis => count(1_000).map(Value::Int64),
            Self::Micros => count(1_000_000).map(Value::Int64),
            Self::Nanos => count(1_000_000_000).map(Value::Int64),
            Self::Connect => count(1_000).map(Value::Timestamp),
            Self::Iso => Some(iso_timestamp(seconds, micros, 0).into()),
        }
    }
}

/// Writes an instant such as `2024-02-29T01:02:03.4Z`, with at least `min_digits` fraction digits.
pub fn iso_timestamp(seconds: i64, micros: u32, min_digits: u32) -> String {
    let mut text = String::with_capacity(27);
    write_date(&mut text, seconds.div_euclid(DAY_SECONDS));
    text.push('T');
    let of_day = seconds.rem_euclid(DAY_SECONDS) as u32;
    write_time(&mut text, of_day, micros, min_digits);
    text
}

/// Writes microseconds since midnight as a time such as `01:02:03.4Z`. Whole days are dropped.
pub fn iso_time(micros: i64, min_digits: u32) -> String {
    let micros = micros.rem_euclid(DAY_SECONDS * 1_000_000);
    let mut text = String::with_capacity(16);
    let (seconds, micros) = ((micros / 1_000_000) as u32, (micros % 1_000_000) as u32);
    write_time(&mut text, seconds, micros, min_digits);
    text
}

fn write_date(text: &mut String, epoch_day: i64) {
    let (year, month, day) = civil_date(epoch_day);
    match year {
        0..=9999 => {
            write_pair(text, year as u32 / 100);
            write_pair(text, year as u32);
        }
        _ => drop(write!(text, "{year:+05}")),
    }
    for part in [month, day] {
        text.push('-');
        write_pair(text, part);
    }
}

fn write_time(text: &mut String, seconds: u32, micros: u32, min_digits: u32) {
    for (part, separator) in [(seconds / 3_600, ':'), (seconds / 60 % 60, ':'), (seconds % 60, '.')]
    {
        write_pair(text, part);
        text.push(separator);
    }
    let shortest = text.len() + min_digits as usize;
    for part in [micros / 10_000, micros / 100, micros] {
        write_pair(text, part);
    }
    while text.len() > shortest && text.ends_with('0') {
        text.pop();
    }
    if text.ends_with('.') {
        text.pop();
    }
    text.push('Z');
}

/// Writes the last two digits of a number.
fn write_pair(text: &mut String, number: u32) {
    text.extend([number / 10 % 10, number % 10].map(|digit| char::from(b'0' + digit as u8)));
}
