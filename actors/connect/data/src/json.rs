//! Values as schemaless JSON, and as the user's serde types.

pub(crate) mod lenient;

use std::collections::HashMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, DeserializeOwned, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::value::RawValue;

use crate::{DataError, Text, Value};

/// The deepest nesting of arrays and objects that is accepted in JSON.
pub const MAX_DEPTH: usize = 100;

impl Value {
    /// Parses JSON. Objects become maps in the order of their fields, and integers become int64. A number
    /// with more digits than int64 or float64 holds becomes a decimal. Half of a surrogate pair becomes U+FFFD.
    ///
    /// # Errors
    /// The bytes are not one JSON value, or are nested deeper than [`MAX_DEPTH`].
    pub fn from_json(json: &[u8]) -> Result<Self, DataError> {
        let text = document(Bytes::copy_from_slice(json))?;
        let read = |text: &Text| parse(text, Schemaless::new(text));
        read(&text).or_else(|_| read(&lenient::without_lone_surrogates(&text).into()))
    }

    /// Writes JSON without a schema: bytes in base64, decimals, dates and times as numbers, and a map with other
    /// keys than strings as an array of pairs.
    ///
    /// # Errors
    /// Serde reported an error; no value of this model causes one.
    pub fn to_json(&self) -> Result<Vec<u8>, DataError> {
        serde_json::to_vec(self).map_err(|error| DataError::new(error.to_string()))
    }

    /// Converts a serializable type to the value that its JSON would give.
    ///
    /// # Errors
    /// The type cannot be written as JSON, or is nested deeper than [`MAX_DEPTH`].
    pub fn from_serde<T: Serialize + ?Sized>(value: &T) -> Result<Self, DataError> {
        let text = Text::from(
            serde_json::to_string(value).map_err(|error| DataError::new(error.to_string()))?,
        );
        parse(&text, Schemaless::new(&text))
    }

    /// Converts the value to a deserializable type, by way of its JSON.
    ///
    /// # Errors
    /// The value does not have the type's shape.
    pub fn to_serde<T: DeserializeOwned>(&self) -> Result<T, DataError> {
        serde_json::from_slice(&self.to_json()?).map_err(|error| {
            // Serde quotes the string that it found, which may be the whole record.
            let message = error.to_string();
            let message = message.rsplit_once(" at line ").map_or(&*message, |(start, _)| start);
            let detail = message.rfind(", expected ").map_or(message, |at| &message[at + 2..]);
            DataError::misfit(detail, |value| value.to_serde::<T>().is_ok())
        })
    }
}

/// Checks that a JSON document is UTF-8, and removes a byte order mark.
pub(crate) fn document(mut bytes: Bytes) -> Result<Text, DataError> {
    if bytes.starts_with(b"\xef\xbb\xbf") {
        bytes = bytes.slice(3..);
    }
    Text::try_from(bytes).map_err(|error| {
        DataError::new(format!("invalid JSON: not UTF-8 at byte {}", error.valid_up_to()))
    })
}

/// Parses exactly one JSON value.
pub(crate) fn parse<'de, S: DeserializeSeed<'de>>(
    json: &'de str,
    seed: S,
) -> Result<S::Value, DataError> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let parsed = seed.deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
    parsed.map_err(|error| {
        let problem = if error.is_data() { "cannot convert JSON" } else { "invalid JSON" };
        DataError::new(format!("{problem}: {error}"))
    })
}

/// Reads any value. Strings without escapes share the memory of `source`.
#[derive(Clone, Copy)]
pub(crate) struct Schemaless<'a> {
    pub(crate) source: Option<&'a Text>,
    pub(crate) depth: usize,
    /// Whether to check the text of each value, which is slower.
    pub(crate) has_wide_number: bool,
}

/// The most digits that a program needs to print a float64.
const FLOAT_DIGITS: usize = 17;

/// Whether a JSON value is a number that neither a 64-bit integer nor a float64 holds.
fn is_wide_number(json: &str) -> bool {
    if !json.starts_with(|first| matches!(first, '-' | '0'..='9')) {
        return false;
    } else if !json.contains(['.', 'e', 'E']) {
        return json.parse::<i64>().is_err() && json.parse::<u64>().is_err();
    }
    let mantissa = json.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.trim_matches(['-', '0', '.']).bytes();
    digits.filter(u8::is_ascii_digit).count() > FLOAT_DIGITS
}

/// Whether a document may have a wide number. Such a number is long, so most bytes are skipped.
fn may_have_wide_number(json: &str) -> bool {
    let is_other = |byte: &u8| !matches!(byte, b'-' | b'.' | b'0'..=b'9');
    let (bytes, mut at) = (json.as_bytes(), FLOAT_DIGITS);
    while at < bytes.len() {
        if !is_other(&bytes[at]) {
            let start = bytes[..at].iter().rposition(is_other).map_or(0, |before| before + 1);
            at += bytes[at..].iter().take_while(|byte| !is_other(byte)).count();
            if at - start > FLOAT_DIGITS && is_wide_number(&json[start..at]) {
                return true;
            }
        }
        at += FLOAT_DIGITS;
    }
    false
}

impl<'a> Schemaless<'a> {
    pub(crate) fn new(source: &'a Text) -> Self {
        Self { source: Some(source), depth: 0, has_wide_number: may_have_wide_number(source) }
    }

    pub(crate) fn nested<E: de::Error>(self) -> Result<Self, E> {
        if self.depth == MAX_DEPTH {
            return Err(E::custom(format_args!(
                "nested deeper than the limit of {MAX_DEPTH} levels"
            )));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for Schemaless<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if !self.has_wide_number {
            return deserializer.deserialize_any(self);
        }
        let json = <&RawValue>::deserialize(deserializer)?.get();
        if is_wide_number(json) {
            return json.parse().map(Value::Decimal).map_err(de::Error::custom);
        }
        serde_json::Deserializer::from_str(json).deserialize_any(self).map_err(de::Error::custom)
    }
}

impl<'de> Visitor<'de> for Schemaless<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Value, E> {
        Ok(Value::String(
            self.source.map_or_else(|| value.into(), |source| source.slice_ref(value)),
        ))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let nested = self.nested()?;
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(nested)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let nested = self.nested()?;
        let mut entries = Vec::new();
        let keys = Self { has_wide_number: false, ..nested };
        while let Some(entry) = access.next_entry_seed(keys, nested)? {
            entries.push(entry);
        }
        Ok(Value::Map(unique(entries)))
    }
}

/// Merges entries with the same key: the last value stays, at the position of the first.
pub(crate) fn unique(entries: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
    let repeats = |index: usize| entries[..index].iter().any(|(key, _)| *key == entries[index].0);
    if entries.len() <= 24 && !(1..entries.len()).any(repeats) {
        return entries;
    }
    let mut positions = HashMap::with_capacity(entries.len());
    let mut merged: Vec<(Value, Value)> = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        let identity = match &key {
            Value::String(text) => (true, text.clone()),
            other => (false, other.to_string().into()),
        };
        match *positions.entry(identity).or_insert(merged.len()) {
            position if position < merged.len() => merged[position].1 = value,
            _ => merged.push((key, value)),
        }
    }
    merged
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Schemaless { source: None, depth: 0, has_wide_number: false }.deserialize(deserializer)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Int8(value) => serializer.serialize_i8(*value),
            Self::Int16(value) => serializer.serialize_i16(*value),
            Self::Int32(value) | Self::Date(value) | Self::Time(value) => {
                serializer.serialize_i32(*value)
            }
            Self::Int64(value) | Self::Timestamp(value) => serializer.serialize_i64(*value),
            Self::Float32(value) if value.is_finite() => serializer.serialize_f32(*value),
            Self::Float64(value) if value.is_finite() => serializer.serialize_f64(*value),
            Self::Float32(value) => serializer.serialize_str(non_finite(f64::from(*value))),
            Self::Float64(value) => serializer.serialize_str(non_finite(*value)),
            Self::String(text) => serializer.serialize_str(text),
            Self::Bytes(bytes) => serializer.serialize_str(&STANDARD.encode(bytes)),
            Self::Decimal(value) => RawValue::from_string(value.to_string())
                .map_err(ser::Error::custom)?
                .serialize(serializer),
            Self::Array(items) => serializer.collect_seq(items),
            Self::Map(entries) if entries.iter().all(|(key, _)| key.as_str().is_some()) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key, value)))
            }
            Self::Map(entries) => serializer.collect_seq(entries),
            Self::Struct(value) => {
                serializer.collect_map(value.fields().map(|(field, value)| (&*field.name, value)))
            }
        }
    }
}

/// Returns Java's name for a number that JSON cannot hold.
pub(crate) fn non_finite(value: f64) -> &'static str {
    match value {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}

impl From<serde_json::Value> for Value {
    fn from(json: serde_json::Value) -> Self {
        use serde_json::Value as Json;
        match json {
            Json::Null => Self::Null,
            Json::Bool(value) => value.into(),
            Json::Number(number) => match (number.as_i64(), number.as_u64()) {
                (Some(signed), _) => signed.into(),
                (_, Some(unsigned)) => unsigned.into(),
                _ => number.as_f64().into(),
            },
            Json::String(text) => text.into(),
            Json::Array(items) => Self::Array(items.into_iter().map(Self::from).collect()),
            Json::Object(fields) => Self::Map(
                fields.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
            ),
        }
    }
}
