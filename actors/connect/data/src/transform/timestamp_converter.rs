//! `TimestampConverter`: converts between Unix time, text, and the date and time types.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::{entry, fields_of, into_entries, into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::error::quoted;
use crate::java::{DAY_MS, DatePattern, text};
use crate::{ConfigError, Data, DataError, Logical, Record, Schema, Text, Type, Value};

const DOCUMENTATION: &str = "Converts a field, or the whole key or value, between Unix time (int64), a string, and the \
    types Date, Time and Timestamp. It works in UTC, with a precision of milliseconds.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The field to convert. If it is empty, the whole key or value is converted.
    #[serde(default)]
    field: String,
    /// The type to convert to.
    target_type: Target,
    /// A pattern of Java's `SimpleDateFormat`. It is required to read or write a string.
    #[serde(default)]
    format: String,
    /// The unit of Unix time, on reading and on writing.
    #[serde(default)]
    unix_precision: Precision,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
enum Target {
    #[serde(rename = "string")]
    String,
    #[serde(rename = "unix")]
    Unix,
    Date,
    Time,
    Timestamp,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Precision {
    Seconds,
    #[default]
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

pub(super) fn factories() -> Pair {
    pair("TimestampConverter", DOCUMENTATION, |settings: Settings| {
        let invalid = |reason: &str| ConfigError::invalid("format", &settings.format, reason);
        let pattern = match &*settings.format {
            "" if settings.target_type == Target::String => {
                return Err(invalid("target.type=string needs a date pattern"));
            }
            "" => None,
            format => Some(DatePattern::new(format).map_err(|reason| invalid(&reason))?),
        };
        let format_only = pattern.as_ref().and_then(DatePattern::format_only);
        if let (Some(reason), false) = (format_only, settings.target_type == Target::String) {
            return Err(invalid(reason));
        }
        let field = Text::from(&*settings.field);
        Ok(TimestampConverter {
            conversion: Conversion { settings, field, pattern, format_only },
            schemas: SchemaCache::default(),
        })
    })
}

struct TimestampConverter {
    conversion: Conversion,
    schemas: SchemaCache<Arc<Schema>>,
}

impl PartTransform for TimestampConverter {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        let conversion = &self.conversion;
        let field = &conversion.field;
        match &data.schema {
            None if field.is_empty() || data.value.is_null() => {
                conversion.value(&data.value).map(Data::from)
            }
            None => {
                let mut entries = into_entries(data.value)?;
                let value = entry(&mut entries, field);
                *value = conversion.value(value).map_err(|error| error.in_field(field))?;
                Ok(Value::Map(entries).into())
            }
            Some(schema) if field.is_empty() => {
                check_type(schema)?;
                let updated = self.schemas.get(schema, || Ok(conversion.schema(schema)))?;
                Ok(Data::new(Arc::clone(updated), conversion.value(&data.value)?))
            }
            Some(schema) => {
                let updated = self.schemas.get(schema, || conversion.struct_schema(schema))?;
                conversion.structure(schema, updated, data.value)
            }
        }
    }
}

struct Conversion {
    settings: Settings,
    field: Text,
    pattern: Option<DatePattern>,
    format_only: Option<&'static str>,
}

impl Conversion {
    fn schema(&self, original: &Schema) -> Arc<Schema> {
        let schema = match self.settings.target_type {
            Target::String => Schema::string(),
            Target::Unix => Schema::int64(),
            Target::Date => Schema::date(),
            Target::Time => Schema::time(),
            Target::Timestamp => Schema::timestamp(),
        };
        Arc::new(Schema { optional: original.optional, ..schema })
    }

    fn struct_schema(&self, original: &Arc<Schema>) -> Result<Arc<Schema>, DataError> {
        let mut fields = fields_of(original)?.to_vec();
        if let Some(field) = fields.iter_mut().find(|field| field.name == self.field) {
            field.schema = self.schema(&field.schema);
        }
        let mut updated = Arc::new(Schema {
            optional: original.optional,
            ..original.with_type(Type::Struct(fields))
        });
        if let Some(default) = &original.default {
            let default = self.structure(original, &updated, default.clone())?.value;
            Arc::make_mut(&mut updated).default = Some(default);
        }
        Ok(updated)
    }

    fn structure(
        &self,
        original: &Arc<Schema>,
        updated: &Arc<Schema>,
        value: Value,
    ) -> Result<Data, DataError> {
        if value.is_null() {
            return Ok(Data::new(Arc::clone(updated), value));
        }
        let mut values = into_values(original, value, self.settings.replace_null_with_default)?;
        if let Some(position) = original.position(&self.field) {
            values[position] = check_type(&original.fields()[position].schema)
                .and_then(|()| self.value(&values[position]))
                .map_err(|error| error.in_field(&self.field))?;
        }
        Ok(struct_data(updated, values))
    }

    fn value(&self, value: &Value) -> Result<Value, DataError> {
        let precision = self.settings.unix_precision;
        let instant = match value {
            Value::Null => return Ok(Value::Null),
            Value::String(text) => self.parse(text)?,
            Value::Int64(time) => match precision {
                Precision::Seconds => time.saturating_mul(1000),
                Precision::Milliseconds => *time,
                Precision::Microseconds => time / 1000,
                Precision::Nanoseconds => time / 1_000_000,
            },
            other => text::instant(other).ok_or_else(|| not_a_timestamp(other.type_name()))?,
        };
        Ok(match self.settings.target_type {
            Target::String => self.pattern()?.format(instant).into(),
            Target::Unix => Value::Int64(match precision {
                Precision::Seconds => instant / 1000,
                Precision::Milliseconds => instant,
                Precision::Microseconds => instant.saturating_mul(1000),
                Precision::Nanoseconds => instant.saturating_mul(1_000_000),
            }),
            Target::Date => {
                let too_far = |_| {
                    DataError::new(
                        "the timestamp is outside the range of a date; check unix.precision",
                    )
                };
                Value::Date(instant.div_euclid(DAY_MS).try_into().map_err(too_far)?)
            }
            Target::Time => Value::Time(instant.rem_euclid(DAY_MS) as i32),
            Target::Timestamp => Value::Timestamp(instant),
        })
    }

    fn pattern(&self) -> Result<&DatePattern, DataError> {
        self.pattern
            .as_ref()
            .ok_or_else(|| DataError::new("the timestamp is a string, but format is not set"))
    }

    fn parse(&self, text: &str) -> Result<i64, DataError> {
        if let Some(reason) = self.format_only {
            return Err(DataError::new(reason));
        }
        let mismatch =
            |how| format!("the string {how} the format {}", quoted(&self.settings.format));
        self.pattern()?.parse(text).map_err(|how| DataError::new(mismatch(how)))
    }
}

fn check_type(schema: &Schema) -> Result<(), DataError> {
    match (schema.logical(), &schema.kind) {
        (Some(Logical::Date | Logical::Time | Logical::Timestamp), _)
        | (_, Type::String | Type::Int64) => Ok(()),
        _ => Err(not_a_timestamp(schema.type_name())),
    }
}

fn not_a_timestamp(found: &str) -> DataError {
    DataError::new(format!(
        "a timestamp must be int64, string, date, time or timestamp, not {found}"
    ))
}
