//! `Flatten`: moves the fields of nested structs or maps to the top level.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{Entries, copy_field, fields_of, into_entries, into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::json::unique;
use crate::{Data, DataError, Field, Record, Schema, Text, Type, Value};

const DOCUMENTATION: &str = "Moves the fields of nested structs, or of nested maps without a schema, to the top \
    level, with names such as `address.city`. Arrays stay as they are. A field with a map schema is an error.";

/// Every name repeats the names of its parents, so the names can be much larger than the record.
const MAX_NAME_BYTES: usize = 16 << 20;

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The text between the name of a field and the name of its parent.
    #[serde(default = "dot")]
    delimiter: String,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

fn dot() -> String {
    ".".into()
}

pub(super) fn factories() -> Pair {
    pair("Flatten", DOCUMENTATION, |settings| {
        Ok(Flatten { settings, schemas: SchemaCache::default() })
    })
}

struct Flatten {
    settings: Settings,
    schemas: SchemaCache<Arc<Schema>>,
}

impl PartTransform for Flatten {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        let mut names = Names { delimiter: &self.settings.delimiter, bytes: 0 };
        match &data.schema {
            _ if data.value.is_null() => Ok(data),
            None => {
                let mut flat = Vec::new();
                names.flatten_map("", into_entries(data.value)?, &mut flat)?;
                Ok(Value::Map(unique(flat)).into())
            }
            Some(schema) => {
                let updated = self.schemas.get(schema, || {
                    let mut flat = Vec::new();
                    names.flatten_schema(
                        "",
                        schema,
                        schema.optional,
                        schema.default.as_ref(),
                        &mut flat,
                    )?;
                    Ok(Arc::new(schema.with_type(Type::checked_struct(flat)?)))
                })?;
                let mut flat = Vec::with_capacity(updated.fields().len());
                flatten_struct(
                    schema,
                    data.value,
                    self.settings.replace_null_with_default,
                    &mut flat,
                )?;
                Ok(struct_data(updated, flat))
            }
        }
    }
}

/// Builds the names of flattened fields, within their limit.
struct Names<'a> {
    delimiter: &'a str,
    bytes: usize,
}

impl Names<'_> {
    fn join(&mut self, prefix: &str, name: &Text) -> Result<Text, DataError> {
        self.bytes += prefix.len() + self.delimiter.len() + name.len();
        if self.bytes > MAX_NAME_BYTES {
            return Err(DataError::new(format!(
                "the flattened names exceed the limit of {MAX_NAME_BYTES} bytes"
            )));
        }
        Ok(if prefix.is_empty() {
            name.clone()
        } else {
            [prefix, self.delimiter, name].concat().into()
        })
    }

    fn flatten_map(
        &mut self,
        prefix: &str,
        entries: Entries,
        flat: &mut Entries,
    ) -> Result<(), DataError> {
        for (key, value) in entries {
            let Value::String(key) = key else {
                return Err(DataError::new(format!(
                    "cannot flatten a map with a key of type {}",
                    key.type_name()
                )));
            };
            let name = self.join(prefix, &key)?;
            match value {
                Value::Map(nested) => self.flatten_map(&name, nested, flat)?,
                value => flat.push((name.into(), value)),
            }
        }
        Ok(())
    }

    /// A field inherits optionality and defaults from its parents.
    fn flatten_schema(
        &mut self,
        prefix: &str,
        schema: &Schema,
        optional: bool,
        default: Option<&Value>,
        flat: &mut Vec<Field>,
    ) -> Result<(), DataError> {
        for (position, field) in fields_of(schema)?.iter().enumerate() {
            let name = self.join(prefix, &field.name)?;
            let optional = optional || field.schema.optional;
            let default = field.schema.default.clone().or_else(|| match default {
                Some(Value::Struct(parent)) if position < parent.values.len() => {
                    Some(copy_field(parent, position, false)).filter(|value| !value.is_null())
                }
                _ => None,
            });
            match &field.schema.kind {
                Type::Struct(_) => {
                    self.flatten_schema(&name, &field.schema, optional, default.as_ref(), flat)?
                }
                Type::Map(..) => {
                    return Err(
                        DataError::new("cannot flatten a map that has a schema").in_field(&name)
                    );
                }
                kind => flat.push(Field::new(
                    name,
                    Schema { optional, default, ..field.schema.with_type(kind.clone()) },
                )),
            }
        }
        Ok(())
    }
}

/// Appends the values of a struct's leaves. All leaves of a null struct are null.
fn flatten_struct(
    schema: &Arc<Schema>,
    value: Value,
    replace_null: bool,
    flat: &mut Vec<Value>,
) -> Result<(), DataError> {
    let present = !value.is_null();
    let mut values =
        if present { into_values(schema, value, false)? } else { Vec::new() }.into_iter();
    for field in schema.fields() {
        match (&field.schema.kind, values.next().unwrap_or_default(), &field.schema.default) {
            (Type::Struct(_), value, _) => {
                flatten_struct(&field.schema, value, replace_null, flat)?
            }
            (_, Value::Null, Some(default)) if present && replace_null => {
                flat.push(default.clone())
            }
            (_, value, _) => flat.push(value),
        }
    }
    Ok(())
}
