//! Derives the definitions of keys from a configuration struct's JSON Schema.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeSeed, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;

use super::field::{FieldKey, Shape};
use super::{Config, ConfigKey, KeyType};

pub(super) struct Definition {
    /// The fields, in the order of their declaration.
    pub(super) fields: Vec<FieldKey>,
    /// Whether the type is a map or flattens one, and so receives the keys that are not fields.
    pub(super) takes_other_keys: bool,
}

impl Definition {
    pub(super) fn of<C: Config>() -> Self {
        let names = serde_names(|probe| drop(C::deserialize(probe)));
        Self::new(SchemaGenerator::into_root_schema_for::<C>, &names)
    }

    fn new(generate: fn(SchemaGenerator) -> Schema, names: &[(&str, u64)]) -> Self {
        let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let schema = generate(settings.into_generator()).to_value();
        let position = |name: &str| names.iter().position(|(known, _)| *known == name);
        let mut fields = Vec::new();
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let mut key = key(name, property);
            key.required = items(&schema["required"]).any(|required| required == name);
            if let Some(index) = position(name) {
                let same =
                    names.iter().filter(|(other, field)| *field == names[index].1 && other != name);
                key.aliases = same.map(|(alias, _)| alias.replace('_', ".")).collect();
            }
            fields.push(field(name, key, property));
        }
        fields.sort_by_key(|field| position(&field.serde_name));
        let others = &schema["additionalProperties"];
        Self { fields, takes_other_keys: others.is_object() || others == true }
    }
}

fn items(array: &Json) -> impl Iterator<Item = &Json> {
    array.as_array().into_iter().flatten()
}

/// Returns the schema of `T` for that of `Option<T>`.
fn without_null(schema: &Json) -> &Json {
    items(&schema["anyOf"]).find(|choice| choice["type"] != "null").unwrap_or(schema)
}

/// Recognises durations and maps, which JSON Schema describes as objects.
fn field(name: &str, mut described: ConfigKey, property: &Json) -> FieldKey {
    let schema = without_null(property);
    let values = &schema["additionalProperties"];
    let shape = if items(&schema["required"]).eq(&[Json::from("secs"), Json::from("nanos")]) {
        if let Ok(default) = Duration::deserialize(&property["default"]) {
            described.default = Some(humantime::format_duration(default).to_string());
        }
        Shape::Duration
    } else if values.is_object() || values == true {
        let entry = Box::new(field(name, key(name, values), values));
        if entry.key.kind == KeyType::Password {
            described.kind = KeyType::Password;
        }
        described.aliases.insert(0, described.name.clone());
        described.name += ".*";
        described.default = None;
        let has_default = !std::mem::take(&mut described.required);
        Shape::Map { entry, has_default }
    } else {
        Shape::Plain
    };
    FieldKey { serde_name: name.to_owned(), key: described, shape }
}

fn key(name: &str, property: &Json) -> ConfigKey {
    let schema = without_null(property);
    let paragraphs = property["description"].as_str().unwrap_or_default().split("\n\n");
    let documentation: Vec<_> = paragraphs.map(|paragraph| paragraph.replace('\n', " ")).collect();
    let mut key = ConfigKey::new(name.replace('_', "."), kind(schema), documentation.join("\n\n"));
    key.default = text(&property["default"]).filter(|_| key.kind != KeyType::Password);
    key.non_empty =
        [&schema["minLength"], &schema["minItems"]].iter().any(|least| least.as_u64() > Some(0));
    let mut scalar = schema;
    if key.kind == KeyType::List {
        scalar = without_null(&schema["items"]);
        key.item_kind = Some(kind(scalar)).filter(|kind| *kind != KeyType::String);
    }
    let choices = std::iter::once(scalar).chain(items(&scalar["oneOf"]));
    let values = choices.flat_map(|choice| items(&choice["enum"]).chain([&choice["const"]]));
    key.allowed = values.filter_map(Json::as_str).map(String::from).collect();
    key.minimum = scalar["minimum"].as_number().cloned();
    key.maximum = scalar["maximum"].as_number().cloned();
    if scalar["format"] == "uint32" {
        key.maximum.get_or_insert(u32::MAX.into());
    }
    key
}

fn kind(schema: &Json) -> KeyType {
    let kind = items(&schema["type"]).find(|kind| *kind != "null").unwrap_or(&schema["type"]);
    match (kind.as_str(), schema["format"].as_str()) {
        (Some("boolean"), _) => KeyType::Boolean,
        (Some("integer"), Some("int8" | "uint8" | "int16")) => KeyType::Short,
        (Some("integer"), Some("uint16" | "int32")) => KeyType::Int,
        (Some("integer"), _) => KeyType::Long,
        (Some("number"), _) => KeyType::Double,
        (Some("array"), _) => KeyType::List,
        (_, Some("password")) => KeyType::Password,
        (_, Some("class")) => KeyType::Class,
        _ => KeyType::String,
    }
}

/// Writes a default as a property value.
fn text(value: &Json) -> Option<String> {
    match value {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        Json::Array(items) => Some(items.iter().filter_map(text).collect::<Vec<_>>().join(",")),
        other => Some(other.to_string()),
    }
}

/// Returns the names that a struct accepts, in order, each with a number that identifies its field.
///
/// JSON Schema has neither aliases nor the order of fields. Serde's derived code lists all names, and deserializes
/// each to a variant of a private enum; names with the same variant are aliases of one field.
fn serde_names(deserialize: fn(&mut Probe)) -> Vec<(&'static str, u64)> {
    let mut probe = Probe::default();
    deserialize(&mut probe);
    let identify = |name: &&'static str| {
        let mut probe = Probe { name, ..Probe::default() };
        deserialize(&mut probe);
        Some((*name, probe.field?))
    };
    probe.names.iter().filter_map(identify).collect()
}

/// A deserializer that offers one field name and then fails.
#[derive(Default)]
struct Probe {
    name: &'static str,
    names: &'static [&'static str],
    field: Option<u64>,
}

impl<'de> Deserializer<'de> for &mut Probe {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("not a struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names = names;
        visitor.visit_map(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de> MapAccess<'de> for Probe {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let variant = seed.deserialize(StrDeserializer::<Error>::new(self.name))?;
        let mut hasher = DefaultHasher::new();
        std::mem::discriminant(&variant).hash(&mut hasher);
        // A hand-written `Deserialize` may read names as strings, which have no variants.
        self.field = (size_of::<K::Value>() <= 2).then(|| hasher.finish());
        Err(Error::custom("probed"))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("probed"))
    }
}
