//! The settings of a group coordinator.

use std::time::Duration;

use odeon_kernel::Limit;

use super::consumer::ConsumerGroupConfig;

/// The broker's settings for groups. Each field names its Kafka property, if it has one.
#[derive(Debug, Clone)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long a new group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: members per group.
    pub max_size: usize,
    /// How long a new member's JoinGroup may wait for the rebalance, in ms. Kafka fixes this at five minutes.
    pub new_member_join_timeout_ms: i64,
    /// `offset.metadata.max.bytes`: the longest metadata of a commit, in UTF-16 units as in Kafka.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in ms.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms`: how long a request waits for its records to be committed.
    pub commit_timeout: Duration,
    /// `max.message.bytes` of `__consumer_offsets`: the maximum batch size.
    pub max_batch_bytes: usize,
    /// The maximum number of members per group that have received an id but not yet joined. Specific to Odeon.
    pub max_pending_members: usize,
    /// `group.share.max.size`: members per share group.
    pub share_max_size: usize,
    /// Whether `group.coordinator.rebalance.protocols` includes `streams`.
    pub streams_enabled: bool,
    /// `group.streams.max.size`: members per streams group.
    pub streams_max_size: usize,
    /// The settings for groups that use the consumer protocol.
    pub consumer: ConsumerGroupConfig,
    /// `odeon.limit.groups.bytes`, which all coordinators of a node share.
    pub limit: Limit,
}

/// An upper bound on the size of a batch header.
const BATCH_OVERHEAD_BYTES: usize = 128;

impl GroupConfig {
    /// The largest record that fits in a batch of its own.
    pub(crate) fn max_record_bytes(&self) -> usize {
        self.max_batch_bytes.saturating_sub(BATCH_OVERHEAD_BYTES)
    }
}

impl Default for GroupConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            max_size: i32::MAX as usize,
            new_member_join_timeout_ms: 300_000,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_interval_ms: 600_000,
            commit_timeout: Duration::from_secs(5),
            max_batch_bytes: 1_048_588,
            max_pending_members: 10_000,
            share_max_size: 200,
            streams_enabled: true,
            streams_max_size: i32::MAX as usize,
            consumer: ConsumerGroupConfig::default(),
            limit: Limit::default(),
        }
    }
}
