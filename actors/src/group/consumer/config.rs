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
    /// A classic group becomes a consumer group when a consumer joins that speaks the new protocol.
    pub upgrade: bool,
    /// A consumer group becomes a classic one when only classic members are left.
    pub downgrade: bool,
}

impl MigrationPolicy {
    /// The policy of a name, in small letters; neither for an unknown one.
    pub fn named(name: &str) -> Self {
        Self {
            upgrade: matches!(name, "upgrade" | "bidirectional"),
            downgrade: matches!(name, "downgrade" | "bidirectional"),
        }
    }
}

/// What a broker's configuration says about consumer groups. The field docs name Kafka's settings.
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
    /// `group.consumer.regex.refresh.interval.ms`: how often patterns are matched anew at least.
    pub pattern_refresh_interval_ms: i64,
    /// The broker, for what is set for it at run time.
    pub node_id: NodeId,
    /// Its properties: a group has them where it has no setting of its own.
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
    /// The current timing of a group.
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
