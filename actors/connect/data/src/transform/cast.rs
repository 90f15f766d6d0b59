//! `Cast`: converts fields, or the whole key or value, to another primitive type.

use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{entry, fields_of, into_entries, into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::java::text;
use crate::{ConfigError, Data, DataError, Field, Record, Schema, Text, Type, Value};

const DOCUMENTATION: &str = "Converts fields, or the whole key or value, to another primitive type. A number that is \
    too large for an integer type wraps around, as in Java. Bytes can only become a string, in base64.";

const TARGETS: [Type; 8] = [
    Type::Int8,
    Type::Int16,
    Type::Int32,
    Type::Int64,
    Type::Float32,
    Type::Float64,
    Type::Boolean,
    Type::String,
];

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// Pairs `field:type`, or a single type for the whole key or value. The types are `int8`, `int16`, `int32`,
    /// `int64`, `float32`, `float64`, `boolean` and `string`.
    #[schemars(length(min = 1))]
    spec: Vec<String>,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

pub(super) fn factories() -> Pair {
    pair("Cast", DOCUMENTATION, |settings: Settings| {
        let (mut whole, mut fields) = (None, Vec::<(Text, Type)>::new());
        for item in &settings.spec {
            let (field, target) = item
                .split_once(':')
                .map_or((None, &**item), |(field, target)| (Some(field), target));
            let target =
                TARGETS.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(target.trim()));
            let expected = "expected field:type or type, with one of the types int8, int16, int32, int64, float32, \
                float64, boolean, string";
            let target = target.ok_or_else(|| ConfigError::invalid("spec", item, expected))?;
            match field.map(str::trim) {
                Some(field) => {
                    fields.retain(|(earlier, _)| earlier != field);
                    fields.push((field.into(), target));
                }
                None if settings.spec.len() == 1 => whole = Some(target),
                None => {
                    return Err(ConfigError::invalid(
                        "spec",
                        item,
                        "a type without a field must be the only item",
                    ));
                }
            }
        }
        Ok(Cast {
            whole,
            fields,
            replace_null: settings.replace_null_with_default,
            plans: SchemaCache::default(),
        })
    })
}

struct Cast {
    whole: Option<Type>,
    fields: Vec<(Text, Type)>,
    replace_null: bool,
    /// The new schema, and the positions of the fields to cast.
    plans: SchemaCache<(Arc<Schema>, Vec<usize>)>,
}

impl PartTransform for Cast {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        match (&data.schema, &self.whole) {
            _ if data.value.is_null() => Ok(data),
            (None, Some(target)) => cast(&data.value, target).map(Data::from),
            (None, None) => {
                let mut entries = into_entries(data.value)?;
                for (name, target) in &self.fields {
                    let value = entry(&mut entries, name);
                    *value = cast(value, target).map_err(|error| error.in_field(name))?;
                }
                Ok(Value::Map(entries).into())
            }
            (Some(schema), Some(target)) => {
                let (updated, _) = self.plans.get(schema, || {
                    // The name of a logical type would contradict the new type.
                    let bare = Schema::new(target.clone());
                    let base = if schema.logical().is_some() {
                        bare
                    } else {
                        schema.with_type(target.clone())
                    };
                    Ok((cast_schema(schema, base)?, Vec::new()))
                })?;
                Ok(Data::new(Arc::clone(updated), cast(&data.value, target)?))
            }
            (Some(schema), None) => {
                let mut values = into_values(schema, data.value, self.replace_null)?;
                let (updated, positions) = self.plans.get(schema, || plan(schema, &self.fields))?;
                for &position in positions {
                    let Field { name, schema } = &updated.fields()[position];
                    values[position] = cast(&values[position], &schema.kind)
                        .map_err(|error| error.in_field(name))?;
                }
                Ok(struct_data(updated, values))
            }
        }
    }
}

fn plan(schema: &Schema, casts: &[(Text, Type)]) -> Result<(Arc<Schema>, Vec<usize>), DataError> {
    let mut fields = fields_of(schema)?.to_vec();
    let mut positions = Vec::new();
    for (name, target) in casts {
        if let Some(position) = schema.position(name) {
            let updated = cast_schema(&fields[position].schema, Schema::new(target.clone()));
            fields[position].schema = updated.map_err(|error| error.in_field(name))?;
            positions.push(position);
        }
    }
    let updated = Schema { optional: schema.optional, ..schema.with_type(Type::Struct(fields)) };
    Ok((Arc::new(updated), positions))
}

/// Gives `base` the optionality and the cast default of `original`.
fn cast_schema(original: &Schema, base: Schema) -> Result<Arc<Schema>, DataError> {
    let default = original.default.as_ref().map(|default| cast(default, &base.kind)).transpose()?;
    Ok(Arc::new(Schema { optional: original.optional, default, ..base }))
}

fn cast(value: &Value, target: &Type) -> Result<Value, DataError> {
    let unsupported =
        || DataError::new(format!("cannot cast {} to {}", value.type_name(), target.name()));
    let integer = match (value, target) {
        (Value::Null, _) | (Value::String(_), Type::String) => return Ok(value.clone()),
        (Value::Array(_) | Value::Map(_) | Value::Struct(_), _) => return Err(unsupported()),
        (_, Type::String) => return Ok(text::scalar(value).into()),
        (Value::String(text), _) => {
            return parse(text, target).ok_or_else(|| {
                DataError::new(format!("the string is not a valid {}", target.name()))
            });
        }
        (Value::Float32(number), _) => return Ok(from_float(f64::from(*number), target)),
        (Value::Float64(number), _) => return Ok(from_float(*number, target)),
        (Value::Decimal(number), Type::Float32 | Type::Float64) => {
            return parse(&number.to_string(), target).ok_or_else(unsupported);
        }
        (Value::Decimal(number), _) => number.wrapping_i64(),
        (Value::Bool(value), _) => i64::from(*value),
        (Value::Date(number) | Value::Time(number), _) => i64::from(*number),
        (Value::Timestamp(number), _) => *number,
        _ => value.as_i64().ok_or_else(unsupported)?,
    };
    Ok(from_integer(integer, target))
}

fn from_integer(number: i64, target: &Type) -> Value {
    match target {
        Type::Int8 => Value::Int8(number as i8),
        Type::Int16 => Value::Int16(number as i16),
        Type::Int32 => Value::Int32(number as i32),
        Type::Float32 => Value::Float32(number as f32),
        Type::Float64 => Value::Float64(number as f64),
        Type::Boolean => Value::Bool(number != 0),
        _ => Value::Int64(number),
    }
}

/// Java saturates a float to 32 or 64 bits, and then wraps it to the narrower types.
fn from_float(number: f64, target: &Type) -> Value {
    match target {
        Type::Float32 => Value::Float32(number as f32),
        Type::Float64 => Value::Float64(number),
        Type::Int64 | Type::Boolean => from_integer(number as i64, target),
        _ => from_integer(i64::from(number as i32), target),
    }
}

fn parse(text: &str, target: &Type) -> Option<Value> {
    match target {
        Type::Int8 => text.parse().ok().map(Value::Int8),
        Type::Int16 => text.parse().ok().map(Value::Int16),
        Type::Int32 => text.parse().ok().map(Value::Int32),
        Type::Float32 => parse_float(text).map(Value::Float32),
        Type::Float64 => parse_float(text).map(Value::Float64),
        Type::Boolean => Some(Value::Bool(text.eq_ignore_ascii_case("true"))),
        _ => text.parse().ok().map(Value::Int64),
    }
}

/// Java: `Double.parseDouble`, without hexadecimal numbers.
fn parse_float<F: FromStr>(text: &str) -> Option<F> {
    let text = text.trim_matches(|character| character <= ' ');
    if matches!(text.trim_start_matches(['+', '-']), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    number.parse().ok().filter(|_| number.bytes().any(|byte| byte.is_ascii_digit()))
}
