//! The requests and replies of the consumer protocol (KIP-848).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use odeon_model::{ErrorCode, PartitionId, TopicId};

/// The topics that a client is authorized to describe.
#[derive(Clone)]
pub struct TopicFilter(Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl TopicFilter {
    /// Creates a filter that calls `allows`, which must not block.
    pub fn new(allows: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(allows))
    }

    /// Whether a topic passes.
    pub fn allows(&self, topic: &str) -> bool {
        (self.0)(topic)
    }
}

impl Default for TopicFilter {
    /// Every topic passes.
    fn default() -> Self {
        Self::new(|_| true)
    }
}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicFilter")
    }
}

/// The member epoch with which a member joins.
pub const JOINING: i32 = 0;
/// The member epoch with which a member leaves.
pub const LEAVING: i32 = -1;
/// The member epoch with which a static member leaves temporarily.
pub const LEAVING_FOR_NOW: i32 = -2;

/// ConsumerGroupHeartbeat: a member joins, renews its session and reports changes, or leaves. A field is `None` if it
/// is unchanged since the member's last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct ConsumerHeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// The member's id, which it chose itself. Empty in version 0 for one that has none yet.
    pub member_id: String,
    /// Whether the member may join without an id, as only version 0 allows.
    pub may_lack_id: bool,
    /// The member's epoch as it knows it, or [`JOINING`], [`LEAVING`], [`LEAVING_FOR_NOW`].
    pub member_epoch: i32,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, as `/1.2.3.4`.
    pub client_host: String,
    /// How long the member may take to revoke partitions, in ms.
    pub rebalance_timeout_ms: Option<i32>,
    /// The subscribed topics.
    pub topics: Option<BTreeSet<String>>,
    /// The subscribed regular expression; empty for none.
    pub pattern: Option<String>,
    /// The requested assignor.
    pub assignor: Option<String>,
    /// The partitions that the member owns.
    pub owned: Option<BTreeMap<TopicId, BTreeSet<PartitionId>>>,
    /// The topics that a pattern may match.
    pub may_describe: TopicFilter,
}

/// The reply to a [`ConsumerHeartbeatRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeatReply {
    /// The member's id.
    pub member_id: String,
    /// The epoch that the member is in.
    pub member_epoch: i32,
    /// The time until the next heartbeat, in ms; 0 for a member that leaves.
    pub heartbeat_interval_ms: i32,
    /// The member's new assignment, or `None` if it is unchanged.
    pub assignment: Option<Vec<(TopicId, Vec<PartitionId>)>>,
}

/// Partitions by topic name and id.
pub type NamedPartitions = Vec<(String, TopicId, Vec<PartitionId>)>;

/// A member in the response to ConsumerGroupDescribe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumer {
    /// The member's id.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The member's epoch.
    pub member_epoch: i32,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The subscribed topics.
    pub topics: Vec<String>,
    /// The subscribed regular expression; empty for none.
    pub pattern: String,
    /// The current assignment, without the partitions that the member must still revoke.
    pub assignment: NamedPartitions,
    /// The target assignment.
    pub target: NamedPartitions,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}

/// A group in the response to ConsumerGroupDescribe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// The group.
    pub group_id: String,
    /// `GROUP_ID_NOT_FOUND` for an unknown group, or one under another protocol.
    pub error: ErrorCode,
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// Counts the changes of members, subscriptions and topics.
    pub group_epoch: i32,
    /// The epoch that the target assignment was made for.
    pub assignment_epoch: i32,
    /// The assignor's name.
    pub assignor: String,
    /// The members.
    pub members: Vec<DescribedConsumer>,
}

impl DescribedConsumerGroup {
    /// The result for a group that does not exist.
    pub fn not_found(group_id: impl Into<String>) -> Self {
        Self {
            group_id: group_id.into(),
            error: ErrorCode::GroupIdNotFound,
            state: "",
            group_epoch: 0,
            assignment_epoch: 0,
            assignor: String::new(),
            members: Vec::new(),
        }
    }
}
