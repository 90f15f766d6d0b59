//! Recognises the fields of a change event that stand for an unchanged TOAST value. Sinks never write them.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use odeon_connect::{Record, Value};

/// Names a field whose type cannot hold the placeholder.
const FIELD_HEADER: &str = "__odeon.unavailable";
/// States that the source will send the whole row, which the copy may lack after a change of its key.
const REREAD_HEADER: &str = "__odeon.reread";
/// The item of an unchanged `uuid[]` in Debezium: the version 3 UUID of the default placeholder.
const DEFAULT_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";

/// The fields that the record's headers mark as unavailable. A header converter may have parsed a name as a number.
pub fn marked_fields(record: &Record) -> Vec<String> {
    let headers = record.headers.iter().filter(|header| header.key == FIELD_HEADER);
    let name = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
    headers.map(|header| name(&header.data.value)).collect()
}

/// Whether the source will send the whole row after this record.
pub fn will_be_reread(record: &Record) -> bool {
    record.headers.iter().any(|header| header.key == REREAD_HEADER)
}

/// The value of `unavailable.value.placeholder`. An empty one matches nothing.
#[derive(Debug)]
pub struct Placeholder {
    text: String,
    /// Its other forms in a string: bytes without a schema or in a `binary.handling.mode`, and an `hstore` as JSON.
    encoded: [String; 4],
}

impl Placeholder {
    /// Debezium's default.
    pub const DEFAULT: &str = "__debezium_unavailable_value";

    /// Prepares the forms of `text`.
    pub fn new(text: &str) -> Self {
        let hstore = format!(r#"{{"{text}":"{text}"}}"#);
        Self {
            text: text.into(),
            encoded: [
                BASE64_STANDARD.encode(text),
                BASE64_URL_SAFE.encode(text),
                text.bytes().map(|byte| format!("{byte:02x}")).collect(),
                hstore,
            ],
        }
    }

    /// Debezium gives the placeholder the column's type. An array of integers has its bytes, another array has it as
    /// the only item, and a map as the only key.
    pub fn matches(&self, value: &Value) -> bool {
        match value {
            _ if self.text.is_empty() => false,
            Value::String(text) => {
                *text == *self.text || self.encoded.iter().any(|form| *text == **form)
            }
            Value::Bytes(bytes) => bytes == self.text.as_bytes(),
            Value::Array(items) if items.len() == 1 => {
                self.matches(&items[0]) || items[0].as_str() == Some(DEFAULT_UUID)
            }
            Value::Array(items) => {
                let bytes = self.text.bytes().map(|byte| Some(i64::from(byte)));
                items.iter().map(Value::as_i64).eq(bytes)
            }
            Value::Map(entries) => matches!(&entries[..], [(key, _)] if self.matches(key)),
            _ => false,
        }
    }
}
