//! What a mirror copies, and how. The properties of the two clients are the caller's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use odeon_model::config::{ConfigMap, find_topic, validate};
use odeon_model::mirror::{self, MirrorSelection};
use regex_lite::Regex;

use crate::MirrorError;

/// The smallest `buffer.memory`.
const MIN_BUFFER_BYTES: usize = 64 * 1024;

/// The configuration of a mirror. The default copies everything.
#[derive(Debug, Clone)]
pub struct MirrorConfig {
    /// `topics` and `topics.exclude`. See [`MirrorConfig::selects_topic`].
    pub topics: Selection,
    /// `groups` and `groups.exclude`.
    pub groups: Selection,
    /// The topics that hold positions in other topics (`position.topics`). Default: `connect-offsets`.
    /// The copier also recognizes Connect's offsets by their keys.
    pub position_topics: BTreeSet<String>,
    /// Whether `position.topics` is set, so that its topics must exist.
    pub requires_position_topics: bool,
    /// The settings that every copy gets instead of the source's (`topic.config.*`).
    pub topic_configs: ConfigMap,
    /// The most bytes that are fetched and not yet appended (`buffer.memory`). Default: 32 MiB.
    pub buffer_bytes: usize,
    /// The most bytes that the copier fetches in a second, on average (`max.bytes.per.second`). Default: no limit.
    pub bytes_per_second: Option<usize>,
    /// How long the source may take to read records that exist (`fetch.max.wait.ms`). Default: 5,000.
    pub fetch_wait_ms: usize,
    /// The replication factor of new copies (`replication.factor`). Default: the source's, or all nodes if fewer.
    pub replication_factor: Option<i16>,
    /// Whether existing topics and empty groups of the target are continued (`--take-over`).
    pub take_over: bool,
    /// Whether the target is the primary of a failback, also if it has a new cluster id.
    pub is_failback: bool,
    /// Whether ACLs are copied (`sync.acls`).
    pub sync_acls: bool,
    /// Whether client quotas are copied (`sync.quotas`).
    pub sync_quotas: bool,
    /// The problems that the operator accepts, each as `KIND` or `KIND:NAME` (`accept`, `--accept`).
    pub accepted: BTreeSet<String>,
}

impl Default for MirrorConfig {
    fn default() -> Self {
        Self {
            topics: Selection::default(),
            groups: Selection::default(),
            position_topics: ["connect-offsets".to_owned()].into(),
            requires_position_topics: false,
            topic_configs: ConfigMap::new(),
            buffer_bytes: 32 * 1024 * 1024,
            bytes_per_second: None,
            fetch_wait_ms: 5_000,
            replication_factor: None,
            take_over: false,
            is_failback: false,
            sync_acls: false,
            sync_quotas: false,
            accepted: BTreeSet::new(),
        }
    }
}

impl MirrorConfig {
    /// Reads all properties except `source.*` and `target.*`.
    ///
    /// # Errors
    /// A key is unknown, or its value is invalid.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self, MirrorError> {
        let mut config = Self::default();
        for (key, value) in properties {
            let set = config.set(key, value.trim());
            set.map_err(|reason| MirrorError::Rejected(format!("{key}: {reason}")))?;
        }
        Ok(config)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let boolean = || value.to_ascii_lowercase().parse().map_err(|_| "must be true or false");
        match key {
            "topics" => self.topics.include = Some(Patterns::parse(value)?),
            "topics.exclude" => self.topics.exclude = Patterns::parse(value)?,
            "groups" => self.groups.include = Some(Patterns::parse(value)?),
            "groups.exclude" => self.groups.exclude = Patterns::parse(value)?,
            "sync.acls" => self.sync_acls = boolean()?,
            "sync.quotas" => self.sync_quotas = boolean()?,
            "accept" => {
                self.accepted =
                    list(value).map(crate::status::parse_accepted).collect::<Result<_, _>>()?
            }
            "position.topics" => {
                self.position_topics = list(value).map(str::to_owned).collect();
                self.requires_position_topics = true;
            }
            "buffer.memory" => {
                let bytes = value.parse().ok().filter(|n| *n >= MIN_BUFFER_BYTES);
                self.buffer_bytes =
                    bytes.ok_or(format!("must be at least {MIN_BUFFER_BYTES} (bytes)"))?;
            }
            "max.bytes.per.second" => {
                self.bytes_per_second = Some(number(value, 1024, usize::MAX)?)
            }
            "fetch.max.wait.ms" => self.fetch_wait_ms = number(value, 100, 300_000)?,
            "replication.factor" => self.replication_factor = Some(number(value, 1, i16::MAX)?),
            _ if key.starts_with("source.") || key.starts_with("target.") => {}
            _ => {
                let name = key.strip_prefix("topic.config.");
                let name = name.ok_or("is not a property of a mirror")?;
                let definition = find_topic(name).filter(|_| !name.starts_with(mirror::PREFIX));
                let definition = definition.ok_or("is not a topic setting that can be set")?;
                validate(definition, value).map_err(|error| error.to_string())?;
                self.topic_configs.insert(name.to_owned(), value.to_owned());
            }
        }
        Ok(())
    }

    /// Whether the copies have a retention of their own, so that their log starts do not follow the source's.
    pub fn overrides_retention(&self) -> bool {
        self.topic_configs.keys().any(|key| key.starts_with("retention."))
    }

    /// Whether a topic is copied. Topics that belong to one cluster never are.
    pub fn selects_topic(&self, name: &str) -> bool {
        !name.starts_with("__") && name != "odeon-singletons" && self.topics.contains(name)
    }

    /// The selection, as a report shows it.
    pub fn selection(&self) -> MirrorSelection {
        MirrorSelection {
            topics: self.topics.included(),
            topics_exclude: self.topics.exclude.texts(),
            groups: self.groups.included(),
            groups_exclude: self.groups.exclude.texts(),
        }
    }
}

/// A set of names. The default contains all.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    include: Option<Patterns>,
    exclude: Patterns,
    skipped: BTreeSet<String>,
}

impl Selection {
    /// Whether the name is included and not excluded.
    pub fn contains(&self, name: &str) -> bool {
        self.include.as_ref().is_none_or(|all| all.matches(name)) && !self.excludes(name)
    }

    /// Excludes these exact names too. A report does not show them.
    pub(crate) fn skip(&mut self, names: impl IntoIterator<Item = String>) {
        self.skipped.extend(names);
    }

    fn excludes(&self, name: &str) -> bool {
        self.exclude.matches(name) || self.skipped.contains(name)
    }

    /// Whether the name is neither included nor excluded.
    pub(crate) fn omits(&self, name: &str) -> bool {
        !self.contains(name) && !self.excludes(name)
    }

    /// The entries of the inclusion that match none of `names`.
    pub(crate) fn unmatched(&self, names: &[&str]) -> Vec<String> {
        let entries = self.include.iter().flat_map(|patterns| &patterns.0);
        let entries = entries.filter(|(text, _)| !self.skipped.contains(text));
        let unmatched = entries.filter(|(text, pattern)| {
            !names.contains(&text.as_str()) && !names.iter().any(|name| pattern.is_match(name))
        });
        unmatched.map(|(text, _)| text.clone()).collect()
    }

    fn included(&self) -> Vec<String> {
        let patterns = self.include.as_ref();
        patterns.map_or_else(|| vec![".*".to_owned()], Patterns::texts)
    }
}

/// Regular expressions, each with its text, that must match a whole name.
#[derive(Debug, Clone, Default)]
struct Patterns(Vec<(String, Regex)>);

impl Patterns {
    fn parse(text: &str) -> Result<Self, String> {
        let patterns = list(text).map(|text| {
            let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
            let whole = whole.map_err(|error| format!("invalid pattern '{text}': {error}"))?;
            Ok((text.to_owned(), whole))
        });
        patterns.collect::<Result<_, _>>().map(Self)
    }

    fn matches(&self, name: &str) -> bool {
        let mut patterns = self.0.iter();
        patterns.any(|(text, pattern)| text == name || pattern.is_match(name))
    }

    fn texts(&self) -> Vec<String> {
        self.0.iter().map(|(text, _)| text.clone()).collect()
    }
}

fn number<T: FromStr + PartialOrd + Display>(text: &str, min: T, max: T) -> Result<T, String> {
    let number = text.parse::<T>().ok().filter(|n| *n >= min && *n <= max);
    number.ok_or_else(|| format!("must be a whole number from {min} to {max}"))
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|one| !one.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<MirrorConfig, MirrorError> {
        MirrorConfig::from_properties(&odeon_model::parse_properties(text).unwrap())
    }

    #[test]
    fn booleans_have_any_case() {
        let config = read("sync.quotas=FALSE\nsync.acls=True").unwrap();
        assert!(config.sync_acls && !config.sync_quotas);
    }

    #[test]
    fn patterns_match_whole_names_and_internal_topics_are_never_selected() {
        let config = read("topics=orders, pay.*,__.*\ntopics.exclude=.*-test\ngroups=").unwrap();
        let names = ["orders", "orders2", "payments", "pay-test", "__consumer_offsets"];
        let selected = names.map(|name| config.selects_topic(name));
        assert_eq!(selected, [true, false, true, false, false]);
        assert!(!config.groups.contains("billing"));
        assert!(read("source.client.id=a").unwrap().selects_topic("_schemas"));
    }

    #[test]
    fn an_invalid_property_is_rejected_by_its_name() {
        for line in [
            "topic=orders",
            "topics=a)(b",
            "buffer.memory=10",
            "max.bytes.per.second=0",
            "fetch.max.wait.ms=1s",
            "replication.factor=0",
            "topic.config.retention.ms=soon",
            "topic.config.odeon.mirror.state=promoted",
        ] {
            let error = read(line).unwrap_err().to_string();
            assert!(error.starts_with(line.split('=').next().unwrap()), "{error}");
        }
    }
}
