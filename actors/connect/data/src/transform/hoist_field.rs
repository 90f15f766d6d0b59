//! `HoistField`: wraps the key or value in a struct or map with one field.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::struct_data;
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::{Data, DataError, Record, Schema, Text, Value};

const DOCUMENTATION: &str = "Wraps the key or value, even a null, in a struct with one field, or \
    in a map if it has no schema.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The name of the field.
    #[schemars(length(min = 1))]
    field: String,
}

pub(super) fn factories() -> Pair {
    pair("HoistField", DOCUMENTATION, |settings: Settings| {
        Ok(HoistField { field: settings.field.into(), schemas: SchemaCache::default() })
    })
}

struct HoistField {
    field: Text,
    schemas: SchemaCache<Arc<Schema>>,
}

impl PartTransform for HoistField {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        let Some(schema) = &data.schema else {
            return Ok(Value::Map(vec![(self.field.clone().into(), data.value)]).into());
        };
        if data.value.is_null() && !schema.optional {
            return Err(schema.mismatch(&data.value));
        }
        let wrap = || Ok(Arc::new(Schema::structure([(self.field.clone(), Arc::clone(schema))])));
        Ok(struct_data(self.schemas.get(schema, wrap)?, vec![data.value]))
    }
}
