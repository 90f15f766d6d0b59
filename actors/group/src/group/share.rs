//! A share group (KIP-932): its members, their assignments, and the stored delivery state of its partitions. Pure.
//!
//! The epochs are those of a consumer group. Members may read the same partition, so nothing is revoked: a member
//! receives its target assignment with its next heartbeat. A partition has a delivery state before it is assigned.
//!
//! The group changes only by applying its records, whether it writes or replays them.
//!
//! | File | Contents |
//! |---|---|
//! | `membership`, `assignor` | heartbeats, epochs and assignments |
//! | `state`, `delivery` | the delivery state, and the rules for changing it |
//! | `store`, `requests` | the interfaces for partition leaders, and for the gateway |
//! | `record`, `import` | the formats of `__consumer_offsets`, and of Kafka's `__share_group_state` |
//!
//! Kafka: `ShareGroup`, `GroupMetadataManager`, `ShareCoordinatorShard`.
//!
//! There is no share coordinator and no `__share_group_state`, so creating, resetting and deleting state need no
//! protocol between coordinators. In return, one node writes all of a group's acknowledgements. A share group cannot be
//! converted to another kind of group.

mod assignor;
mod delivery;
mod import;
mod membership;
mod record;
mod requests;
mod state;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_metadata::Position;
use odeon_model::config::GroupConfig as GroupSettings;
use odeon_model::{ErrorCode, PartitionId, TopicId};
use odeon_schema::group::ShareGroupMemberMetadataValue;

pub use import::KafkaShareState;
pub(crate) use record::ShareRecord;
pub use requests::{
    DescribedShareGroup, DescribedShareMember, ShareHeartbeatRequest, ShareOffsets, ShareProgress,
    StartOffsets,
};
pub use state::{DeliveryState, MAX_STATE_RANGES, ShareKey, ShareState, StateRange, StateVersion};
pub use store::ShareStateStore;
pub(crate) use store::{StateReply, StateRequest};

use super::classic::MemberId;
use super::consumer::partitions::Partitions;
use super::context::DecisionContext;
use super::managed::{self, ManagedGroup};
use super::timers::{Deadline, TimerKey, TimerKind};
use record::StoredState;

/// The maximum number of partitions for which one group has a delivery state.
pub const MAX_GROUP_PARTITIONS: usize = 50_000;
/// The maximum number of topics in a member's subscription.
pub const MAX_SUBSCRIBED_TOPICS: usize = 4_000;

#[derive(Debug, Default)]
struct Member {
    metadata: ShareGroupMemberMetadataValue,
    epoch: i32,
    previous_epoch: i32,
    assigned: Partitions,
    target: Partitions,
    session: Deadline,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ShareGroup {
    id: Arc<str>,
    epoch: i32,
    /// The hash of the subscribed topics at the start of the epoch.
    metadata_hash: i64,
    target_epoch: i32,
    target_timestamp_ms: i64,
    members: BTreeMap<MemberId, Member>,
    states: BTreeMap<(TopicId, PartitionId), StoredState>,
    /// Whether the log has records of this group.
    persisted: bool,
    /// The metadata with which the group was last compared.
    seen: Option<Position>,
    settings: GroupSettings,
}

impl ShareGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self { id, epoch: 1, target_epoch: 1, ..Self::default() }
    }

    /// Appends a record and applies it. If the record is too large, nothing changes.
    fn write(
        &mut self,
        context: &mut DecisionContext<'_>,
        record: ShareRecord,
    ) -> Result<(), ErrorCode> {
        managed::append(context, &self.id, record.encode(&self.id))?;
        self.apply(record);
        Ok(())
    }

    fn write_tombstone(&mut self, context: &mut DecisionContext<'_>, tombstone: ShareRecord) {
        // A tombstone is smaller than the record that it deletes.
        let _ = self.write(context, tombstone);
    }

    /// Applies a record. After compaction, a member's records can come in any order.
    pub(crate) fn apply(&mut self, record: ShareRecord) {
        self.persisted = true;
        match record {
            ShareRecord::Epoch(Some(value)) => {
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash)
            }
            ShareRecord::TargetEpoch(Some(value)) => {
                self.target_epoch = value.assignment_epoch;
                self.target_timestamp_ms = value.assignment_timestamp;
            }
            ShareRecord::Member(id, Some(value)) => {
                self.members.entry(id.into()).or_default().metadata = value
            }
            ShareRecord::Member(id, None) => drop(self.members.remove(id.as_str())),
            ShareRecord::Target(id, Some(value)) => {
                let topics = value.topic_partitions.into_iter();
                let target = topics.map(|one| (one.topic_id, one.partitions.into_iter().collect()));
                self.members.entry(id.into()).or_default().target = target.collect();
            }
            ShareRecord::Current(id, Some(value)) => {
                let member = self.members.entry(id.into()).or_default();
                (member.epoch, member.previous_epoch) =
                    (value.member_epoch, value.previous_member_epoch);
                let topics = value.assigned_partitions.into_iter();
                member.assigned = topics
                    .map(|one| (one.topic_id, one.partitions.into_iter().collect()))
                    .collect();
            }
            ShareRecord::State(key, Some(stored)) => drop(self.states.insert(key, stored)),
            ShareRecord::State(key, None) => drop(self.states.remove(&key)),
            // These accompany the deletion of a member or of the group.
            ShareRecord::Epoch(None)
            | ShareRecord::TargetEpoch(None)
            | ShareRecord::Target(_, None)
            | ShareRecord::Current(_, None)
            | ShareRecord::InitializedTopics => {}
        }
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }
}

impl ManagedGroup for ShareGroup {
    fn kind(&self) -> &'static str {
        "share"
    }

    fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_forgettable(&self) -> bool {
        !self.persisted
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed().contains(topic)
    }

    fn loaded(&mut self, context: &mut DecisionContext<'_>) {
        self.read_settings(context);
        for id in self.member_ids() {
            self.renew_session(context, &id);
        }
    }

    fn timer_is_due(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey) {
        if let TimerKind::Session(id) = &key.kind
            && let Some(member) = self.members.get_mut(id)
            && context.timers.is_over(&mut member.session, context.now.monotonic_ms, key)
        {
            self.remove_member(context, id, "session expired");
        }
    }

    fn dissolve(&mut self, context: &mut DecisionContext<'_>) {
        for id in self.member_ids() {
            self.remove_member(context, &id, "group deleted");
        }
        self.delete_state(context, |_| true);
        self.write_tombstone(context, ShareRecord::InitializedTopics);
        self.write_tombstone(context, ShareRecord::TargetEpoch(None));
        self.write_tombstone(context, ShareRecord::Epoch(None));
    }
}
