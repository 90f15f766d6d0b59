//! The transforms that change a record's topic: `RegexRouter` and `TimestampRouter`.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;

use super::whole;
use crate::cache::TopicCache;
use crate::java::{DatePattern, Replacement};
use crate::{ConfigError, DataError, Factory, JavaRegex, Record, Transform};

#[derive(Deserialize, JsonSchema)]
struct RegexSettings {
    /// A regular expression in Java's syntax. A record keeps its topic unless the whole name matches.
    regex: String,
    /// The new topic name. `$1` or `${name}` stands for a group of the match, and `$0` for all of it.
    replacement: String,
}

pub(super) fn regex_router() -> Factory<dyn Transform> {
    whole(
        "RegexRouter",
        "Changes a record's topic by a regular expression.",
        |settings: RegexSettings| {
            let regex = JavaRegex::new("regex", &settings.regex)?;
            let replacement =
                Replacement::new(&settings.replacement, &regex).map_err(|reason| {
                    ConfigError::invalid("replacement", &settings.replacement, reason)
                })?;
            Ok(RegexRouter { regex, replacement, topics: TopicCache::default() })
        },
    )
}

struct RegexRouter {
    regex: JavaRegex,
    replacement: Replacement,
    topics: TopicCache<Arc<str>>,
}

impl Transform for RegexRouter {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        let topic = &record.topic;
        record.topic = self.topics.get(topic, || match self.regex.matches(topic) {
            true => self.regex.replace_first(topic, &self.replacement).into(),
            false => Arc::clone(topic),
        });
        Ok(Some(record))
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(default)]
struct TimestampSettings {
    /// The new topic name, in which `${topic}` and `${timestamp}` are replaced.
    topic_format: String,
    /// A pattern of Java's `SimpleDateFormat` for `${timestamp}`, in UTC.
    timestamp_format: String,
}

impl Default for TimestampSettings {
    fn default() -> Self {
        Self { topic_format: "${topic}-${timestamp}".into(), timestamp_format: "yyyyMMdd".into() }
    }
}

pub(super) fn timestamp_router() -> Factory<dyn Transform> {
    let documentation = "Adds the record's timestamp to its topic name, for example to write one index or table a day. \
        A record without a timestamp is an error.";
    whole("TimestampRouter", documentation, |settings: TimestampSettings| {
        let pattern = DatePattern::new(&settings.timestamp_format).map_err(|reason| {
            ConfigError::invalid("timestamp.format", &settings.timestamp_format, reason)
        })?;
        Ok(TimestampRouter { topic_format: settings.topic_format, pattern })
    })
}

struct TimestampRouter {
    topic_format: String,
    pattern: DatePattern,
}

impl Transform for TimestampRouter {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        let timestamp =
            record.timestamp_ms.ok_or_else(|| DataError::new("the record has no timestamp"))?;
        let topic = self.topic_format.replace("${topic}", &record.topic);
        record.topic = topic.replace("${timestamp}", &self.pattern.format(timestamp)).into();
        Ok(Some(record))
    }
}
