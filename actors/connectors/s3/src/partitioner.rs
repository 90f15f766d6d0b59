//! Chooses the directory of a record below its topic's.

mod time_pattern;

use std::fmt::Write;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use odeon_connect::{ConfigError, Schema, SinkRecord, Value};

use crate::config::{S3Config, simple_name};
use crate::naming::{check_path, push_escaped};
use time_pattern::TimePattern;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const DAILY: &str = "'year'=YYYY/'month'=MM/'day'=dd";
const HOURLY: &str = "'year'=YYYY/'month'=MM/'day'=dd/'hour'=HH";

pub(crate) enum Partitioner {
    Partition,
    Fields(Vec<String>),
    Time(ByTime),
}

pub(crate) struct ByTime {
    clock: Clock,
    pattern: TimePattern,
    duration_ms: i64,
    zone: TimeZone,
}

enum Clock {
    Wall,
    Record,
    Field(String),
}

impl Partitioner {
    pub(crate) fn new(config: &S3Config) -> Result<Self, ConfigError> {
        let by_time =
            |pattern, duration_ms| ByTime::new(config, pattern, duration_ms).map(Self::Time);
        let fields = &config.partition_field_name;
        match simple_name(&config.partitioner_class) {
            "DefaultPartitioner" => Ok(Self::Partition),
            "FieldPartitioner" if fields.is_empty() || fields.iter().any(String::is_empty) => {
                Err(ConfigError::new(
                    "partition.field.name",
                    "FieldPartitioner needs the names of fields in partition.field.name",
                ))
            }
            "FieldPartitioner" => Ok(Self::Fields(fields.clone())),
            "HourlyPartitioner" => by_time(HOURLY, HOUR_MS),
            "DailyPartitioner" => by_time(DAILY, DAY_MS),
            "TimeBasedPartitioner" => {
                by_time(config.path_format.trim_matches('/'), config.partition_duration_ms)
            }
            _ => Err(ConfigError::invalid(
                "partitioner.class",
                &config.partitioner_class,
                "expected DefaultPartitioner, FieldPartitioner, TimeBasedPartitioner, HourlyPartitioner or \
                 DailyPartitioner",
            )),
        }
    }

    /// Whether a record that is consumed again may go to another directory.
    pub(crate) fn uses_wall_clock(&self) -> bool {
        matches!(self, Self::Time(ByTime { clock: Clock::Wall, .. }))
    }

    /// Appends the record's directory. Returns the timestamp that chose it, if one did.
    pub(crate) fn push(
        &self,
        out: &mut String,
        record: &SinkRecord,
        now_ms: i64,
    ) -> Result<Option<i64>, String> {
        match self {
            Self::Partition => {
                let _ = write!(out, "partition={}", record.original().partition.partition);
            }
            Self::Fields(names) => {
                for (index, name) in names.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "/" });
                    push_field(out, name, &record.value.value)?;
                }
            }
            Self::Time(by_time) => {
                let timestamp_ms = by_time.timestamp(record, now_ms)?;
                let start = by_time.start(timestamp_ms);
                let start = start.ok_or(
                    "its timestamp is after the year 9999; timestamps must be in milliseconds",
                )?;
                by_time.pattern.push(out, start);
                return Ok(Some(timestamp_ms));
            }
        }
        Ok(None)
    }
}

fn field<'a>(value: &'a Value, name: &str) -> Result<&'a Value, String> {
    let nested = || name.split('.').try_fold(value, Value::get);
    let found = value.get(name).or_else(nested);
    found.ok_or_else(|| format!("its value has no field {name:?} to partition by"))
}

fn field_schema<'a>(schema: &'a Schema, name: &str) -> Option<&'a Schema> {
    let child = |schema: &'a Schema, name: &str| schema.field(name).map(|field| &*field.schema);
    child(schema, name).or_else(|| name.split('.').try_fold(schema, child))
}

fn push_field(out: &mut String, name: &str, value: &Value) -> Result<(), String> {
    push_escaped(out, name);
    out.push('=');
    match field(value, name)? {
        Value::String(text) => push_escaped(out, text),
        plain if plain.is_null() || plain.as_bool().is_some() || plain.as_i64().is_some() => {
            let _ = write!(out, "{plain}");
        }
        other => {
            let kind = other.type_name();
            return Err(format!(
                "its field {name:?} is {kind}; a partition field must be a string, integer or boolean"
            ));
        }
    }
    Ok(())
}

impl ByTime {
    fn new(config: &S3Config, format: &str, duration_ms: i64) -> Result<Self, ConfigError> {
        let invalid_format =
            |reason| ConfigError::invalid("path.format", &config.path_format, reason);
        let pattern = TimePattern::new(format).map_err(invalid_format)?;
        let mut sample = String::new();
        pattern.push(&mut sample, DateTime::MAX);
        check_path(&sample).map_err(invalid_format)?;
        let language = config.locale.split(['-', '_']).next().unwrap_or_default();
        if pattern.has_names()
            && !["", "en", "us"].contains(&language.to_ascii_lowercase().as_str())
        {
            let reason =
                "path.format has names of months or days, which are supported only in English";
            return Err(ConfigError::invalid("locale", &config.locale, reason));
        }
        if duration_ms < 1 {
            let reason = "TimeBasedPartitioner needs a positive duration";
            return Err(ConfigError::invalid(
                "partition.duration.ms",
                &duration_ms.to_string(),
                reason,
            ));
        }
        let extractor = &config.timestamp_extractor;
        let clock = match simple_name(extractor).trim_end_matches("TimestampExtractor") {
            "Wallclock" => Clock::Wall,
            "Record" => Clock::Record,
            "RecordField" => Clock::Field(config.timestamp_field.clone()),
            _ => {
                let reason = "expected Record, RecordField or Wallclock";
                return Err(ConfigError::invalid("timestamp.extractor", extractor, reason));
            }
        };
        Ok(Self { clock, pattern, duration_ms, zone: config.time_zone()? })
    }

    fn timestamp(&self, record: &SinkRecord, now_ms: i64) -> Result<i64, String> {
        let name = match &self.clock {
            Clock::Wall => return Ok(now_ms),
            Clock::Record => {
                return record.timestamp_ms.ok_or_else(|| "it has no timestamp".to_owned());
            }
            Clock::Field(name) => name,
        };
        let value = field(&record.value.value, name)?;
        let schema = record.value.schema.as_deref().and_then(|schema| field_schema(schema, name));
        let debezium_type =
            schema.and_then(|schema| schema.name.as_deref()?.strip_prefix("io.debezium.time."));
        let timestamp_ms = match (value, debezium_type) {
            (Value::Timestamp(ms), _) | (Value::Int64(ms), Some("Timestamp")) => Some(*ms),
            (Value::Int64(micros), Some("MicroTimestamp")) => Some(micros.div_euclid(1_000)),
            (Value::Int64(nanos), Some("NanoTimestamp")) => Some(nanos.div_euclid(1_000_000)),
            (Value::Date(days), _) | (Value::Int32(days), Some("Date")) => {
                self.local(Offset::UTC.to_datetime(days_since_epoch(*days)?))
            }
            (Value::String(text), _) => match text.parse::<Timestamp>() {
                Ok(timestamp) => Some(timestamp.as_millisecond()),
                Err(_) => text.parse().ok().and_then(|time| self.local(time)),
            },
            // A time of day, a year or a duration.
            (_, Some(_)) => None,
            (other, None) => other.as_i64(),
        };
        let kind = debezium_type.unwrap_or(value.type_name());
        timestamp_ms.ok_or_else(|| {
            format!("its field {name:?} ({kind}) is not Unix milliseconds or an ISO 8601 time")
        })
    }

    /// A time without an offset is in the configured zone.
    fn local(&self, time: DateTime) -> Option<i64> {
        Some(self.zone.to_timestamp(time).ok()?.as_millisecond())
    }

    /// The local time at which the interval of a timestamp starts.
    fn start(&self, timestamp_ms: i64) -> Option<DateTime> {
        let offset = self.zone.to_offset(Timestamp::from_millisecond(timestamp_ms).ok()?);
        let local_ms = timestamp_ms + i64::from(offset.seconds()) * 1000;
        let start_ms = local_ms.checked_sub(local_ms.rem_euclid(self.duration_ms))?;
        Some(Offset::UTC.to_datetime(Timestamp::from_millisecond(start_ms).ok()?))
    }
}

fn days_since_epoch(days: i32) -> Result<Timestamp, String> {
    Timestamp::from_millisecond(i64::from(days) * DAY_MS)
        .map_err(|_| "its date is out of range".to_owned())
}

/// Formats a time with any pattern, valid or not.
pub(crate) fn format_any(pattern: &str, timestamp_ms: i64) -> Option<String> {
    let (pattern, mut out) = (TimePattern::new(pattern).ok()?, String::new());
    pattern
        .push(&mut out, Offset::UTC.to_datetime(Timestamp::from_millisecond(timestamp_ms).ok()?));
    Some(out)
}
