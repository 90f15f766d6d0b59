//! `ExtractField`: replaces the key or value with one of its fields.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::{fields_of, into_entries, into_values};
use super::{Pair, PartTransform, pair};
use crate::config::enabled;
use crate::error::quoted;
use crate::{ConfigError, Data, DataError, Record, Value};

const DOCUMENTATION: &str = "Replaces the key or value with one of its fields. A null stays null. A field that is \
    absent gives null in a map, and is an error in a struct.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The name of the field, or with `field.syntax.version=V2` its path.
    field: String,
    /// With `V2`, dots separate the names of nested fields, and backticks enclose a name that contains dots.
    #[serde(default)]
    field_syntax_version: Syntax,
    /// Whether a null field is replaced by its schema's default.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
enum Syntax {
    #[default]
    V1,
    V2,
}

pub(super) fn factories() -> Pair {
    pair("ExtractField", DOCUMENTATION, |settings: Settings| {
        let path = match settings.field_syntax_version {
            Syntax::V1 => vec![settings.field],
            Syntax::V2 => split_path(&settings.field).ok_or_else(|| {
                ConfigError::invalid("field", &settings.field, "a backtick is not closed")
            })?,
        };
        Ok(ExtractField { path, replace_null: settings.replace_null_with_default })
    })
}

/// Splits a path at its dots. A name in backticks ends at a backtick before a dot or the end, unless that is escaped.
fn split_path(path: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut segments = path.split('.');
    while let Some(segment) = segments.next() {
        let Some(mut segment) = segment.strip_prefix('`') else {
            names.push(segment.to_owned());
            continue;
        };
        let mut name = String::new();
        loop {
            if let Some(start) = segment.strip_suffix("\\`") {
                name.extend([start, "`."]);
            } else if let Some(end) = segment.strip_suffix('`') {
                names.push(name + end);
                break;
            } else {
                name.extend([segment, "."]);
            }
            segment = segments.next()?;
        }
    }
    Some(names)
}

struct ExtractField {
    path: Vec<String>,
    replace_null: bool,
}

impl PartTransform for ExtractField {
    fn apply(&mut self, data: Data, _: &mut Record) -> Result<Data, DataError> {
        self.path.iter().try_fold(data, |Data { schema, value }, name| {
            let Some(schema) = schema else {
                let entries = if value.is_null() { Vec::new() } else { into_entries(value)? };
                let found = entries.into_iter().find(|(key, _)| key.as_str() == Some(name));
                return Ok(found.map_or(Data::NULL, |(_, value)| value.into()));
            };
            let fields = fields_of(&schema)?;
            let unknown = || DataError::new(format!("the struct has no field {}", quoted(name)));
            let position = schema.position(name).ok_or_else(unknown)?;
            let value = match value {
                Value::Null => Value::Null,
                value => into_values(&schema, value, self.replace_null)?.swap_remove(position),
            };
            Ok(Data::new(Arc::clone(&fields[position].schema), value))
        })
    }
}
