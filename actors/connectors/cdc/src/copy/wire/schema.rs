//! The stored form of a schema. It has only what decides a column's type, because a copy has no constraints.

use std::sync::Arc;

use odeon_connect::Schema;
use odeon_connect::data::Type;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
struct Stored {
    kind: String,
    name: Option<String>,
    parameters: Vec<(String, String)>,
    parts: Vec<Part>,
}

/// A field with its name, or the items, keys or values of a collection.
#[derive(Serialize, Deserialize)]
struct Part(String, #[serde(with = "super::schema")] Arc<Schema>);

pub(super) fn serialize<S: Serializer>(schema: &Schema, to: S) -> Result<S::Ok, S::Error> {
    let part = |name: &str, schema: &Arc<Schema>| Part(name.into(), Arc::clone(schema));
    let parts = match &schema.kind {
        Type::Array(items) => vec![part("", items)],
        Type::Map(keys, values) => vec![part("", keys), part("", values)],
        _ => schema.fields().iter().map(|field| part(&field.name, &field.schema)).collect(),
    };
    let parameters = schema.parameters.iter();
    let parameters = parameters.map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let name = schema.name.as_deref().map(String::from);
    Stored { kind: schema.kind.name().into(), name, parameters, parts }.serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Schema>, D::Error> {
    let Stored { kind, name, parameters, parts } = Stored::deserialize(from)?;
    let mut schema = match (kind.as_str(), &parts[..]) {
        ("boolean", []) => Schema::boolean(),
        ("int8", []) => Schema::int8(),
        ("int16", []) => Schema::int16(),
        ("int32", []) => Schema::int32(),
        ("int64", []) => Schema::int64(),
        ("float32", []) => Schema::float32(),
        ("float64", []) => Schema::float64(),
        ("string", []) => Schema::string(),
        ("bytes", []) => Schema::bytes(),
        ("array", [items]) => Schema::array(Arc::clone(&items.1)),
        ("map", [keys, values]) => Schema::map(Arc::clone(&keys.1), Arc::clone(&values.1)),
        ("struct", _) => Schema::structure(parts.into_iter().map(|part| (part.0, part.1))),
        _ => return Err(D::Error::custom("unknown type")),
    };
    schema.name = name.map(Into::into);
    schema.parameters =
        parameters.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    Ok(Arc::new(schema.optional()))
}
