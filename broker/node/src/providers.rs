//! Resolves `${file:PATH:KEY}`, `${directory:PATH:FILE}` and `${env:NAME}` in the operator's own configuration.
//!
//! Nothing that arrives in a request passes through here.

use std::fmt::Display;

use odeon_connect::Secrets;
use odeon_model::config::{BrokerConfig, ConfigError, ConfigMap};

const PROVIDERS: &str = "config.providers";

/// Properties whose references are replaced, without the keys that define the providers.
#[allow(missing_debug_implementations, reason = "it holds secrets")]
pub struct Resolved {
    /// They include the substituted values.
    pub properties: ConfigMap,
    /// The substituted values.
    secrets: Secrets,
}

impl Resolved {
    /// Returns the text of an error without the substituted values, which may come from any file.
    pub fn mask(&self, error: &dyn Display) -> String {
        self.secrets.mask(&error.to_string())
    }
}

/// Resolves the references to the providers that `config.providers` lists. Reads files.
pub fn resolve(submitted: &ConfigMap) -> Result<Resolved, ConfigError> {
    let (mut properties, mut secrets) = (submitted.clone(), Vec::new());
    if properties.get(PROVIDERS).is_some_and(|list| !list.trim().is_empty()) {
        (properties, secrets) = odeon_connect::resolve_own_references(&properties)
            .map_err(|error| ConfigError::new(PROVIDERS, error.to_string()))?;
        properties.retain(|key, _| !key.starts_with(PROVIDERS));
    }
    Ok(Resolved { properties, secrets: Secrets::of(&secrets).beside(submitted, &[]) })
}

/// Like [`BrokerConfig::from_properties`], but first resolves `${file:PATH:KEY}`, `${directory:PATH:FILE}` and
/// `${env:NAME}` with the providers that `config.providers` lists. `odeon start` and [`crate::NodeBuilder`] do this.
///
/// # Errors
/// A reference cannot be resolved, or the result is invalid. The error repeats no resolved value.
pub fn resolve_config(properties: &ConfigMap) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    let resolved = resolve(properties)?;
    BrokerConfig::from_properties(&resolved.properties).map_err(|mut error| {
        let is_resolved = properties.get(&error.key) != resolved.properties.get(&error.key);
        // The message may have only a part of the value, which masking would miss.
        error.message = match is_resolved {
            true => format!(
                "Invalid value for configuration {}, which a config provider supplied",
                error.key
            ),
            false if properties.get(&error.key).is_some_and(|it| it.starts_with(['"', '\''])) => {
                format!(
                    "{}; quotes are part of a property's value, so remove them",
                    resolved.mask(&error)
                )
            }
            false => resolved.mask(&error),
        };
        error
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_around_an_invalid_value_are_named() {
        let properties = [
            ("auto.create.topics.enable", "\"false\""),
            ("controller.listener.names", "C"),
            ("node.id", "1"),
            ("process.roles", "broker"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let error = resolve_config(&properties.into()).err().unwrap();
        assert!(error.message.ends_with("so remove them"), "{error}");
    }
}
