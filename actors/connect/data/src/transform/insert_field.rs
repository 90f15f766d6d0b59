//! `InsertField`: adds the record's metadata, or a fixed string, as fields.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{entry, into_entries, into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::{ConfigError, Data, DataError, Field, Record, Schema, Text, Type, Value};

const DOCUMENTATION: &str = "Adds the record's topic, partition, offset or timestamp, or a fixed string, as fields. \
    A new field is optional, unless its name ends with `!`. A null key or value stays null.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The name of a field for the topic.
    topic_field: Option<String>,
    /// The name of a field for the partition.
    partition_field: Option<String>,
    /// The name of a field for the offset. Only a sink's records have one.
    offset_field: Option<String>,
    /// The name of a field for the record's timestamp.
    timestamp_field: Option<String>,
    /// The name of a field for `static.value`.
    static_field: Option<String>,
    /// The string to insert as `static.field`.
    static_value: Option<String>,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

enum Source {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Static(Text),
}

pub(super) fn factories() -> Pair {
    pair("InsertField", DOCUMENTATION, |settings: Settings| {
        if settings.static_field.is_some() && settings.static_value.is_none() {
            return Err(ConfigError::new(
                "static.value",
                "static.value is required when static.field is set",
            ));
        }
        let fixed = Source::Static(settings.static_value.unwrap_or_default().into());
        let candidates = [
            (settings.topic_field, Source::Topic, Schema::string()),
            (settings.partition_field, Source::Partition, Schema::int32()),
            (settings.offset_field, Source::Offset, Schema::int64()),
            (settings.timestamp_field, Source::Timestamp, Schema::timestamp()),
            (settings.static_field, fixed, Schema::string()),
        ];
        let configured = candidates.into_iter().filter_map(|(name, source, schema)| {
            let name = name?;
            let schema = Schema { optional: !name.ends_with('!'), ..schema };
            Some((Field::new(name.strip_suffix(['!', '?']).unwrap_or(&name), schema), source))
        });
        let fields: Vec<_> = configured.collect();
        if fields.is_empty() {
            let message = "Set at least one of topic.field, partition.field, offset.field, \
                timestamp.field and static.field";
            return Err(ConfigError::new("static.field", message));
        }
        Ok(InsertField {
            fields,
            replace_null: settings.replace_null_with_default,
            schemas: SchemaCache::default(),
        })
    })
}

struct InsertField {
    fields: Vec<(Field, Source)>,
    replace_null: bool,
    schemas: SchemaCache<Arc<Schema>>,
}

impl Source {
    fn value(&self, record: &Record, with_schema: bool) -> Result<Value, DataError> {
        let no_offset =
            || DataError::new("offset.field needs an offset, which only a sink's records have");
        Ok(match self {
            Self::Topic => (*record.topic).into(),
            Self::Partition => record.partition.into(),
            Self::Offset => record.offset.ok_or_else(no_offset)?.into(),
            Self::Timestamp if with_schema => record.timestamp_ms.map(Value::Timestamp).into(),
            Self::Timestamp => record.timestamp_ms.into(),
            Self::Static(text) => text.clone().into(),
        })
    }
}

impl PartTransform for InsertField {
    fn apply(&mut self, data: Data, record: &mut Record) -> Result<Data, DataError> {
        match &data.schema {
            _ if data.value.is_null() => Ok(data),
            None => {
                let mut entries = into_entries(data.value)?;
                for (field, source) in &self.fields {
                    let value = source.value(record, false)?;
                    if !value.is_null() {
                        *entry(&mut entries, &field.name) = value;
                    }
                }
                Ok(Value::Map(entries).into())
            }
            Some(schema) => {
                let mut values = into_values(schema, data.value, self.replace_null)?;
                let updated = self.schemas.get(schema, || {
                    let fields =
                        schema.fields().iter().chain(self.fields.iter().map(|(field, _)| field));
                    Ok(Arc::new(schema.with_type(Type::checked_struct(fields.cloned().collect())?)))
                })?;
                values.reserve_exact(self.fields.len());
                for (_, source) in &self.fields {
                    values.push(source.value(record, true)?);
                }
                Ok(struct_data(updated, values))
            }
        }
    }
}
