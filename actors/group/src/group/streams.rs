//! The group of a Kafka Streams application (KIP-1071): a reconciled group that assigns tasks. Pure.
//!
//! A task is one partition of a subtopology. It is active on at most one member, and no process has it twice in any
//! role, because a process has one state directory. All members run the same topology. No task is assigned until the
//! topology's topics exist with the right partition counts.
//!
//! | File | Contents |
//! |---|---|
//! | `message` | requests and replies |
//! | `heartbeat` | joining, leaving, and when a new epoch starts |
//! | `topology`, `layout` | a validated topology; its tasks and internal topics in this cluster |
//! | `assignor`, `local_state` | the sticky assignor; which processes have the state of which tasks |
//! | `record` | the records in `__consumer_offsets` |
//!
//! Kafka: `StreamsGroup`, `GroupMetadataManager`.
//!
//! The coordinator only reports which internal topics are missing. The heartbeat's handler creates them, because it has
//! the client's identity. A request to shut the application down is not stored; a member repeats it until it leaves.

mod assignor;
mod heartbeat;
mod layout;
mod local_state;
mod message;
mod record;
mod topology;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use odeon_metadata::MetadataImage;
use odeon_model::PartitionId;
use odeon_schema::EncodeError;
use odeon_schema::group::{
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMetadataValue,
};

use super::context::DecisionContext;
use super::managed::ManagedGroup;
use super::message::CommitTopic;
use super::reconciled::partitions::without_epochs;
use super::reconciled::{CurrentAssignment, MemberMetadata, Protocol, ReconciledGroup};
use super::timers::TimerKey;
use crate::coordinators::CoordinatorRecord;
use assignor::Standbys;
use layout::Layout;
use local_state::LocalState;
use topology::inputs;

pub use message::*;
pub(crate) use record::StreamsRecord;
pub use topology::Topology;

pub(crate) type StreamsGroup = ReconciledGroup<Streams>;

/// The state that only streams groups have. The first two fields are stored.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    topology: Arc<Topology>,
    /// The topics and settings with which the group epoch started.
    epoch_record: StreamsGroupMetadataValue,
    layout: Layout,
    /// The hash of the topics from which `layout` was computed.
    layout_hash: Option<i64>,
    standbys: Standbys,
    local_state: LocalState,
    initial_delay_ms: i64,
    /// The monotonic time until which the group waits for more members.
    delayed_until_ms: Option<i64>,
    /// The member that asked the whole application to stop.
    shutdown_requester: Option<String>,
    /// A cache.
    endpoints: Option<Arc<Endpoints>>,
}

impl MemberMetadata for StreamsGroupMemberMetadataValue {
    fn instance_id(&self) -> Option<&str> {
        self.instance_id.as_deref()
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeout_ms
    }
}

impl Protocol for Streams {
    type Key = TaskKey;
    type Metadata = StreamsGroupMemberMetadataValue;
    type Record = StreamsRecord;

    fn member_record(id: &str, metadata: Option<Self::Metadata>) -> StreamsRecord {
        StreamsRecord::Member(id.to_owned(), metadata)
    }

    fn target_record(id: &str, target: Option<&Tasks>) -> StreamsRecord {
        StreamsRecord::Target(id.to_owned(), target.map(record::target_value))
    }

    fn current_record(id: &str, current: Option<&CurrentAssignment<TaskKey>>) -> StreamsRecord {
        StreamsRecord::Current(id.to_owned(), current.map(record::current_value))
    }

    fn target_epoch_record(epoch: i32, timestamp_ms: i64) -> StreamsRecord {
        StreamsRecord::TargetEpoch(Some(StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch: epoch,
            assignment_timestamp: timestamp_ms,
            ..Default::default()
        }))
    }

    fn encode(record: &StreamsRecord, group: &str) -> Result<CoordinatorRecord, EncodeError> {
        record.encode(group)
    }

    fn apply(group: &mut StreamsGroup, record: StreamsRecord) {
        if !matches!(record, StreamsRecord::Current(..)) {
            group.protocol.endpoints = None;
        }
        match record {
            StreamsRecord::Epoch(value) => {
                let value = value.unwrap_or_default();
                (group.epoch, group.metadata_hash) = (value.epoch, value.metadata_hash);
                group.protocol.epoch_record = value;
            }
            StreamsRecord::Topology(value) => {
                group.protocol.topology = Arc::new(Topology::stored(value.unwrap_or_default()));
                group.protocol.layout_hash = None;
            }
            StreamsRecord::TargetEpoch(value) => {
                let value = value.unwrap_or_default();
                group.target_epoch = value.assignment_epoch;
                group.target_timestamp_ms = value.assignment_timestamp;
            }
            StreamsRecord::Member(id, value) => group.set_metadata(&id, value),
            StreamsRecord::Target(id, value) => {
                if let (None, Some(member)) = (&value, group.members.get(id.as_str())) {
                    let (streams, process) = (&mut group.protocol, &member.subscription.process_id);
                    streams.local_state.left(process, &member.target, streams.layout.task_count());
                }
                group.set_target(&id, value.map(record::read_target))
            }
            StreamsRecord::Current(id, value) => {
                group.set_current(&id, value.map(record::read_current))
            }
        }
    }

    fn members_removed(group: &mut StreamsGroup, context: &mut DecisionContext<'_>) {
        // An epoch's record always fits.
        let _ = group.update_epoch(context, true);
    }

    fn is_free(
        group: &StreamsGroup,
        id: &str,
        (role, subtopology): &TaskKey,
        index: PartitionId,
    ) -> bool {
        let process =
            |id: &str| group.members.get(id).map(|member| &member.subscription.process_id);
        Role::ALL.into_iter().all(|other| {
            let is_exclusive = (*role, other) == (Role::Active, Role::Active);
            let mut owners = group.owners.of((other, subtopology.clone()), index).iter();
            owners.all(|owner| **owner == *id || (!is_exclusive && process(owner) != process(id)))
        })
    }

    fn key_of(&self, topic: &CommitTopic) -> Option<TaskKey> {
        Some((Role::Active, self.topology.reader_of(&topic.topic)?.clone()))
    }
}

impl ManagedGroup for StreamsGroup {
    fn kind(&self) -> &'static str {
        "streams"
    }

    fn state(&self) -> &'static str {
        let validated = self.protocol.epoch_record.validated_topology_epoch;
        match self.is_empty() || validated == self.protocol.topology.epoch() {
            true => self.progress(),
            false => "NotReady",
        }
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_forgettable(&self) -> bool {
        self.is_empty() && !self.persisted
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.protocol.topology.reader_of(topic).is_some()
    }

    fn loaded(&mut self, context: &mut DecisionContext<'_>) {
        self.read_metadata(context);
        self.start_timers(context);
    }

    fn timer_is_due(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey) {
        self.expire_member(context, key);
    }

    fn dissolve(&mut self, context: &mut DecisionContext<'_>) {
        let tombstones = vec![
            StreamsRecord::TargetEpoch(None),
            StreamsRecord::Topology(None),
            StreamsRecord::Epoch(None),
        ];
        self.delete(context, tombstones);
    }
}

impl StreamsGroup {
    pub(crate) fn describe(&self) -> DescribedStreamsGroup {
        let members = self.members.iter().map(|(id, member)| DescribedStreamsMember {
            member_id: id.to_string(),
            member_epoch: member.current.epoch,
            metadata: member.subscription.clone(),
            assignment: without_epochs(&member.current.assigned),
            target: member.target.clone(),
        });
        DescribedStreamsGroup {
            state: self.state(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            topology: self.protocol.topology.clone(),
            partition_counts: self.protocol.layout.partition_counts.clone(),
            members: members.collect(),
        }
    }

    /// The input partitions of each endpoint. The threads of an instance share one entry, because Java's client keeps
    /// only the last entry for an endpoint.
    ///
    /// The client hashes keys by the number of partitions listed here. They therefore come from the target, which also
    /// has the tasks that are moving.
    fn endpoints(&mut self, image: &MetadataImage) -> Arc<Endpoints> {
        if let Some(cached) = &self.protocol.endpoints {
            return cached.clone();
        }
        let subtopologies = self.protocol.topology.subtopologies().iter();
        let subtopologies: BTreeMap<_, _> =
            subtopologies.map(|one| (one.subtopology_id.as_str(), one)).collect();
        let mut endpoints = Endpoints::default();
        for member in self.members.values() {
            let Some(endpoint) = &member.subscription.user_endpoint else {
                continue;
            };
            let served =
                endpoints.partitions.entry((endpoint.host.clone(), endpoint.port)).or_default();
            for ((role, id), indexes) in &member.target {
                let names = subtopologies.get(&**id).copied().into_iter().flat_map(inputs);
                for topic in names.filter_map(|name| image.topic(name)) {
                    // The topics of a subtopology can have different partition counts.
                    for index in indexes.range(..topic.partition_count()) {
                        served.entry((*role, topic.name.clone())).or_default().insert(*index);
                    }
                }
            }
        }
        if !endpoints.partitions.is_empty() {
            let mut hasher = DefaultHasher::new();
            endpoints.partitions.hash(&mut hasher);
            endpoints.epoch = ((hasher.finish() >> 33) as i32).max(1);
        }
        self.protocol.endpoints.insert(Arc::new(endpoints)).clone()
    }
}
