//! The lag of the groups that this node coordinates.
//!
//! ```text
//! coordinators on this node --- committed offsets, a page at a time ---+
//!                                                                      +--> lag by group and topic
//! each partition's leader ----- high watermarks and log start offsets -+
//! ```
//!
//! The offsets are read first, so a high watermark is never older than the offset that it is compared with. If a
//! leader does not respond, or runs a release without this service, a replica on this node stands in for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use odeon_kernel::clock::timeout;
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_metadata::{MetadataImage, NO_LEADER};
use odeon_model::{NodeId, Offset, PartitionId, TopicId, Uuid};

use crate::group::GroupProgress;
use crate::node::NodeHandle;
use crate::partition::RoutingTable;

/// The names of the services in the mesh.
const ENDS: &str = "high-watermarks";
const STARTS: &str = "log-start-offsets";
/// The most partitions in one call. The leader reads them without yielding.
const PARTITIONS_PER_CALL: usize = 2_000;
/// How long the coordinators may take to respond, and then the leaders.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A topic's id and a partition's index.
type Key = ([u8; 16], PartitionId);
type Offsets = BTreeMap<Key, Offset>;

/// The groups that a node coordinates.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Lags {
    /// The groups, in no particular order.
    pub groups: Vec<GroupLag>,
    /// Coordinators whose groups are missing, because they are loading or did not respond in time.
    pub unavailable_coordinators: usize,
    /// Committed offsets for which no high watermark was found.
    pub unknown_partitions: usize,
}

/// One group's state and lag.
#[derive(Debug)]
#[non_exhaustive]
pub struct GroupLag {
    /// The group id.
    pub id: Arc<str>,
    /// Kafka's name of the group's state, such as `Stable`.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
    /// The existing topics in which it has committed offsets, by name.
    pub topics: Vec<TopicLag>,
}

/// A group's progress in one topic, over the partitions for which it has committed an offset.
#[derive(Debug)]
#[non_exhaustive]
pub struct TopicLag {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The sum of the committed offsets.
    pub committed: u64,
    /// The sum of the high watermarks minus the committed offsets; `None` if a high watermark is unknown, or if no
    /// partition has a valid offset.
    pub lag: Option<u64>,
    /// The part of the lag that lies before the log start offsets, and so was deleted unread; `None` if one of them is
    /// unknown.
    pub deleted_unread: Option<u64>,
    /// The topic's partitions that have no committed offset, and so are not part of the sums.
    pub uncommitted_partitions: usize,
}

/// Serves the high watermarks and log start offsets of the partitions that this node leads to other nodes.
pub fn serve(mesh: &dyn Mesh, routing: Arc<RoutingTable>) {
    for (service, routing) in [(STARTS, Arc::clone(&routing)), (ENDS, routing)] {
        let respond = move |_, keys: Vec<Key>| {
            let offset = |(topic, partition): &Key| {
                let route = routing.get(Uuid(*topic), *partition)?;
                Some(match service {
                    STARTS => route.view.log_start_offset(),
                    _ => route.view.high_watermark(),
                })
            };
            std::future::ready(Ok(Vec::from_iter(keys.iter().map(offset))))
        };
        odeon_mesh::serve(mesh, service, MAX_MESSAGE_BYTES, respond);
    }
}

/// Measures the lag of the groups that this node coordinates. It waits for other actors and nodes for at most two
/// seconds. Cancel safe.
pub async fn measure(node: &NodeHandle) -> Lags {
    let coordinators = node.groups.all();
    let reading = coordinators
        .iter()
        .map(|(_, coordinator)| timeout(&*node.clock, TIMEOUT, coordinator.progress()));
    let (mut groups, mut lags) = (Vec::new(), Lags::default());
    for read in join_all(reading).await {
        match read {
            Ok(Some(read)) => groups.extend(read.into_iter().map(with_share_positions)),
            _ => lags.unavailable_coordinators += 1,
        }
    }
    let (groups, image) = (Arc::new(groups), node.image.get());
    let leaders = {
        let (groups, image) = (Arc::clone(&groups), Arc::clone(&image));
        let plan = move || partitions_by_leader(&groups, &image);
        node.blocking.run(plan).await
    };
    let ask = |service: &'static str| {
        join_all(leaders.iter().map(move |(id, keys)| ask_leader(node, service, *id, keys)))
    };
    let (starts, ends) = join(ask(STARTS), ask(ENDS)).await;
    let routing = Arc::clone(&node.routing);
    let compare = move || {
        let [starts, ends] =
            [starts, ends].map(|found| Offsets::from_iter(found.into_iter().flatten()));
        let log_start = |topic: TopicId, partition| {
            let local = || Some(routing.view(topic, partition)?.log_start_offset());
            starts.get(&(topic.0, partition)).copied().or_else(local)
        };
        let high_watermark = |topic: TopicId, partition| {
            let local = || Some(routing.view(topic, partition)?.high_watermark());
            ends.get(&(topic.0, partition)).copied().or_else(local)
        };
        for group in groups.iter() {
            lags.add(group, &image, log_start, high_watermark);
        }
        lags
    };
    node.blocking.run(compare).await
}

/// Uses a share group's positions in place of committed offsets, so that the same metrics and alerts cover it.
fn with_share_positions(mut group: GroupProgress) -> GroupProgress {
    for (topic, partitions) in std::mem::take(&mut group.share_offsets) {
        let positions = partitions
            .into_iter()
            .filter_map(|(index, progress)| Some((index, progress?.position)));
        group.offsets.push((topic, positions.collect()));
    }
    group
}

/// Requests high watermarks from the partitions' leaders. Those that are not reported within a second are missing.
pub async fn high_watermarks(
    node: &NodeHandle,
    partitions: BTreeSet<(TopicId, PartitionId)>,
) -> BTreeMap<(TopicId, PartitionId), Offset> {
    let image = node.image.get();
    let (mut found, mut leaders) = (BTreeMap::new(), BTreeMap::<NodeId, Vec<Key>>::new());
    for (topic, index) in partitions {
        if let Some(route) = node.routing.get(topic, index) {
            found.insert((topic, index), route.view.high_watermark());
        } else if let Some(partition) = image.partition_by_id(topic, index) {
            leaders.entry(partition.leader).or_default().push((topic.0, index));
        }
    }
    leaders.remove(&NO_LEADER);
    let requests = leaders.iter().map(|(id, keys)| ask_leader(node, ENDS, *id, keys));
    for ((topic, index), offset) in join_all(requests).await.into_iter().flatten() {
        found.insert((Uuid(topic), index), offset);
    }
    found
}

/// All partitions of the topics in which the groups have offsets.
fn partitions_by_leader(
    groups: &[GroupProgress],
    image: &MetadataImage,
) -> BTreeMap<NodeId, Vec<Key>> {
    let offsets = groups.iter().flat_map(|group| &group.offsets);
    let names: BTreeSet<&str> = offsets.map(|(topic, _)| &**topic).collect();
    let mut leaders = BTreeMap::<_, Vec<_>>::new();
    for topic in names.into_iter().filter_map(|name| image.topic(name)) {
        for (index, partition) in &topic.partitions {
            let keys = leaders.entry(partition.leader).or_default();
            keys.push((topic.id.0, *index));
        }
    }
    leaders.remove(&NO_LEADER);
    leaders
}

/// The offsets that a service of another node reports in time.
async fn ask_leader(
    node: &NodeHandle,
    service: &'static str,
    leader: NodeId,
    keys: &[Key],
) -> Vec<(Key, Offset)> {
    let mut found = Vec::new();
    if leader == node.node_id {
        return found;
    }
    let deadline = node.clock.monotonic() + TIMEOUT;
    for keys in keys.chunks(PARTITIONS_PER_CALL) {
        let left = deadline.saturating_sub(node.clock.monotonic());
        let call = odeon_mesh::call(&*node.mesh, leader, service, keys, left, MAX_MESSAGE_BYTES);
        let offsets: Vec<Option<Offset>> = match call.await {
            Ok(offsets) => offsets,
            Err(error) => {
                tracing::debug!(%error, leader, service, "request for offsets failed");
                break;
            }
        };
        let pairs = keys.iter().zip(offsets);
        found.extend(pairs.filter_map(|(key, offset)| Some((*key, offset?))));
    }
    found
}

impl Lags {
    fn add(
        &mut self,
        group: &GroupProgress,
        image: &MetadataImage,
        log_start: impl Fn(TopicId, PartitionId) -> Option<Offset>,
        high_watermark: impl Fn(TopicId, PartitionId) -> Option<Offset>,
    ) {
        let mut topics = Vec::new();
        for (name, offsets) in &group.offsets {
            let Some(topic) = image.topic(name) else {
                continue;
            };
            let (mut committed, mut lag, mut deleted) = (0_u64, Some(0_u64), Some(0_u64));
            // A client may commit any number. Kafka's tools treat a negative one as no offset.
            let offsets = offsets.iter().filter(|(partition, offset)| {
                *offset >= 0 && topic.partition(*partition).is_some()
            });
            let count = offsets.clone().count();
            for &(partition, offset) in offsets {
                committed = committed.saturating_add(offset.unsigned_abs());
                let end = high_watermark(topic.id, partition);
                self.unknown_partitions += usize::from(end.is_none());
                let add = |sum: Option<u64>, bound: Option<Offset>| {
                    Some(sum?.saturating_add(bound?.saturating_sub(offset).max(0).unsigned_abs()))
                };
                lag = add(lag, end);
                deleted = add(deleted, log_start(topic.id, partition));
            }
            topics.push(TopicLag {
                topic: Arc::clone(name),
                committed,
                deleted_unread: deleted,
                lag: lag.filter(|_| count > 0),
                uncommitted_partitions: topic.partitions.len().saturating_sub(count),
            });
        }
        self.groups.push(GroupLag {
            id: Arc::clone(&group.id),
            state: group.state,
            members: group.members,
            topics,
        });
    }
}
