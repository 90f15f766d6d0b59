//! The configuration of workers and of connectors.

use odeon_connect_data::{Config, ConfigError, Properties};

mod clients;
pub(crate) mod connector;
mod credentials;
pub(crate) mod keys;
mod security;
#[cfg(test)]
mod tests;
mod topic_creation;
pub(crate) mod validation;
mod worker;

pub(crate) use clients::{ConsumerKeys, ProducerKeys};
pub(crate) use connector::ConnectorConfig;
pub use credentials::parse_credentials;
pub(crate) use topic_creation::TopicCreation;
#[cfg(test)]
pub(crate) use worker::WorkerKeys;
pub use worker::{NODE_KEY_PREFIX, WorkerConfig};

/// The properties whose keys start with `prefix`, without it.
fn below(properties: &Properties, prefix: &str) -> Properties {
    let rest = properties.range(prefix.to_owned()..);
    let below = rest.map_while(|(key, value)| Some((key.strip_prefix(prefix)?, value)));
    below.map(|(key, value)| (key.to_owned(), value.clone())).collect()
}

/// The items of a comma-separated list.
fn list<'a>(properties: &'a Properties, key: &str) -> Vec<&'a str> {
    let items = properties.get(key).into_iter().flat_map(|list| list.split(','));
    items.map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// Turns an error about a key below `prefix` into one about the full key.
pub(crate) fn prefixed(prefix: &str, error: ConfigError) -> ConfigError {
    if error.key.is_empty() {
        return ConfigError::new(prefix.trim_end_matches('.'), error.message);
    }
    let key = format!("{prefix}{}", error.key);
    let renamed = |before: &str| (format!("{before}{}", error.key), format!("{before}{key}"));
    let mut message = error.message.clone();
    for (old, new) in [renamed("configuration "), renamed("configuration \"")] {
        message = message.replacen(&old, &new, 1);
    }
    ConfigError::new(key, message)
}

/// Parses a struct, or adds its errors to `errors`.
fn parse<C: Config>(
    properties: &Properties,
    prefix: &str,
    errors: &mut Vec<ConfigError>,
) -> Option<C> {
    let parsed = odeon_connect_data::config::parse(properties);
    let report = |found: Vec<_>| errors.extend(found.into_iter().map(|one| prefixed(prefix, one)));
    parsed.map_err(report).ok()
}

/// Whether `key` is a key of `C`.
fn is_key_of<C: Config>() -> impl Fn(&str) -> bool {
    let keys = odeon_connect_data::config::definition::<C>();
    move |key| keys.iter().any(|known| known.is_named(key))
}

/// Whether Kafka accepts `name` as a topic's.
pub(crate) fn is_topic_name(name: &str) -> bool {
    odeon_model::check_topic_name(name).is_ok()
}

/// What [`is_topic_name`] checks, for an error message.
pub(crate) const TOPIC_NAME_RULE: &str =
    "a topic name has 1 to 249 letters, digits, dots, underscores and hyphens";
