//! The definition of one configuration key, and the coercion of its string value.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Number, Value as Json};

use super::{ConfigError, Properties};

/// The type of a key's value. Kafka: `ConfigDef.Type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum KeyType {
    /// `true` or `false`.
    Boolean,
    /// Any text.
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// Items separated by commas.
    List,
    /// The name of a plugin class.
    Class,
    /// Secret text.
    Password,
}

/// Writes Kafka's name for the type, in upper case.
impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_uppercase())
    }
}

/// The definition of a configuration key. Kafka: `ConfigDef.ConfigKey`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConfigKey {
    /// The key.
    pub name: String,
    /// The type of the value.
    pub kind: KeyType,
    /// Whether the key must be set.
    pub required: bool,
    /// The default, as it would be written in the properties.
    pub default: Option<String>,
    /// What the key does, in Markdown.
    pub documentation: String,
    /// The allowed values, or the allowed items of a list. If it is empty, any value is allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowed: Vec<String>,
    /// The smallest allowed number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<Number>,
    /// The largest allowed number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum: Option<Number>,
    /// Other accepted names of the key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The type of a list's items, if they are not strings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item_kind: Option<KeyType>,
    /// Whether an empty string or list is rejected: `#[schemars(length(min = 1))]`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub non_empty: bool,
    /// Whether the value is a duration, so that a worker without the plugin can check it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_duration: bool,
}

impl ConfigKey {
    /// Defines an optional key without a default or restrictions.
    pub fn new(name: impl Into<String>, kind: KeyType, documentation: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            kind,
            required: false,
            default: None,
            documentation: documentation.into(),
            allowed: Vec::new(),
            minimum: None,
            maximum: None,
            aliases: Vec::new(),
            item_kind: None,
            non_empty: false,
            is_duration: false,
        }
    }

    /// Returns whether `name` is the key or one of its aliases.
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns whether the key stands for `name`. A key that ends in `*` documents all that start like it, which a
    /// configuration reads through a flattened map.
    pub fn covers(&self, name: &str) -> bool {
        let start = self.name.strip_suffix('*');
        self.is_named(name) || start.is_some_and(|start| name.starts_with(start))
    }

    /// Describes the allowed values, such as "an integer from 1 to 10".
    pub fn expected(&self) -> String {
        let kind = self.item_kind.unwrap_or(self.kind);
        let range = match (&self.minimum, &self.maximum) {
            (Some(minimum), Some(maximum)) => format!(" from {minimum} to {maximum}"),
            (Some(minimum), None) => format!(" of at least {minimum}"),
            (None, Some(maximum)) => format!(" of at most {maximum}"),
            (None, None) => String::new(),
        };
        let one = match kind {
            _ if !self.allowed.is_empty() => format!("one of {}", self.allowed.join(", ")),
            KeyType::Boolean => "true or false".into(),
            KeyType::Short => format!("a 16-bit integer{range}"),
            KeyType::Int => format!("a 32-bit integer{range}"),
            KeyType::Long => format!("a 64-bit integer{range}"),
            KeyType::Double => format!("a number{range}"),
            KeyType::Class => "a class name".into(),
            KeyType::List if self.non_empty => {
                return "a comma-separated list of at least one item".into();
            }
            KeyType::List => return "a comma-separated list".into(),
            _ if self.non_empty => "a non-empty string".into(),
            _ => "a string".into(),
        };
        match self.kind {
            KeyType::List => format!("a comma-separated list, each item {one}"),
            _ => one,
        }
    }

    fn find<'a>(&self, properties: &'a Properties) -> Option<(&'a String, &'a String)> {
        std::iter::once(&self.name)
            .chain(&self.aliases)
            .find_map(|name| properties.get_key_value(name))
    }

    /// Returns the coerced value, if the key is set.
    pub(super) fn read(&self, properties: &Properties) -> Result<Option<Json>, ConfigError> {
        let Some((_, text)) = self.find(properties) else {
            if !self.required {
                return Ok(None);
            }
            let (name, expected) = (&self.name, self.expected());
            let message = format!(
                "Missing required configuration \"{name}\" which has no default value: expected {expected}"
            );
            return Err(ConfigError::new(name, message));
        };
        let text = trim(text);
        let value = match self.kind {
            _ if text.is_empty() && self.non_empty => None,
            KeyType::List if text.is_empty() => Some(Json::Array(Vec::new())),
            KeyType::List => {
                let kind = self.item_kind.unwrap_or(KeyType::String);
                text.split(',').map(|item| self.coerce(kind, trim(item))).collect()
            }
            kind => self.coerce(kind, text),
        };
        value
            .map(Some)
            .ok_or_else(|| self.rejected(properties, &format_args!("expected {}", self.expected())))
    }

    fn coerce(&self, kind: KeyType, text: &str) -> Option<Json> {
        if !self.allowed.is_empty() {
            let exact = self.allowed.iter().find(|allowed| *allowed == text);
            let found = exact
                .or_else(|| self.allowed.iter().find(|allowed| allowed.eq_ignore_ascii_case(text)));
            return found.map(|allowed| Json::from(&**allowed));
        }
        let number = match kind {
            KeyType::Boolean => {
                return text.to_ascii_lowercase().parse::<bool>().ok().map(Json::from);
            }
            KeyType::Short => text.parse::<i16>().ok()?.into(),
            KeyType::Int => text.parse::<i32>().ok()?.into(),
            KeyType::Long => text.parse::<i64>().ok()?.into(),
            KeyType::Double => Number::from_f64(text.parse().ok()?)?,
            _ => return Some(text.into()),
        };
        let less = |a: &Number, b: &Number| match (a.as_i64(), b.as_i64()) {
            (Some(a), Some(b)) => a < b,
            _ => a.as_f64() < b.as_f64(),
        };
        let outside = self.minimum.as_ref().is_some_and(|minimum| less(&number, minimum))
            || self.maximum.as_ref().is_some_and(|maximum| less(maximum, &number));
        (!outside).then_some(Json::Number(number))
    }

    /// Returns the error for the key's value, under the name by which it was set.
    pub(super) fn rejected(
        &self,
        properties: &Properties,
        reason: &dyn fmt::Display,
    ) -> ConfigError {
        let (name, text) =
            self.find(properties).map_or((&*self.name, ""), |(name, text)| (name, text));
        if self.kind == KeyType::Password || self.item_kind == Some(KeyType::Password) {
            return ConfigError::invalid(
                name,
                "[hidden]",
                format_args!("expected {}", self.expected()),
            );
        }
        ConfigError::invalid(name, text, reason)
    }
}

/// Removes spaces and control characters from both ends, as Java's `String.trim` does.
fn trim(text: &str) -> &str {
    text.trim_matches(|character| character <= ' ')
}
