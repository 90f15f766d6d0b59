//! `SimpleHeaderConverter`: values as plain text, with types inferred on reading.
//!
//! A type is inferred only if writing the value gives the same bytes again. Kafka also reads `007` as the number 7,
//! and replaces bytes that are not UTF-8.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::config::enabled;
use crate::java::DAY_MS;
use crate::java::text::{self, ISO_DATE, ISO_TIME, ISO_TIMESTAMP, join};
use crate::{Converter, Data, DataError, Decimal, Factory, Schema, Text, Value};

const DOCUMENTATION: &str = "Header values as plain text; bytes are written in base64. On reading, booleans, numbers \
    and ISO 8601 dates and times get their types. A header that is read and written again keeps its exact bytes.";

/// The schema of a header that is not UTF-8. Its bytes are written unchanged, and not in base64.
static RAW: LazyLock<Arc<Schema>> =
    LazyLock::new(|| Arc::new(Schema::bytes().named("odeon.connect.RawBytes")));

#[derive(Deserialize, JsonSchema)]
struct SimpleHeaderConverter {
    /// Whether a null field of a struct is written as its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

pub(super) fn factory() -> Factory<dyn Converter> {
    let class = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
    Factory::<dyn Converter>::new(class, DOCUMENTATION, |converter: SimpleHeaderConverter| {
        Ok(Box::new(converter))
    })
    .alias("Simple")
}

impl Converter for SimpleHeaderConverter {
    fn encode(&mut self, _: &str, data: &Data) -> Result<Option<Bytes>, DataError> {
        Ok(Some(match &data.value {
            Value::Null => return Ok(None),
            Value::String(text) => text.as_bytes().clone(),
            Value::Bytes(bytes)
                if data.schema.as_ref().is_some_and(|schema| schema.name == RAW.name) =>
            {
                bytes.clone()
            }
            Value::Bytes(_) => text::scalar(&data.value).into(),
            other => {
                let mut text = String::new();
                self.write(other, &mut text);
                text.into()
            }
        }))
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data, DataError> {
        Ok(bytes.map_or(Data::NULL, |bytes| {
            Text::try_from(bytes.clone()).map_or_else(|_| Data::new(Arc::clone(&RAW), bytes), infer)
        }))
    }
}

impl SimpleHeaderConverter {
    /// Kafka: `Values.append`, for a value inside another.
    fn write(&self, value: &Value, out: &mut String) {
        match value {
            Value::String(text) => quote(text, out),
            Value::Bytes(_) => quote(&text::scalar(value), out),
            Value::Array(items) => {
                join(out, ["[", ",", "]"], items, |item, out| self.write(item, out))
            }
            Value::Map(entries) => join(out, ["{", ",", "}"], entries, |(key, value), out| {
                self.write(key, out);
                out.push(':');
                self.write(value, out);
            }),
            Value::Struct(value) => {
                join(out, ["{", ",", "}"], value.fields(), |(field, value), out| {
                    quote(&field.name, out);
                    out.push(':');
                    let default = field.schema.default.as_ref();
                    self.write(
                        default
                            .filter(|_| value.is_null() && self.replace_null_with_default)
                            .unwrap_or(value),
                        out,
                    );
                })
            }
            other => out.push_str(&text::scalar(other)),
        }
    }
}

fn quote(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        if matches!(character, '"' | '\\') {
            out.push('\\');
        }
        out.push(character);
    }
    out.push('"');
}

/// Returns the narrowest value that is written as exactly this text. Kafka: `Values.parseString`.
pub(crate) fn infer(text: Text) -> Data {
    match text.as_bytes().first() {
        Some(b't' | b'f') => text.parse::<bool>().ok().map(Data::from),
        Some(b'0'..=b'9' | b'-') => temporal(&text).or_else(|| number(&text)),
        _ => None,
    }
    .unwrap_or_else(|| text.into())
}

fn temporal(text: &str) -> Option<Data> {
    static SCHEMAS: LazyLock<[Arc<Schema>; 3]> =
        LazyLock::new(|| [Schema::date(), Schema::time(), Schema::timestamp()].map(Arc::new));
    let [date, time, timestamp] = &*SCHEMAS;
    let (schema, value) = match text.len() {
        10 => (date, Value::Date(i32::try_from(ISO_DATE.parse(text).ok()? / DAY_MS).ok()?)),
        13 => (time, Value::Time(i32::try_from(ISO_TIME.parse(text).ok()?).ok()?)),
        24 => (timestamp, Value::Timestamp(ISO_TIMESTAMP.parse(text).ok()?)),
        _ => return None,
    };
    (text::scalar(&value) == text).then(|| Data::new(Arc::clone(schema), value))
}

fn number(text: &str) -> Option<Data> {
    if let Ok(integer) = text.parse::<i64>() {
        let narrowest = || {
            let narrow = i8::try_from(integer)
                .map(Data::from)
                .or_else(|_| i16::try_from(integer).map(Data::from));
            narrow
                .or_else(|_| i32::try_from(integer).map(Data::from))
                .unwrap_or_else(|_| integer.into())
        };
        return (integer.to_string() == text).then(narrowest);
    }
    let double = text.parse::<f64>().ok()?;
    if let Ok(single) = text.parse::<f32>()
        && single.is_finite()
        && text::float(single) == text
    {
        return Some(single.into());
    } else if double.is_finite() && text::float(double) == text {
        return Some(double.into());
    }
    let decimal = text.parse::<Decimal>().ok().filter(|decimal| decimal.to_string() == text)?;
    Some(Data::new(Schema::decimal(decimal.scale()), decimal))
}
