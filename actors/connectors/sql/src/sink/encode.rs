//! Converts a field's value to the parameter for its column.

mod extensions;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use odeon_connect::data::{Bytes, Decimal, Text};
use odeon_connect::{Schema, Value};

use super::kind::{Kind, is_instant, item_schema, parameter};
use crate::dialect::{Dialect, Param, hex};
use crate::table::Class;
use crate::time;

/// PostgreSQL's `-infinity` and `infinity` in Debezium's timestamps, in any unit.
const INFINITIES: (i64, i64) = (-9_223_372_036_832_400_000, 9_223_372_036_825_200_000);
/// The same in its dates.
const DATE_INFINITY: i64 = 2_146_033_979;
const NEGATIVE_DATE_INFINITY: i64 = -2_147_472_691;

/// The error is what the value is, such as "a timestamp that is out of range".
pub(super) type Encoded = Result<Param, &'static str>;

#[derive(Clone, Copy)]
pub(super) struct Encoder<'a> {
    pub(super) dialect: Dialect,
    /// The zone of the columns that have none.
    pub(super) zone: &'a TimeZone,
}

impl Encoder<'_> {
    pub(super) fn encode(self, class: &Class, schema: Option<&Schema>, value: &Value) -> Encoded {
        let count = match *value {
            Value::Null => return Ok(Param::Null),
            Value::Date(count) | Value::Time(count) => Some(count.into()),
            Value::Timestamp(count) => Some(count),
            _ => value.as_i64(),
        };
        let text = value.as_str();
        match (Kind::of(schema, value), count, text) {
            (_, Some(count), _) if matches!(class, Class::Integer | Class::Number) => {
                Ok(Param::Int(count))
            }
            (Kind::Date, Some(DATE_INFINITY), _) => Ok(Param::text("infinity")),
            (Kind::Date, Some(NEGATIVE_DATE_INFINITY), _) => Ok(Param::text("-infinity")),
            (Kind::Date, Some(days), _) => {
                let date = time::from_epoch(days.saturating_mul(86_400), 1);
                let date = date.ok_or("a date that is out of range")?;
                self.plain(class, None, &time::format(date, false).into())
            }
            // MySQL would take 10:11:12 for 12 November 2010.
            (Kind::Time(_) | Kind::IsoTime, ..)
                if is_temporal(class) && !matches!(class, Class::Time | Class::ZonedTime) =>
            {
                Err("a time of day without a date")
            }
            (Kind::Time(per_second), Some(count), _) => {
                self.plain(class, None, &duration(count, per_second).into())
            }
            (Kind::MicroDuration, Some(count), _) if *class == Class::Interval => {
                Ok(Param::text(duration(count, 1_000_000)))
            }
            (Kind::LocalTimestamp(_) | Kind::Timestamp, Some(count), _)
                if count <= INFINITIES.0 || count >= INFINITIES.1 =>
            {
                Ok(Param::text(if count < 0 { "-infinity" } else { "infinity" }))
            }
            (Kind::LocalTimestamp(per_second), Some(count), _) => {
                self.timestamp(class, time::from_epoch(count, per_second), is_instant(schema))
            }
            (Kind::Timestamp, Some(ms), _) => {
                self.timestamp(class, time::from_epoch(ms, 1_000), true)
            }
            // Debezium appends a Z to these types although they have no zone.
            (Kind::IsoTimestamp, _, Some(text))
                if is_temporal(class) && !text.ends_with("infinity") =>
            {
                self.timestamp(class, time::parse(text), false)
            }
            (Kind::IsoDate | Kind::IsoTime, _, Some(text)) if is_temporal(class) => {
                Ok(Param::text(text.trim_end_matches('Z')))
            }
            (_, _, Some(text)) if is_temporal(class) => self.time_text(class, text),
            (Kind::VariableDecimal, _, None) => {
                let decimal = variable_decimal(value).ok_or("an invalid decimal")?;
                self.plain(class, None, &decimal.into())
            }
            (Kind::Bits, ..) if *class == Class::Bits => self.bits(schema, value),
            (Kind::Bits, ..) if *class != Class::Bytes => Err("a bit string"),
            _ if *class == Class::Hstore => extensions::hstore(value),
            (Kind::Point, ..) if *class == Class::Point => {
                let coordinate = |name| value.get(name).and_then(Value::as_f64);
                let point = coordinate("x").zip(coordinate("y"));
                let (x, y) = point.ok_or("an invalid point")?;
                Ok(Param::text(format!("({x:?},{y:?})")))
            }
            _ if *class == Class::PostGis => extensions::postgis(value),
            (kind, ..)
                if *class == Class::Geometry
                    && (kind != Kind::Plain || value.get("wkb").is_some()) =>
            {
                extensions::mysql_geometry(value)
            }
            _ => self.plain(class, schema, value),
        }
    }

    /// Applies the offset of a time, which PostgreSQL would discard in a column without a zone.
    fn time_text(self, class: &Class, text: &str) -> Encoded {
        let Some((local, zone)) = time::split_zone(text) else {
            return Ok(Param::text(text));
        };
        let offset = if matches!(zone, "UTC" | "GMT") { "Z" } else { zone };
        let unreadable = "a time with a zone, but not valid ISO 8601 with an offset";
        match (time::parse(&format!("{local}{offset}")), class) {
            (Some(utc), Class::SessionTimestamp) => Ok(Param::Utc(time::format(utc, true).into())),
            (Some(utc), _) => self.timestamp(class, Some(utc), true),
            (None, Class::Instant | Class::ZonedTime) if self.dialect == Dialect::Postgres => {
                Ok(Param::text(text))
            }
            // Without a date, the offset of the columns' zone is unknown, so the time is written in UTC.
            (None, Class::Time) if offset == "Z" => Ok(Param::text(local)),
            (None, Class::Time) => {
                let utc = time::parse(&format!("1970-01-01T{local}{offset}")).ok_or(unreadable)?;
                Ok(Param::text(utc.time().to_string()))
            }
            (None, _) => Err(unreadable),
        }
    }

    fn timestamp(self, class: &Class, time: Option<DateTime>, is_utc: bool) -> Encoded {
        let needs_utc = matches!(class, Class::Instant | Class::ZonedTime);
        let time = time.and_then(|time| match (needs_utc, is_utc) {
            (true, false) => time::to_utc(time, self.zone),
            (false, true) => time::to_local(time, self.zone),
            _ => Some(time),
        });
        let time = time.ok_or("a timestamp that is invalid or out of range")?;
        let text = match class {
            Class::Time | Class::ZonedTime => time.time().to_string(),
            _ => time::format(time, *class != Class::Date),
        };
        self.plain(class, None, &text.into())
    }

    fn bits(self, schema: Option<&Schema>, value: &Value) -> Encoded {
        let bytes = value.as_bytes().ok_or("not a bit string")?;
        if self.dialect == Dialect::MySql {
            return Ok(mysql_bits(bytes.iter().rev().copied().collect()));
        }
        // Debezium leaves out leading zeros, and gives a `varbit` without a limit the largest length.
        let length = parameter(schema, "length").filter(|length| *length <= 1 << 16);
        let bit = |index: usize| match bytes.get(index / 8).map(|byte| byte >> (index % 8) & 1) {
            Some(1) => '1',
            _ => '0',
        };
        let indexes = 0..length.map_or(bytes.len() * 8, |length| length as usize);
        Ok(Param::text(indexes.rev().map(bit).collect::<String>()))
    }

    /// MySQL compares values of different types as numbers, so that `WHERE name = 0` matches nearly every row. A text
    /// column therefore gets text, and a numeric column only a number.
    fn plain(self, class: &Class, schema: Option<&Schema>, value: &Value) -> Encoded {
        let text = match (value, class) {
            (Value::Bytes(bytes), Class::Bytes) => return Ok(Param::Bytes(bytes.clone())),
            (Value::Bytes(bytes), Class::Geometry | Class::Bits)
                if self.dialect == Dialect::MySql =>
            {
                return Ok(Param::Bytes(bytes.clone()));
            }
            (Value::Bytes(bytes), _) => {
                Text::try_from(bytes.clone()).map_err(|_| "bytes that are not UTF-8")?
            }
            // MySQL would store the bytes of the text.
            (Value::String(text), Class::Bits) if self.dialect == Dialect::MySql => {
                let bits = u64::from_str_radix(text, 2).map_err(|_| "not a bit string")?;
                return Ok(mysql_bits(bits.to_be_bytes().to_vec().into()));
            }
            (Value::Float32(_) | Value::Float64(_) | Value::Decimal(_), Class::Bits) => {
                return Err("not an integer");
            }
            (Value::String(text), _) => text.clone(),
            (Value::Array(items), Class::Array(class)) => {
                self.array(class, item_schema(schema), items)?.into()
            }
            (Value::Array(_) | Value::Map(_) | Value::Struct(_), _) => value.to_string().into(),
            (_, class) if is_temporal(class) => return Err("a number without a time type"),
            (Value::Bool(value), Class::Boolean | Class::Integer | Class::Number | Class::Bits) => {
                return Ok(Param::Int((*value).into()));
            }
            (Value::Bool(value), _) => value.to_string().into(),
            (Value::Float32(number), _) => format!("{number:?}").into(),
            (Value::Float64(number), _) => format!("{number:?}").into(),
            (Value::Decimal(number), _) => number.to_string().into(),
            (_, Class::Boolean) => return Ok(Param::Int((value.as_i64() != Some(0)).into())),
            (_, Class::Bits) => return value.as_i64().map(Param::Int).ok_or("not an integer"),
            _ => value.to_string().into(),
        };
        match class {
            Class::Bytes => Ok(Param::Bytes(Bytes::clone(text.as_bytes()))),
            Class::Integer => integer(&text),
            Class::Number if text.trim().parse::<f64>().is_err() => Err("not a number"),
            _ => Ok(Param::Text(text)),
        }
    }

    /// PostgreSQL's text for an array.
    fn array(
        self,
        class: &Class,
        schema: Option<&Schema>,
        items: &[Value],
    ) -> Result<String, &'static str> {
        let item = |value: &Value| {
            if let Value::Array(inner) = value {
                return self.array(class, item_schema(schema), inner);
            }
            Ok(match self.encode(class, schema, value)? {
                Param::Null => "NULL".into(),
                Param::Int(number) => number.to_string(),
                Param::Bytes(bytes) => format!(r#""\\x{}""#, hex(&bytes)),
                Param::Text(text) | Param::Utc(text) => quoted(&text),
            })
        };
        let items: Result<Vec<_>, _> = items.iter().map(item).collect();
        let delimiter = if *class == Class::PostGis { ":" } else { "," };
        Ok(format!("{{{}}}", items?.join(delimiter)))
    }
}

/// Big-endian bits as a number if possible, because MySQL compares a `BIT` key with bytes as with digits.
fn mysql_bits(bytes: Bytes) -> Param {
    let append = |number: i64, byte: &u8| number.checked_mul(256)?.checked_add((*byte).into());
    let number = bytes.iter().try_fold(0, append);
    number.map_or(Param::Bytes(bytes), Param::Int)
}

/// Text as an item of an array or an `hstore`.
fn quoted(text: &str) -> String {
    format!(r#""{}""#, text.replace('\\', r"\\").replace('"', r#"\""#))
}

fn is_temporal(class: &Class) -> bool {
    matches!(
        class,
        Class::Date
            | Class::Time
            | Class::ZonedTime
            | Class::LocalTimestamp
            | Class::Instant
            | Class::SessionTimestamp
    )
}

/// Accepts `7` and `7.00`, in one form, so that equal keys are equal parameters. MySQL would round `7.5`.
fn integer(text: &str) -> Encoded {
    let text = text.trim();
    let whole = match text.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        _ => text,
    };
    let unsigned = |_| whole.parse::<u64>().map(|n| Param::text(n.to_string()));
    let number = whole.parse().map(Param::Int).or_else(unsigned);
    number.map_err(|_| "not a 64-bit integer")
}

/// `H:MM:SS.ffffff`. MySQL's times can be negative, and longer than a day.
fn duration(count: i64, per_second: i64) -> String {
    let sign = if count < 0 { "-" } else { "" };
    let (count, per_second) = (count.unsigned_abs(), per_second.unsigned_abs());
    let (seconds, micros) = (count / per_second, count % per_second * 1_000_000 / per_second);
    let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    format!("{sign}{hours:02}:{minutes:02}:{seconds:02}.{micros:06}")
}

fn variable_decimal(value: &Value) -> Option<Decimal> {
    let scale = value.get("scale")?.as_i64()?.try_into().ok()?;
    Decimal::from_unscaled_bytes(value.get("value")?.as_bytes()?.to_vec(), scale).ok()
}
