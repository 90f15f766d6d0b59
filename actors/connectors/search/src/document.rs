//! A record's value as the JSON of a document.

use odeon_connect::data::Type;
use odeon_connect::{Schema, Value};
use serde::ser::{Serialize, SerializeMap, Serializer};

pub(crate) const TIMESTAMP: &str = "@timestamp";
const DAY_MS: i64 = 86_400_000;

/// How a schema changes the JSON.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    /// As `JsonConverter` writes it: a decimal in base64, and a map with other keys than strings as an array of pairs.
    Converter,
    /// As the mapping describes it: a decimal as a number, a date in milliseconds, and a map as `key` and `value`
    /// objects unless it is compact.
    Mapped { compact_maps: bool },
}

/// Whether a map of a mapped document is an object.
pub(crate) fn is_compact(keys: &Schema, compact_maps: bool) -> bool {
    compact_maps && keys.kind == Type::String
}

/// A value and its schema. A null stays a null: the converter has applied the defaults if it was configured to.
#[derive(Clone, Copy)]
pub(crate) struct Json<'a> {
    pub(crate) value: &'a Value,
    pub(crate) schema: Option<&'a Schema>,
    pub(crate) shape: Shape,
}

impl<'a> Json<'a> {
    fn part(self, value: &'a Value, schema: &'a Schema) -> Self {
        Self { value, schema: Some(schema), ..self }
    }

    /// The value as a point in time. The server reads any number as milliseconds, whatever its schema says.
    pub(crate) fn timestamp(self) -> Value {
        match (self.value, self.schema.and_then(|schema| schema.name.as_deref())) {
            (Value::Date(days), _) | (Value::Int32(days), Some("io.debezium.time.Date")) => {
                Value::Timestamp(i64::from(*days) * DAY_MS)
            }
            (Value::Int64(micros), Some("io.debezium.time.MicroTimestamp")) => {
                Value::Timestamp(micros.div_euclid(1_000))
            }
            (Value::Int64(nanos), Some("io.debezium.time.NanoTimestamp")) => {
                Value::Timestamp(nanos.div_euclid(1_000_000))
            }
            (other, _) => other.clone(),
        }
    }

    /// The fields of a struct, or of a map that is written as an object.
    pub(crate) fn fields(self) -> Option<Vec<(&'a str, Self)>> {
        match (self.value, self.schema.map(|schema| &schema.kind)) {
            (Value::Struct(value), _) => {
                let fields = value.fields();
                Some(
                    fields
                        .map(|(field, value)| (&*field.name, self.part(value, &field.schema)))
                        .collect(),
                )
            }
            (Value::Map(entries), kind) => {
                let schema = match kind {
                    Some(Type::Map(keys, values)) => {
                        let compact_maps = self.shape != Shape::Mapped { compact_maps: false };
                        Some(is_compact(keys, compact_maps).then_some(&**values)?)
                    }
                    _ => None,
                };
                let field = |(key, value): &'a (Value, Value)| {
                    Some((key.as_str()?, Self { value, schema, ..self }))
                };
                entries.iter().map(field).collect()
            }
            _ => None,
        }
    }
}

#[derive(serde::Serialize)]
struct Entry<'a> {
    key: Json<'a>,
    value: Json<'a>,
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some(fields) = self.fields() {
            return serializer.collect_map(fields);
        }
        match (self.value, self.schema.map(|schema| &schema.kind)) {
            (Value::Decimal(decimal), Some(_)) if self.shape == Shape::Converter => {
                Value::Bytes(decimal.unscaled_bytes().clone()).serialize(serializer)
            }
            (Value::Date(_), _) if self.shape != Shape::Converter => {
                self.timestamp().serialize(serializer)
            }
            (Value::Array(items), Some(Type::Array(schema))) => {
                serializer.collect_seq(items.iter().map(|item| self.part(item, schema)))
            }
            (Value::Map(entries), Some(Type::Map(keys, values))) => {
                let pairs = entries
                    .iter()
                    .map(|(key, value)| (self.part(key, keys), self.part(value, values)));
                match self.shape {
                    Shape::Converter => serializer.collect_seq(pairs),
                    Shape::Mapped { .. } => {
                        serializer.collect_seq(pairs.map(|(key, value)| Entry { key, value }))
                    }
                }
            }
            (value, _) => value.serialize(serializer),
        }
    }
}

/// The top-level object of a document.
pub(crate) struct Document<'a> {
    pub(crate) fields: Vec<(&'a str, Json<'a>)>,
    /// Replaces the field `@timestamp`.
    pub(crate) timestamp: Option<Value>,
}

impl Serialize for Document<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        for (name, value) in &self.fields {
            if self.timestamp.is_none() || *name != TIMESTAMP {
                object.serialize_entry(name, value)?;
            }
        }
        if let Some(timestamp) = &self.timestamp {
            object.serialize_entry(TIMESTAMP, timestamp)?;
        }
        object.end()
    }
}
