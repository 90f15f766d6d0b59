//! The requests about share groups that a coordinator accepts, and its replies.
//!
//! Each request fails with `UNSUPPORTED_VERSION` while `share.version` is 0, with `GROUP_ID_NOT_FOUND` if the id
//! belongs to another kind of group, and with the errors of [`GroupHandle`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_model::mirror::MirrorState;
use odeon_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, TopicId};
use odeon_schema::group::ShareGroupMemberMetadataValue;

use super::{MAX_SUBSCRIBED_TOPICS, ShareKey, ShareState};
use crate::group::GroupHandle;
use crate::group::member::NAME_MAX_BYTES;
use crate::group::message::{ConsumerHeartbeatReply, JOINING, LEAVING, NamedPartitions};

/// ShareGroupHeartbeat. A field is `None` if it is unchanged since the member's last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct ShareHeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// The id that the member chose.
    pub member_id: String,
    /// The member's epoch, or [`JOINING`] or [`LEAVING`].
    pub member_epoch: i32,
    /// The member's `client.rack`.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, as `/1.2.3.4`.
    pub client_host: String,
    /// The subscribed topics.
    pub topics: Option<BTreeSet<String>>,
}

impl ShareHeartbeatRequest {
    pub(crate) fn is_valid(&self) -> bool {
        let mut names = [&self.group_id, &self.member_id].into_iter().chain(&self.rack_id);
        let topics = self.topics.as_ref().map_or(0, BTreeSet::len);
        names.all(|name| !name.trim().is_empty() && name.len() <= NAME_MAX_BYTES)
            && self.member_epoch >= LEAVING
            && (self.member_epoch != JOINING || topics > 0)
            && topics <= MAX_SUBSCRIBED_TOPICS
    }
}

/// The reply to ShareGroupDescribe.
#[derive(Debug, Clone, PartialEq)]
pub struct DescribedShareGroup {
    /// `Empty` or `Stable`.
    pub state: &'static str,
    /// Counts the changes of members, subscriptions and topics.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The members, by id.
    pub members: Vec<DescribedShareMember>,
}

/// A member of a [`DescribedShareGroup`].
#[derive(Debug, Clone, PartialEq)]
pub struct DescribedShareMember {
    /// The member's id.
    pub member_id: String,
    /// The epoch of its assignment.
    pub member_epoch: i32,
    /// Its client and subscription.
    pub metadata: ShareGroupMemberMetadataValue,
    /// Its partitions.
    pub assignment: NamedPartitions,
}

/// How much of a partition a share group has finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareProgress {
    /// The partition's topic.
    pub topic_id: TopicId,
    /// All records before this offset are finished.
    pub start_offset: Offset,
    /// The start offset plus the number of finished records after it. The lag is the high watermark minus this.
    pub position: Offset,
    /// The epoch of the leader that wrote the state, or -1.
    pub leader_epoch: LeaderEpoch,
}

/// A group's partitions by topic name. A partition has no progress until its start offset is known.
pub type ShareOffsets = BTreeMap<Arc<str>, BTreeMap<PartitionId, Option<ShareProgress>>>;

/// New start offsets. With `None`, `share.auto.offset.reset` applies again.
pub type StartOffsets = BTreeMap<(TopicId, PartitionId), Option<Offset>>;

impl GroupHandle {
    /// ShareGroupHeartbeat.
    ///
    /// # Errors
    /// `INVALID_REQUEST`, `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, or `GROUP_MAX_SIZE_REACHED` for too many members
    /// or partitions.
    pub async fn share_heartbeat(
        &self,
        request: ShareHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let must_write = request.member_epoch <= JOINING;
        self.decide(must_write, move |groups, now, effects| {
            groups.share_heartbeat(now, &request, effects)
        })
        .await
    }

    /// ShareGroupDescribe, for one group.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`.
    pub async fn describe_share_group(&self, id: String) -> Result<DescribedShareGroup, ErrorCode> {
        self.read(move |groups| groups.describe_share_group(&id)).await
    }

    /// DescribeShareGroupOffsets, for one group. As in Kafka, an unknown group has no offsets.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn share_offsets(&self, id: String) -> Result<ShareOffsets, ErrorCode> {
        self.read(move |groups| groups.share_offsets(&id)).await
    }

    /// AlterShareGroupOffsets. Creates the group if it does not exist. A mirror passes the state that it expects.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`, `INVALID_GROUP_ID`, `GROUP_MAX_SIZE_REACHED`.
    pub async fn reset_share_offsets(
        &self,
        id: String,
        offsets: StartOffsets,
        mirror: Option<MirrorState>,
    ) -> Result<(), ErrorCode> {
        self.decide(true, move |groups, now, effects| {
            groups.reset_share(now, &id, &offsets, mirror, effects)
        })
        .await
    }

    /// DeleteShareGroupOffsets. Returns the topics that had a state.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`, `INVALID_GROUP_ID`, `GROUP_ID_NOT_FOUND`.
    pub async fn delete_share_offsets(
        &self,
        id: String,
        topics: BTreeSet<TopicId>,
    ) -> Result<BTreeSet<TopicId>, ErrorCode> {
        self.decide(true, move |groups, now, effects| {
            groups.with_share_group(&id, false, now, effects, |group, context| {
                group.delete_topics(context, topics)
            })
        })
        .await
    }

    /// Stores a state from another cluster, unless the partition has a start offset. Returns whether it was stored.
    ///
    /// # Errors
    /// `INVALID_GROUP_ID`, `GROUP_MAX_SIZE_REACHED`.
    pub async fn import_share_state(
        &self,
        key: ShareKey,
        state: ShareState,
    ) -> Result<bool, ErrorCode> {
        self.decide(true, move |groups, now, effects| {
            groups.admit_writer(&key.group, None)?;
            groups.with_share_group(&key.group, true, now, effects, |group, context| {
                group.import(context, (key.topic_id, key.partition), state)
            })
        })
        .await
    }
}
