//! The tagged fields that Odeon adds to Kafka's requests and responses.
//!
//! The numbers are far above those that Kafka assigns, and other brokers and clients ignore them. Released nodes and
//! clients send them, so a number never changes. Add a new one to the table in `docs/compatibility.md` too.

/// Marks a mirror's write, which needs Alter on the cluster.
///
/// In a partition of Produce (version 9 and later), it holds a [`MirrorAppend`](crate::mirror::MirrorAppend). At the
/// top level of OffsetCommit (version 8 and later) and of AlterShareGroupOffsets, it holds the expected
/// [`MirrorState`](crate::mirror::MirrorState).
pub const MIRROR: u32 = 3_377;

/// Empty in a DescribeLogDirs request. In the response, it holds a [`BalancerStatus`](crate::BalancerStatus) as JSON.
pub const BALANCER: u32 = 3_514;

/// At the top level of AlterPartitionReassignments, it holds a [`GoalRequest`](crate::goal::GoalRequest) as JSON. In
/// the response, it holds the resulting [`Goals`](crate::goal::Goals).
pub const GOALS: u32 = BALANCER;

/// In a DescribeLogDirs result, it lists each [`RecordLoss`](crate::RecordLoss). In an ElectLeaders request, it makes
/// the receiving broker accept its losses instead of electing.
pub const RECORD_LOSS: u32 = 3_552;

/// Holds JSON: [`TieredStats`](crate::TieredStats) in a partition of a DescribeLogDirs result, and a request of
/// `odeon topic restore` or its response in CreateTopics.
pub const TIERED_STORAGE: u32 = 3_573;

/// At the top level of DescribeLogDirs, it requests and returns a node's problems: stalls, limits, and failures of
/// tiered storage and of users' actors. It can share its number, because a tag is unique only within one struct.
pub const NODE_PROBLEMS: u32 = TIERED_STORAGE;

/// Empty in a DescribeCluster request. In the responding broker's entry of the response, it holds the number of that
/// broker's actor restarts, as a big-endian `u64`.
pub const RESTARTS: u32 = 20_292;

/// Empty in a DescribeCluster request. In the response, it holds the client's host, a space and its principal, in
/// UTF-8.
pub const IDENTITY: u32 = 20_293;

/// Accompanies [`IDENTITY`] in the response if the broker has ACLs and the client may describe the cluster. It has
/// three values, separated by spaces: whether ACLs are enforced, `allow.everyone.if.no.acl.found`, and `super.users`.
pub const ACL_SETTINGS: u32 = 20_294;

/// In an acknowledgement batch of ShareFetch or ShareAcknowledge, it marks a release that does not count as a delivery.
pub const UNCOUNTED_RELEASE: u32 = 20_340;
