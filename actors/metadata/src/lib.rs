//! The cluster's metadata: what it is, how it changes, how it is written.
//!
//! | part | what |
//! |---|---|
//! | [`MetadataRecord`] | one change, in Kafka's record frame |
//! | [`entry`] | the batch of records that is one entry of the Raft log |
//! | [`FEATURES`] | what the cluster can switch on, and which levels this software serves |
//! | [`MetadataImage`] | the whole state after some entry; cheap to clone, compared by [`MetadataDelta`] |
//! | [`snapshot`] | an image as bytes |
//!
//! Everything here is pure: no clock, no randomness, no I/O. Two nodes that apply the same records
//! in the same order hold equal images.

pub mod entry;
mod features;
mod image;
mod record;
pub mod snapshot;

pub use features::{
    ELIGIBLE_LEADER_REPLICAS_FEATURE, FEATURES, Feature, GROUP_VERSION_FEATURE,
    METADATA_VERSION_FEATURE, OPERATIONS_VERSION_FEATURE, QUEUE_VERSION_FEATURE,
    SHARE_VERSION_FEATURE, STREAMS_VERSION_FEATURE, TIERING_VERSION_FEATURE,
    TRANSACTION_VERSION_FEATURE, broker_features, levels_of, supported_features,
};
pub use image::{
    AclDelta, BrokerImage, ClientQuota, ConfigResource, ConfigResourceType, Configs,
    ControllerImage, Effect, Endpoint, FeatureRange, LeaderRecoveryState, MetadataDelta,
    MetadataImage, NO_LEADER, PartitionImage, Position, QUOTA_KINDS, QuotaEntity, QuotaFilter,
    QuotaMatch, Removal, ReplicaChanges, TopicDelta, TopicImage, acl_of_record, directory,
    filter_selects, record_of_acl,
};
pub use record::{MetadataRecord, RecordError};

/// The first `metadata.version` that this software can run with (Kafka's name: 4.3-IV0). The
/// records that it writes are all known there, so that tools of Kafka 4.3 can name the level.
pub const MIN_METADATA_VERSION: i16 = 30;
/// The last `metadata.version` that this software can run with, and the one a new cluster gets.
pub const LATEST_METADATA_VERSION: i16 = 30;
