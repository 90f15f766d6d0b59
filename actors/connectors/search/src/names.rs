//! The name of the index or data stream for a topic.
//!
//! A transform can take a topic from a record's content, so a name must never be read as a pattern, a list, date math,
//! a remote index or a part of the API.

use std::collections::HashMap;

use odeon_connect::ConfigError;

use crate::config::{ExternalResource, SearchConfig};

const MAX_NAME_BYTES: usize = 255;
/// A topic in a data stream's name is truncated to this length.
const MAX_NAMESPACE_BYTES: usize = 100;

pub(crate) const EXTERNAL_MAPPING: &str = "topic.to.external.resource.mapping";

pub(crate) enum Names {
    /// The topic's own name, unless the topic is listed.
    Indices(HashMap<String, String>),
    /// A pattern with `${topic}`.
    DataStreams(String),
    /// Only the listed targets, which the sink does not create.
    External(HashMap<String, String>),
}

impl Names {
    pub(crate) fn new(config: &SearchConfig) -> Result<Self, ConfigError> {
        if config.external_resource_usage != ExternalResource::Disabled {
            return pairs(EXTERNAL_MAPPING, &config.topic_to_external_resource_mapping)
                .map(Self::External);
        }
        let Some((kind, dataset)) = config.data_stream() else {
            return pairs("topic.index.map", &config.topic_index_map).map(Self::Indices);
        };
        let namespace = &config.data_stream_namespace;
        for (key, part) in [("type", kind), ("dataset", dataset), ("namespace", namespace)] {
            let invalid =
                |reason| ConfigError::invalid(&format!("data.stream.{key}"), part, reason);
            check(&part.to_lowercase()).map_err(invalid)?;
        }
        Ok(Self::DataStreams(format!("{kind}-{dataset}-{namespace}").to_lowercase()))
    }

    /// Returns the name, or why the topic has none.
    pub(crate) fn of(&self, topic: &str) -> Result<String, String> {
        let lower_case = |limit| {
            let mut name = topic.to_lowercase();
            name.truncate(name.floor_char_boundary(limit));
            name
        };
        let name = match self {
            Self::Indices(listed) | Self::External(listed) if listed.contains_key(topic) => {
                return Ok(listed[topic].clone());
            }
            Self::External(_) => Err("it is not in topic.to.external.resource.mapping"),
            Self::DataStreams(pattern) => {
                Ok(pattern.replace("${topic}", &lower_case(MAX_NAMESPACE_BYTES)))
            }
            Self::Indices(_) => match lower_case(MAX_NAME_BYTES).trim_start_matches(['-', '_']) {
                name if name.starts_with('.') => Err(
                    "a name that starts with a dot is reserved for the system; list the topic in topic.index.map",
                ),
                name => Ok(name.to_owned()),
            },
        };
        let name = name.and_then(|name| check(&name).map(|()| name));
        name.map_err(|reason| {
            let topic = &topic[..topic.floor_char_boundary(MAX_NAME_BYTES)];
            format!("the topic {topic:?} has no index: {reason}")
        })
    }
}

fn pairs(key: &str, pairs: &[String]) -> Result<HashMap<String, String>, ConfigError> {
    let mut targets = HashMap::new();
    for pair in pairs {
        let invalid = |reason| ConfigError::invalid(key, pair, reason);
        let (topic, name) = pair.split_once(':').ok_or_else(|| invalid("expected TOPIC:NAME"))?;
        check(name.trim()).map_err(invalid)?;
        if targets.insert(topic.trim().to_owned(), name.trim().to_owned()).is_some() {
            return Err(invalid("the topic is listed twice"));
        }
    }
    Ok(targets)
}

fn check(name: &str) -> Result<(), &'static str> {
    let is_special = |letter: char| letter.is_control() || r#"\/*?"<>| ,#:"#.contains(letter);
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        Err("a name must have 1 to 255 bytes")
    } else if name.contains(is_special) {
        Err(r#"a name must not contain a space, a control character or any of \/*?"<>|,#:"#)
    } else if name.starts_with(['-', '_', '+']) || name == "." || name == ".." {
        Err("a name must not start with -, _ or +, or be . or ..")
    } else if name.to_lowercase() != name {
        Err("a name must be in lower case")
    } else {
        Ok(())
    }
}
