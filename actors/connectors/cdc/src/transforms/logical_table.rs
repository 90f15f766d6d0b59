//! `ByLogicalTableRouter`, which sends the events of several tables to one topic.

use std::sync::Arc;

use odeon_connect::data::{DataError, Factory, Field, SchemaCache, Struct, Text};
use odeon_connect::data::{TopicCache, Transform};
use odeon_connect::{ConfigError, Record, Schema, Value};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Rewrite, envelope_schema, with_fields};
use crate::config::NameAdjustment;

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// A regular expression. A record is unchanged unless its whole topic name matches.
    topic_regex: String,
    /// The new topic name. `$1` or `${name}` stands for a group of the match.
    topic_replacement: String,
    /// Whether the key gets a field that identifies the table. Default: true.
    key_enforce_uniqueness: Option<bool>,
    /// The name of that field. Default: `__dbz__physicalTableIdentifier`, or `__dbz__sourceIdentifier` in
    /// `ToLogicalTopicRouter`.
    key_field_name: Option<String>,
    /// A regular expression on the old topic name, which is the field's value unless this matches.
    #[serde(default)]
    key_field_regex: String,
    /// The field's value if `key.field.regex` matches.
    #[serde(default)]
    key_field_replacement: String,
    /// How schema names are adjusted for Avro.
    #[serde(default)]
    schema_name_adjustment_mode: NameAdjustment,
}

pub(super) fn factories() -> [Factory<dyn Transform>; 2] {
    let factory = |name: &str, documentation, key_field: &'static str| {
        let class = format!("io.debezium.transforms.{name}");
        Factory::<dyn Transform>::new(class, documentation, move |settings| {
            let router = Router::new(settings, key_field);
            Ok(Box::new(router.map_err(|error| vec![error])?))
        })
    };
    [
        factory(
            "ByLogicalTableRouter",
            "Sends the change events of several tables, such as shards, to one topic.",
            "__dbz__physicalTableIdentifier",
        ),
        factory(
            "ToLogicalTopicRouter",
            "The new name of `ByLogicalTableRouter`, with another default for `key.field.name`.",
            "__dbz__sourceIdentifier",
        ),
    ]
}

struct Router {
    topic: Rewrite,
    table: Option<Rewrite>,
    key_field: Option<Field>,
    /// For each old topic that matches, the new topic and the table's identifier.
    routes: TopicCache<Option<(Arc<str>, Text)>>,
    names: NameAdjustment,
    keys: Renamed,
    envelopes: Renamed,
}

impl Router {
    fn new(settings: Settings, key_field: &str) -> Result<Self, ConfigError> {
        let (regex, replacement) = (&settings.key_field_regex, &settings.key_field_replacement);
        if !regex.is_empty() && replacement.is_empty() {
            let reason = "key.field.replacement is required with key.field.regex";
            return Err(ConfigError::new("key.field.replacement", reason));
        }
        let table = (!regex.is_empty()).then(|| Rewrite::new("key.field", regex, replacement));
        let key_field = settings.key_field_name.as_deref().unwrap_or(key_field);
        let is_unique = settings.key_enforce_uniqueness != Some(false);
        Ok(Self {
            topic: Rewrite::new("topic", &settings.topic_regex, &settings.topic_replacement)?,
            table: table.transpose()?,
            key_field: is_unique.then(|| Field::new(key_field, Schema::string())),
            routes: TopicCache::default(),
            names: settings.schema_name_adjustment_mode,
            keys: Renamed::default(),
            envelopes: Renamed::default(),
        })
    }
}

/// The new schema for each old one, with the topic that it is named after.
#[derive(Default)]
struct Renamed(SchemaCache<(Arc<str>, Arc<Schema>)>);

impl Renamed {
    fn get(
        &mut self,
        old: &Arc<Schema>,
        topic: &Arc<str>,
        derive: impl Fn() -> Result<Schema, DataError>,
    ) -> Result<Arc<Schema>, DataError> {
        let entry = || Ok((Arc::clone(topic), derive()?.into()));
        match self.0.get(old, entry)? {
            (known, schema) if known == topic => Ok(Arc::clone(schema)),
            _ => derive().map(Arc::new),
        }
    }
}

fn renamed(old: &Schema, name: String, fields: Vec<Field>) -> Result<Schema, DataError> {
    let mut schema = with_fields(old, fields)?.named(name);
    schema.optional = old.optional;
    Ok(schema)
}

fn is_row(field: &Field) -> bool {
    matches!(&*field.name, "before" | "after") && !field.schema.fields().is_empty()
}

fn rename_envelope(old: &Schema, topic: &str) -> Result<Schema, DataError> {
    let mut fields = old.fields().to_vec();
    for row in fields.iter_mut().filter(|field| is_row(field)) {
        let columns = row.schema.fields().to_vec();
        row.schema = renamed(&row.schema, format!("{topic}.Value"), columns)?.into();
    }
    renamed(old, format!("{topic}.Envelope"), fields)
}

impl Transform for Router {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        let old = &record.topic;
        let route = self.routes.get(old, || {
            let topic = self.topic.apply(old).filter(|topic| !topic.is_empty())?;
            let table = self.table.as_ref().and_then(|table| table.apply(old));
            Some((topic, table.as_deref().unwrap_or(old).into()))
        });
        let Some((topic, table)) = route else {
            return Ok(Some(record));
        };
        match std::mem::take(&mut record.key).value {
            Value::Null => {}
            Value::Struct(key) => {
                let old = key.schema();
                let schema = self.keys.get(old, &topic, || {
                    let fields = old.fields().iter().chain(&self.key_field).cloned();
                    renamed(old, self.names.schema(&topic) + ".Key", fields.collect())
                })?;
                let mut values = key.into_values();
                values.extend(self.key_field.as_ref().map(|_| table.into()));
                record.key = Struct::new(schema, values)?.into();
            }
            other => {
                let found = other.type_name();
                let message = format!("the key must be a struct with a schema, but is {found}");
                return Err(DataError::new(message));
            }
        }
        if let Some(old) = envelope_schema(&record.value) {
            let derive = || rename_envelope(old, &self.names.schema(&topic));
            let schema = self.envelopes.get(old, &topic, derive)?;
            if let Value::Struct(envelope) = std::mem::take(&mut record.value).value {
                let values = envelope.into_values().into_iter().zip(schema.fields());
                let values = values.map(|(value, field)| match value {
                    Value::Struct(row) if is_row(field) => {
                        Struct::new(Arc::clone(&field.schema), row.into_values()).map(Value::from)
                    }
                    other => Ok(other),
                });
                let values = values.collect::<Result<_, _>>()?;
                record.value = Struct::new(schema, values)?.into();
            }
        }
        record.topic = topic;
        Ok(Some(record))
    }
}
