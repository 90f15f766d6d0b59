//! The JSON Lines form of records, in which they are exported and imported without loss.
//!
//! A key, a value, or a header's name or value is a string or null. If it is not UTF-8, it is in `NAME_base64` instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use odeon_client::{Record, RecordHeader};
use odeon_formats::client::Part;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Fields;

/// The names of a part as text, and in Base64.
type Names = [&'static str; 2];
const KEY: Names = ["key", "key_base64"];
const VALUE: Names = ["value", "value_base64"];
/// The fields of an export that describe a record, and are no part of it.
const DESCRIPTIVE: [&str; 6] = ["topic", "offset", "transaction", "error", "stage", "origin"];

/// Returns the object of a record's line.
pub fn to_json(topic: &str, partition: i32, offset: i64, record: Fields<'_>) -> Value {
    let headers = record.headers.iter().map(|header| {
        Value::from_iter([member(KEY, Some(&header.key)), member(VALUE, header.value.as_ref())])
    });
    Value::from_iter([
        ("topic", Value::from(topic)),
        ("partition", partition.into()),
        ("offset", offset.into()),
        ("timestamp_ms", record.timestamp_ms.into()),
        member(KEY, record.key),
        member(VALUE, record.value),
        ("headers", headers.collect()),
    ])
}

/// Notes in a line that these parts are JSON in place of the stored bytes, so that an import must encode them.
pub fn mark_decoded(line: &mut Value, parts: &[Part]) {
    if !parts.is_empty() {
        line["decoded"] = parts.iter().map(Part::to_string).collect();
    }
}

fn member([text, base64]: Names, bytes: Option<&Bytes>) -> (&'static str, Value) {
    let Some(bytes) = bytes else { return (text, Value::Null) };
    match str::from_utf8(bytes) {
        Ok(content) => (text, content.into()),
        Err(_) => (base64, BASE64_STANDARD.encode(bytes).into()),
    }
}

/// A line that was read.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// The record to send.
    pub record: Record,
    /// The parts that [`mark_decoded`] has noted.
    pub decoded: Vec<Part>,
    /// The JSON that the console exports in addition to a part's stored bytes.
    pub json: Vec<(Part, Bytes)>,
}

/// Reads a line as a record for `topic`. Only the value is required, so that no record becomes a tombstone by mistake.
///
/// # Errors
/// If the line is no JSON object, or has a field that is unknown or invalid.
pub fn parse(line: &[u8], topic: Arc<str>) -> Result<Line, String> {
    let mut object: Object<'_> =
        serde_json::from_slice(line).map_err(|error| match error.is_data() {
            true => "expected a JSON object".to_owned(),
            false => format!("invalid JSON: {error}").replace(" at line 1 column ", " at column "),
        })?;
    let (key, value) = (object.data(KEY)?.flatten(), object.data(VALUE)?);
    let partition = object.take("partition", "a partition number")?;
    let timestamp_ms = object.take("timestamp_ms", "a whole number of milliseconds")?;
    let headers: Option<Vec<Object<'_>>> =
        object.take("headers", "a list of objects with a key and a value")?;
    let decoded: Option<Vec<String>> = object.take("decoded", "a list of strings")?;
    let json = [(Part::Key, "key_decoded"), (Part::Value, "value_decoded")]
        .into_iter()
        .filter_map(|(part, name)| {
            Some((part, Bytes::from(object.0.remove(name)?.get().to_owned())))
        })
        .collect();
    object.finish(&DESCRIPTIVE)?;
    let value = value.ok_or("'value' is missing; a tombstone has \"value\": null")?;
    let headers = headers.into_iter().flatten().zip(1..).map(|(one, number): (_, u64)| {
        one.into_header().map_err(|reason| format!("header {number}: {reason}"))
    });
    let headers = headers.collect::<Result<_, _>>()?;
    let part = |name: String| match &*name {
        "key" => Ok(Part::Key),
        "value" => Ok(Part::Value),
        _ => Err("'decoded' may list only \"key\" and \"value\""),
    };
    Ok(Line {
        record: Record { topic, partition, key, value, headers, timestamp_ms },
        json,
        decoded: decoded.into_iter().flatten().map(part).collect::<Result<_, _>>()?,
    })
}

/// The members of an object that are not read yet.
#[derive(Deserialize)]
struct Object<'a>(#[serde(borrow)] BTreeMap<String, &'a RawValue>);

/// Data as the console's API returns it, and as earlier releases of the console exported it.
#[derive(Deserialize)]
struct Shown {
    text: Option<String>,
    base64: Option<String>,
    size: usize,
    truncated: bool,
}

impl<'a> Object<'a> {
    /// Returns `None` for a member that is missing or null.
    fn take<T: Deserialize<'a>>(
        &mut self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>, String> {
        let Some(json) = self.0.remove(name) else { return Ok(None) };
        serde_json::from_str(json.get()).map_err(|_| format!("'{name}' must be {expected}"))
    }

    /// Returns `None` if the part is missing, and `Some(None)` if it is null.
    fn data(&mut self, [name, base64]: Names) -> Result<Option<Option<Bytes>>, String> {
        const TEXT: &str = "a string or null";
        let json = self.0.get(name).copied();
        let shown = json.filter(|json| json.get().starts_with('{'));
        let shown: Option<Shown> = if shown.is_some() { self.take(name, TEXT)? } else { None };
        let forms = match shown {
            Some(Shown { truncated: true, size, .. }) => {
                return Err(format!("'{name}' has only the start of its {size} bytes"));
            }
            Some(Shown { text: None, base64: None, .. }) => {
                return Err(format!("'{name}' must be {TEXT}"));
            }
            Some(shown) => (shown.text, shown.base64),
            None => (self.take(name, TEXT)?, self.take(base64, TEXT)?),
        };
        match forms {
            (Some(_), Some(_)) => Err(format!("only one of '{name}' and '{base64}' is allowed")),
            (text, None) => Ok(json.map(|_| text.map(Bytes::from))),
            (None, Some(encoded)) => match BASE64_STANDARD.decode(encoded) {
                Ok(bytes) => Ok(Some(Some(bytes.into()))),
                Err(error) => Err(format!("'{base64}' is not valid Base64: {error}")),
            },
        }
    }

    fn into_header(mut self) -> Result<RecordHeader, String> {
        let (key, value) = (self.data(KEY)?.flatten(), self.data(VALUE)?);
        self.finish(&[])?;
        Ok(RecordHeader {
            key: key.ok_or("'key' is missing")?,
            value: value.ok_or("'value' is missing")?,
        })
    }

    fn finish(self, ignored: &[&str]) -> Result<(), String> {
        let unknown = self.0.keys().find(|name| !ignored.contains(&name.as_str()));
        unknown.map_or(Ok(()), |name| Err(format!("unknown field '{name:.100}'")))
    }
}
