//! The words of the consumer protocol (KIP-848).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use odeon_model::{ErrorCode, PartitionId, TopicId};

/// Which topics a requester may know of.
#[derive(Clone)]
pub struct TopicFilter(Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl TopicFilter {
    /// A filter that asks `allows`, which must not block.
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

/// The member epoch of who joins.
pub const JOINING: i32 = 0;
/// The member epoch of who leaves.
pub const LEAVING: i32 = -1;
/// The member epoch of a static member that leaves and will be back.
pub const LEAVING_FOR_NOW: i32 = -2;

/// ConsumerGroupHeartbeat: a member joins, says that it lives and what is new, or leaves. What has
/// not changed since its last heartbeat is none.
#[derive(Debug, Clone, Default)]
pub struct ConsumerHeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// The member's id, which it chose itself. Empty in version 0 for one that has none yet.
    pub member_id: String,
    /// Whether the member may come without an id: version 0 only.
    pub may_lack_id: bool,
    /// The member's epoch as it knows it, or [`JOINING`], [`LEAVING`], [`LEAVING_FOR_NOW`].
    pub member_epoch: i32,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// Where the member stands.
    pub rack_id: Option<String>,
    /// The client's name of itself.
    pub client_id: String,
    /// Where the client connects from, as `/1.2.3.4`.
    pub client_host: String,
    /// How long the member may take to give up partitions, in ms.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics it reads.
    pub topics: Option<BTreeSet<String>>,
    /// A pattern of topics that it reads; empty for none.
    pub pattern: Option<String>,
    /// The assignor that it wants.
    pub assignor: Option<String>,
    /// The partitions it works on.
    pub owned: Option<BTreeMap<TopicId, BTreeSet<PartitionId>>>,
    /// The topics that a pattern may stand for.
    pub may_describe: TopicFilter,
}

/// The answer to [`ConsumerHeartbeatRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeatReply {
    /// The member's id.
    pub member_id: String,
    /// The epoch that the member is in.
    pub member_epoch: i32,
    /// After how long the next heartbeat is wanted, in ms; 0 for who leaves.
    pub heartbeat_interval_ms: i32,
    /// The partitions to work on from now on; none if nothing changed.
    pub assignment: Option<Vec<(TopicId, Vec<PartitionId>)>>,
}

/// Partitions by topic name and id.
pub type NamedPartitions = Vec<(String, TopicId, Vec<PartitionId>)>;

/// A member of a consumer group as administrators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumer {
    /// The member's id.
    pub member_id: String,
    /// The static member's instance id.
    pub instance_id: Option<String>,
    /// Where it stands.
    pub rack_id: Option<String>,
    /// The epoch it is in.
    pub member_epoch: i32,
    /// The client's name of itself.
    pub client_id: String,
    /// Where the client connects from.
    pub client_host: String,
    /// The topics it reads.
    pub topics: Vec<String>,
    /// A pattern of topics that it reads; empty for none.
    pub pattern: String,
    /// What it has, without partitions that it still has to give up.
    pub assignment: NamedPartitions,
    /// What it shall have.
    pub target: NamedPartitions,
    /// Whether it speaks the classic protocol.
    pub is_classic: bool,
}

/// A consumer group as administrators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// The group.
    pub group_id: String,
    /// `GROUP_ID_NOT_FOUND` for an unknown group, or one under another protocol.
    pub error: ErrorCode,
    /// Where the group stands, as Kafka writes it.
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
    /// There is no such group.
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
