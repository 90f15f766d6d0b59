//! The features of a cluster (KIP-584, KIP-1022), their supported levels, and the levels of a new cluster.
//!
//! Raise `max` only when the level is fully implemented. The levels in force are in the [`MetadataImage`].
//!
//! Kafka has its features depend on a `metadata.version`; all those are older than the first one that
//! this software runs with.

use std::ops::RangeInclusive;

use odeon_model::mirror;

use crate::{FeatureRange, LATEST_METADATA_VERSION, MIN_METADATA_VERSION, MetadataImage};

/// The feature whose level says which metadata records may be written.
pub const METADATA_VERSION_FEATURE: &str = "metadata.version";
/// The feature whose level 2 gives each transaction an epoch of its own (KIP-890).
pub const TRANSACTION_VERSION_FEATURE: &str = "transaction.version";
/// The feature whose level 1 lets groups use the consumer protocol (KIP-848).
pub const GROUP_VERSION_FEATURE: &str = "group.version";
/// The feature whose level 1 enables share groups (KIP-932), and level 2 their dead letter topics (KIP-1191).
pub const SHARE_VERSION_FEATURE: &str = "share.version";
/// The feature whose level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION_FEATURE: &str = "streams.version";
/// The feature whose level 1 keeps replicas eligible to lead that left an ISR which was too small to
/// commit anything more (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS_FEATURE: &str = "eligible.leader.replicas.version";
/// The feature whose level 1 permits tiered topics. Every broker must then have a remote store.
pub const TIERING_VERSION_FEATURE: &str = "odeon.tiering.version";
/// The feature whose level 1 permits the retry backoff of share groups.
pub const QUEUE_VERSION_FEATURE: &str = "odeon.queue.version";
/// The feature whose level 1 permits goals, the rates of single moves, and the hand-over of leaderships.
pub const OPERATIONS_VERSION_FEATURE: &str = "odeon.operations.version";

/// A feature and its levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// Kafka's name.
    pub name: &'static str,
    /// The lowest level that this software can run with.
    pub min: i16,
    /// The highest one; 0 if the feature is not served.
    pub max: i16,
    /// The level that a new cluster gets.
    pub initial: i16,
}

/// All features.
pub const FEATURES: [Feature; 10] = [
    Feature {
        name: METADATA_VERSION_FEATURE,
        min: MIN_METADATA_VERSION,
        max: LATEST_METADATA_VERSION,
        initial: LATEST_METADATA_VERSION,
    },
    Feature { name: ELIGIBLE_LEADER_REPLICAS_FEATURE, min: 0, max: 1, initial: 1 },
    Feature { name: GROUP_VERSION_FEATURE, min: 0, max: 1, initial: 1 },
    Feature { name: mirror::FEATURE, min: 0, max: 2, initial: 2 },
    Feature { name: OPERATIONS_VERSION_FEATURE, min: 0, max: 1, initial: 1 },
    Feature { name: QUEUE_VERSION_FEATURE, min: 0, max: 1, initial: 1 },
    Feature { name: TIERING_VERSION_FEATURE, min: 0, max: 1, initial: 0 },
    Feature { name: SHARE_VERSION_FEATURE, min: 0, max: 2, initial: 2 },
    Feature { name: STREAMS_VERSION_FEATURE, min: 0, max: 1, initial: 1 },
    Feature { name: TRANSACTION_VERSION_FEATURE, min: 0, max: 2, initial: 2 },
];

/// The features that this software serves, as a controller registers them.
pub fn supported_features() -> Vec<FeatureRange> {
    let served = FEATURES.iter().filter(|feature| feature.max > 0);
    served
        .map(|feature| FeatureRange {
            name: feature.name.to_owned(),
            min: feature.min,
            max: feature.max,
        })
        .collect()
}

/// The features that a broker serves. They include tiering only if it has a remote store.
pub fn broker_features(has_store: bool) -> Vec<FeatureRange> {
    let mut features = supported_features();
    features.retain(|feature| has_store || feature.name != TIERING_VERSION_FEATURE);
    features
}

/// The levels of a feature that a node supports, going by what it registered.
pub fn levels_of(features: &[FeatureRange], name: &str) -> RangeInclusive<i16> {
    let range = features.iter().find(|feature| feature.name == name);
    range.map_or(0..=0, |range| range.min..=range.max)
}

impl MetadataImage {
    /// The level of `metadata.version`; 0 before the first boot.
    pub fn metadata_version(&self) -> i16 {
        self.feature(METADATA_VERSION_FEATURE)
    }

    /// The level of `transaction.version`: 0 to 2.
    pub fn transaction_version(&self) -> i16 {
        self.feature(TRANSACTION_VERSION_FEATURE)
    }

    /// The level of `group.version`: 0 or 1.
    pub fn group_version(&self) -> i16 {
        self.feature(GROUP_VERSION_FEATURE)
    }

    /// The level of `share.version`: 0 to 2.
    pub fn share_version(&self) -> i16 {
        self.feature(SHARE_VERSION_FEATURE)
    }

    /// The level of `streams.version`: 0 or 1.
    pub fn streams_version(&self) -> i16 {
        self.feature(STREAMS_VERSION_FEATURE)
    }

    /// Whether replicas may be eligible to lead that are in no ISR.
    pub fn has_eligible_leader_replicas(&self) -> bool {
        self.feature(ELIGIBLE_LEADER_REPLICAS_FEATURE) >= 1
    }
}
