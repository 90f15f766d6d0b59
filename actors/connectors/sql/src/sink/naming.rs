//! The table of a record: `table.name.format`.

use odeon_connect::{ConfigError, Value};

use super::config::Vendor;

#[derive(Debug)]
enum Part {
    Text(String),
    Topic,
    /// A field of a change event's `source`.
    Source(String),
}

#[derive(Debug)]
pub(super) struct NameFormat {
    parts: Vec<Part>,
    replaces_dots: bool,
}

impl NameFormat {
    pub(super) fn parse(format: &str, vendor: &Vendor) -> Result<Self, ConfigError> {
        let invalid = || {
            let reason = "expected a name, in which ${topic} and ${source.FIELD} are replaced";
            ConfigError::invalid(vendor.name_format, format, reason)
        };
        if format.is_empty() {
            return Err(invalid());
        }
        let (mut parts, mut rest) = (Vec::new(), format);
        while let Some((text, after)) = rest.split_once("${") {
            let (variable, after) = after.split_once('}').ok_or_else(invalid)?;
            parts.push(Part::Text(text.into()));
            parts.push(match variable.strip_prefix("source.") {
                Some(field) => Part::Source(field.into()),
                None if variable == "topic" => Part::Topic,
                None => return Err(invalid()),
            });
            rest = after;
        }
        parts.push(Part::Text(rest.into()));
        Ok(Self { parts, replaces_dots: vendor.is_debezium })
    }

    pub(super) fn uses_topic(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Topic))
    }

    pub(super) fn uses_source(&self) -> bool {
        let mut parts = self.parts.iter();
        parts.any(|part| matches!(part, Part::Source(_)))
    }

    /// A value from `source` never has a dot, so that it cannot select another schema.
    pub(super) fn apply(&self, topic: &str, source: Option<&Value>) -> Result<String, String> {
        let mut name = String::new();
        for part in &self.parts {
            match part {
                Part::Text(text) => name.push_str(text),
                Part::Topic if self.replaces_dots => name.push_str(&topic.replace('.', "_")),
                Part::Topic => name.push_str(topic),
                Part::Source(field) => {
                    let value = source.and_then(|source| source.get(field)?.as_str());
                    let missing =
                        || format!("the record has no source.{field} for the table's name");
                    name.push_str(&value.ok_or_else(missing)?.replace('.', "_"));
                }
            }
        }
        Ok(name)
    }
}
