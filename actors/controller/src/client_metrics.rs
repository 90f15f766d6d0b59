//! Subscriptions to client metrics (KIP-714): which clients push which metrics, and how often. Pure.
//!
//! Kafka: `ClientMetricsConfigs`, `ClientMetricsInstanceMetadata`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use odeon_model::config::{
    ConfigError, ConfigMap, Value, find_client_metrics, parse_value, validate,
};
use odeon_model::{ErrorCode, Uuid};
use regex::bytes::Regex;

use crate::pattern;

/// The entry of `metrics` that selects all metrics.
const ALL_METRICS: &str = "*";
/// How often a client that matches no subscription requests its subscriptions again.
const DEFAULT_INTERVAL_MS: i32 = 300_000;

/// The properties of a client that a subscription can match.
#[derive(Debug, Clone, Copy)]
pub struct ClientInstance<'a> {
    /// The id that a broker assigned to this instance of the client.
    pub instance_id: Uuid,
    /// The client's `client.id`, which may be empty.
    pub client_id: &'a str,
    /// Its software, as in `apache-kafka-java`.
    pub software_name: &'a str,
    /// Its software's version.
    pub software_version: &'a str,
    /// Its address without its port.
    pub address: &'a str,
    /// Its port.
    pub port: u16,
}

/// The client property to which a pattern of `match` applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Selector {
    InstanceId,
    ClientId,
    SoftwareName,
    SoftwareVersion,
    Address,
    Port,
}

impl Selector {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "client_instance_id" => Self::InstanceId,
            "client_id" => Self::ClientId,
            "client_software_name" => Self::SoftwareName,
            "client_software_version" => Self::SoftwareVersion,
            "client_source_address" => Self::Address,
            "client_source_port" => Self::Port,
            _ => return None,
        })
    }

    fn of<'a>(self, client: &ClientInstance<'a>) -> Cow<'a, str> {
        match self {
            Self::InstanceId => client.instance_id.to_string().into(),
            Self::ClientId => client.client_id.into(),
            Self::SoftwareName => client.software_name.into(),
            Self::SoftwareVersion => client.software_version.into(),
            Self::Address => client.address.into(),
            Self::Port => client.port.to_string().into(),
        }
    }
}

/// One subscription.
#[derive(Debug, Clone)]
pub struct Subscription {
    metrics: Vec<String>,
    interval_ms: i32,
    matches: BTreeMap<Selector, Regex>,
}

impl Subscription {
    /// Parses a subscription's settings. Omitted ones have their defaults.
    ///
    /// # Errors
    /// `InvalidRequest` for an unknown key or an interval out of bounds; `InvalidConfig` for a malformed number or
    /// pattern.
    pub fn new(configs: &ConfigMap) -> Result<Self, ConfigError> {
        let mut subscription = Self {
            metrics: Vec::new(),
            interval_ms: DEFAULT_INTERVAL_MS,
            matches: BTreeMap::new(),
        };
        for (name, text) in configs {
            let Some(def) = find_client_metrics(name) else {
                let message = "Unknown client metrics configuration";
                return Err(ConfigError::new(name, message).with_code(ErrorCode::InvalidRequest));
            };
            parse_value(def, text)?;
            let value =
                validate(def, text).map_err(|error| error.with_code(ErrorCode::InvalidRequest))?;
            match value {
                Value::Int(interval_ms) => subscription.interval_ms = interval_ms,
                Value::List(entries) if name == "match" => {
                    subscription.matches = matches(&entries)?;
                }
                Value::List(entries) => subscription.metrics = entries,
                _ => {}
            }
        }
        Ok(subscription)
    }

    fn applies_to(&self, client: &ClientInstance<'_>) -> bool {
        let matches = |(selector, pattern): (&Selector, &Regex)| {
            pattern.is_match(selector.of(client).as_bytes())
        };
        self.matches.iter().all(matches)
    }
}

/// Parses entries of the form `selector=pattern`. The last entry for a selector wins.
fn matches(entries: &[String]) -> Result<BTreeMap<Selector, Regex>, ConfigError> {
    let one = |entry: &String| {
        let (selector, text) = entry.split_once('=')?;
        let text = text.trim();
        let selector = Selector::from_name(selector.trim())?;
        let legal = !text.is_empty() && !text.contains('=');
        let pattern = legal.then(|| pattern::compile(text).ok())??;
        Some((selector, pattern))
    };
    let illegal = |entry: &String| {
        let start: String = entry.chars().take(100).collect();
        let message = format!("Illegal client matching pattern: {start}");
        ConfigError::new("match", message)
    };
    let entries = entries.iter();
    entries.map(|entry| one(entry).ok_or_else(|| illegal(entry))).collect()
}

/// The metrics that a client must push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    /// The prefixes of the metrics' names. `*` alone selects all metrics.
    pub metrics: BTreeSet<String>,
    /// The push interval.
    pub interval_ms: i32,
}

impl Demand {
    /// Combines all subscriptions that match a client.
    pub fn of(subscriptions: &[Subscription], client: &ClientInstance<'_>) -> Self {
        let mut demand = Self { metrics: BTreeSet::new(), interval_ms: DEFAULT_INTERVAL_MS };
        for subscription in subscriptions.iter().filter(|one| one.applies_to(client)) {
            demand.metrics.extend(subscription.metrics.iter().cloned());
            demand.interval_ms = demand.interval_ms.min(subscription.interval_ms);
        }
        if demand.metrics.contains(ALL_METRICS) {
            demand.metrics.retain(|metric| metric == ALL_METRICS);
        }
        demand
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: ClientInstance<'_> = ClientInstance {
        instance_id: Uuid::ONE,
        client_id: "app-7",
        software_name: "apache-kafka-java",
        software_version: "4.3.1",
        address: "10.0.0.1",
        port: 4711,
    };

    fn subscription(configs: &[(&str, &str)]) -> Result<Subscription, ErrorCode> {
        let configs = configs.iter();
        let configs = configs.map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        Subscription::new(&configs.collect()).map_err(|error| error.code)
    }

    #[test]
    fn a_subscription_applies_to_clients_that_match_all_its_patterns() {
        let table = [
            ("", true),
            ("client_id=app-.*", true),
            ("client_id=app", false),
            ("client_id=app-.*, client_software_name=librdkafka", false),
            ("client_software_name=apache.*,client_software_version=4\\.\\d.*", true),
            ("client_source_address = 10\\..* , client_source_port=47..", true),
            ("client_instance_id=AAAAAAAAAAAAAAAAAAAAAQ", true),
            ("client_id=other,client_id=app-7", true),
        ];
        for (text, applies_to) in table {
            let found = subscription(&[("match", text)]).unwrap().applies_to(&CLIENT);
            assert_eq!(found, applies_to, "{text}");
        }
    }

    #[test]
    fn invalid_subscriptions_get_kafkas_error_codes() {
        let table = [
            (("no.such", "1"), ErrorCode::InvalidRequest),
            (("interval.ms", "99"), ErrorCode::InvalidRequest),
            (("interval.ms", "3600001"), ErrorCode::InvalidRequest),
            (("interval.ms", "soon"), ErrorCode::InvalidConfig),
            (("match", "client_id"), ErrorCode::InvalidConfig),
            (("match", "client_id="), ErrorCode::InvalidConfig),
            (("match", "client_id=a=b"), ErrorCode::InvalidConfig),
            (("match", "client_id=("), ErrorCode::InvalidConfig),
            (("match", "principal=a"), ErrorCode::InvalidConfig),
            (("match", "client_id=a,"), ErrorCode::InvalidConfig),
        ];
        for (config, code) in table {
            assert_eq!(subscription(&[config]).err(), Some(code), "{config:?}");
        }
    }

    #[test]
    fn subscriptions_are_combined_and_the_shortest_interval_wins() {
        let of = |list: &[&[(&str, &str)]]| {
            let list: Vec<_> = list.iter().map(|one| subscription(one).unwrap()).collect();
            let demand = Demand::of(&list, &CLIENT);
            let metrics: Vec<String> = demand.metrics.into_iter().collect();
            (metrics.join(" "), demand.interval_ms)
        };
        let (slow, fast) = (
            [("metrics", "b,a"), ("interval.ms", "60000")],
            [("metrics", "c,a"), ("interval.ms", "1000")],
        );
        let other = [("match", "client_id=other"), ("interval.ms", "100")];
        assert_eq!(of(&[]), (String::new(), 300_000));
        assert_eq!(of(&[&slow, &fast, &other]), ("a b c".to_owned(), 1_000));
        assert_eq!(of(&[&slow, &[("metrics", "*")]]), ("*".to_owned(), 60_000));
        let rare = [("interval.ms", "3600000")];
        assert_eq!(of(&[&rare]).1, 300_000, "no rarer than without any");
    }
}
