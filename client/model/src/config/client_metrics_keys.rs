//! Keys of subscriptions for the metrics of clients (KIP-714).
//!
//! Names, types, defaults and bounds are those of Kafka 4.4; the sentences are ours.

use super::definition::{ConfigDef, ConfigType, DefaultValue, Scope};

const fn key(
    kind: ConfigType,
    name: &'static str,
    default: &'static str,
    doc: &'static str,
) -> ConfigDef {
    let default = DefaultValue::Text(default);
    ConfigDef::new(Scope::ClientMetrics, kind, name, default, doc)
}

/// The keys, by name.
pub(in crate::config) static KEYS: &[ConfigDef] = &[
    key(ConfigType::Int, "interval.ms", "300000", "How often the clients push their metrics.")
        .range(100, 3_600_000),
    key(
        ConfigType::List,
        "match",
        "",
        "Patterns that select the clients, such as `client_id=app-.*`; empty for all clients.",
    ),
    key(
        ConfigType::List,
        "metrics",
        "",
        "Prefixes of the names of the metrics to push; `*` for all, empty for none.",
    ),
];
