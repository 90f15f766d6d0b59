//! The configuration of an imported topic: what governed it in Kafka, and otherwise whatever deletes nothing.
//!
//! The first value wins among `--config`, the topic's own settings, the dynamic defaults of its broker and then of the
//! cluster, `--kafka-config`, and this node's defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use odeon_kernel::{OpenMode, SharedDisk};
use odeon_log::{LogSource, MetaProperties};
use odeon_model::NodeId;
use odeon_model::config::{
    BrokerLayers, ConfigMap, ConfigSource, TopicConfig, describe_topic, validate_topic,
};
use odeon_records::{BatchHeader, HEADER_BYTES};

use super::kafka_log::KafkaMetadata;
use crate::node::directories::METADATA_LOG;

const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const CLEANUP_POLICY: &str = "cleanup.policy";

/// The keys for which a default of Kafka's brokers becomes the topic's own setting, because they decide which
/// records a topic keeps.
const INHERITED: [&str; 11] = [
    CLEANUP_POLICY,
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    RETENTION_BYTES,
    RETENTION_MS,
    "segment.bytes",
    "segment.ms",
];

/// What is known about the configuration of the cluster that wrote the sources.
#[derive(Debug, Default)]
pub struct SourceCluster {
    /// The metadata logs that were found, the longest first.
    pub(super) logs: Vec<KafkaMetadata>,
    /// Why others could not be read.
    pub(super) errors: Vec<String>,
    /// The broker that each log directory belonged to.
    pub(super) brokers: BTreeMap<PathBuf, NodeId>,
    /// The `server.properties` of Kafka's broker, if the operator gave it.
    pub(super) statics: Option<ConfigMap>,
}

/// A topic that is being imported.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) sources: &'a [LogSource],
    /// The settings that the operator gave, which override all others.
    pub(super) given: &'a [(String, String)],
    /// The age of its oldest records.
    pub(super) age_ms: i64,
    /// Whether its offsets have gaps, as compaction leaves them.
    pub(super) has_gaps: bool,
}

/// The settings that an imported topic gets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicSettings {
    /// The topic's own settings.
    pub configs: ConfigMap,
    /// What the operator must know: settings that were dropped, and settings that were added to keep records.
    pub notes: Vec<String>,
    /// Whether its retention is this node's default, because Kafka's default is not known.
    pub uses_default_retention: bool,
}

impl SourceCluster {
    /// Looks for Kafka's metadata log in each of `dirs`. Blocks.
    pub fn read(disk: &SharedDisk, dirs: BTreeSet<PathBuf>, statics: Option<ConfigMap>) -> Self {
        let mut cluster = Self { statics, ..Self::default() };
        for dir in dirs {
            match KafkaMetadata::read(disk, &dir.join(METADATA_LOG)) {
                Ok(log) => cluster.logs.extend(log),
                Err(error) => cluster.errors.push(error),
            }
            if let Ok(Some(meta)) = MetaProperties::read(disk, &dir) {
                cluster.brokers.insert(dir, meta.node_id);
            }
        }
        cluster.logs.sort_by_key(|log| std::cmp::Reverse(log.end_offset));
        cluster
    }

    /// Decides a topic's settings on a node with the defaults `node`. Pure.
    pub(super) fn settings(&self, topic: Candidate<'_>, node: BrokerLayers<'_>) -> TopicSettings {
        let mut settings = TopicSettings::default();
        let mut unknown = None;
        match self.find(topic.sources) {
            Some((log, name)) => {
                let mut wanted = self.inherited(log, topic.sources, node);
                wanted.extend(log.topic_configs.get(name).cloned().unwrap_or_default());
                wanted.retain(|key, _| topic.given.iter().all(|(given, _)| given != key));
                for (key, value) in wanted {
                    if !settings.carry(&key, value, node)
                        && [RETENTION_MS, RETENTION_BYTES, CLEANUP_POLICY].contains(&&*key)
                    {
                        unknown = Some(format!("Kafka's {key} cannot be used"));
                    }
                }
            }
            None => unknown = Some(self.why_unknown()),
        }
        settings.configs.extend(topic.given.iter().cloned());
        match unknown {
            Some(why) => settings.keep_everything(&why, node),
            None if self.statics.is_none() => settings.keep_what_kafka_kept(topic, node),
            None => {}
        }
        settings
    }

    /// The log that knows the topic, and the topic's name in it. An id that is unknown belongs to another topic.
    fn find(&self, sources: &[LogSource]) -> Option<(&KafkaMetadata, &String)> {
        let id = sources.iter().find_map(|source| source.topic_id);
        let name = &sources.first()?.partition.topic;
        self.logs.iter().find_map(|log| {
            let found = match id {
                Some(id) => log.topics.get(&id),
                None => log.topics.values().find(|known| **known == **name),
            };
            Some((log, found?))
        })
    }

    fn why_unknown(&self) -> String {
        match (self.errors.first(), self.logs.is_empty()) {
            (Some(error), _) => format!("Kafka's metadata log cannot be read ({error})"),
            (None, true) => {
                "no metadata log of Kafka was found in the source directories".to_owned()
            }
            (None, false) => "the topic is not in Kafka's metadata log".to_owned(),
        }
    }

    /// The defaults of the brokers that held the sources. Where they differ, the longest retention wins.
    fn inherited(
        &self,
        log: &KafkaMetadata,
        sources: &[LogSource],
        node: BrokerLayers<'_>,
    ) -> ConfigMap {
        let empty = ConfigMap::new();
        let dynamic = |name: &str| log.broker_configs.get(name).unwrap_or(&empty);
        let ids: BTreeSet<_> =
            sources.iter().map(|source| self.brokers.get(source.root())).collect();
        let own = describe_topic(&empty, node);
        let mut inherited = ConfigMap::new();
        for id in ids {
            let layers = BrokerLayers {
                dynamic_broker: id.map_or(&empty, |id| dynamic(&id.to_string())),
                dynamic_default: dynamic(""),
                statics: self.statics.as_ref().unwrap_or(&empty),
            };
            for (kafka, own) in describe_topic(&empty, layers).into_iter().zip(&own) {
                let is_dynamic = kafka.source < ConfigSource::StaticBrokerConfig;
                let differs = self.statics.is_some() && kafka.value != own.value;
                let is_inherited = INHERITED.contains(&&*kafka.name) && (is_dynamic || differs);
                let Some(value) = kafka.value.filter(|_| is_inherited) else {
                    continue;
                };
                let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
                let is_retention = [RETENTION_MS, RETENTION_BYTES].contains(&&*kafka.name);
                let known = inherited.get(&kafka.name);
                if known.is_none_or(|known| is_retention && limit(&value) > limit(known)) {
                    inherited.insert(kafka.name, value);
                }
            }
        }
        inherited
    }
}

impl TopicSettings {
    /// Adds one of Kafka's settings, or a note on why it is dropped.
    fn carry(&mut self, key: &str, value: String, node: BrokerLayers<'_>) -> bool {
        self.configs.insert(key.to_owned(), value.clone());
        let why = match validate_topic(&ConfigMap::new(), &self.configs, node) {
            _ if key.ends_with(".replication.throttled.replicas") => {
                "it names Kafka's brokers".to_owned()
            }
            _ if key == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true") => {
                "records in Kafka's remote storage are not imported".to_owned()
            }
            Err(error) => error.to_string(),
            Ok(()) => return true,
        };
        self.configs.remove(key);
        self.notes.push(format!("{key}={value} is not carried over: {why}"));
        false
    }

    /// Sets those of `settings` that the topic lacks, with a note.
    fn add(&mut self, settings: Vec<(&str, &str)>, why: &str) {
        let mut added = Vec::new();
        for (key, value) in settings {
            if !self.configs.contains_key(key) {
                self.configs.insert(key.to_owned(), value.to_owned());
                added.push(format!("{key}={value}"));
            }
        }
        if !added.is_empty() {
            self.notes.push(format!(
                "{why}. To keep every record, the topic has {}; change that with `odeon topic alter`",
                added.join(" and ")
            ));
        }
    }

    fn keep_everything(&mut self, why: &str, node: BrokerLayers<'_>) {
        let mut settings = vec![(RETENTION_MS, "-1"), (RETENTION_BYTES, "-1")];
        if TopicConfig::resolve(&self.configs, node).cleanup_policy.compact {
            settings.push((CLEANUP_POLICY, "delete"));
        }
        self.add(
            settings,
            &format!("its retention and compaction settings are unknown, because {why}"),
        );
    }

    /// Kafka's `server.properties` is not in its metadata log. This node's defaults stand in for it, except where
    /// they would delete records that Kafka still had.
    fn keep_what_kafka_kept(&mut self, topic: Candidate<'_>, node: BrokerLayers<'_>) {
        let config = TopicConfig::resolve(&self.configs, node);
        let may_be_compacted = topic.has_gaps && !self.configs.contains_key(CLEANUP_POLICY);
        let largest = topic.sources.iter().map(|source| source.size_bytes).max().unwrap_or(0);
        let mut settings = Vec::new();
        if config.cleanup_policy.compact && !topic.has_gaps {
            settings.push((CLEANUP_POLICY, "delete"));
        }
        let becomes_delete = !settings.is_empty() && !self.configs.contains_key(CLEANUP_POLICY);
        let deletes = config.cleanup_policy.delete || becomes_delete;
        if deletes
            && config.retention_ms >= 0
            && (may_be_compacted || topic.age_ms > config.retention_ms)
        {
            settings.push((RETENTION_MS, "-1"));
        }
        if deletes
            && u64::try_from(config.retention_bytes)
                .is_ok_and(|limit| may_be_compacted || largest > limit)
        {
            settings.push((RETENTION_BYTES, "-1"));
        }
        let why = "it used the retention in Kafka's server.properties (see --kafka-config), and this node's \
                   defaults would delete records that Kafka had kept";
        self.add(settings, why);
        self.uses_default_retention =
            deletes && config.retention_ms >= 0 && !self.configs.contains_key(RETENTION_MS);
    }
}

/// The timestamp of the first batch in a partition directory; `None` if it has no batches. Blocks.
pub(super) fn oldest_timestamp_ms(disk: &SharedDisk, dir: &Path) -> std::io::Result<Option<i64>> {
    for segment in disk.read_dir(dir)?.iter().filter(|file| file.name.ends_with(".log")) {
        let file = disk.open(&dir.join(&segment.name), OpenMode::Read)?;
        let mut head = [0; HEADER_BYTES];
        let read = file.read_at(&mut head, 0)?;
        if let Ok(header) = BatchHeader::parse(&head[..read]) {
            return Ok(Some(header.max_timestamp));
        }
    }
    Ok(None)
}
