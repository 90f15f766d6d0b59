//! The controller's requests and results, independent of Kafka API versions.
//!
//! Most commands are lists, like Kafka's requests. Each element has its own result, in request order. These types are
//! sent between nodes, so their serialized form must stay compatible with older releases.

use odeon_metadata::{ConfigResource, Endpoint, FeatureRange, QuotaEntity};
use odeon_model::config::{AlterOp, ConfigMap};
use odeon_model::{
    BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionId, ProducerId, TopicId, Uuid,
};
use serde::{Deserialize, Serialize};

use crate::impaired_disks::probes::DiskReports;
pub use crate::refusal::Refusal;
use crate::restrictions::Condition;

/// The lowest start of a cluster's own range. Kafka and older releases allocate the ids below it, from 0.
pub(super) const FIRST_RANGE_START: ProducerId = 1 << 40;

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The partition count; -1 for the default, or if `assignments` is set.
    pub num_partitions: i32,
    /// The replicas per partition; -1 for the default, or if `assignments` is set.
    pub replication_factor: i16,
    /// The brokers of each partition, the preferred leader first; empty to let the controller
    /// choose.
    pub assignments: Vec<(PartitionId, Vec<NodeId>)>,
    /// The topic's config overrides.
    pub configs: Vec<(String, Option<String>)>,
    /// Set if the topic is created for existing logs.
    pub origin: Option<TopicOrigin>,
    /// The id to use unless `origin` is set. A retry with the same id returns the topic that was already created.
    pub topic_id: Option<TopicId>,
}

/// The identity and leader epochs of an adopted topic's existing logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicOrigin {
    /// The topic id stored in the partition directories.
    pub topic_id: TopicId,
    /// The latest leader epoch in each partition's log, or -1 for none. The first leader starts at the next epoch.
    pub latest_epochs: Vec<LeaderEpoch>,
}

/// The settings with which an internal topic is created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternalTopic {
    /// The partition count.
    pub num_partitions: i32,
    /// The replicas per partition.
    pub replication_factor: i16,
    /// The topic's config overrides.
    pub configs: Vec<(String, String)>,
}

impl NewTopic {
    /// Describes an auto-created topic, with the settings of `internal` or else the cluster's defaults.
    pub fn automatic(name: &str, internal: Option<InternalTopic>) -> Self {
        let mut topic = Self {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            ..Self::default()
        };
        if let Some(internal) = internal {
            topic.num_partitions = internal.num_partitions;
            topic.replication_factor = internal.replication_factor;
            topic.configs = internal.configs.into_iter().map(|(k, v)| (k, Some(v))).collect();
        }
        topic
    }
}

/// The result of creating a [`NewTopic`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCreation {
    /// The topic's name.
    pub name: String,
    /// The topic's id, or zero on error. With `validate_only`, the id is not stored.
    pub topic_id: TopicId,
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// Details of the error, if any.
    pub message: Option<String>,
    /// The partition count, or -1 on error.
    pub num_partitions: i32,
    /// The replica count of the first partition, or -1 on error.
    pub replication_factor: i16,
    /// The topic's config overrides; empty on error.
    pub configs: ConfigMap,
}

/// Identifies a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// The result for one topic of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicResult {
    /// The topic's name, if known.
    pub name: Option<String>,
    /// The topic's id, or zero if unknown.
    pub topic_id: TopicId,
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// Details of the error, if any.
    pub message: Option<String>,
}

/// A request to add partitions to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic's name.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The brokers of each additional partition; `None` to let the controller choose.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// One operation on one key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOperation {
    /// How the value changes.
    pub op: AlterOp,
    /// The config key.
    pub name: String,
    /// The operand; `None` for a deletion.
    pub value: Option<String>,
}

/// Hides the value, which may be a password.
impl std::fmt::Debug for ConfigOperation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.op, self.name)
    }
}

/// Operations on one resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAlteration {
    /// The resource that the configs belong to.
    pub resource: ConfigResource,
    /// The operations, which are applied atomically.
    pub operations: Vec<ConfigOperation>,
}

/// A change of configurations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigs {
    /// The changes for each resource.
    pub resources: Vec<ConfigAlteration>,
    /// Whether omitted keys revert to their defaults, as in Kafka's non-incremental AlterConfigs.
    pub replace_all: bool,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The result of changing one resource's configs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigResult {
    /// The resource that the configs belong to.
    pub resource: ConfigResource,
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// Details of the error, if any.
    pub message: Option<String>,
}

/// A change to one entity's client quotas.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct QuotaAlteration {
    /// The entity that the quotas apply to.
    pub entity: QuotaEntity,
    /// The new value of each key, or `None` to remove it; all or nothing.
    pub quotas: Vec<(String, Option<f64>)>,
}

/// A broker's request to join the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    /// The broker's node id.
    pub broker_id: NodeId,
    /// The broker's cluster id, which must match the controller's.
    pub cluster_id: String,
    /// Identifies this run of the broker's process.
    pub incarnation_id: Uuid,
    /// The broker's listeners.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that the broker supports.
    pub features: Vec<FeatureRange>,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<String>,
    /// The ids of the broker's log directories.
    pub log_dirs: Vec<Uuid>,
    /// The broker epoch recorded by a clean shutdown, or -1 after an unclean one.
    pub previous_broker_epoch: BrokerEpoch,
}

/// A request that renews a broker's session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeat {
    /// The broker's node id.
    pub broker_id: NodeId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The index of the last metadata entry that the broker applied.
    pub metadata_index: u64,
    /// Whether the broker requests to be fenced, or to stay fenced.
    pub want_fence: bool,
    /// Whether `want_fence` is due to a hanging disk. The broker then keeps partitions that no other replica can lead.
    #[serde(default)]
    pub disk_hung: bool,
    /// What the broker cannot do.
    #[serde(default)]
    pub condition: Condition,
    /// The state of its disks. Releases up to 0.1.3 report none.
    #[serde(default)]
    pub disks: Option<DiskReports>,
    /// Whether the broker requests a controlled shutdown.
    pub want_shutdown: bool,
    /// The ids of the broker's failed log directories.
    pub offline_log_dirs: Vec<Uuid>,
}

/// The reply to a [`BrokerHeartbeat`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HeartbeatReply {
    /// Whether the broker has applied its own registration.
    pub is_caught_up: bool,
    /// Whether the broker is fenced.
    pub is_fenced: bool,
    /// Whether the controlled shutdown is complete, so that the broker may stop.
    pub should_shut_down: bool,
}

/// A leader's request to change one partition's ISR.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionAlteration {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The sender's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: i32,
    /// The proposed ISR, with the broker epoch from each replica's fetches, or -1 if unknown.
    pub new_isr: Vec<(NodeId, BrokerEpoch)>,
    /// Replicas that lost records and are no longer eligible to lead. This may include the leader.
    #[serde(default)]
    pub lost: Vec<NodeId>,
    /// Whether the leader gives up this leader epoch. If it is in the new ISR, it leads in a new epoch unless its
    /// disk is impaired; otherwise a member of the new ISR takes over.
    #[serde(default)]
    pub resigns: bool,
    /// Whether a reassignment must not complete yet, because the replicas that stay lack records. A controller of
    /// release 0.1.2 ignores this.
    #[serde(default)]
    pub defers_completion: bool,
    /// Whether an uncleanly elected leader is still recovering.
    pub recovering: bool,
}

/// Changes of partitions that one broker leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    /// The leader's node id.
    pub broker_id: NodeId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The requested changes.
    pub partitions: Vec<PartitionAlteration>,
}

/// A broker reports its replicas' log directories, or the state of their logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignDirectories {
    /// The broker's node id.
    pub broker_id: NodeId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The log directory of each replica.
    pub replicas: Vec<(TopicId, PartitionId, Uuid)>,
    /// The state of logs that an election may depend on. Controllers of older releases skip this field.
    #[serde(default)]
    pub logs: Vec<super::LogReport>,
}

/// A partition's state after an accepted ISR change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlteredPartition {
    /// The leader.
    pub leader_id: NodeId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The ISR.
    pub isr: Vec<NodeId>,
    /// The partition epoch.
    pub partition_epoch: i32,
    /// Whether the leader is still recovering.
    pub recovering: bool,
    /// The `min.insync.replicas` that the controller used to compute the eligible leader replicas; `None` if that
    /// feature is disabled.
    pub min_isr: Option<usize>,
}

/// A request to start or cancel a partition's reassignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The target replicas, with the preferred leader first; `None` cancels a reassignment.
    pub replicas: Option<Vec<NodeId>>,
}

/// How a leader is elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(i8)]
pub enum Election {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any live replica, which may lose committed records.
    Unclean = 1,
}

/// The result of one partition's election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionResult {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// Details of the error, if any.
    pub message: Option<String>,
}

/// A range of producer ids that is allocated to one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: ProducerId,
    /// The number of ids.
    pub len: i32,
}

/// The direction in which a feature level may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(i8)]
pub enum UpdateType {
    /// Raises the level.
    Upgrade = 1,
    /// Lowers the level, unless it may be in use.
    SafeDowngrade = 2,
    /// Lowers the level even if that loses data.
    UnsafeDowngrade = 3,
}

impl UpdateType {
    /// Converts Kafka's upgrade type; `None` for an unknown code.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Upgrade, Self::SafeDowngrade, Self::UnsafeDowngrade]
            .into_iter()
            .find(|update| *update as i8 == code)
    }
}

/// A feature's new level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// The feature.
    pub name: String,
    /// The new level; 0 disables the feature.
    pub level: i16,
    /// The permitted direction of the change.
    pub update: UpdateType,
}
