//! Reads one field of a configuration struct: from one key, or for a map from all keys below its name.

use std::time::Duration;

use serde_json::{Map, Value as Json, json};

use super::{ConfigError, ConfigKey, Properties};

#[derive(Clone)]
pub(super) struct FieldKey {
    pub(super) serde_name: String,
    pub(super) key: ConfigKey,
    pub(super) shape: Shape,
}

#[derive(Clone)]
pub(super) enum Shape {
    /// What [`ConfigKey::kind`] describes.
    Plain,
    Duration,
    /// The key is `NAME.*`, with the alias `NAME`.
    Map {
        entry: Box<FieldKey>,
        has_default: bool,
    },
}

impl FieldKey {
    /// Returns the field's value, if it is set. `accepts` returns whether the field's `Deserialize` takes a value: one
    /// that parses a duration or a map itself gets the text.
    pub(super) fn read(
        &self,
        properties: &Properties,
        accepts: &dyn Fn(&Json) -> bool,
    ) -> Result<Option<Json>, ConfigError> {
        let rejected = |reason: &str| self.key.rejected(properties, &reason);
        let prefix = self.key.name.trim_end_matches('*');
        match (&self.shape, self.key.read(properties)?) {
            (Shape::Plain, value) | (Shape::Duration, value @ None) => Ok(value),
            (_, Some(text)) if accepts(&text) => Ok(Some(text)),
            (Shape::Duration, Some(text)) => duration(&self.key, &text, properties).map(Some),
            (Shape::Map { .. }, Some(_)) => {
                Err(rejected(&format!("expected a key {prefix}NAME for each entry")))
            }
            (Shape::Map { entry, has_default }, None) => {
                let (mut entry, mut entries) = (entry.clone(), Map::new());
                for key in properties.keys().filter(|key| key.starts_with(prefix)) {
                    entry.key.name.clone_from(key);
                    let value = entry.read(properties, &|_| false)?;
                    entries.extend(value.map(|value| (key[prefix.len()..].to_owned(), value)));
                }
                Ok((!entries.is_empty() || !has_default).then_some(entries.into()))
            }
        }
    }
}

/// A number needs a unit, unless the key ends with `.ms` as Kafka's do.
pub(super) fn duration(
    key: &ConfigKey,
    text: &Json,
    properties: &Properties,
) -> Result<Json, ConfigError> {
    let text = text.as_str().unwrap_or_default();
    let millis = text.parse().ok().filter(|_| key.name.ends_with(".ms"));
    let parsed = millis.map(Duration::from_millis).or_else(|| humantime::parse_duration(text).ok());
    let expected = "expected a duration with a unit, such as 500ms, 30s or 1h 30m";
    parsed.map(|duration| json!(duration)).ok_or_else(|| key.rejected(properties, &expected))
}
