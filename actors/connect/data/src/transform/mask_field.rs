//! `MaskField`: overwrites the values of fields.

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{distinct, entry, into_entries, into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::config::enabled;
use crate::{Data, DataError, Decimal, Record, Text, Value};

const DOCUMENTATION: &str = "Overwrites fields with the empty value of their type (0, false, an empty string, array or \
    map, or the epoch), or with a replacement. A null field stays null; a null key or value is an error.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The names of the fields to mask.
    #[schemars(length(min = 1))]
    fields: Vec<String>,
    /// The value to write in place of the empty one. Only strings and numbers can be masked with it.
    #[schemars(length(min = 1))]
    replacement: Option<String>,
    /// Whether a null field is replaced by its schema's default, before masking.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

pub(super) fn factories() -> Pair {
    pair("MaskField", DOCUMENTATION, |settings: Settings| {
        Ok(MaskField {
            fields: distinct(settings.fields),
            number: settings.replacement.as_deref().unwrap_or("0").parse().ok(),
            replacement: settings.replacement.map(Text::from),
            replace_null: settings.replace_null_with_default,
        })
    })
}

struct MaskField {
    fields: Vec<Text>,
    replacement: Option<Text>,
    /// What numbers are masked with, unless the replacement is not a number.
    number: Option<Decimal>,
    replace_null: bool,
}

impl PartTransform for MaskField {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        let Some(schema) = &data.schema else {
            let mut entries = into_entries(data.value)?;
            for name in &self.fields {
                let value = entry(&mut entries, name);
                *value = self.masked(value).map_err(|error| error.in_field(name))?;
            }
            return Ok(Value::Map(entries).into());
        };
        let mut values = into_values(schema, data.value, self.replace_null)?;
        for name in &self.fields {
            if let Some(position) = schema.position(name) {
                values[position] =
                    self.masked(&values[position]).map_err(|error| error.in_field(name))?;
            }
        }
        Ok(struct_data(schema, values))
    }
}

impl MaskField {
    fn masked(&self, value: &Value) -> Result<Value, DataError> {
        let number = || {
            self.number.as_ref().ok_or_else(|| DataError::new("the replacement is not a number"))
        };
        Ok(match (value, &self.replacement) {
            (Value::Null, _) => Value::Null,
            (Value::String(_), replacement) => replacement.clone().unwrap_or_default().into(),
            (Value::Int8(_), _) => Value::Int8(number()?.wrapping_i64() as i8),
            (Value::Int16(_), _) => Value::Int16(number()?.wrapping_i64() as i16),
            (Value::Int32(_), _) => Value::Int32(number()?.wrapping_i64() as i32),
            (Value::Int64(_), _) => Value::Int64(number()?.wrapping_i64()),
            (Value::Float32(_), _) => Value::Float32(number()?.to_f64() as f32),
            (Value::Float64(_), _) => Value::Float64(number()?.to_f64()),
            (Value::Decimal(_), _) => number()?.clone().into(),
            (Value::Bool(_), None) => Value::Bool(false),
            (Value::Date(_), None) => Value::Date(0),
            (Value::Time(_), None) => Value::Time(0),
            (Value::Timestamp(_), None) => Value::Timestamp(0),
            (Value::Array(_), None) => Value::Array(Vec::new()),
            (Value::Map(_), None) => Value::Map(Vec::new()),
            (_, None) => return Err(DataError::new(format!("cannot mask {}", value.type_name()))),
            (_, Some(_)) => {
                return Err(DataError::new(format!(
                    "cannot mask {} with a replacement",
                    value.type_name()
                )));
            }
        })
    }
}
