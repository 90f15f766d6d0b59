//! The records of a share group in `__consumer_offsets`. A record without a value is a tombstone.
//!
//! | Key type | Key | Value |
//! |---|---|---|
//! | 10 | group, member | the member's subscription and client |
//! | 11 | group | the group epoch, and a hash of the subscribed topics |
//! | 12 | group | the epoch and time of the target assignment |
//! | 13 | group, member | the member's target assignment |
//! | 14 | group, member | the member's epoch and assignment |
//! | 15 | group | the topics that Kafka's share coordinator initialized; Odeon only deletes it |
//! | 10000 | group, topic id, partition | the delivery state, as a `ShareSnapshotValue` |
//!
//! All types but the last are Kafka's. Kafka's own number for a snapshot, 0, means a committed offset in this topic.

use std::fmt;

use bytes::Bytes;
use odeon_model::{PartitionId, TopicId};
use odeon_schema::group::share_group_current_member_assignment_value::TopicPartitions;
use odeon_schema::group::share_group_target_assignment_member_value::TopicPartition;
use odeon_schema::group::{
    ShareGroupCurrentMemberAssignmentKey as CurrentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataKey as EpochKey, ShareGroupMetadataValue as EpochValue,
    ShareGroupStatePartitionMetadataKey as InitializedKey,
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use odeon_schema::share::share_snapshot_value::StateBatch;
use odeon_schema::share::{ShareSnapshotKey, ShareSnapshotValue};
use odeon_schema::{DecodeError, Decoder, EncodeError, Message, Record};

use super::{ShareState, StateRange, StateVersion};
use crate::coordinators::CoordinatorRecord;
use crate::coordinators::record::versioned;
use crate::group::consumer::partitions::{Partitions, listed};
use crate::group::consumer::record::{pair, value_of};

const STATE_KEY_TYPE: i16 = 10_000;

pub(crate) type PartitionKey = (TopicId, PartitionId);

/// A delivery state, and the version of its last write.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StoredState {
    pub(super) version: StateVersion,
    pub(super) state: ShareState,
}

/// A decoded record without its group id.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ShareRecord {
    Member(String, Option<MemberValue>),
    Epoch(Option<EpochValue>),
    TargetEpoch(Option<TargetEpochValue>),
    Target(String, Option<TargetValue>),
    Current(String, Option<CurrentValue>),
    InitializedTopics,
    State(PartitionKey, Option<StoredState>),
}

impl ShareRecord {
    pub(super) fn epoch(epoch: i32, metadata_hash: i64) -> Self {
        Self::Epoch(Some(EpochValue { epoch, metadata_hash, ..Default::default() }))
    }

    pub(super) fn target_epoch(assignment_epoch: i32, assignment_timestamp: i64) -> Self {
        Self::TargetEpoch(Some(TargetEpochValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        }))
    }

    pub(super) fn target(id: &str, target: &Partitions) -> Self {
        let topic =
            |(topic_id, partitions)| TopicPartition { topic_id, partitions, ..Default::default() };
        let value = TargetValue {
            topic_partitions: listed(target).into_iter().map(topic).collect(),
            ..Default::default()
        };
        Self::Target(id.to_owned(), Some(value))
    }

    pub(super) fn current(
        id: &str,
        epoch: i32,
        previous_epoch: i32,
        assigned: &Partitions,
    ) -> Self {
        let topic =
            |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
        let value = CurrentValue {
            member_epoch: epoch,
            previous_member_epoch: previous_epoch,
            assigned_partitions: listed(assigned).into_iter().map(topic).collect(),
            ..Default::default()
        };
        Self::Current(id.to_owned(), Some(value))
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Member(_, None)
                | Self::Epoch(None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::InitializedTopics
                | Self::State(_, None)
        )
    }

    pub(super) fn encode(&self, group: &str) -> Result<CoordinatorRecord, EncodeError> {
        let group_id = group.to_owned();
        match self {
            Self::Member(id, value) => pair(&MemberKey { group_id, member_id: id.clone() }, value),
            Self::Epoch(value) => pair(&EpochKey { group_id }, value),
            Self::TargetEpoch(value) => pair(&TargetEpochKey { group_id }, value),
            Self::Target(id, value) => pair(&TargetKey { group_id, member_id: id.clone() }, value),
            Self::Current(id, value) => {
                pair(&CurrentKey { group_id, member_id: id.clone() }, value)
            }
            Self::InitializedTopics => pair(&InitializedKey { group_id }, &None::<EpochValue>),
            Self::State((topic_id, partition), stored) => {
                let key = ShareSnapshotKey { group_id, topic_id: *topic_id, partition: *partition };
                let value = stored.as_ref().map(|stored| versioned(0, &stored.to_value(), 0));
                Ok(CoordinatorRecord {
                    key: versioned(STATE_KEY_TYPE, &key, 0)?,
                    value: value.transpose()?,
                })
            }
        }
    }

    /// Returns the group id and the record, or `None` if `key_type` does not belong to share groups.
    pub(crate) fn decode(
        key_type: i16,
        key: Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<(String, Self)>, DecodeError> {
        let key = &mut Decoder::new(key);
        Ok(Some(match key_type {
            MemberKey::API_KEY => {
                let key = MemberKey::decode(key, 0)?;
                (key.group_id, Self::Member(key.member_id, value_of(value)?))
            }
            EpochKey::API_KEY => {
                (EpochKey::decode(key, 0)?.group_id, Self::Epoch(value_of(value)?))
            }
            TargetEpochKey::API_KEY => {
                (TargetEpochKey::decode(key, 0)?.group_id, Self::TargetEpoch(value_of(value)?))
            }
            TargetKey::API_KEY => {
                let key = TargetKey::decode(key, 0)?;
                (key.group_id, Self::Target(key.member_id, value_of(value)?))
            }
            CurrentKey::API_KEY => {
                let key = CurrentKey::decode(key, 0)?;
                (key.group_id, Self::Current(key.member_id, value_of(value)?))
            }
            InitializedKey::API_KEY => {
                (InitializedKey::decode(key, 0)?.group_id, Self::InitializedTopics)
            }
            STATE_KEY_TYPE => {
                let key = ShareSnapshotKey::decode(key, 0)?;
                let stored = value_of(value)?.map(StoredState::from_value);
                (key.group_id, Self::State((key.topic_id, key.partition), stored))
            }
            _ => return Ok(None),
        }))
    }
}

impl StoredState {
    fn to_value(&self) -> ShareSnapshotValue {
        let batches = self.state.ranges.iter().map(|range| StateBatch {
            first_offset: range.first,
            last_offset: range.last,
            delivery_state: range.state as i8,
            delivery_count: range.delivery_count,
            ..Default::default()
        });
        ShareSnapshotValue {
            snapshot_epoch: self.version.sequence,
            state_epoch: self.version.state_epoch,
            leader_epoch: self.version.leader_epoch,
            start_offset: self.state.start_offset.unwrap_or(-1),
            state_batches: batches.collect(),
            ..Default::default()
        }
    }

    fn from_value(value: ShareSnapshotValue) -> Self {
        let ranges = value.state_batches.iter().filter_map(|one| {
            StateRange::try_from((
                one.first_offset,
                one.last_offset,
                one.delivery_state,
                one.delivery_count,
            ))
            .ok()
        });
        let mut state = ShareState {
            start_offset: Some(value.start_offset).filter(|offset| *offset >= 0),
            ranges: ranges.collect(),
        };
        // Skipping the record would lose the start offset, and with it the group's backlog.
        if state.ranges.len() < value.state_batches.len() || !state.is_valid() {
            tracing::error!(
                start_offset = value.start_offset,
                "a share group's stored ranges are invalid; all records from the start offset are delivered again"
            );
            state.ranges.clear();
        }
        let version = StateVersion {
            leader_epoch: value.leader_epoch,
            state_epoch: value.state_epoch,
            sequence: value.snapshot_epoch,
        };
        Self { version, state }
    }
}

/// The text for `odeon dump-log`.
impl fmt::Display for ShareRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(id, Some(value)) => {
                write!(f, "member={id} subscribes to {:?}", value.subscribed_topic_names)
            }
            Self::Member(id, None) => write!(f, "member={id} removed"),
            Self::Epoch(Some(value)) => write!(f, "share group epoch={}", value.epoch),
            Self::Epoch(None) => f.write_str("share group deleted"),
            Self::TargetEpoch(Some(value)) => write!(f, "target epoch={}", value.assignment_epoch),
            Self::TargetEpoch(None) => f.write_str("target assignment deleted"),
            Self::Target(id, Some(value)) => {
                write!(f, "member={id} has a target in {} topics", value.topic_partitions.len())
            }
            Self::Current(id, Some(value)) => write!(f, "member={id} epoch={}", value.member_epoch),
            Self::Target(id, None) | Self::Current(id, None) => {
                write!(f, "member={id} assignment deleted")
            }
            Self::InitializedTopics => f.write_str("list of initialized topics (unused)"),
            Self::State((topic, index), None) => {
                write!(f, "{topic}-{index}: delivery state deleted")
            }
            Self::State((topic, index), Some(StoredState { version, state })) => {
                let (start, epoch) = (state.start_offset.unwrap_or(-1), version.state_epoch);
                write!(f, "{topic}-{index}: startOffset={start} stateEpoch={epoch}")?;
                state.ranges.iter().try_for_each(|one| {
                    write!(f, " {}-{}={:?}({})", one.first, one.last, one.state, one.delivery_count)
                })
            }
        }
    }
}
