//! What `odeon topic restore` and a broker exchange, as JSON. Each response is a `Result` with a text as its error.

use std::collections::BTreeMap;
use std::ops::Range;

use odeon_model::config::ConfigMap;
use odeon_model::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};

/// A request to a broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RestoreRequest {
    /// Returns a [`Listing`].
    List,
    /// Returns a [`StoredTopic`].
    Restore(RestoreOptions),
}

/// The store's topics by id. Each has its name, or the reason why that cannot be read.
pub type Listing = BTreeMap<String, Result<String, String>>;

/// How to restore one topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// The topic's id.
    pub id: String,
    /// Whether to restore it. Otherwise nothing is changed.
    pub take_over: bool,
    /// Whether to take over a topic that the cluster has, because a leader has found records that are not its own.
    #[serde(default)]
    pub reclaim: bool,
    /// Whether to restore the history that the last take-over has set aside, in the partitions that have one.
    #[serde(default)]
    pub set_aside: bool,
    /// Another name than the stored one.
    pub name: Option<String>,
    /// By default, the stored replication factor, or the number of brokers if that is lower.
    pub replication_factor: Option<i16>,
    /// Settings that override the stored ones.
    pub configs: ConfigMap,
}

/// What the store has of a topic, and how the cluster gets it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StoredTopic {
    /// The topic's name in this cluster.
    pub topic: String,
    /// The topic's id.
    pub id: String,
    /// Whether the cluster had the topic before the request.
    pub existed: bool,
    /// Whether the cluster had the topic, but could not write it to the store.
    #[serde(default)]
    pub needs_take_over: bool,
    /// Its replication factor in this cluster.
    pub replication_factor: i16,
    /// Its settings in this cluster.
    pub configs: ConfigMap,
    /// Its partitions, in order.
    pub partitions: Vec<StoredPartition>,
    /// The offsets to commit, by group and partition. None is after the restored records.
    pub groups: BTreeMap<String, BTreeMap<PartitionId, Offset>>,
    /// How the topic differs from the original.
    pub notes: Vec<String>,
}

/// What the store has of a partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StoredPartition {
    /// The partition's index.
    pub partition: PartitionId,
    /// The log start offset.
    pub start_offset: Offset,
    /// The offset after the last uploaded record.
    pub end_offset: Offset,
    /// The number of segments.
    pub segments: usize,
    /// Their size.
    pub size_bytes: u64,
    /// The largest timestamp of a record.
    pub max_timestamp: Option<i64>,
    /// The offsets of segments whose objects are missing. Reading them fails.
    pub missing: Vec<Range<Offset>>,
    /// The time from which the oldest segment's retention counts, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub oldest_ms: Option<i64>,
    /// The number of its manifest, which rises with every write.
    #[serde(default)]
    pub manifest_number: u64,
    /// The leader epoch of the last write.
    #[serde(default)]
    pub leader_epoch: LeaderEpoch,
    /// Whether another cluster made that write.
    #[serde(default)]
    pub is_foreign: bool,
}
