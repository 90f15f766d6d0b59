//! Formats a record as a line. Kafka: `DefaultMessageFormatter`.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_client::{Client, ConsumedRecord};

use super::ConsumerArgs;
use crate::cli::scripts::java;
use crate::cli::scripts::properties::{Properties, warn_ignored};
use crate::cli::{Failure, output};

const NO_CLASSES: &str =
    "Odeon cannot load Java classes. See `odeon consume --format`, `--json` and `--decode`.";

/// Returns the text of a key or value, or `None` if its size is wrong.
type Deserializer = fn(&[u8]) -> Option<String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Timestamp,
    Partition,
    Offset,
    Headers,
    Key,
    Value,
}

const FIELDS: [(&str, Field); 6] = [
    ("print.timestamp", Field::Timestamp),
    ("print.partition", Field::Partition),
    ("print.offset", Field::Offset),
    ("print.headers", Field::Headers),
    ("print.key", Field::Key),
    ("print.value", Field::Value),
];

pub(super) struct Formatter {
    fields: Vec<Field>,
    field_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key: Option<Deserializer>,
    value: Option<Deserializer>,
    header: Option<Deserializer>,
    timestamp_labels: BTreeMap<String, String>,
}

impl Formatter {
    pub(super) fn new(args: &ConsumerArgs) -> Result<Self, Failure> {
        if let Some(class) = &args.formatter
            && !class.ends_with(".DefaultMessageFormatter")
        {
            return Err(
                Failure::new(format!("--formatter {class} is not supported")).hint(NO_CLASSES)
            );
        }
        let mut properties =
            Properties::load(args.formatter_config.as_deref(), &args.formatter_property)?;
        properties.set("key.deserializer", args.key_deserializer.as_ref());
        properties.set("value.deserializer", args.value_deserializer.as_ref());
        let mut fields = Vec::new();
        for (key, field) in FIELDS {
            fields.extend(properties.take(key, field == Field::Value)?.then_some(field));
        }
        let mut class = |key| {
            properties.take_with(key, deserializer).map_err(|failure| failure.hint(NO_CLASSES))
        };
        let formatter = Self {
            fields,
            key: class("key.deserializer")?,
            value: class("value.deserializer")?,
            header: class("headers.deserializer")?,
            field_separator: properties.text("key.separator", "\t"),
            line_separator: properties.text("line.separator", "\n"),
            headers_separator: properties.text("headers.separator", ","),
            null_literal: properties.text("null.literal", "null"),
            timestamp_labels: BTreeMap::new(),
        };
        warn_ignored(properties.0.into_keys());
        Ok(formatter)
    }

    /// Returns a topic's `message.timestamp.type` if timestamps are printed. A consumed record does not have its own.
    pub(super) async fn timestamp_label(&mut self, client: &Client, topic: &str) -> String {
        const KEY: &str = "message.timestamp.type";
        if self.fields.contains(&Field::Timestamp) && !self.timestamp_labels.contains_key(topic) {
            let configs = client.admin().topic_configs(topic).await.unwrap_or_else(|error| {
                output::note(&format!("warning: printing timestamps without their type: {error}"));
                Vec::new()
            });
            let label = configs.into_iter().find(|one| one.name == KEY).and_then(|one| one.value);
            self.timestamp_labels
                .insert(topic.to_owned(), label.unwrap_or_else(|| "Timestamp".to_owned()));
        }
        self.timestamp_labels.get(topic).cloned().unwrap_or_default()
    }

    pub(super) fn format(
        &self,
        record: &ConsumedRecord,
        timestamp_label: &str,
    ) -> Result<Vec<u8>, Failure> {
        let text =
            |bytes: &Option<Bytes>, deserializer: Option<Deserializer>| {
                match (
            bytes,
            deserializer,
        ) {
            (None, _) => Ok(self.null_literal.clone().into_bytes()),
            (Some(bytes), None) => Ok(bytes.to_vec()),
            (Some(bytes), Some(deserialize)) => {
                deserialize(bytes).map(String::into_bytes).ok_or_else(|| {
                    let (partition, offset, size) = (&record.partition, record.offset, bytes.len());
                    Failure::new(format!(
                        "offset {offset} of {partition}: the deserializer cannot read {size} bytes"
                    ))
                })
            }
        }
            };
        let mut fields: Vec<Vec<u8>> = Vec::new();
        for field in &self.fields {
            fields.push(match field {
                Field::Timestamp => format!("{timestamp_label}:{}", record.timestamp_ms).into(),
                Field::Partition => format!("Partition:{}", record.partition.partition).into(),
                Field::Offset => format!("Offset:{}", record.offset).into(),
                Field::Headers if record.headers.is_empty() => "NO_HEADERS".into(),
                Field::Headers => {
                    let mut headers = Vec::new();
                    for header in &record.headers {
                        headers.push(
                            [header.key.to_vec(), text(&header.value, self.header)?].join(&b':'),
                        );
                    }
                    headers.join(self.headers_separator.as_bytes())
                }
                Field::Key => text(&record.key, self.key)?,
                Field::Value => text(&record.value, self.value)?,
            });
        }
        let mut line = fields.join(self.field_separator.as_bytes());
        if !fields.is_empty() {
            line.extend(self.line_separator.as_bytes());
        }
        Ok(line)
    }
}

/// Finds a deserializer by its class name in lower case.
fn deserializer(class: &str) -> Option<Deserializer> {
    let name = class.strip_prefix("org.apache.kafka.common.serialization.")?;
    let found: Deserializer = match name.strip_suffix("deserializer")? {
        "string" => |bytes| Some(String::from_utf8_lossy(bytes).into_owned()),
        "short" => |bytes| Some(i16::from_be_bytes(bytes.try_into().ok()?).to_string()),
        "integer" => |bytes| Some(i32::from_be_bytes(bytes.try_into().ok()?).to_string()),
        "long" => |bytes| Some(i64::from_be_bytes(bytes.try_into().ok()?).to_string()),
        "float" => |bytes| Some(java::float(f32::from_be_bytes(bytes.try_into().ok()?))),
        "double" => |bytes| Some(java::float(f64::from_be_bytes(bytes.try_into().ok()?))),
        _ => return None,
    };
    Some(found)
}
