//! Resolves the effective settings of topics, groups and brokers, and converts them for the log and record validation.
//!
//! The order of precedence is: the resource's own value, the broker's dynamic value, the cluster's dynamic default, the
//! static value, the built-in default.

use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::{LogConfig, SyncMode};
use odeon_metadata::{ConfigResource, Configs, MetadataImage};
use odeon_model::NodeId;
use odeon_model::config::{
    BrokerLayers, ConfigMap, DescribedConfig, Durability, GroupConfig, TimestampType,
    TopicCompression, TopicConfig,
};
use odeon_model::mirror::{self, MirrorState};
use odeon_records::{Codec, Compression, Limits, TargetCompression, ValidationRules};

mod in_force;
mod memory;

pub use in_force::{
    election_timeout, io_timeout, journal_bytes, listen_options, request_bytes, response_bytes,
    values_in_force, with_values_in_force,
};
pub use memory::{memory_limit_bytes, usable_memory_bytes};

/// A resource's settings as plain text.
pub fn config_map(configs: Option<&Configs>) -> ConfigMap {
    let pairs = configs.into_iter().flatten();
    pairs.map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Returns a broker's own dynamic settings, and the dynamic defaults for all brokers.
pub fn dynamic_layers(image: &MetadataImage, node: NodeId) -> (ConfigMap, ConfigMap) {
    (
        config_map(image.config(&ConfigResource::broker(node))),
        config_map(image.config(&ConfigResource::default_broker())),
    )
}

/// A topic's effective settings on `node`.
pub fn topic_config(
    image: &MetadataImage,
    node: NodeId,
    statics: &ConfigMap,
    topic: &str,
) -> TopicConfig {
    let (dynamic_broker, dynamic_default) = dynamic_layers(image, node);
    let layers = BrokerLayers {
        dynamic_broker: &dynamic_broker,
        dynamic_default: &dynamic_default,
        statics,
    };
    let own = topic_overrides(image, layers, topic);
    let mut config = TopicConfig::resolve(&own, layers);
    if MirrorState::of(&own).is_some_and(MirrorState::is_read_only) {
        restrict_cleanup(&mut config, &own);
    }
    config
}

/// Decides what removes the records of a mirror's copy. Its settings may be older than the source's, so it has no
/// retention, and is compacted only as far as the source. The mirror raises its log start.
fn restrict_cleanup(config: &mut TopicConfig, own: &ConfigMap) {
    let overrides = own.get(mirror::OVERRIDES).map_or("", String::as_str);
    let [policy, bytes, ms] =
        mirror::CLEANUP_SETTINGS.map(|key| overrides.split(',').any(|one| one == key));
    for (is_overridden, limit) in
        [(bytes, &mut config.retention_bytes), (ms, &mut config.retention_ms)]
    {
        if !is_overridden && !is_planted(Bug::ExpiringCopy) {
            *limit = -1;
        }
    }
    if !policy && !is_planted(Bug::EagerCopyCompaction) {
        config.compaction_limits = Some(mirror::compacted_of(own).unwrap_or_default().into());
    }
}

/// The settings of a topic that take precedence over the broker's defaults.
pub fn topic_overrides(image: &MetadataImage, broker: BrokerLayers<'_>, topic: &str) -> ConfigMap {
    let mut overrides = config_map(image.config(&ConfigResource::topic(topic)));
    crate::internal_topics::override_defaults(topic, &mut overrides, broker);
    overrides
}

/// Describes all settings of a topic with these overrides, using the cluster's defaults.
pub fn describe_topic(
    image: &MetadataImage,
    statics: &ConfigMap,
    overrides: &ConfigMap,
) -> Vec<DescribedConfig> {
    let layers = BrokerLayers {
        dynamic_default: &image.config_map(&ConfigResource::default_broker()),
        ..BrokerLayers::of_statics(statics)
    };
    odeon_model::config::describe_topic(overrides, layers)
}

/// A group's effective settings on `node`.
pub fn group_config(
    image: &MetadataImage,
    node: NodeId,
    statics: &ConfigMap,
    group: &str,
) -> GroupConfig {
    let (dynamic_broker, dynamic_default) = dynamic_layers(image, node);
    let layers = BrokerLayers {
        dynamic_broker: &dynamic_broker,
        dynamic_default: &dynamic_default,
        statics,
    };
    let overrides = config_map(image.config(&ConfigResource::group(group)));
    GroupConfig::resolve(&overrides, layers)
}

/// The effective value of a broker setting on `node`, or `None` if it is not set and has no default.
pub fn broker_setting(
    image: &MetadataImage,
    node: NodeId,
    statics: &ConfigMap,
    name: &str,
) -> Option<String> {
    let (dynamic_broker, dynamic_default) = dynamic_layers(image, node);
    let layers = BrokerLayers {
        dynamic_broker: &dynamic_broker,
        dynamic_default: &dynamic_default,
        statics,
    };
    layers.value(name).map(|value| value.to_string())
}

/// Converts a topic's settings to those of its logs.
pub fn log_config(topic: &TopicConfig, producer_id_expiration_ms: i64) -> LogConfig {
    let size = |bytes: i32| u32::try_from(bytes).unwrap_or(0);
    // A broker's default can change to `compact` after a topic was tiered.
    let compact = topic.cleanup_policy.compact && topic.tiering.is_none();
    LogConfig {
        segment_bytes: size(topic.segment_bytes),
        // Only closed segments are cleaned.
        segment_ms: match compact {
            true => topic.segment_ms.min(topic.max_compaction_lag_ms),
            false => topic.segment_ms,
        },
        segment_jitter_ms: topic.segment_jitter_ms,
        index_interval_bytes: size(topic.index_interval_bytes),
        segment_index_bytes: size(topic.segment_index_bytes),
        retention_ms: topic.retention_ms,
        timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
        retention_bytes: topic.retention_bytes,
        delete: topic.cleanup_policy.delete,
        compact,
        compaction_limits: topic.compaction_limits.clone(),
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        file_delete_delay_ms: topic.file_delete_delay_ms,
        producer_id_expiration_ms,
        tiering: topic.tiering,
        sync: match topic.durability {
            Durability::Fsync => SyncMode::Durable,
            Durability::PageCache => SyncMode::PageCache,
        },
    }
}

/// A topic's validation rules for Produce requests. The caller sets the time and the request's version.
pub fn validation_rules(topic: &TopicConfig) -> ValidationRules {
    let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
    ValidationRules {
        schema_validation: topic.schema_validation,
        timestamp_type: match topic.message_timestamp_type {
            TimestampType::CreateTime => odeon_records::TimestampType::CreateTime,
            TimestampType::LogAppendTime => odeon_records::TimestampType::LogAppendTime,
        },
        before_max_ms: topic.message_timestamp_before_max_ms,
        after_max_ms: topic.message_timestamp_after_max_ms,
        compacted: topic.cleanup_policy.compact,
        target: target(topic.compression),
        max_message_bytes: size(topic.max_message_bytes),
        max_segment_bytes: size(topic.segment_bytes),
        limits: Limits {
            max_record_bytes: size(topic.max_decompressed_message_bytes),
            ..Limits::default()
        },
        ..ValidationRules::default()
    }
}

fn target(compression: TopicCompression) -> TargetCompression {
    let codec = |compression, level| TargetCompression::Codec(Codec { compression, level });
    match compression {
        TopicCompression::Producer => TargetCompression::Producer,
        TopicCompression::Uncompressed => codec(Compression::None, None),
        TopicCompression::Gzip(level) => codec(Compression::Gzip, Some(level).filter(|l| *l >= 0)),
        TopicCompression::Snappy => codec(Compression::Snappy, None),
        TopicCompression::Lz4(level) => codec(Compression::Lz4, Some(level)),
        TopicCompression::Zstd(level) => codec(Compression::Zstd, Some(level)),
    }
}

/// The timing of broker heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Liveness {
    /// How often a broker sends a heartbeat (`broker.heartbeat.interval.ms`).
    pub heartbeat_interval: Duration,
    /// The time without a heartbeat after which a broker is fenced (`broker.session.timeout.ms`).
    pub session_timeout: Duration,
}

/// Reads the heartbeat timing from a node's properties. A cluster has short defaults, so that it fails over within
/// seconds. A single node has Kafka's defaults.
pub fn liveness(statics: &ConfigMap) -> Liveness {
    let voters = statics.get("controller.quorum.voters");
    let roles = statics.get("process.roles");
    let others = voters.is_some_and(|voters| voters.contains(','))
        || roles.is_some_and(|roles| !roles.contains(','))
        || statics
            .get("controller.quorum.bootstrap.servers")
            .is_some_and(|servers| !servers.is_empty());
    let (interval_ms, timeout_ms) = match others {
        true => (150, 1_500),
        false => (2_000, 9_000),
    };
    let set = |key: &str, otherwise: u64| {
        let text = statics.get(key).and_then(|text| text.trim().parse().ok());
        Duration::from_millis(text.unwrap_or(otherwise).max(1))
    };
    let session_timeout = set("broker.session.timeout.ms", timeout_ms);
    Liveness {
        // A broker with only one of the two settings must not be fenced between two heartbeats.
        heartbeat_interval: set("broker.heartbeat.interval.ms", interval_ms)
            .min(session_timeout / 4),
        session_timeout,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_shorter_default_heartbeat_timeouts() {
        let of = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter();
            let statics = pairs.map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
            let found = liveness(&statics.collect());
            let millis = (found.heartbeat_interval, found.session_timeout);
            (millis.0.as_millis(), millis.1.as_millis())
        };
        let three = ("controller.quorum.voters", "1@a:1,2@b:1,3@c:1");
        assert_eq!(of(&[]), (2_000, 9_000));
        assert_eq!(of(&[("controller.quorum.voters", "1@a:1")]), (2_000, 9_000));
        assert_eq!(of(&[three]), (150, 1_500));
        let set =
            [three, ("broker.heartbeat.interval.ms", "500"), ("broker.session.timeout.ms", "6000")];
        assert_eq!(of(&set), (500, 6_000));
    }
}
