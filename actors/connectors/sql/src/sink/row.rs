//! Reads what a record requests: an operation, a table, and fields.

use std::borrow::Cow;

use odeon_connect::{Schema, SinkRecord, Value};
use odeon_connect_cdc::envelope_schema;

use super::config::{InsertMode, KeyMode, Settings};
use super::unavailable::{marked_fields, will_be_reread};

/// The most fields of one row. PostgreSQL allows 1,600 columns, and MySQL 4,096.
const MAX_FIELDS: usize = 4096;
const KAFKA_KEY: [&str; 3] = ["__connect_topic", "__connect_partition", "__connect_offset"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Operation {
    Insert,
    Upsert,
    /// An update, followed by an insert if the row is missing. It replaces an upsert that has no unique index to use,
    /// or that lacks an unchanged value and would violate that column's `NOT NULL`.
    Patch,
    Update,
    Delete,
    Truncate,
}

#[derive(Debug, Clone)]
pub(super) struct RowField<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) schema: Option<&'a Schema>,
    pub(super) value: Cow<'a, Value>,
    /// The source did not send the value, because it has not changed.
    pub(super) is_unavailable: bool,
    /// The value is the schema's default in place of a null.
    pub(super) is_replaced_null: bool,
}

impl RowField<'_> {
    /// A null or a placeholder without a schema gives no type for a column, and needs none.
    pub(super) fn has_type(&self) -> bool {
        self.schema.is_some() || !(self.value.is_null() || self.is_unavailable)
    }
}

#[derive(Debug)]
pub(super) struct Row<'a> {
    pub(super) table: String,
    pub(super) operation: Operation,
    /// The fields of the key come first.
    pub(super) fields: Vec<RowField<'a>>,
    pub(super) key_length: usize,
}

impl<'a> Row<'a> {
    /// Returns `None` for a record that is skipped, and the reason for a bad one.
    pub(super) fn read(
        record: &'a SinkRecord,
        settings: &'a Settings,
    ) -> Result<Option<Self>, String> {
        let value = &record.value.value;
        let is_event = envelope_schema(&record.value).is_some()
            || (record.value.schema.is_none()
                && ["op", "source", "before", "after"]
                    .iter()
                    .all(|name| value.get(name).is_some()));
        let write = match settings.insert_mode {
            InsertMode::Insert => Operation::Insert,
            InsertMode::Upsert => Operation::Upsert,
            InsertMode::Update => Operation::Update,
        };
        let side = |name| value.get(name).unwrap_or(&Value::Null);
        let (operation, row) = match is_event.then(|| side("op").as_str()) {
            Some(Some("c" | "r" | "u")) => (write, side("after")),
            Some(Some("d")) => (Operation::Delete, side("before")),
            Some(Some("t")) if settings.truncates => (Operation::Truncate, &Value::Null),
            Some(Some("t" | "m")) => return Ok(None),
            Some(_) => return Err("the change event has an unknown op".into()),
            None if value.is_null() => (Operation::Delete, value),
            None if is_metadata(record.value.schema.as_deref()) => return Ok(None),
            None => (write, value),
        };
        if operation == Operation::Delete {
            // The tombstone after a delete event has neither the row nor its source.
            let needs_event =
                settings.key_mode == KeyMode::RecordValue || settings.name_format.uses_source();
            if !settings.deletes && !settings.vendor.is_debezium {
                return Err(
                    "the record is a delete or a tombstone, and delete.enabled is false".into()
                );
            } else if !settings.deletes || (needs_event && !is_event) {
                return Ok(None);
            }
        }
        let source = is_event.then(|| side("source"));
        let mut result = Self {
            table: settings.name_format.apply(&record.topic, source)?,
            operation,
            fields: Vec::new(),
            key_length: 0,
        };
        if operation != Operation::Truncate {
            result.read_fields(record, row, settings)?;
        }
        Ok(Some(result))
    }

    fn read_fields(
        &mut self,
        record: &'a SinkRecord,
        row: &'a Value,
        settings: &'a Settings,
    ) -> Result<(), String> {
        let mut fields = key(record, row, settings)?;
        let is_missing = |field: &&RowField<'_>| field.value.is_null() || field.is_unavailable;
        if let Some(field) = fields.iter().find(is_missing) {
            return Err(format!("the key field {:?} has no value", field.name));
        }
        self.key_length = fields.len();
        if self.operation != Operation::Delete {
            let is_filtered = !settings.include.is_empty() || !settings.exclude.is_empty();
            let marked = marked_fields(record);
            for mut field in fields_of(row, "value", settings)? {
                field.is_unavailable |= marked.iter().any(|name| *name == field.name);
                let is_key = fields[..self.key_length].iter().any(|key| key.name == field.name);
                if !is_key && (!is_filtered || settings.includes(&record.topic, &field.name)) {
                    fields.push(field);
                }
            }
        }
        for field in &mut fields {
            if let Cow::Owned(folded) = settings.fold(&field.name) {
                field.name = folded.into();
            }
            if field.is_unavailable && self.operation == Operation::Upsert {
                self.operation = match will_be_reread(record) {
                    true => Operation::Update,
                    false => Operation::Patch,
                };
            }
        }
        self.fields = fields;
        Ok(())
    }
}

/// Whether the value is one of Debezium's schema changes or heartbeats.
fn is_metadata(schema: Option<&Schema>) -> bool {
    let name = schema.and_then(|schema| schema.name.as_deref());
    let name = name.and_then(|name| name.strip_prefix("io.debezium.connector."));
    name.is_some_and(|name| name.ends_with(".SchemaChangeValue") || name.ends_with(".Heartbeat"))
}

fn key<'a>(
    record: &'a SinkRecord,
    row: &'a Value,
    settings: &'a Settings,
) -> Result<Vec<RowField<'a>>, String> {
    let (vendor, names) = (settings.vendor, &settings.key_fields);
    let all = match (settings.key_mode, &record.key.value) {
        (KeyMode::None, _) => return Ok(Vec::new()),
        (KeyMode::Kafka, _) => {
            let original = record.original();
            let values: [Value; 3] = [
                (*original.partition.topic).into(),
                original.partition.partition.into(),
                original.offset.into(),
            ];
            let field = |(index, value)| RowField {
                name: names.get(index).map_or(KAFKA_KEY[index], String::as_str).into(),
                schema: None,
                value: Cow::Owned(value),
                is_unavailable: false,
                is_replaced_null: false,
            };
            return Ok(values.into_iter().enumerate().map(field).collect());
        }
        (KeyMode::RecordValue, _) => fields_of(row, "value", settings)?,
        (KeyMode::RecordKey, key @ (Value::Struct(_) | Value::Map(_))) => {
            fields_of(key, "key", settings)?
        }
        (KeyMode::RecordKey, Value::Null) => {
            return Err(format!(
                "the record has no key, which {}=record_key needs; this topic needs a sink that inserts without \
                 a key, so list only the other ones in topics",
                vendor.key_mode
            ));
        }
        (KeyMode::RecordKey, key) => {
            let [name] = &names[..] else {
                let key_fields = vendor.key_fields;
                return Err(format!(
                    "the key is not a struct, so {key_fields} must name its one column"
                ));
            };
            return Ok(vec![field(name, record.key.schema.as_deref(), key, settings)]);
        }
    };
    if all.is_empty() {
        return Err("the key has no fields".into());
    } else if names.is_empty() {
        return Ok(all);
    }
    let named = |name: &String| {
        let missing = || format!("the record lacks the field {name:?} of {}", vendor.key_fields);
        let found = all.iter().find(|field| field.name == **name);
        found.cloned().ok_or_else(missing)
    };
    names.iter().map(named).collect()
}

fn fields_of<'a>(
    value: &'a Value,
    part: &str,
    settings: &Settings,
) -> Result<Vec<RowField<'a>>, String> {
    let fields: Option<Vec<_>> = match value {
        Value::Struct(row) => {
            let fields = row.fields();
            Some(
                fields
                    .map(|(one, value)| field(&one.name, Some(&one.schema), value, settings))
                    .collect(),
            )
        }
        Value::Map(entries) => {
            let entries = entries.iter();
            entries
                .map(|(name, value)| Some(field(name.as_str()?, None, value, settings)))
                .collect()
        }
        _ => None,
    };
    let found = value.type_name();
    match fields {
        Some(fields) if fields.len() <= MAX_FIELDS => Ok(fields),
        Some(_) => Err(format!("the {part} has more than {MAX_FIELDS} fields")),
        None => Err(format!("the {part} must be a struct or a JSON object, but is {found}")),
    }
}

fn field<'a>(
    name: &'a str,
    schema: Option<&'a Schema>,
    value: &'a Value,
    settings: &Settings,
) -> RowField<'a> {
    let default = schema.and_then(|schema| schema.default.as_ref());
    let default = default.filter(|_| settings.uses_defaults && value.is_null());
    RowField {
        name: name.into(),
        schema,
        value: Cow::Borrowed(default.unwrap_or(value)),
        is_unavailable: settings.placeholder.matches(value),
        is_replaced_null: default.is_some_and(|default| !default.is_null()),
    }
}
