//! The records of a streams group, in Kafka's format.
//!
//! | Key type | Key | Value |
//! |---|---|---|
//! | 17 | group | the group epoch, with the topic hash and the settings that it started with |
//! | 19 | group, member | the member's metadata |
//! | 20 | group | the epoch and time of the target assignment |
//! | 21 | group, member | the member's target |
//! | 22 | group, member | the member's epoch and tasks |
//! | 23 | group | the topology |

use bytes::Bytes;
use odeon_schema::group::streams_group_current_member_assignment_value::TaskIds as HeldTasks;
use odeon_schema::group::streams_group_target_assignment_member_value::TaskIds as TargetTasks;
use odeon_schema::group::*;
use odeon_schema::{DecodeError, Decoder, EncodeError, Message, Record};

use super::{Role, TaskKey, Tasks, by_role, from_roles};
use crate::coordinators::CoordinatorRecord;
use crate::group::consumer::record::{pair, value_of};
use crate::group::reconciled::partitions::{Held, with_epochs};
use crate::group::reconciled::{CurrentAssignment, MemberState};

/// A record of a streams group. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum StreamsRecord {
    Epoch(Option<StreamsGroupMetadataValue>),
    Topology(Option<StreamsGroupTopologyValue>),
    TargetEpoch(Option<StreamsGroupTargetAssignmentMetadataValue>),
    Member(String, Option<StreamsGroupMemberMetadataValue>),
    Target(String, Option<StreamsGroupTargetAssignmentMemberValue>),
    Current(String, Option<StreamsGroupCurrentMemberAssignmentValue>),
}

impl StreamsRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::Topology(None)
                | Self::TargetEpoch(None)
                | Self::Member(_, None)
                | Self::Target(_, None)
                | Self::Current(_, None)
        )
    }

    pub(crate) fn encode(&self, group: &str) -> Result<CoordinatorRecord, EncodeError> {
        let group_id = group.to_owned();
        match self {
            Self::Epoch(value) => pair(&StreamsGroupMetadataKey { group_id }, value),
            Self::Topology(value) => pair(&StreamsGroupTopologyKey { group_id }, value),
            Self::TargetEpoch(value) => {
                pair(&StreamsGroupTargetAssignmentMetadataKey { group_id }, value)
            }
            Self::Member(id, value) => {
                pair(&StreamsGroupMemberMetadataKey { group_id, member_id: id.clone() }, value)
            }
            Self::Target(id, value) => pair(
                &StreamsGroupTargetAssignmentMemberKey { group_id, member_id: id.clone() },
                value,
            ),
            Self::Current(id, value) => pair(
                &StreamsGroupCurrentMemberAssignmentKey { group_id, member_id: id.clone() },
                value,
            ),
        }
    }

    /// Returns the group id and the record, or `None` if the key type belongs to another kind of group.
    pub(crate) fn decode(
        kind: i16,
        key: Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<(String, Self)>, DecodeError> {
        let mut key = Decoder::new(key);
        Ok(Some(match kind {
            StreamsGroupMetadataKey::API_KEY => {
                let key = StreamsGroupMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::Epoch(value_of(value)?))
            }
            StreamsGroupTopologyKey::API_KEY => {
                let key = StreamsGroupTopologyKey::decode(&mut key, 0)?;
                (key.group_id, Self::Topology(value_of(value)?))
            }
            StreamsGroupTargetAssignmentMetadataKey::API_KEY => {
                let key = StreamsGroupTargetAssignmentMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::TargetEpoch(value_of(value)?))
            }
            StreamsGroupMemberMetadataKey::API_KEY => {
                let key = StreamsGroupMemberMetadataKey::decode(&mut key, 0)?;
                (key.group_id, Self::Member(key.member_id, value_of(value)?))
            }
            StreamsGroupTargetAssignmentMemberKey::API_KEY => {
                let key = StreamsGroupTargetAssignmentMemberKey::decode(&mut key, 0)?;
                (key.group_id, Self::Target(key.member_id, value_of(value)?))
            }
            StreamsGroupCurrentMemberAssignmentKey::API_KEY => {
                let key = StreamsGroupCurrentMemberAssignmentKey::decode(&mut key, 0)?;
                (key.group_id, Self::Current(key.member_id, value_of(value)?))
            }
            _ => return Ok(None),
        }))
    }
}

pub(super) fn target_value(target: &Tasks) -> StreamsGroupTargetAssignmentMemberValue {
    let [active_tasks, standby_tasks, warmup_tasks] =
        by_role(target, |subtopology_id, partitions| TargetTasks {
            subtopology_id,
            partitions,
            ..Default::default()
        });
    StreamsGroupTargetAssignmentMemberValue {
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    }
}

pub(super) fn read_target(value: StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    let lists = [value.active_tasks, value.standby_tasks, value.warmup_tasks];
    from_roles(lists, |tasks| (tasks.subtopology_id, tasks.partitions))
}

pub(super) fn current_value(
    current: &CurrentAssignment<TaskKey>,
) -> StreamsGroupCurrentMemberAssignmentValue {
    let list = |held: &Held<TaskKey>, role: Role| -> Vec<HeldTasks> {
        let held = held.iter().filter(|(key, _)| key.0 == role);
        held.map(|(key, indexes)| HeldTasks {
            subtopology_id: key.1.to_string(),
            partitions: indexes.keys().copied().collect(),
            assignment_epochs: Some(indexes.values().copied().collect()),
            ..Default::default()
        })
        .collect()
    };
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.state {
            MemberState::Stable => 1,
            MemberState::UnrevokedPartitions => 2,
            MemberState::UnreleasedPartitions => 3,
            MemberState::Unknown => 127,
        },
        active_tasks: list(&current.assigned, Role::Active),
        standby_tasks: list(&current.assigned, Role::Standby),
        warmup_tasks: list(&current.assigned, Role::Warmup),
        active_tasks_pending_revocation: list(&current.revoking, Role::Active),
        standby_tasks_pending_revocation: list(&current.revoking, Role::Standby),
        warmup_tasks_pending_revocation: list(&current.revoking, Role::Warmup),
        ..Default::default()
    }
}

pub(super) fn read_current(
    value: StreamsGroupCurrentMemberAssignmentValue,
) -> CurrentAssignment<TaskKey> {
    let epoch = value.member_epoch;
    let held = |lists: [Vec<HeldTasks>; 3]| {
        let mut held = Held::<TaskKey>::new();
        for (role, list) in Role::ALL.into_iter().zip(lists) {
            for tasks in list {
                let indexes = with_epochs(tasks.partitions, tasks.assignment_epochs, epoch);
                held.insert((role, tasks.subtopology_id.into()), indexes);
            }
        }
        held
    };
    CurrentAssignment {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            1 => MemberState::Stable,
            2 => MemberState::UnrevokedPartitions,
            3 => MemberState::UnreleasedPartitions,
            _ => MemberState::Unknown,
        },
        assigned: held([value.active_tasks, value.standby_tasks, value.warmup_tasks]),
        revoking: held([
            value.active_tasks_pending_revocation,
            value.standby_tasks_pending_revocation,
            value.warmup_tasks_pending_revocation,
        ]),
    }
}
