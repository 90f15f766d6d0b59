//! `SetSchemaMetadata`: sets the name or version of a schema.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::{ConfigError, Data, DataError, Record, Schema, Value};

const DOCUMENTATION: &str = "Sets the name or version of the key's or value's schema. \
    Data without a schema is an error, unless it is null.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The new name of the schema.
    schema_name: Option<String>,
    /// The new version of the schema.
    schema_version: Option<i32>,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

pub(super) fn factories() -> Pair {
    pair("SetSchemaMetadata", DOCUMENTATION, |settings: Settings| {
        if settings.schema_name.is_none() && settings.schema_version.is_none() {
            return Err(ConfigError::new("schema.name", "Set schema.name, schema.version or both"));
        }
        Ok(SetSchemaMetadata { settings, schemas: SchemaCache::default() })
    })
}

struct SetSchemaMetadata {
    settings: Settings,
    schemas: SchemaCache<Arc<Schema>>,
}

impl PartTransform for SetSchemaMetadata {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        let schema = match &data.schema {
            Some(schema) => schema,
            None if data.value.is_null() => return Ok(data),
            None => {
                return Err(DataError::new(
                    "the transform requires a schema, but the data has none",
                ));
            }
        };
        let Settings { schema_name, schema_version, replace_null_with_default } = &self.settings;
        let updated = self.schemas.get(schema, || {
            let mut updated = Schema::clone(schema);
            updated.name = schema_name.as_deref().map(Into::into).or(updated.name);
            updated.version = schema_version.or(updated.version);
            Ok(Arc::new(updated))
        })?;
        Ok(match data.value {
            value @ Value::Struct(_) => {
                struct_data(updated, into_values(schema, value, *replace_null_with_default)?)
            }
            value => Data::new(Arc::clone(updated), value),
        })
    }
}
