//! `ReplaceField`: removes and renames fields.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::fields::{into_entries, into_values, struct_data};
use super::{Pair, PartTransform, pair};
use crate::cache::SchemaCache;
use crate::config::enabled;
use crate::json::unique;
use crate::{ConfigError, Data, DataError, Field, Record, Schema, Text, Type, Value};

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The fields to remove. This takes precedence over `include`.
    #[serde(default, alias = "blacklist")]
    exclude: BTreeSet<String>,
    /// The fields to keep. If it is empty, all fields are kept.
    #[serde(default, alias = "whitelist")]
    include: BTreeSet<String>,
    /// Pairs `old:new` of field names. `exclude` and `include` refer to the old names.
    #[serde(default)]
    renames: Vec<String>,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

pub(super) fn factories() -> Pair {
    pair(
        "ReplaceField",
        "Removes and renames fields. A null key or value stays null.",
        |settings: Settings| {
            let rename = |item: &String| match item.split_once(':') {
                Some((old, new)) if !new.is_empty() && !new.contains(':') => {
                    Ok((old.to_owned(), new.into()))
                }
                _ => Err(ConfigError::invalid(
                    "renames",
                    item,
                    "expected pairs old:new, separated by commas",
                )),
            };
            let renames = settings.renames.iter().map(rename).collect::<Result<_, _>>()?;
            Ok(ReplaceField { rules: Rules { settings, renames }, plans: SchemaCache::default() })
        },
    )
}

struct Rules {
    settings: Settings,
    renames: BTreeMap<String, Text>,
}

impl Rules {
    fn keeps(&self, name: &str) -> bool {
        let Settings { exclude, include, .. } = &self.settings;
        !exclude.contains(name) && (include.is_empty() || include.contains(name))
    }
}

struct ReplaceField {
    rules: Rules,
    /// The new schema, and whether each old field is kept.
    plans: SchemaCache<(Arc<Schema>, Vec<bool>)>,
}

impl PartTransform for ReplaceField {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        let rules = &self.rules;
        match &data.schema {
            _ if data.value.is_null() => Ok(data),
            None => {
                let mut entries = into_entries(data.value)?;
                entries.retain(|(key, _)| {
                    key.as_str().map_or(rules.settings.include.is_empty(), |name| rules.keeps(name))
                });
                for (key, _) in &mut entries {
                    if let Some(new) = key.as_str().and_then(|name| rules.renames.get(name)) {
                        *key = new.clone().into();
                    }
                }
                Ok(Value::Map(if rules.renames.is_empty() { entries } else { unique(entries) })
                    .into())
            }
            Some(schema) => {
                let mut values =
                    into_values(schema, data.value, rules.settings.replace_null_with_default)?;
                let (updated, kept) = self.plans.get(schema, || {
                    let fields =
                        schema.fields().iter().filter(|field| rules.keeps(&field.name)).map(
                            |field| {
                                let name = rules.renames.get(&*field.name).unwrap_or(&field.name);
                                Field::new(name.clone(), Arc::clone(&field.schema))
                            },
                        );
                    let updated = schema.with_type(Type::checked_struct(fields.collect())?);
                    Ok((
                        Arc::new(updated),
                        schema.fields().iter().map(|field| rules.keeps(&field.name)).collect(),
                    ))
                })?;
                let mut kept = kept.iter();
                values.retain(|_| kept.next() == Some(&true));
                Ok(struct_data(updated, values))
            }
        }
    }
}
