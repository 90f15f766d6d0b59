//! The types that all crates share: ids, offsets, epochs, error codes and the config registry.
//!
//! This crate does no I/O, and depends on no other Odeon crate.

pub mod acl;
mod balancer;
pub mod config;
mod error_code;
pub mod goal;
mod headroom;
mod ids;
mod loss;
pub mod mirror;
mod properties;
pub mod tags;
mod tiered;
mod topic_name;

pub use balancer::{BalancerMove, BalancerStatus};
pub use error_code::ErrorCode;
pub use headroom::{disk_headroom_bytes, is_disk_almost_full};
pub use ids::{
    BrokerEpoch, CONTROL_TOPIC_PREFIX, LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch,
    ProducerId, TopicId, TopicPartition, Uuid, is_internal, is_user_topic,
};
pub use loss::{LossKind, RecordLoss};
pub use properties::{PropertiesError, parse_properties};
pub use tiered::TieredStats;
pub use topic_name::{check_topic_name, is_topic_character, topic_name_problem};
