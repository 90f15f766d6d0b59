//! `ValueToKey`: builds the key from fields of the value.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{as_struct, copy_field, distinct, require_map, struct_data};
use super::{adopt_struct_schema, whole};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::{Data, DataError, Factory, Record, Schema, Text, Transform, Value};

const DOCUMENTATION: &str = "Replaces the key with a struct or map of some of the value's fields. Follow it with \
    `ExtractField$Key` to get a plain key. A null value is an error.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The fields of the value that form the key.
    #[schemars(length(min = 1))]
    fields: Vec<String>,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

pub(super) fn factory() -> Factory<dyn Transform> {
    whole("ValueToKey", DOCUMENTATION, |settings: Settings| {
        let replace_null = settings.replace_null_with_default;
        Ok(ValueToKey {
            fields: distinct(settings.fields),
            replace_null,
            plans: SchemaCache::default(),
        })
    })
}

struct ValueToKey {
    fields: Vec<Text>,
    replace_null: bool,
    /// The key's schema, and the positions of its fields in the value.
    plans: SchemaCache<(Arc<Schema>, Vec<usize>)>,
}

impl Transform for ValueToKey {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        adopt_struct_schema(&mut record.value);
        let Data { schema, value } = &record.value;
        record.key = if let Some(schema) = schema {
            let value = as_struct(schema, value)?;
            let (key_schema, positions) = self.plans.get(schema, || {
                let positions = self.fields.iter().map(|name| value.index(name)).collect::<Result<
                    Vec<_>,
                    _,
                >>(
                )?;
                let fields = positions.iter().map(|position| schema.fields()[*position].clone());
                Ok((Arc::new(Schema::structure(fields)), positions))
            })?;
            let values =
                positions.iter().map(|position| copy_field(value, *position, self.replace_null));
            struct_data(key_schema, values.collect())
        } else {
            require_map(value)?;
            let entries = self
                .fields
                .iter()
                .map(|name| (name.clone().into(), value.get(name).cloned().into()));
            Value::Map(entries.collect()).into()
        };
        Ok(Some(record))
    }
}
