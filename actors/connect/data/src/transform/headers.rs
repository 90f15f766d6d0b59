//! The transforms of headers: `InsertHeader`, `DropHeaders` and `HeaderFrom`.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{as_struct, copy_field, into_entries, into_values, require_map, struct_data};
use super::{Pair, PartTransform, pair, whole};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::converter::header::infer;
use crate::{
    ConfigError, Data, DataError, Factory, Header, Record, Schema, Text, Transform, Type, Value,
};

#[derive(Deserialize, JsonSchema)]
struct InsertSettings {
    /// The name of the header.
    header: String,
    /// The value of the header. A boolean, number, or ISO 8601 date or time gets that type.
    value_literal: String,
}

pub(super) fn insert_header() -> Factory<dyn Transform> {
    whole(
        "InsertHeader",
        "Adds a header with a fixed value to every record.",
        |settings: InsertSettings| {
            Ok(InsertHeader(Header {
                key: settings.header.into(),
                data: infer(settings.value_literal.into()),
            }))
        },
    )
}

struct InsertHeader(Header);

impl Transform for InsertHeader {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        record.headers.push(self.0.clone());
        Ok(Some(record))
    }
}

#[derive(Deserialize, JsonSchema)]
struct DropHeaders {
    /// The names of the headers to remove.
    #[schemars(length(min = 1))]
    headers: Vec<String>,
}

pub(super) fn drop_headers() -> Factory<dyn Transform> {
    whole("DropHeaders", "Removes all headers with the given names.", |transform: DropHeaders| {
        Ok(transform)
    })
}

impl Transform for DropHeaders {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        record.headers.retain(|header| !self.headers.iter().any(|name| header.key == name));
        Ok(Some(record))
    }
}

#[derive(Deserialize, JsonSchema)]
struct FromSettings {
    /// The names of the fields.
    #[schemars(length(min = 1))]
    fields: Vec<String>,
    /// The names of the headers, one for each field and in the same order.
    #[schemars(length(min = 1))]
    headers: Vec<String>,
    /// Whether the fields are removed from the key or value (`move`) or stay in it (`copy`).
    operation: Operation,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

#[derive(PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Operation {
    Move,
    Copy,
}

pub(super) fn header_from() -> Pair {
    let documentation =
        "Copies or moves fields of the key or value into headers. A null key or value is an error.";
    pair("HeaderFrom", documentation, |settings: FromSettings| {
        if settings.fields.len() != settings.headers.len() {
            let reason =
                format!("expected one header for each of the {} fields", settings.fields.len());
            return Err(ConfigError::invalid("headers", &settings.headers.join(","), reason));
        }
        let headers = settings.headers.iter().map(|name| Text::from(&**name)).collect();
        Ok(HeaderFrom { settings, headers, schemas: SchemaCache::default() })
    })
}

struct HeaderFrom {
    settings: FromSettings,
    headers: Vec<Text>,
    schemas: SchemaCache<Arc<Schema>>,
}

impl PartTransform for HeaderFrom {
    fn apply(&mut self, data: Data, record: &mut Record) -> Result<Data, DataError> {
        let FromSettings { fields, operation, replace_null_with_default: replace_null, .. } =
            &self.settings;
        for (name, key) in fields.iter().zip(&self.headers) {
            let data = match &data.schema {
                Some(schema) => {
                    let value = as_struct(schema, &data.value)?;
                    let position = value.index(name)?;
                    Data::new(
                        Arc::clone(&schema.fields()[position].schema),
                        copy_field(value, position, *replace_null),
                    )
                }
                None => require_map(&data.value).map(|()| data.value.get(name).cloned().into())?,
            };
            record.headers.push(Header { key: key.clone(), data });
        }
        let stays = |name: &str| !fields.iter().any(|moved| moved == name);
        match (operation, &data.schema) {
            (Operation::Copy, _) => Ok(data),
            (Operation::Move, None) => {
                let mut entries = into_entries(data.value)?;
                entries.retain(|(key, _)| key.as_str().is_none_or(stays));
                Ok(Value::Map(entries).into())
            }
            (Operation::Move, Some(schema)) => {
                let updated = self.schemas.get(schema, || {
                    let kept = schema
                        .fields()
                        .iter()
                        .filter(|field| stays(&field.name))
                        .cloned()
                        .collect();
                    Ok(Arc::new(schema.with_type(Type::Struct(kept))))
                })?;
                let values = into_values(schema, data.value, *replace_null)?
                    .into_iter()
                    .zip(schema.fields());
                let kept = values.filter(|(_, field)| stays(&field.name)).map(|(value, _)| value);
                Ok(struct_data(updated, kept.collect()))
            }
        }
    }
}
