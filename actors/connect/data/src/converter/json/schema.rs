//! Schemas in the notation of `JsonConverter`'s envelope.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::write::Writer;
use super::{Settings, read};
use crate::error::quoted;
use crate::{DataError, Field, MAX_DEPTH, Schema, Text, Type, Value};

pub(super) fn serialize(schema: &Arc<Schema>, settings: &Settings) -> Result<Vec<u8>, DataError> {
    let mut out = Vec::new();
    write(&mut Writer { out: &mut out, settings }, schema, None)?;
    Ok(out)
}

fn write(
    writer: &mut Writer<'_>,
    schema: &Arc<Schema>,
    field: Option<&str>,
) -> Result<(), DataError> {
    writer.raw(br#"{"type":"#);
    writer.string(match &schema.kind {
        Type::Float32 => "float",
        Type::Float64 => "double",
        other => other.name(),
    });
    match &schema.kind {
        Type::Array(items) => write(key(writer, "items"), items, None)?,
        Type::Map(keys, values) => {
            write(key(writer, "keys"), keys, None)?;
            write(key(writer, "values"), values, None)?;
        }
        Type::Struct(fields) => {
            key(writer, "fields").sequence(*b"[]", fields, |writer, field| {
                write(writer, &field.schema, Some(&field.name))
                    .map_err(|error| error.in_field(&field.name))
            })?
        }
        _ => {}
    }
    key(writer, "optional").value(None, &schema.optional.into())?;
    if let Some(name) = &schema.name {
        key(writer, "name").string(name);
    }
    if let Some(version) = schema.version {
        key(writer, "version").value(None, &version.into())?;
    }
    if let Some(doc) = &schema.doc {
        key(writer, "doc").string(doc);
    }
    if !schema.parameters.is_empty() {
        let parameters =
            schema.parameters.iter().cloned().map(|(name, value)| (name.into(), value.into()));
        key(writer, "parameters").value(None, &Value::Map(parameters.collect()))?;
    }
    if let Some(default) = &schema.default {
        key(writer, "default").value(Some(schema), default)?;
    }
    if let Some(field) = field {
        key(writer, "field").string(field);
    }
    writer.raw(b"}");
    Ok(())
}

/// Starts a further member of an object.
fn key<'a, 'b>(writer: &'a mut Writer<'b>, name: &str) -> &'a mut Writer<'b> {
    writer.raw(b",");
    writer.string(name);
    writer.raw(b":");
    writer
}

/// Parses a schema, or `null`. The result shares no memory with a record, since it outlives it in a cache.
pub(super) fn parse(json: &str, replace_null: bool) -> Result<Option<Arc<Schema>>, DataError> {
    if json == "null" {
        return Ok(None);
    }
    let schema = Members::of(json).and_then(|members| members.schema(replace_null, 0));
    schema.map(Some).map_err(|error| DataError::new(format!("invalid schema: {error}")))
}

/// The members of a JSON object, not yet parsed: the type of a default is known only after the others.
struct Members<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> Members<'a> {
    fn of(json: &'a str) -> Result<Self, DataError> {
        serde_json::from_str(json).map(Self).map_err(|error| match error.is_data() {
            true => DataError::new("a schema must be a JSON object"),
            false => DataError::new(error.to_string()),
        })
    }

    /// Returns a member if it has the expected type. Kafka, too, ignores optional members of another type.
    fn get<T: Deserialize<'a>>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }

    fn required<T: Deserialize<'a>>(&self, name: &str) -> Result<T, DataError> {
        self.get(name)
            .ok_or_else(|| DataError::new(format!("\"{name}\" is missing or has the wrong type")))
    }

    fn schema(&self, replace_null: bool, depth: usize) -> Result<Arc<Schema>, DataError> {
        let mut schema = Schema::new(self.kind(replace_null, depth)?);
        schema.optional = self.get("optional").unwrap_or(false);
        schema.name = self.get::<String>("name").map(Text::from);
        schema.version = self.get("version");
        schema.doc = self.get::<String>("doc").map(Text::from);
        if let Some(Value::Map(parameters)) = self.get("parameters") {
            for parameter in parameters {
                let (Value::String(name), Value::String(value)) = parameter else {
                    return Err(DataError::new("the values of \"parameters\" must be strings"));
                };
                schema.parameters.push((name, value));
            }
        }
        let mut schema = Arc::new(schema);
        if let Some(default) = self.0.get("default") {
            let (default, _) = read::value(default.get(), None, &schema, replace_null)
                .map_err(|error| DataError::new(format!("\"default\": {error}")))?;
            Arc::make_mut(&mut schema).default = Some(default).filter(|default| !default.is_null());
        }
        Ok(schema)
    }

    fn kind(&self, replace_null: bool, depth: usize) -> Result<Type, DataError> {
        let part = |name| {
            Self::of(self.required::<&RawValue>(name)?.get())?.schema(replace_null, depth + 1)
        };
        Ok(match &*self.required::<String>("type")? {
            "boolean" => Type::Boolean,
            "int8" => Type::Int8,
            "int16" => Type::Int16,
            "int32" => Type::Int32,
            "int64" => Type::Int64,
            "float" => Type::Float32,
            "double" => Type::Float64,
            "string" => Type::String,
            "bytes" => Type::Bytes,
            "array" | "map" | "struct" if depth == MAX_DEPTH => {
                return Err(DataError::new(format!(
                    "nested deeper than the limit of {MAX_DEPTH} levels"
                )));
            }
            "array" => Type::Array(part("items")?),
            "map" => Type::Map(part("keys")?, part("values")?),
            "struct" => {
                let mut fields = Vec::new();
                for field in self.required::<Vec<&RawValue>>("fields")? {
                    let members = Self::of(field.get())?;
                    let name: String = members.required("field")?;
                    let schema = members
                        .schema(replace_null, depth + 1)
                        .map_err(|error| error.in_field(&name))?;
                    fields.push(Field::new(name, schema));
                }
                Type::checked_struct(fields)?
            }
            other => {
                return Err(DataError::new(format!(
                    "unknown type {}: expected boolean, int8, int16, int32, int64, float, double, string, bytes, \
                     array, map or struct",
                    quoted(other)
                )));
            }
        })
    }
}
