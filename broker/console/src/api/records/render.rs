//! The JSON form of a record, from which the pages and exports are made too.

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_model::PartitionId;
use odeon_record_tools::lines;
use odeon_records::RecordView;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::MAX_HEADERS;
use super::scan::Found;
use crate::api::ApiError;

pub(super) fn record_json(partition: PartitionId, found: &Found, max_bytes: usize) -> Value {
    let record = &found.record;
    let data =
        |bytes: Option<&[u8]>| bytes.map_or(Value::Null, |bytes| data_json(bytes, max_bytes));
    let headers = record.headers.iter().take(MAX_HEADERS).map(|header| {
        let key = String::from_utf8_lossy(&header.key[..header.key.len().min(max_bytes.max(256))]);
        Value::from_iter([("key", key.into()), ("value", data(header.value.as_deref()))])
    });
    Value::from_iter([
        ("partition", Value::from(partition)),
        ("offset", record.offset.into()),
        ("timestamp_ms", record.timestamp.into()),
        ("transaction", json!(found.transaction)),
        ("key", data(record.key.as_deref())),
        ("value", data(record.value.as_deref())),
        ("headers", headers.collect()),
    ])
}

/// The record's line of an export. `shown` is its JSON, whose decoded parts are added with all their digits.
pub(super) fn line(
    topic: &str,
    partition: PartitionId,
    record: &RecordView,
    shown: &Value,
) -> Result<String, ApiError> {
    if crate::secrets::is_hidden(record) {
        return Err(ApiError::new(
            409,
            "a connector's configuration is hidden, so it cannot be exported",
        ));
    }
    let mut line = lines::to_json(topic, partition, record.offset, record.into()).to_string();
    for part in ["key", "value"] {
        let decoded = shown[part]["decoded"]["text"].as_str();
        if let Some(json) = decoded.filter(|json| serde_json::from_str::<IgnoredAny>(json).is_ok())
        {
            let member = format!(r#","{part}_decoded":{}"#, json.replace(['\r', '\n'], " "));
            line.insert_str(line.len() - 1, &member);
        }
    }
    Ok(line)
}

/// Renders a key, a value, their decoded JSON or a header's value.
pub(super) fn data_json(bytes: &[u8], max_bytes: usize) -> Value {
    let is_binary = |one: char| one.is_control() && !matches!(one, '\t' | '\n' | '\r');
    let content = match str::from_utf8(bytes) {
        Ok(text) if !text.contains(is_binary) => {
            ("text", text[..text.floor_char_boundary(max_bytes)].into())
        }
        _ => {
            let shown = &bytes[..bytes.len().min(max_bytes)];
            ("base64", Value::from(BASE64_STANDARD.encode(shown)))
        }
    };
    let is_truncated = bytes.len() > max_bytes;
    Value::from_iter([content, ("size", bytes.len().into()), ("truncated", is_truncated.into())])
}
