//! Reads JSON as a value of a schema, in one pass.
//!
//! A value of the wrong type or range is an error. Kafka reads it as 0, false or null, or truncates it.

use std::cell::Cell;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::error::quoted;
use crate::java::DAY_MS;
use crate::json::{self, Schemaless, unique};
use crate::{DataError, Decimal, Field, Logical, Schema, Struct, Text, Type, Value};

/// The memory that absent fields and defaults may add to one record. Without a limit, a short array of empty objects
/// with a wide schema would take gigabytes.
const MAX_IMPLIED_BYTES: usize = 64 << 20;

/// Reads `json`. If it is a part of `source`, strings without escapes share that memory. Also returns
/// how many nulls of optional fields became their defaults.
pub(super) fn value(
    json: &str,
    source: Option<&Text>,
    schema: &Arc<Schema>,
    replace_null: bool,
) -> Result<(Value, u64), DataError> {
    let context = Context {
        strings: Schemaless { source, depth: 0, has_wide_number: false },
        replace_null,
        implied_bytes: Cell::new(0),
        replaced_nulls: Cell::new(0),
    };
    json::parse(json, Typed { schema, context: &context })
        .map(|value| (value, context.replaced_nulls.get()))
}

struct Context<'a> {
    strings: Schemaless<'a>,
    replace_null: bool,
    implied_bytes: Cell<usize>,
    replaced_nulls: Cell<u64>,
}

impl Context<'_> {
    fn imply<E: Error>(&self, bytes: usize) -> Result<(), E> {
        self.implied_bytes.set(self.implied_bytes.get() + bytes);
        if self.implied_bytes.get() > MAX_IMPLIED_BYTES {
            return Err(E::custom(format_args!(
                "absent fields and defaults exceed the limit of {MAX_IMPLIED_BYTES} bytes"
            )));
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Typed<'a> {
    schema: &'a Arc<Schema>,
    context: &'a Context<'a>,
}

impl<'a> Typed<'a> {
    fn of(self, schema: &'a Arc<Schema>) -> Self {
        Self { schema, ..self }
    }

    fn mismatch<E: Error>(self, found: &str) -> E {
        E::custom(format_args!(
            "the schema requires {}, but the JSON has {found}",
            self.schema.type_name()
        ))
    }

    /// Reads a float or decimal from its text, which keeps every digit.
    fn exact_number<E: Error>(self, text: &str) -> Result<Value, E> {
        let decimal = self.schema.logical() == Some(Logical::Decimal);
        let number = match text.as_bytes().first() {
            Some(b'n') => return self.visit_unit(),
            Some(b'"') if decimal => {
                let encoded: String = serde_json::from_str(text).map_err(E::custom)?;
                let scale = self
                    .schema
                    .scale()
                    .ok_or_else(|| E::custom("the decimal schema has no valid scale"))?;
                return Decimal::from_unscaled_bytes(base64(&encoded)?, scale)
                    .map(Value::from)
                    .map_err(E::custom);
            }
            Some(b'-' | b'0'..=b'9') => text,
            _ if matches!(text, "\"NaN\"" | "\"Infinity\"" | "\"-Infinity\"") => {
                text.trim_matches('"')
            }
            _ => return Err(self.mismatch("a value that is not a number")),
        };
        let value = match self.schema.kind {
            _ if decimal => return number.parse().map(Value::Decimal).map_err(E::custom),
            Type::Float32 => number.parse().map(Value::Float32).map_err(E::custom)?,
            _ => number.parse().map(Value::Float64).map_err(E::custom)?,
        };
        if number == text && value.as_f64().is_some_and(f64::is_infinite) {
            return Err(self.mismatch("a number outside its range"));
        }
        Ok(value)
    }

    fn structure<'de, A: MapAccess<'de>>(
        self,
        fields: &'a [Field],
        mut access: A,
    ) -> Result<Value, A::Error> {
        let in_field = |field: &Field, error: A::Error| {
            Error::custom(format_args!("field {}: {error}", quoted(&field.name)))
        };
        let mut values: Vec<Option<Value>> = vec![None; fields.len()];
        let mut names = FieldNames { fields, expected: 0, positions: None };
        while let Some(position) = access.next_key_seed(&mut names)? {
            let Some(position) = position else {
                access.next_value::<IgnoredAny>()?;
                continue;
            };
            let field = &fields[position];
            let value = access.next_value_seed(self.of(&field.schema));
            values[position] = Some(value.map_err(|error| in_field(field, error))?);
        }
        let values = values.into_iter().zip(fields).map(|(value, field)| match value {
            Some(value) => Ok(value),
            None => {
                self.context.imply::<A::Error>(size_of::<Value>() + field.name.len())?;
                self.of(&field.schema).visit_unit().map_err(|error| in_field(field, error))
            }
        });
        let values = values.collect::<Result<_, _>>()?;
        Ok(Value::Struct(Struct { schema: Arc::clone(self.schema), values }))
    }
}

fn base64<E: Error>(text: &str) -> Result<Vec<u8>, E> {
    STANDARD.decode(text).map_err(|_| E::custom("the string is not base64"))
}

impl<'de> DeserializeSeed<'de> for Typed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match (self.schema.logical(), &self.schema.kind) {
            (Some(Logical::Decimal), _) | (None, Type::Float32 | Type::Float64) => {
                self.exact_number(<&RawValue>::deserialize(deserializer)?.get())
            }
            _ => deserializer.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Typed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.schema.type_name())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        match &self.schema.default {
            Some(default) if self.context.replace_null => {
                let replaced = &self.context.replaced_nulls;
                replaced.set(replaced.get() + u64::from(self.schema.optional));
                self.context.imply(default.size_bytes()).map(|()| default.clone())
            }
            _ if self.schema.optional => Ok(Value::Null),
            _ => Err(self.mismatch("null or no value")),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Some(value.into())
            .filter(|value| self.schema.accepts_scalar(value))
            .ok_or_else(|| self.mismatch("a boolean"))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Value, E> {
        let value = match (self.schema.logical(), &self.schema.kind) {
            (Some(Logical::Date), _) => number.try_into().ok().map(Value::Date),
            (Some(Logical::Time), _) => {
                (0..=DAY_MS).contains(&number).then_some(Value::Time(number as i32))
            }
            (Some(Logical::Timestamp), _) => Some(Value::Timestamp(number)),
            (_, Type::Int8) => number.try_into().ok().map(Value::Int8),
            (_, Type::Int16) => number.try_into().ok().map(Value::Int16),
            (_, Type::Int32) => number.try_into().ok().map(Value::Int32),
            (_, Type::Int64) => Some(Value::Int64(number)),
            _ => return Err(self.mismatch("a number")),
        };
        value.ok_or_else(|| self.mismatch("a number outside its range"))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        self.visit_i64(
            number.try_into().map_err(|_| self.mismatch("a number larger than an int64"))?,
        )
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Value, E> {
        // Below 2^53 a whole number such as 5.0 or 1e3 is exact.
        if number.fract() == 0.0 && number.abs() < 9e15 && self.schema.logical().is_none() {
            return self.visit_i64(number as i64);
        }
        Err(self.mismatch("a floating-point number"))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        match (self.schema.logical(), &self.schema.kind) {
            (None, Type::String) => Ok(text.into()),
            (None, Type::Bytes) => base64(text).map(Value::from),
            _ => Err(self.mismatch("a string")),
        }
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Value, E> {
        match (self.schema.logical(), &self.schema.kind) {
            (None, Type::String) => self.context.strings.visit_borrowed_str(text),
            _ => self.visit_str(text),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        match &self.schema.kind {
            Type::Array(schema) => {
                let items =
                    std::iter::from_fn(|| access.next_element_seed(self.of(schema)).transpose());
                items.collect::<Result<_, _>>().map(Value::Array)
            }
            Type::Map(keys, values) if keys.kind != Type::String => {
                let entry = Entry(self.of(keys), self.of(values));
                let entries = std::iter::from_fn(|| access.next_element_seed(entry).transpose());
                entries.collect::<Result<_, _>>().map(unique).map(Value::Map)
            }
            _ => Err(self.mismatch("an array")),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        match &self.schema.kind {
            Type::Struct(fields) => self.structure(fields, access),
            Type::Map(keys, values) if keys.kind == Type::String => {
                let (key, value) = (self.context.strings, self.of(values));
                let entries = std::iter::from_fn(|| access.next_entry_seed(key, value).transpose());
                entries.collect::<Result<_, _>>().map(unique).map(Value::Map)
            }
            Type::Map(..) => {
                Err(Error::custom("a map whose keys are not strings must be an array of pairs"))
            }
            _ => Err(self.mismatch("an object")),
        }
    }
}

/// Reads a map entry that is written as `[key, value]`.
#[derive(Clone, Copy)]
struct Entry<'a>(Typed<'a>, Typed<'a>);

impl<'de> DeserializeSeed<'de> for Entry<'_> {
    type Value = (Value, Value);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Entry<'_> {
    type Value = (Value, Value);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map entry [key, value]")
    }

    /// The default would quote the string.
    fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
        Err(E::custom("a map entry must be [key, value], not a string"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        if let Some(key) = access.next_element_seed(self.0)?
            && let Some(value) = access.next_element_seed(self.1)?
            && access.next_element::<IgnoredAny>()?.is_none()
        {
            return Ok((key, value));
        }
        Err(Error::custom("a map entry must have exactly two items"))
    }
}

/// Finds the position of a field by its name. Fields usually come in the order of the schema.
struct FieldNames<'a> {
    fields: &'a [Field],
    expected: usize,
    positions: Option<HashMap<&'a str, usize>>,
}

impl<'de> DeserializeSeed<'de> for &mut FieldNames<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for &mut FieldNames<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        let fields = self.fields;
        let position = if fields.get(self.expected).is_some_and(|field| field.name == name) {
            Some(self.expected)
        } else if fields.len() <= 64 {
            fields.iter().position(|field| field.name == name)
        } else {
            let index = || fields.iter().map(|field| &*field.name).zip(0..).collect();
            self.positions.get_or_insert_with(index).get(name).copied()
        };
        self.expected = position.map_or(self.expected, |position| position + 1);
        Ok(position)
    }
}
