//! The mapping of an index, from a record's schema.

use odeon_connect::Schema;
use odeon_connect::data::{Logical, Type};
use serde_json::{Map, Value as Json, json};

use crate::document::is_compact;

/// The mapping of a field or, for a struct, of a whole document.
///
/// It has no `null_value`, which would make a null searchable as its field's default.
pub(crate) fn of(schema: &Schema, compact_maps: bool) -> Json {
    let name = match (schema.logical(), &schema.kind) {
        (Some(Logical::Date | Logical::Time | Logical::Timestamp), _) => "date",
        (Some(Logical::Decimal), _) | (_, Type::Float64) => "double",
        (_, Type::Boolean) => "boolean",
        (_, Type::Int8) => "byte",
        (_, Type::Int16) => "short",
        (_, Type::Int32) => "integer",
        (_, Type::Int64) => "long",
        (_, Type::Float32) => "float",
        (_, Type::Bytes) => "binary",
        (_, Type::String) => {
            return json!({"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}});
        }
        (_, Type::Array(items)) => return of(items, compact_maps),
        (_, Type::Map(keys, _)) if is_compact(keys, compact_maps) => "object",
        (_, Type::Map(keys, values)) => {
            return json!({"properties": {"key": of(keys, compact_maps), "value": of(values, compact_maps)}});
        }
        (_, Type::Struct(fields)) => {
            let properties = fields
                .iter()
                .map(|field| (field.name.to_string(), of(&field.schema, compact_maps)));
            return json!({"properties": properties.collect::<Map<_, _>>()});
        }
    };
    json!({"type": name})
}

/// The part of the mapping `wanted` that `existing` lacks. An object with its own rules for new fields gets none.
pub(crate) fn missing(wanted: &Json, existing: &Json) -> Option<Json> {
    if existing.is_null() {
        return Some(wanted.clone());
    } else if ["type", "dynamic", "dynamic_templates", "enabled"]
        .iter()
        .any(|key| existing.get(*key).is_some())
    {
        return None;
    }
    let fields = wanted["properties"].as_object()?.iter();
    let fields: Map<_, _> = fields
        .filter_map(|(name, field)| {
            Some((name.clone(), missing(field, &existing["properties"][name])?))
        })
        .collect();
    (!fields.is_empty()).then(|| json!({"properties": fields}))
}

/// The path of a field that may have a fraction, which the server drops because `existing` maps it as an integer.
pub(crate) fn truncated<'a>(schema: &'a Schema, existing: &Json) -> Option<Vec<&'a str>> {
    let has_fraction = match (schema.logical(), &schema.kind) {
        (_, Type::Array(items)) => return truncated(items, existing),
        (_, Type::Struct(fields)) => {
            return fields.iter().find_map(|field| {
                let mut path = truncated(&field.schema, &existing["properties"][&*field.name])?;
                path.insert(0, &*field.name);
                Some(path)
            });
        }
        (Some(Logical::Decimal), _) => schema.scale() > Some(0),
        (_, kind) => matches!(kind, Type::Float32 | Type::Float64),
    };
    let is_integer =
        matches!(existing["type"].as_str(), Some("byte" | "short" | "integer" | "long"));
    (has_fraction && is_integer).then(Vec::new)
}
