//! Encodes and decodes the records of a consumer group. The format is the same as Kafka's.
//!
//! | Key version | Key | Value |
//! |---|---|---|
//! | 3 | group | the group epoch, and a hash of the subscribed topics' metadata |
//! | 4 | group | Kafka 4.0's predecessor of the hash; ignored |
//! | 5 | group, member | the member's metadata and subscription |
//! | 6 | group | the epoch and timestamp of the target assignment |
//! | 7 | group, member | the member's target assignment |
//! | 8 | group, member | the member's epoch and current assignment |
//! | 16 | group, pattern | the topics that match the pattern |

use bytes::Bytes;
use odeon_schema::group::consumer_group_current_member_assignment_value::TopicPartitions;
use odeon_schema::group::consumer_group_target_assignment_member_value::TopicPartition;
use odeon_schema::group::*;
use odeon_schema::{DecodeError, Decoder, EncodeError, Message, Record};

use super::member::{ClassicClient, Subscription};
use super::partitions::{Held, Partitions, listed};
use crate::coordinators::CoordinatorRecord;
use crate::coordinators::record::{read_value, record_bytes};
use crate::group::reconciled::{CurrentAssignment, MemberState};

/// A decoded record of a consumer group. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ConsumerRecord {
    Epoch(Option<ConsumerGroupMetadataValue>),
    /// Written only as a tombstone.
    PartitionMetadata,
    Member(String, Option<ConsumerGroupMemberMetadataValue>),
    TargetEpoch(Option<ConsumerGroupTargetAssignmentMetadataValue>),
    Target(String, Option<ConsumerGroupTargetAssignmentMemberValue>),
    Current(String, Option<ConsumerGroupCurrentMemberAssignmentValue>),
    Pattern(String, Option<ConsumerGroupRegularExpressionValue>),
}

impl ConsumerRecord {
    pub(crate) fn epoch(epoch: i32, metadata_hash: i64) -> Self {
        Self::Epoch(Some(ConsumerGroupMetadataValue { epoch, metadata_hash, ..Default::default() }))
    }

    pub(crate) fn target_epoch(assignment_epoch: i32, assignment_timestamp: i64) -> Self {
        Self::TargetEpoch(Some(ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        }))
    }

    pub(crate) fn member(id: &str, subscription: Subscription) -> Self {
        let value = ConsumerGroupMemberMetadataValue {
            instance_id: subscription.instance_id,
            rack_id: subscription.rack_id,
            client_id: subscription.client_id,
            client_host: subscription.client_host,
            subscribed_topic_names: subscription.topics.into_iter().collect(),
            subscribed_topic_regex: Some(subscription.pattern.unwrap_or_default()),
            rebalance_timeout_ms: subscription.rebalance_timeout_ms,
            server_assignor: subscription.assignor,
            classic_member_metadata: subscription.classic.map(classic_value),
            unknown_tagged_fields: Vec::new(),
        };
        Self::Member(id.to_owned(), Some(value))
    }

    pub(crate) fn target(id: &str, target: &Partitions) -> Self {
        let topics = listed(target).into_iter();
        let topic_partitions = topics.map(|(topic_id, partitions)| TopicPartition {
            topic_id,
            partitions,
            ..Default::default()
        });
        let value = ConsumerGroupTargetAssignmentMemberValue {
            topic_partitions: topic_partitions.collect(),
            ..Default::default()
        };
        Self::Target(id.to_owned(), Some(value))
    }

    pub(crate) fn current(id: &str, current: &CurrentAssignment) -> Self {
        let value = ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: current.epoch,
            previous_member_epoch: current.previous_epoch,
            state: match current.state {
                MemberState::Stable => 0,
                MemberState::UnrevokedPartitions => 1,
                MemberState::UnreleasedPartitions => 2,
                MemberState::Unknown => 127,
            },
            assigned_partitions: held_value(&current.assigned),
            partitions_pending_revocation: held_value(&current.revoking),
            unknown_tagged_fields: Vec::new(),
        };
        Self::Current(id.to_owned(), Some(value))
    }

    /// Whether the record is not a tombstone.
    pub(crate) fn has_value(&self) -> bool {
        match self {
            Self::Epoch(value) => value.is_some(),
            Self::PartitionMetadata => false,
            Self::Member(_, value) => value.is_some(),
            Self::TargetEpoch(value) => value.is_some(),
            Self::Target(_, value) => value.is_some(),
            Self::Current(_, value) => value.is_some(),
            Self::Pattern(_, value) => value.is_some(),
        }
    }

    pub(crate) fn encode(&self, group: &str) -> Result<CoordinatorRecord, EncodeError> {
        let (group_id, member) = (group.to_owned(), |id: &String| (group.to_owned(), id.clone()));
        match self {
            Self::Epoch(value) => pair(&ConsumerGroupMetadataKey { group_id }, value),
            Self::PartitionMetadata => pair(
                &ConsumerGroupPartitionMetadataKey { group_id },
                &None::<ConsumerGroupPartitionMetadataValue>,
            ),
            Self::TargetEpoch(value) => {
                pair(&ConsumerGroupTargetAssignmentMetadataKey { group_id }, value)
            }
            Self::Member(id, value) => {
                let (group_id, member_id) = member(id);
                pair(&ConsumerGroupMemberMetadataKey { group_id, member_id }, value)
            }
            Self::Target(id, value) => {
                let (group_id, member_id) = member(id);
                let key = ConsumerGroupTargetAssignmentMemberKey { group_id, member_id };
                pair(&key, value)
            }
            Self::Current(id, value) => {
                let (group_id, member_id) = member(id);
                let key = ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id };
                pair(&key, value)
            }
            Self::Pattern(regular_expression, value) => {
                let regular_expression = regular_expression.clone();
                let key = ConsumerGroupRegularExpressionKey { group_id, regular_expression };
                pair(&key, value)
            }
        }
    }

    /// Decodes a record with key version `kind`, and returns it with its group id. Returns `None` if it is not a
    /// consumer group record.
    pub(crate) fn decode(
        kind: i16,
        key: Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<(String, Self)>, DecodeError> {
        let mut key = Decoder::new(key);
        let decoded = match kind {
            ConsumerGroupMetadataKey::API_KEY => {
                let key = ConsumerGroupMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::Epoch(value_of(value)?))
            }
            ConsumerGroupPartitionMetadataKey::API_KEY => {
                let key = ConsumerGroupPartitionMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::PartitionMetadata)
            }
            ConsumerGroupMemberMetadataKey::API_KEY => {
                let key = ConsumerGroupMemberMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::Member(key.member_id, value_of(value)?))
            }
            ConsumerGroupTargetAssignmentMetadataKey::API_KEY => {
                let key = ConsumerGroupTargetAssignmentMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::TargetEpoch(value_of(value)?))
            }
            ConsumerGroupTargetAssignmentMemberKey::API_KEY => {
                let key = ConsumerGroupTargetAssignmentMemberKey::decode(&mut key, 0)?;
                (key.group_id, Self::Target(key.member_id, value_of(value)?))
            }
            ConsumerGroupCurrentMemberAssignmentKey::API_KEY => {
                let key = ConsumerGroupCurrentMemberAssignmentKey::decode(&mut key, 0)?;
                (key.group_id, Self::Current(key.member_id, value_of(value)?))
            }
            ConsumerGroupRegularExpressionKey::API_KEY => {
                let key = ConsumerGroupRegularExpressionKey::decode(&mut key, 0)?;
                let record = Self::Pattern(key.regular_expression, value_of(value)?);
                (key.group_id, record)
            }
            _ => return Ok(None),
        };
        Ok(Some(decoded))
    }
}

pub(crate) fn pair<K: Record, V: Message>(
    key: &K,
    value: &Option<V>,
) -> Result<CoordinatorRecord, EncodeError> {
    record_bytes(key, value.as_ref(), 0)
}

pub(crate) fn value_of<V: Message>(value: Option<&Bytes>) -> Result<Option<V>, DecodeError> {
    value.map(|bytes| read_value(bytes, 0)).transpose()
}

fn classic_value(classic: ClassicClient) -> ClassicMemberMetadata {
    let protocols = classic.protocols.into_iter();
    let protocols =
        protocols.map(|(name, metadata)| ClassicProtocol { name, metadata, ..Default::default() });
    ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        supported_protocols: protocols.collect(),
        ..Default::default()
    }
}

fn held_value(held: &Held) -> Vec<TopicPartitions> {
    let topics = held.iter().map(|(topic_id, partitions)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: Some(partitions.values().copied().collect()),
        ..Default::default()
    });
    topics.collect()
}
