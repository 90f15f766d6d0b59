//! The settings of consumer groups.

use std::sync::Arc;

use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_model::config::ConfigMap;

use super::assignor::Assignor;
use crate::group::reconciled::Timing;
use crate::settings;

/// Whether live groups may change their protocol (`group.consumer.migration.policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// Whether a classic group becomes a consumer group when a member joins with the consumer protocol.
    pub upgrade: bool,
    /// Whether a consumer group becomes a classic group when only classic members remain.
    pub downgrade: bool,
}

impl MigrationPolicy {
    /// Parses a lowercase policy name. An unknown name disables both directions.
    pub fn named(name: &str) -> Self {
        Self {
            upgrade: matches!(name, "upgrade" | "bidirectional"),
            downgrade: matches!(name, "downgrade" | "bidirectional"),
        }
    }
}

/// The broker's settings for consumer groups. Each field names its Kafka property, if it has one.
#[derive(Clone, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` has `consumer`.
    pub is_offered: bool,
    /// `group.consumer.max.size`: members per group.
    pub max_size: usize,
    /// `group.consumer.assignors`, the default first.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`: the age at which a pattern is resolved again.
    pub pattern_refresh_interval_ms: i64,
    /// This broker's id, used to look up its dynamic configs.
    pub node_id: NodeId,
    /// The broker's static properties, which provide the defaults for group configs.
    pub properties: Arc<ConfigMap>,
}

/// Omits the broker's properties, which include passwords.
impl std::fmt::Debug for ConsumerGroupConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsumerGroupConfig")
            .field("is_offered", &self.is_offered)
            .finish_non_exhaustive()
    }
}

impl Default for ConsumerGroupConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            is_offered: true,
            max_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::named("bidirectional"),
            pattern_refresh_interval_ms: 600_000,
            node_id: -1,
            properties: Arc::default(),
        }
    }
}

impl ConsumerGroupConfig {
    /// Returns a group's effective timeouts and intervals.
    pub(crate) fn timing(&self, image: &MetadataImage, group: &str) -> Timing {
        let set = settings::group_config(image, self.node_id, &self.properties, group);
        let int = |setting: i64| i32::try_from(setting).unwrap_or(i32::MAX);
        Timing {
            session_timeout_ms: int(set.consumer_session_timeout_ms),
            heartbeat_interval_ms: int(set.consumer_heartbeat_interval_ms),
            assignment_interval_ms: set.consumer_assignment_interval_ms,
        }
    }
}
