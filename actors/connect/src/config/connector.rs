//! A connector's configuration, apart from the keys of its plugins.

use std::time::Duration;

use odeon_connect_data::{Config, ConfigError, JavaRegex, Properties};

use super::clients::why_ignored;
use super::keys::{Boundary, CommonKeys, SinkKeys, SourceKeys, StepKeys};
use super::{
    ConsumerKeys, ProducerKeys, TOPIC_NAME_RULE, TopicCreation, WorkerConfig, below, is_topic_name,
    list, parse,
};
use crate::limits::{MAX_NAME_BYTES, MAX_TRANSFORMS};
use crate::plugin::PluginKind;

/// The converters' keys, each with the class that applies if the worker's configuration names none.
const CONVERTERS: [(&str, &str); 3] = [
    ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("header.converter", "org.apache.kafka.connect.storage.SimpleHeaderConverter"),
];

/// A converter, transform or predicate that a configuration names.
pub(crate) struct Part {
    pub(crate) kind: PluginKind,
    /// The key that names the class.
    pub(crate) class_key: String,
    /// What the part's own keys start with.
    pub(crate) prefix: String,
    /// Empty if `class_key` is not set.
    pub(crate) class: String,
    pub(crate) properties: Properties,
    /// Whether it comes from the worker's configuration.
    pub(crate) is_default: bool,
}

impl Part {
    /// Replaces a default key or value converter: see [`Plugin::plain_json`](crate::Plugin::plain_json).
    pub(crate) fn default_to_plain_json(&mut self) {
        let (class, settings): (_, &[(&str, &str)]) = match (self.is_default, &*self.class_key) {
            (true, "key.converter") => ("org.apache.kafka.connect.storage.StringConverter", &[]),
            (true, "value.converter") => {
                ("org.apache.kafka.connect.json.JsonConverter", &[("schemas.enable", "false")])
            }
            _ => return,
        };
        self.class = class.to_owned();
        self.properties = settings.iter().map(|&(key, value)| (key.into(), value.into())).collect();
    }
}

/// The key, value and header converters, then the predicates, then the transforms.
pub(crate) fn parts(properties: &Properties, worker: &WorkerConfig) -> Vec<Part> {
    let part = |kind, from: &Properties, class_key: String, prefix: String| Part {
        kind,
        class: from.get(&class_key).map_or("", |class| class.trim()).to_owned(),
        properties: below(from, &prefix),
        class_key,
        prefix,
        is_default: false,
    };
    let mut parts = Vec::new();
    for (key, default) in CONVERTERS {
        // As in Kafka, a converter's settings come from where its class does.
        let is_default = !properties.contains_key(key);
        let from = if is_default { &worker.properties } else { properties };
        let mut converter = part(PluginKind::Converter, from, key.to_owned(), format!("{key}."));
        converter.is_default = is_default;
        if is_default && converter.class.is_empty() {
            default.clone_into(&mut converter.class);
        }
        parts.push(converter);
    }
    for (kind, key) in
        [(PluginKind::Predicate, "predicates"), (PluginKind::Transformation, "transforms")]
    {
        for name in list(properties, key).into_iter().take(MAX_TRANSFORMS) {
            let prefix = format!("{key}.{name}.");
            parts.push(part(kind, properties, format!("{prefix}type"), prefix));
        }
    }
    parts
}

/// What the worker needs to know to run a connector's tasks.
#[derive(Debug)]
pub(crate) struct ConnectorConfig {
    pub(crate) common: CommonKeys,
    pub(crate) producer: ProducerKeys,
    pub(crate) direction: Direction,
}

#[derive(Debug)]
pub(crate) enum Direction {
    Source(SourceConfig),
    Sink(SinkConfig),
}

#[derive(Debug)]
pub(crate) struct SourceConfig {
    pub(crate) keys: SourceKeys,
    pub(crate) topic_creation: TopicCreation,
}

#[derive(Debug)]
pub(crate) struct SinkConfig {
    pub(crate) keys: SinkKeys,
    pub(crate) pattern: Option<JavaRegex>,
    pub(crate) consumer: ConsumerKeys,
}

impl ConnectorConfig {
    pub(crate) fn parse(
        properties: &Properties,
        is_source: bool,
        worker: &WorkerConfig,
    ) -> Result<Self, Vec<ConfigError>> {
        let mut errors = Vec::new();
        let common = parse::<CommonKeys>(properties, "", &mut errors);
        let producer = client::<ProducerKeys>("producer", properties, worker, &mut errors);
        let direction = match is_source {
            true => source(properties, producer.as_ref(), &mut errors).map(Direction::Source),
            false => sink(properties, worker, &mut errors).map(Direction::Sink),
        };
        let mut admin = below(properties, "admin.override.");
        admin.retain(|key, value| why_ignored("admin", key, value).is_none());
        for key in admin.keys() {
            let key = format!("admin.override.{key}");
            errors.push(ConfigError::new(&key, format!("{key} is not implemented")));
        }
        if let Some(common) = &common {
            check_common(common, properties, worker, &mut errors);
        }
        match (common, producer, direction) {
            (Some(common), Some(producer), Some(direction)) if errors.is_empty() => {
                Ok(Self { common, producer, direction })
            }
            _ => Err(errors),
        }
    }

    pub(crate) fn call_timeout(&self) -> Duration {
        Duration::from_millis(self.common.odeon_call_timeout_ms)
    }

    pub(crate) fn dead_letter_topic(&self) -> Option<&str> {
        Some(&*self.common.errors_deadletterqueue_topic_name).filter(|name| !name.is_empty())
    }
}

/// Why `name` cannot be a connector's, if it cannot.
pub(crate) fn name_problem(name: &str) -> Option<String> {
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
        && !name.chars().any(char::is_control)
        && name != "."
        && name != "..";
    let rule = || format!("expected 1 to {MAX_NAME_BYTES} bytes without control characters");
    (!is_valid).then(rule)
}

fn check_common(
    common: &CommonKeys,
    properties: &Properties,
    worker: &WorkerConfig,
    errors: &mut Vec<ConfigError>,
) {
    let mut invalid = |key: &str, reason: &str| {
        let value = properties.get(key).map_or("", String::as_str);
        errors.push(ConfigError::invalid(key, value, reason));
    };
    if let Some(problem) = name_problem(&common.name) {
        invalid("name", &problem);
    }
    for (key, names) in [("transforms", &common.transforms), ("predicates", &common.predicates)] {
        if names.len() > MAX_TRANSFORMS {
            invalid(key, &format!("expected at most {MAX_TRANSFORMS} names"));
        } else if (1..names.len()).any(|at| names[..at].contains(&names[at])) {
            invalid(key, "expected each name once");
        }
    }
    let (key, dead_letters) =
        ("errors.deadletterqueue.topic.name", &*common.errors_deadletterqueue_topic_name);
    if dead_letters.is_empty() {
    } else if !is_topic_name(dead_letters) {
        invalid(key, TOPIC_NAME_RULE);
    } else if worker.is_own_topic(dead_letters) {
        invalid(key, "Connect keeps its own state in this topic");
    } else if list(properties, "topics").contains(&dead_letters) {
        invalid(
            key,
            "the sink would consume its own dead letters; expected a topic that is not in topics",
        );
    }
    for name in common.transforms.iter().take(MAX_TRANSFORMS) {
        let prefix = format!("transforms.{name}.");
        let step = parse::<StepKeys>(&below(properties, &prefix), &prefix, errors);
        let key = format!("{prefix}predicate");
        match step.map(|step| (step.predicate, step.negate)) {
            Some((Some(predicate), _)) if !common.predicates.contains(&predicate) => {
                let known = common.predicates.join(", ");
                let reason = format!("expected one of the names in predicates: [{known}]");
                errors.push(ConfigError::invalid(&key, &predicate, reason));
            }
            Some((None, true)) => errors
                .push(ConfigError::new(&key, format!("{prefix}negate is set, but {key} is not"))),
            _ => {}
        }
    }
}

/// The worker's `producer.*` or `consumer.*` with the connector's overrides.
fn client<C: Config>(
    which: &str,
    properties: &Properties,
    worker: &WorkerConfig,
    errors: &mut Vec<ConfigError>,
) -> Option<C> {
    let prefix = format!("{which}.override.");
    let overrides = below(properties, &prefix);
    let known = odeon_connect_data::config::definition::<C>();
    for (key, value) in &overrides {
        let reason = if !worker.allows_overrides() {
            "is not allowed: the worker has connector.client.config.override.policy=None".to_owned()
        } else if known.iter().any(|known| known.is_named(key))
            || why_ignored(which, key, value).is_some()
        {
            continue;
        } else {
            let names: Vec<_> = known.iter().map(|known| &*known.name).collect();
            format!(
                "is not implemented; the {which} settings that can be overridden are {}",
                names.join(", ")
            )
        };
        errors.push(ConfigError::new(format!("{prefix}{key}"), format!("{prefix}{key} {reason}")));
    }
    let mut all = below(&worker.properties, &format!("{which}."));
    // One group for all sinks would give each of them only a part of its records.
    all.remove("group.id");
    all.extend(overrides);
    parse(&all, &prefix, errors)
}

fn source(
    properties: &Properties,
    producer: Option<&ProducerKeys>,
    errors: &mut Vec<ConfigError>,
) -> Option<SourceConfig> {
    let keys = parse::<SourceKeys>(properties, "", errors)?;
    if let Some(topic) = keys.offsets_storage_topic.as_ref().filter(|name| !is_topic_name(name)) {
        errors.push(ConfigError::invalid("offsets.storage.topic", topic, TOPIC_NAME_RULE));
    }
    let interval = keys.transaction_boundary_interval_ms;
    if let Some(timeout) = producer.map(ProducerKeys::transaction_timeout)
        && keys.transaction_boundary == Some(Boundary::Interval)
        && Duration::from_millis(interval) >= timeout
    {
        let timeout = timeout.as_millis();
        let reason = format!(
            "expected less than producer.override.transaction.timeout.ms, which is {timeout}"
        );
        errors.push(ConfigError::invalid(
            "transaction.boundary.interval.ms",
            &interval.to_string(),
            reason,
        ));
    }
    let topic_creation = TopicCreation::parse(properties, &keys.topic_creation_groups, errors);
    Some(SourceConfig { keys, topic_creation })
}

fn sink(
    properties: &Properties,
    worker: &WorkerConfig,
    errors: &mut Vec<ConfigError>,
) -> Option<SinkConfig> {
    let consumer = client::<ConsumerKeys>("consumer", properties, worker, errors);
    let mut keys = parse::<SinkKeys>(properties, "", errors)?;
    keys.topics.retain(|topic| !topic.is_empty());
    if keys.topics.is_empty() == keys.topics_regex.is_empty() {
        let message = "A sink needs exactly one of topics and topics.regex";
        errors.push(ConfigError::new("topics", message));
    }
    for topic in &keys.topics {
        if !is_topic_name(topic) {
            errors.push(ConfigError::invalid("topics", topic, TOPIC_NAME_RULE));
        } else if *topic == worker.control_topic() {
            let reason =
                "this is Connect's control topic, which holds other connectors' configurations";
            errors.push(ConfigError::invalid("topics", topic, reason));
        }
    }
    let pattern = Some(&keys.topics_regex).filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(|pattern| JavaRegex::new("topics.regex", pattern));
    let pattern = pattern.transpose().map_err(|error| errors.push(error)).ok()?;
    Some(SinkConfig { keys, pattern, consumer: consumer? })
}
