//! `TimezoneConverter`, which converts the timestamps in a change event. Schemas and keys are unchanged.

use std::collections::HashMap;
use std::sync::Arc;

use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use odeon_connect::data::{DataError, Factory, Field, Struct, Transform};
use odeon_connect::{ConfigError, Record, Value};
use schemars::JsonSchema;
use serde::Deserialize;

use super::envelope_schema;

/// Timestamps of at least this magnitude, in any unit, stand for PostgreSQL's infinities.
const INFINITY: u64 = 9_223_372_036_825_200_000;

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The time zone, such as `Asia/Seoul` or `+09:00`.
    converted_timezone: String,
    /// What to convert, each as `source:TABLE`, `topic:TOPIC` or a name of either, optionally followed by `:FIELD`.
    /// Default: all timestamps in the rows of all tables.
    #[serde(default)]
    include_list: Vec<String>,
    /// What not to convert, in the same form.
    #[serde(default)]
    exclude_list: Vec<String>,
}

pub(super) fn factory() -> Factory<dyn Transform> {
    Factory::<dyn Transform>::new(
        "io.debezium.transforms.TimezoneConverter",
        "Converts the timestamps in change events to a time zone.",
        |settings| Ok(Box::new(Converter::new(&settings).map_err(|error| vec![error])?)),
    )
}

/// The listed fields of each name. No fields means all.
type Rules = HashMap<String, Vec<String>>;

struct Converter {
    zone: TimeZone,
    /// Whether the rules include fields, rather than exclude them.
    includes: bool,
    /// The rules for topics, for tables, and for either.
    rules: [Rules; 3],
}

impl Converter {
    fn new(settings: &Settings) -> Result<Self, ConfigError> {
        let name = &settings.converted_timezone;
        let zone = DateTimeParser::new().parse_time_zone(name).ok();
        // Jiff also reads POSIX rules, in which `GMT+8` is west of Greenwich.
        let zone = zone.filter(|zone| zone.iana_name().is_some() || name.starts_with(['+', '-']));
        let reason = "expected a time zone such as Asia/Seoul or +09:00";
        let zone = zone.ok_or_else(|| ConfigError::invalid("converted.timezone", name, reason))?;
        let includes = !settings.include_list.is_empty();
        let (key, list) = match includes {
            false => ("exclude.list", &settings.exclude_list),
            true if settings.exclude_list.is_empty() => ("include.list", &settings.include_list),
            true => {
                return Err(ConfigError::new(
                    "exclude.list",
                    "exclude.list cannot be combined with include.list",
                ));
            }
        };
        // A prefix also applies to the following entries that have none.
        let (mut rules, mut scope) = (<[Rules; 3]>::default(), 2);
        for entry in list {
            let rule;
            (scope, rule) = match entry.split_once(':') {
                Some(("topic", rule)) => (0, rule),
                Some(("source", rule)) => (1, rule),
                _ => (scope, entry.as_str()),
            };
            let parts: Vec<_> = rule.split(':').map(String::from).collect();
            if parts.len() > 2 || parts.iter().any(String::is_empty) || rule.contains('*') {
                let reason = "expected source:TABLE or topic:TOPIC, optionally followed by :FIELD";
                return Err(ConfigError::invalid(key, entry, reason));
            }
            rules[scope].entry(parts[0].clone()).or_default().extend_from_slice(&parts[1..]);
        }
        Ok(Self { zone, includes, rules })
    }

    /// The fields of the most specific rule for a record.
    fn rule(&self, topic: &str, table: &str) -> Option<&[String]> {
        let [topics, tables, either] = &self.rules;
        let lookups = [(topics, topic), (tables, table), (either, topic), (either, table)];
        lookups.iter().find_map(|(rules, name)| rules.get(*name)).map(Vec::as_slice)
    }

    /// Whether a field of `before`, `after` or `source` is converted. `source` needs a rule that mentions it.
    fn selects(&self, rule: Option<&[String]>, part: &str, field: &str) -> bool {
        let mut listed =
            rule.into_iter().flatten().filter_map(|entry| match entry.split_once('.') {
                Some((named @ ("before" | "after" | "source"), name)) => {
                    (named == part).then_some(name)
                }
                _ => (part != "source").then_some(entry.as_str()),
            });
        let is_eligible = matches!(part, "before" | "after")
            || (part == "source" && listed.clone().next().is_some());
        is_eligible
            && self.includes
                == (rule.is_some_and(<[_]>::is_empty) || listed.any(|name| name == field))
    }

    /// Returns `None` for an invalid time. A time of day gets the offset that the zone has at `event_ms`.
    fn convert(
        &self,
        field: &Field,
        value: Value,
        is_source: bool,
        event_ms: Option<i64>,
    ) -> Option<Value> {
        let name = field.schema.name.as_deref();
        let name = name.and_then(|name| name.strip_prefix("io.debezium.time."));
        let name = if is_source { name.or(Some(&field.name)) } else { name };
        Some(match (name, value) {
            (_, Value::Timestamp(ms)) => Value::Timestamp(self.to_utc(ms, 1_000)?),
            (Some("Timestamp"), Value::Int64(ms)) => self.to_utc(ms, 1_000)?.into(),
            (Some("MicroTimestamp"), Value::Int64(us)) => self.to_utc(us, 1_000_000)?.into(),
            (Some("NanoTimestamp"), Value::Int64(ns)) => self.to_utc(ns, 1_000_000_000)?.into(),
            (Some("ts_ms"), Value::Int64(ms)) => self.to_local(ms, 1_000)?.into(),
            (Some("ts_us"), Value::Int64(us)) => self.to_local(us, 1_000_000)?.into(),
            (Some("ts_ns"), Value::Int64(ns)) => self.to_local(ns, 1_000_000_000)?.into(),
            (Some("ZonedTimestamp"), Value::String(text)) if !text.ends_with("infinity") => {
                self.with_offset(&text, None)?.into()
            }
            (Some("ZonedTime"), Value::String(text)) => {
                let at = instant(event_ms?, 1_000);
                let text = self.with_offset(&format!("1970-01-01T{text}"), Some(at))?;
                text.split_once('T')?.1.into()
            }
            (_, other) => other,
        })
    }

    /// Reads a timestamp without a zone as local time. A repeated or skipped time has the offset before the change.
    fn to_utc(&self, count: i64, per_second: i64) -> Option<i64> {
        if count.unsigned_abs() >= INFINITY {
            return Some(count);
        }
        let local = Offset::UTC.to_datetime(instant(count, per_second));
        let (AmbiguousOffset::Unambiguous { offset }
        | AmbiguousOffset::Fold { before: offset, .. }
        | AmbiguousOffset::Gap { before: offset, .. }) =
            self.zone.to_ambiguous_timestamp(local).offset();
        count.checked_sub(i64::from(offset.seconds()) * per_second)
    }

    fn to_local(&self, count: i64, per_second: i64) -> Option<i64> {
        let offset = self.zone.to_offset(instant(count, per_second));
        count.checked_add(i64::from(offset.seconds()) * per_second)
    }

    /// Writes the same instant with the offset that the zone has at `at`, or else at that instant.
    fn with_offset(&self, text: &str, at: Option<Timestamp>) -> Option<String> {
        let pieces = Pieces::parse(text).ok()?;
        let (time, old) = (pieces.date().to_datetime(pieces.time()?), pieces.to_numeric_offset()?);
        let at = at.or(old.to_timestamp(time).ok()).unwrap_or(Timestamp::MAX);
        let offset = self.zone.to_offset(at).seconds();
        let shift = SignedDuration::from_secs((offset - old.seconds()).into());
        // The end of 9999, a common "never", keeps its offset rather than move into the year 10000.
        let Ok(local) = time.checked_add(shift) else {
            return Some(text.into());
        };
        let (sign, size) = (if offset < 0 { '-' } else { '+' }, offset.abs());
        Some(match (size / 3600, size / 60 % 60, size % 60) {
            (0, 0, 0) => format!("{local}Z"),
            (hours, minutes, 0) => format!("{local}{sign}{hours:02}:{minutes:02}"),
            (hours, minutes, seconds) => {
                format!("{local}{sign}{hours:02}:{minutes:02}:{seconds:02}")
            }
        })
    }
}

/// The nearest instant that a time zone has rules for.
fn instant(count: i64, per_second: i64) -> Timestamp {
    let limit = if count < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_second(count.div_euclid(per_second)).unwrap_or(limit)
}

/// Replaces each field of a struct. Other values are unchanged.
fn map_fields(
    value: Value,
    map: &dyn Fn(&Field, Value) -> Result<Value, DataError>,
) -> Result<Value, DataError> {
    let Value::Struct(old) = value else {
        return Ok(value);
    };
    let schema = Arc::clone(old.schema());
    let fields = schema.fields().iter().zip(old.into_values());
    let values = fields.map(|(field, value)| map(field, value)).collect::<Result<_, _>>()?;
    Struct::new(schema, values).map(Value::from)
}

impl Transform for Converter {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        if envelope_schema(&record.value).is_none() {
            return Ok(Some(record));
        }
        let event = std::mem::replace(&mut record.value.value, Value::Null);
        let source = |name| event.get("source")?.get(name);
        let rule =
            self.rule(&record.topic, source("table").and_then(Value::as_str).unwrap_or_default());
        let event_ms =
            [event.get("ts_ms"), source("ts_ms")].into_iter().flatten().find_map(Value::as_i64);
        record.value.value = map_fields(event, &|part, row| {
            map_fields(row, &|field, value| {
                let name = &*field.name;
                if !self.selects(rule, &part.name, name) {
                    return Ok(value);
                }
                let invalid =
                    || DataError::new(format!("the time in the field {name:?} is not valid"));
                self.convert(field, value, part.name == "source", event_ms).ok_or_else(invalid)
            })
        })?;
        Ok(Some(record))
    }
}
