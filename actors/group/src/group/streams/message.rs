//! The requests and replies of streams groups, and the calls that carry them to a coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odeon_model::{ErrorCode, PartitionId};
use odeon_schema::group::{Endpoint, KeyValue, StreamsGroupMemberMetadataValue};

use super::Topology;
use crate::controller::{NewTopic, Refusal};
use crate::group::GroupHandle;

/// What a member does with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// It processes the task's records.
    Active,
    /// It keeps a copy of the task's state.
    Standby,
    /// It restores the task's state before a move. Only groups imported from Kafka can have such tasks.
    Warmup,
}

impl Role {
    /// All roles, in the order in which messages and records list them.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A role and a subtopology id.
pub type TaskKey = (Role, Arc<str>);

/// The partition indexes of tasks, by role and subtopology.
pub type Tasks = BTreeMap<TaskKey, BTreeSet<PartitionId>>;

/// Lists tasks in the order of [`Role::ALL`]. `entry` receives a subtopology id and its partitions.
pub fn by_role<T>(tasks: &Tasks, entry: fn(String, Vec<PartitionId>) -> T) -> [Vec<T>; 3] {
    Role::ALL.map(|role| {
        let tasks = tasks.iter().filter(|(key, _)| key.0 == role);
        tasks
            .map(|(key, indexes)| entry(key.1.to_string(), indexes.iter().copied().collect()))
            .collect()
    })
}

/// The reverse of [`by_role`].
pub fn from_roles<T>(lists: [Vec<T>; 3], parts: fn(T) -> (String, Vec<PartitionId>)) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, list) in Role::ALL.into_iter().zip(lists) {
        for (subtopology, indexes) in list.into_iter().map(parts) {
            tasks.entry((role, subtopology.into())).or_default().extend(indexes);
        }
    }
    tasks
}

/// StreamsGroupHeartbeat. `None` means unchanged since the member's last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct StreamsHeartbeat {
    /// The group id, which is the `application.id`.
    pub group_id: String,
    /// The id that the member chose.
    pub member_id: String,
    /// The member epoch; 0 to join, -1 to leave, or -2 for a static member that will return.
    pub member_epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's rack.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, as `/1.2.3.4`.
    pub client_host: String,
    /// How long the member may take to revoke tasks.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topology of a joining member.
    pub topology: Option<Topology>,
    /// The tasks that the member runs.
    pub owned: Option<Tasks>,
    /// The instance of the application. Each of its stream threads is a member.
    pub process_id: Option<String>,
    /// The instance's `application.server`.
    pub endpoint: Option<Endpoint>,
    /// The instance's `client.tag.*` settings.
    pub tags: Option<Vec<KeyValue>>,
    /// The tasks whose state the instance has: the subtopology, the partition, and the sum of the changelog offsets.
    pub task_offsets: Vec<(String, PartitionId, i64)>,
    /// Whether all instances must stop.
    pub shutdown: bool,
}

/// A condition that the coordinator reports to members. The values are those of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// A source topic does not exist.
    MissingSourceTopics = 1,
    /// A topic has the wrong partition count.
    IncorrectlyPartitionedTopics = 2,
    /// A repartition or changelog topic does not exist yet.
    MissingInternalTopics = 3,
    /// A member asked all instances to stop.
    ShutdownApplication = 4,
    /// The member has no tasks because the next assignment is not computed yet.
    AssignmentDelayed = 5,
}

/// Partitions by role and topic name.
pub type ServedPartitions = BTreeMap<(Role, Arc<str>), BTreeSet<PartitionId>>;

/// Which instance answers interactive queries for which partitions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// A hash of `partitions`, or 0 if that is empty. Unlike a counter, it stays valid when the coordinator moves.
    pub epoch: i32,
    /// By host and port.
    pub partitions: BTreeMap<(String, u16), ServedPartitions>,
}

/// The reply to a [`StreamsHeartbeat`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StreamsHeartbeatReply {
    /// The member's new epoch.
    pub member_epoch: i32,
    /// The time until the next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The tasks to run, unless the member already knows them.
    pub assignment: Option<Tasks>,
    /// The conditions that apply, with a message for each.
    pub statuses: Vec<(Status, String)>,
    /// The endpoints of the group, unless they are incomplete because the next target is pending.
    pub endpoints: Option<Arc<Endpoints>>,
    /// The internal topics that the caller must create with the member's rights.
    pub missing_topics: Vec<NewTopic>,
}

/// A streams group as administrators see it.
#[derive(Debug)]
pub struct DescribedStreamsGroup {
    /// Kafka's name of the state.
    pub state: &'static str,
    /// The group epoch.
    pub group_epoch: i32,
    /// The group epoch for which the target was computed.
    pub assignment_epoch: i32,
    /// The topology.
    pub topology: Arc<Topology>,
    /// The partition counts of the internal topics, once they can be derived.
    pub partition_counts: BTreeMap<String, i32>,
    /// The members.
    pub members: Vec<DescribedStreamsMember>,
}

/// A member of a [`DescribedStreamsGroup`].
#[derive(Debug)]
pub struct DescribedStreamsMember {
    /// The member id.
    pub member_id: String,
    /// The member epoch.
    pub member_epoch: i32,
    /// What the member reported about itself.
    pub metadata: StreamsGroupMemberMetadataValue,
    /// Its tasks, without those being revoked.
    pub assignment: Tasks,
    /// Its target assignment.
    pub target: Tasks,
}

impl GroupHandle {
    /// StreamsGroupHeartbeat.
    ///
    /// # Errors
    /// See [`Groups::streams_heartbeat`](crate::group::Groups::streams_heartbeat).
    pub async fn streams_heartbeat(
        &self,
        request: StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatReply, Refusal> {
        let must_write = request.member_epoch <= 0;
        let request = Box::new(request);
        self.decide(must_write, move |groups, now, effects| {
            Ok(groups.streams_heartbeat(now, &request, effects))
        })
        .await?
    }

    /// StreamsGroupDescribe, for one group.
    ///
    /// # Errors
    /// See [`Groups::describe_streams`](crate::group::Groups::describe_streams).
    pub async fn describe_streams(
        &self,
        group_id: String,
    ) -> Result<DescribedStreamsGroup, ErrorCode> {
        self.read(move |groups| groups.describe_streams(&group_id)).await
    }
}
