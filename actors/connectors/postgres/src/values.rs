//! PostgreSQL's text output as values. A snapshot and the stream both deliver text, so they cannot disagree.

mod collections;
mod times;

use std::sync::Arc;

use bytes::Bytes;
use odeon_connect::data::{Decimal, Struct, Text, Type};
use odeon_connect::{Schema, Value};
use odeon_connect_cdc::{DecimalFormat, Loss};

use crate::config::{HstoreMode, IntervalMode};
use crate::types::Codec;

impl Codec {
    /// Converts one value. `None` means that the text is malformed. If the result differs from the value, `loss` is
    /// set, and the result may be null.
    pub(crate) fn decode(&self, text: Text, loss: &mut Option<Loss>) -> Option<Value> {
        let mut or_lost = |value: Option<Value>, kind| {
            value.unwrap_or_else(|| {
                *loss = Some(kind);
                Value::Null
            })
        };
        Some(match self {
            Self::Bool => Value::Bool(text == "t"),
            Self::Bit => {
                *loss = loss.or(text.is_empty().then_some(Loss::BitLengthDropped));
                Value::Bool(text == "1")
            }
            Self::Int16 => Value::Int16(text.parse().ok()?),
            Self::Int32 => Value::Int32(text.parse().ok()?),
            Self::Int64 => Value::Int64(text.parse().ok()?),
            Self::Float32 => Value::Float32(text.parse().ok()?),
            Self::Float64 => Value::Float64(text.parse().ok()?),
            Self::Text(_) | Self::Enum(_) => Value::String(text),
            Self::Numeric { format, .. } => or_lost(numeric(format, &text), Loss::DecimalDropped),
            Self::Money { format, digits, scale } => {
                let amount = money(&text, *digits)?;
                let amount = amount.with_scale(*scale).unwrap_or(amount);
                or_lost(format.value(&amount.to_string()), Loss::DecimalDropped)
            }
            Self::Bytea(mode) => mode.value(hex(text.strip_prefix("\\x")?)?),
            Self::Unknown(mode) => mode.value(text.into_bytes()),
            Self::Bits(length) => {
                *loss = loss.or((text.len() != *length as usize).then_some(Loss::BitLengthDropped));
                bits(&text).into()
            }
            Self::Date(format) => format.date(times::date(&text)?),
            Self::Time(format) => or_lost(format.time(times::time(&text)?), Loss::TimeDropped),
            Self::TimeTz => times::zoned_time(&text)?.into(),
            Self::Timestamp(format) => {
                or_lost(times::instant(&text)?.value(*format), Loss::TimeDropped)
            }
            Self::TimestampTz(digits) => times::instant(&text)?.zoned(*digits).into(),
            Self::Interval(mode) => {
                let interval = times::Interval::parse(&text)?;
                let value = or_lost(interval.value(*mode), Loss::TimeDropped);
                if *mode == IntervalMode::Numeric && interval.has_calendar_units() {
                    loss.get_or_insert(Loss::IntervalFlattened);
                }
                value
            }
            Self::Hstore(mode) => {
                let entries = Value::Map(collections::hstore(&text)?);
                match mode {
                    HstoreMode::Json => entries.to_string().into(),
                    HstoreMode::Map => entries,
                }
            }
            Self::Point(schema) => {
                let (x, y) = text.strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
                point(schema, x.parse().ok()?, y.parse().ok()?)?
            }
            Self::Geometry(schema) => geometry(schema, hex(&text)?)?,
            Self::Vector { is_half } => {
                let items = text.strip_prefix('[')?.strip_suffix(']')?.split(',');
                let item = |item: &str| match is_half {
                    true => item.parse().ok().map(Value::Float32),
                    false => item.parse().ok().map(Value::Float64),
                };
                Value::Array(items.map(item).collect::<Option<_>>()?)
            }
            Self::Array(element) => {
                let mut items = Vec::new();
                let is_nested = collections::array(&text, |item| {
                    items.push(match item {
                        Some(item) => element.decode(item, loss)?,
                        None => Value::Null,
                    });
                    Some(())
                })?;
                if is_nested {
                    *loss = Some(Loss::ArrayFlattened);
                }
                Value::Array(items)
            }
        })
    }

    /// What Debezium writes for a required column that has neither a value nor a default.
    pub(crate) fn zero(&self) -> Value {
        let text = match self {
            Self::Text(_) | Self::Enum(_) | Self::Unknown(_) | Self::Hstore(_) | Self::Bits(_) => {
                ""
            }
            Self::Bytea(_) => "\\x",
            Self::Date(_) => "1970-01-01",
            Self::Time(_) | Self::Interval(_) => "00:00:00",
            Self::TimeTz => "00:00:00+00",
            Self::Timestamp(_) => "1970-01-01 00:00:00",
            Self::TimestampTz(_) => return "1970-01-01T00:00:00Z".into(),
            Self::Point(_) => "(0,0)",
            // An empty geometry collection.
            Self::Geometry(_) => "010700000000000000",
            Self::Array(_) | Self::Vector { .. } => return Value::Array(Vec::new()),
            Self::Numeric { scale: Some(scale @ 1..), .. } => {
                &format!("0.{}", "0".repeat(*scale as usize))
            }
            _ => "0",
        };
        self.decode(text.into(), &mut None).unwrap_or_default()
    }
}

/// The stand-in for an unchanged TOAST value, or `None` if the schema cannot express one.
pub(crate) fn placeholder(schema: &Schema, text: &str) -> Option<Value> {
    let numbers = |number: fn(u8) -> Value| Some(Value::Array(text.bytes().map(number).collect()));
    match &schema.kind {
        _ if schema.logical().is_some() => None,
        Type::String => Some(text.into()),
        Type::Bytes => Some(text.as_bytes().into()),
        Type::Map(..) => Some(Value::Map(vec![(text.into(), text.into())])),
        Type::Array(item) if item.name.is_none() && item.kind == Type::Int32 => {
            numbers(|byte| Value::Int32(byte.into()))
        }
        Type::Array(item) if item.name.is_none() && item.kind == Type::Int64 => {
            numbers(|byte| Value::Int64(byte.into()))
        }
        Type::Array(item) => placeholder(item, text).map(|item| Value::Array(vec![item])),
        _ => None,
    }
}

fn numeric(format: &DecimalFormat, text: &str) -> Option<Value> {
    format.value(match (format, text) {
        (DecimalFormat::String, "NaN") => "NAN",
        (DecimalFormat::String, "Infinity") => "POSITIVE_INFINITY",
        (DecimalFormat::String, "-Infinity") => "NEGATIVE_INFINITY",
        (DecimalFormat::Variable(_), _) if text.contains('.') => {
            text.trim_end_matches('0').trim_end_matches('.')
        }
        _ => text,
    })
}

/// Reads an amount in any locale's form, such as `-$1,234.50` or `(1.234,50 €)`.
fn money(text: &str, fraction_digits: i32) -> Option<Decimal> {
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let magnitude = i128::from(digits.parse::<u64>().ok()?);
    let sign = if text.contains(['-', '(', '−']) { -1 } else { 1 };
    Some(Decimal::new(sign * magnitude, fraction_digits))
}

fn hex(digits: &str) -> Option<Bytes> {
    let (pairs, []) = digits.as_bytes().as_chunks::<2>() else {
        return None;
    };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = Vec::with_capacity(pairs.len());
    for [high, low] in pairs {
        bytes.push((digit(*high)? << 4 | digit(*low)?) as u8);
    }
    Some(bytes.into())
}

/// Little-endian, without the high bytes that are zero.
fn bits(digits: &str) -> Vec<u8> {
    let byte = |digits: &[u8]| digits.iter().fold(0, |byte, digit| byte << 1 | digit & 1);
    digits.trim_start_matches('0').as_bytes().rchunks(8).map(byte).collect()
}

fn point(schema: &Arc<Schema>, x: f64, y: f64) -> Option<Value> {
    // Well-known binary: little-endian, the type 1, and the coordinates.
    let wkb = [&[1, 1, 0, 0, 0][..], &x.to_le_bytes(), &y.to_le_bytes()].concat();
    let values = vec![x.into(), y.into(), wkb.into(), Value::Null];
    Struct::new(Arc::clone(schema), values).ok().map(Value::Struct)
}

/// Extended well-known binary has a byte order, a type with flags, and then the SRID if a flag says so.
fn geometry(schema: &Arc<Schema>, wkb: Bytes) -> Option<Value> {
    const HAS_SRID: i32 = 0x2000_0000;
    let word = |start: usize| {
        let bytes = *wkb.get(start..)?.first_chunk()?;
        Some(if wkb[0] == 1 { i32::from_le_bytes(bytes) } else { i32::from_be_bytes(bytes) })
    };
    let srid = match word(1)? & HAS_SRID {
        0 => None,
        _ => Some(word(5)?),
    };
    let mut values = vec![wkb.into(), srid.into()];
    values.resize(schema.fields().len(), Value::Null);
    Struct::new(Arc::clone(schema), values).ok().map(Value::Struct)
}
