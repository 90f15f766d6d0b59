//! Plugin configuration: string properties, parsed into a serde struct.
//!
//! The struct's fields are the keys, with dots for underscores, and their doc comments are the documentation. A field
//! is required unless it is an `Option` or has a serde default. `rename`, `alias`, `flatten` and
//! `#[schemars(range(..))]` work; aliases are not recognised in a struct that uses `flatten`. The default of an enum
//! is documented only if the enum also derives `Serialize`.
//!
//! A `Duration` is written with a unit, such as `30s`, or as a number if its key ends with `.ms`. A map `labels` has
//! the entries of the keys `labels.NAME`.
//!
//! ```
//! use odeon_connect_data::{Properties, config};
//!
//! #[derive(serde::Deserialize, schemars::JsonSchema)]
//! struct Settings {
//!     /// The number of rows in a batch.
//!     batch_size: u32,
//! }
//!
//! let properties = Properties::from([("batch.size".into(), " 500".into())]);
//! assert_eq!(config::parse::<Settings>(&properties).unwrap().batch_size, 500);
//! ```

mod definition;
mod field;
mod key;
mod password;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value as Json;

use definition::Definition;
use field::{FieldKey, Shape};
pub use key::{ConfigKey, KeyType};
pub use password::Password;

/// Configuration keys and their values.
pub type Properties = BTreeMap<String, String>;

/// A plugin's configuration: any type that derives `Deserialize` and `JsonSchema`.
pub trait Config: DeserializeOwned + JsonSchema + 'static {}

impl<C: DeserializeOwned + JsonSchema + 'static> Config for C {}

/// A key is missing or has an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigError {
    /// The key, or an empty string if the error concerns no single key.
    pub key: String,
    /// What is wrong, and which values are allowed.
    pub message: String,
}

impl ConfigError {
    /// Creates an error for a key.
    pub fn new(key: impl Into<String>, message: impl Into<String>) -> Self {
        Self { key: key.into(), message: message.into() }
    }

    /// Creates an error in Kafka's wording, for a value that is not secret.
    pub fn invalid(key: &str, value: &str, reason: impl fmt::Display) -> Self {
        Self::new(
            key,
            format!(
                "Invalid value {} for configuration {key}: {reason}",
                crate::error::quoted(value)
            ),
        )
    }
}

/// Writes the message, after the key unless the message names it.
impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.message.contains(&self.key) {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConfigError {}

/// Returns the keys of a configuration struct.
pub fn definition<C: Config>() -> Vec<ConfigKey> {
    keys_of(Definition::of::<C>(), deserialize_boxed::<C>)
}

fn keys_of(
    definition: Definition,
    deserialize: fn(&mut Entries<'_>) -> Deserialized,
) -> Vec<ConfigKey> {
    let keys = definition.fields.into_iter().map(|FieldKey { serde_name, mut key, shape }| {
        let accepts = |value: Json| {
            let mut entries = Entries::new(vec![(&serde_name, value)]);
            deserialize(&mut entries).is_ok() || !entries.value_rejected
        };
        // A field that parses the text itself may have another syntax.
        key.is_duration = matches!(shape, Shape::Duration)
            && accepts(serde_json::json!({"secs": 1, "nanos": 0}))
            && !accepts("1".into());
        key
    });
    keys.collect()
}

/// Validates properties by the definitions of their keys alone. Unknown keys are ignored.
pub fn check(keys: &[ConfigKey], properties: &Properties) -> Vec<ConfigError> {
    let errors = keys.iter().filter_map(|key| match key.read(properties) {
        Ok(Some(text)) if key.is_duration => field::duration(key, &text, properties).err(),
        read => read.err(),
    });
    errors.collect()
}

/// Parses properties as Kafka does: values are trimmed, booleans and enum values are case-insensitive, and lists are
/// separated by commas. Unknown keys are ignored.
///
/// # Errors
/// Every key that is missing or invalid.
pub fn parse<C: Config>(properties: &Properties) -> Result<C, Vec<ConfigError>> {
    let config = parse_any(&Definition::of::<C>(), properties, deserialize_boxed::<C>)?;
    Ok(*config.downcast::<C>().expect("it was deserialized as this type"))
}

type Deserialized = serde_json::Result<Box<dyn Any>>;

fn deserialize_boxed<C: Config>(entries: &mut Entries<'_>) -> Deserialized {
    Ok(Box::new(C::deserialize(entries)?))
}

/// The part of [`parse`] that is compiled only once.
fn parse_any(
    definition: &Definition,
    properties: &Properties,
    deserialize: fn(&mut Entries<'_>) -> Deserialized,
) -> Result<Box<dyn Any>, Vec<ConfigError>> {
    let mut errors = Vec::new();
    let mut given = Vec::new();
    let error_of = |name: &str, value: Json| {
        let mut entries = Entries::new(vec![(name, value)]);
        let error = deserialize(&mut entries).err();
        error.filter(|_| entries.value_rejected)
    };
    for field in &definition.fields {
        let accepts = |text: &Json| error_of(&field.serde_name, text.clone()).is_none();
        let mut own = std::borrow::Cow::Borrowed(properties);
        if field.key.name.ends_with(".*") {
            // A map does not take the keys of other fields that share its prefix.
            let is_field = |key: &str| definition.fields.iter().any(|one| one.key.is_named(key));
            own.to_mut().retain(|key, _| field.key.is_named(key) || !is_field(key));
        }
        match field.read(&own, &accepts) {
            Ok(Some(value)) => given.push((field, value)),
            Ok(None) => {}
            Err(error) => errors.push(error),
        }
    }
    let mut whole = None;
    if errors.is_empty() {
        let mut entries: Vec<_> =
            given.iter().map(|(field, value)| (&*field.serde_name, value.clone())).collect();
        if definition.takes_other_keys {
            let others = properties
                .iter()
                .filter(|(name, _)| !definition.fields.iter().any(|f| f.key.is_named(name)));
            entries.extend(others.map(|(name, value)| (&**name, Json::from(&**value))));
        }
        match deserialize(&mut Entries::new(entries)) {
            Ok(config) => return Ok(config),
            Err(error) => whole = Some(error),
        }
    }
    // A field's own `Deserialize` may reject a value too. Serde stops at the first, so try each field alone.
    for (field, value) in given {
        if let Some(error) = error_of(&field.serde_name, value) {
            errors.push(field.key.rejected(properties, &error));
        }
    }
    if let Some(error) = whole
        && errors.is_empty()
    {
        let secret = definition.fields.iter().any(|field| field.key.kind == KeyType::Password);
        let reason = if secret { "a value was rejected".to_owned() } else { error.to_string() };
        errors.push(ConfigError::new("", format!("Invalid configuration: {reason}")));
    }
    Err(errors)
}

/// The serde default of a boolean key that is true unless it is set.
pub fn enabled() -> bool {
    true
}

/// Presents coerced values to a struct's `Deserialize`, and notes whether it rejected one of them.
struct Entries<'a> {
    entries: std::vec::IntoIter<(&'a str, Json)>,
    value: Json,
    value_rejected: bool,
}

impl<'a> Entries<'a> {
    fn new(entries: Vec<(&'a str, Json)>) -> Self {
        Self { entries: entries.into_iter(), value: Json::Null, value_rejected: false }
    }
}

impl<'de> Deserializer<'de> for &mut Entries<'_> {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_map(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option seq tuple tuple_struct map
        struct enum identifier ignored_any
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = serde_json::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Self::Error> {
        let Some((name, value)) = self.entries.next() else {
            return Ok(None);
        };
        self.value = value;
        let name: de::value::StrDeserializer<'_, Self::Error> = name.into_deserializer();
        seed.deserialize(name).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, Self::Error> {
        seed.deserialize(self.value.take()).inspect_err(|_| self.value_rejected = true)
    }
}
