//! The group coordinator's requests and replies, independent of Kafka API versions.
//!
//! The protocol handlers supply the request fields that an older version lacks, and omit the reply fields that it
//! cannot encode.

mod consumer;

use bytes::Bytes;
pub use consumer::*;
use odeon_model::mirror::MirrorState;
use odeon_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, Uuid};

/// A JoinGroup request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JoinRequest {
    /// The group.
    pub group_id: String,
    /// The member's id, or empty for a member that has none yet.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`, used as the prefix of a new member id.
    pub client_id: String,
    /// The client's address, in the form `/1.2.3.4`.
    pub client_host: String,
    /// The time without a heartbeat after which the member is removed, in ms.
    pub session_timeout_ms: i32,
    /// How long the member may take to join a rebalance, in ms. For version 0, the handler passes the session timeout.
    pub rebalance_timeout_ms: i32,
    /// The group's protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The supported assignment strategies in order of preference, each with its subscription metadata.
    pub protocols: Vec<(String, Bytes)>,
    /// The client's reason, for logging.
    pub reason: Option<String>,
    /// Whether a new member must rejoin with the id from a `MEMBER_ID_REQUIRED` reply (version 4 and later).
    pub require_known_member_id: bool,
    /// Whether the client understands `skip_assignment` (version 9 and later).
    pub supports_skip_assignment: bool,
}

/// A member in the JoinGroup reply to the group's leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member's id.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// The reply to a [`JoinRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinReply {
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// The generation that the member joined, or -1 on error.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The protocol selected by vote from those that all members support. Versions before 7 encode `None` as empty.
    pub protocol: Option<String>,
    /// The leader's member id.
    pub leader: String,
    /// Whether the leader must skip computing an assignment, because the current one remains valid.
    pub skip_assignment: bool,
    /// The member's id. With `MEMBER_ID_REQUIRED`, the member must rejoin with it.
    pub member_id: String,
    /// All members, for the leader only.
    pub members: Vec<JoinedMember>,
}

impl JoinReply {
    /// Creates an error reply.
    pub fn refused(error: ErrorCode, member_id: impl Into<String>) -> Self {
        Self {
            error,
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: String::new(),
            skip_assignment: false,
            member_id: member_id.into(),
            members: Vec::new(),
        }
    }
}

/// A SyncGroup request, which fetches a member's assignment. The leader's request supplies all assignments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SyncRequest {
    /// The group.
    pub group_id: String,
    /// The member.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type that the member expects; `None` before version 5.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects; `None` before version 5.
    pub protocol: Option<String>,
    /// From the leader: the assignment of each member id.
    pub assignments: Vec<(String, Bytes)>,
}

/// The reply to a [`SyncRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncReply {
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The group's protocol.
    pub protocol: Option<String>,
    /// The member's encoded assignment.
    pub assignment: Bytes,
}

impl SyncReply {
    /// Creates an error reply.
    pub fn refused(error: ErrorCode) -> Self {
        Self { error, protocol_type: None, protocol: None, assignment: Bytes::new() }
    }
}

/// A Heartbeat request, which renews a classic member's session.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// The member.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The generation the member is in.
    pub generation: i32,
}

/// One member that leaves: by member id, by instance id, or by both.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeavingMember {
    /// The member's id; empty to name a static member by its instance id only.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The client's reason, for logging.
    pub reason: Option<String>,
}

/// A LeaveGroup request. Versions before 3 name one member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaveRequest {
    /// The group.
    pub group_id: String,
    /// The members to remove.
    pub members: Vec<LeavingMember>,
}

/// The result for one [`LeavingMember`]. Versions before 3 report the first member's error as the top-level error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftMember {
    /// The member id from the request.
    pub member_id: String,
    /// The instance id from the request.
    pub instance_id: Option<String>,
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
}

/// One offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the last record read, -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// The client's metadata, stored with the offset.
    pub metadata: Option<String>,
}

/// The offsets to commit for one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitTopic {
    /// The topic's name.
    pub topic: String,
    /// The topic's id, or zero where it is not known.
    pub topic_id: Uuid,
    /// The offsets.
    pub partitions: Vec<CommitPartition>,
}

/// Commits offsets for a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommitRequest {
    /// The group; empty is allowed.
    pub group_id: String,
    /// The member, or empty for a client outside of group management.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The generation, or -1 for a client outside of group management.
    pub generation: i32,
    /// Whether the client supports member epochs (version 9 and later).
    pub knows_member_epochs: bool,
    /// The retention of these offsets, in ms (versions 2 to 4). `None` or -1 selects the broker's retention.
    pub retention_time_ms: Option<i64>,
    /// In a mirror's commit, the state that it expects the group to have.
    pub mirror: Option<MirrorState>,
    /// The offsets.
    pub topics: Vec<CommitTopic>,
}

/// The error codes for the partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicErrors {
    /// The topic's name.
    pub topic: String,
    /// The topic id from the request.
    pub topic_id: Uuid,
    /// Each partition's error code, in request order.
    pub partitions: Vec<(PartitionId, ErrorCode)>,
}

/// Partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicPartitions {
    /// The topic's name.
    pub topic: String,
    /// The topic's id, or zero where it is not known.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<PartitionId>,
}

/// An OffsetFetch request for one group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FetchRequest {
    /// The group.
    pub group_id: String,
    /// The requested partitions; `None` for all that have committed offsets.
    pub topics: Option<Vec<TopicPartitions>>,
    /// The sender's member id and epoch, if provided.
    pub member: Option<(String, i32)>,
    /// Whether partitions with pending transactional offsets fail with `UNSTABLE_OFFSET_COMMIT`.
    pub require_stable: bool,
}

/// One partition in an OffsetFetch reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The next offset to read, -1 if nothing was committed.
    pub offset: Offset,
    /// The leader epoch that was committed with it, -1 if none.
    pub leader_epoch: LeaderEpoch,
    /// The client's metadata, stored with the offset.
    pub metadata: String,
    /// The error code; [`ErrorCode::None`] on success.
    pub error: ErrorCode,
}

/// The committed offsets of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedTopic {
    /// The topic's name.
    pub topic: String,
    /// The topic id from the request. If all topics were requested, the topic's current id, or else the committed one.
    pub topic_id: Uuid,
    /// The offsets.
    pub partitions: Vec<FetchedPartition>,
}

/// An OffsetDelete request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OffsetDeleteRequest {
    /// The group.
    pub group_id: String,
    /// The partitions whose offsets are deleted.
    pub topics: Vec<TopicPartitions>,
}

/// The state of a classic group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupState {
    /// No members; there may be offsets.
    Empty,
    /// The group is waiting for its members to join the next generation.
    PreparingRebalance,
    /// All members have joined, and the group is waiting for the leader's assignment.
    CompletingRebalance,
    /// The current generation has its assignment.
    Stable,
    /// There is no such group.
    Dead,
}

impl GroupState {
    /// Kafka's name of the state.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// A member in a DescribeGroups reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, in the form `/1.2.3.4`.
    pub client_host: String,
    /// The member's metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's encoded assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// A group in a DescribeGroups reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedGroup {
    /// The group.
    pub group_id: String,
    /// `GROUP_ID_NOT_FOUND` with the state `Dead` for an unknown group; versions before 6 show
    /// that as no error.
    pub error: ErrorCode,
    /// The group's state.
    pub state: GroupState,
    /// The protocol type, empty for a group that only keeps offsets.
    pub protocol_type: String,
    /// The protocol, empty unless the group is stable.
    pub protocol: String,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// The filters of ListGroups. Names are case-insensitive, and an empty list matches all groups.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListFilter {
    /// Names of states.
    pub states: Vec<String>,
    /// Names of group types.
    pub types: Vec<String>,
}

/// A group in a ListGroups reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group.
    pub group_id: String,
    /// The protocol type, empty for a group that only keeps offsets.
    pub protocol_type: String,
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The group's type as Kafka writes it: `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
}

/// A fetched offset that was committed before a recovery of the cluster, and may be beyond the recovered log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InheritedOffset {
    /// The index of its topic in the reply, and of its partition in that topic.
    pub position: (usize, usize),
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: PartitionId,
    /// The partition's leader, or -1.
    pub leader: i32,
    /// The highest leader epoch of the records from before that recovery.
    pub last_epoch: LeaderEpoch,
}
