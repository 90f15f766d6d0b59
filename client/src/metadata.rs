//! The cached cluster metadata, and the rules for merging a response into it. Does no I/O.
//!
//! Within one topic id, a response does not lower a leader epoch, unless all responses have been stale for 5 minutes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use odeon_model::config::HostPort;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId, TopicPartition};
use odeon_protocol::messages::MetadataResponse;
use odeon_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};

use crate::ClientError;

/// A broker in the cluster metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    /// The node id.
    pub id: NodeId,
    /// The advertised address, for the listener that the client uses.
    pub address: HostPort,
    /// The rack (`broker.rack`), if set.
    pub rack: Option<String>,
}

/// The metadata of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The partition index.
    pub index: PartitionId,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The leader epoch, or -1 if the broker does not report it.
    pub leader_epoch: LeaderEpoch,
    /// The replicas, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The offline replicas.
    pub offline_replicas: Vec<NodeId>,
}

/// The metadata of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic name.
    pub name: Arc<str>,
    /// The topic id, or zero if the broker does not report it.
    pub id: TopicId,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// Returns the partition with this index.
    pub fn partition(&self, index: PartitionId) -> Option<&Partition> {
        let at = self.partitions.binary_search_by_key(&index, |partition| partition.index);
        at.ok().map(|at| &self.partitions[at])
    }

    fn read(topic: MetadataResponseTopic) -> Result<Self, ErrorCode> {
        let code = ErrorCode::from_code(topic.error_code);
        if code.is_error() {
            return Err(code);
        }
        let mut partitions: Vec<_> = topic.partitions.into_iter().map(Partition::read).collect();
        partitions.sort_by_key(|partition| partition.index);
        partitions.dedup_by_key(|partition| partition.index);
        Ok(Self {
            name: topic.name.unwrap_or_default().into(),
            id: topic.topic_id,
            internal: topic.is_internal,
            partitions,
        })
    }
}

impl Partition {
    fn read(partition: MetadataResponsePartition) -> Self {
        Self {
            index: partition.partition_index,
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
            offline_replicas: partition.offline_replicas,
        }
    }
}

/// A snapshot of the cluster metadata. It contains the topics that the client has requested, each as of its
/// latest response.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// client.topic("orders", true).await?;
/// let cluster = client.cluster();
/// if let Some((node, address)) = cluster.leader("orders", 0) {
///     println!("orders-0 is led by node {node} at {address}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The cluster id.
    pub id: Option<String>,
    /// The broker that accepts controller requests, if the cluster names one.
    pub controller: Option<NodeId>,
    /// The brokers.
    pub brokers: BTreeMap<NodeId, Broker>,
    topics: HashMap<Arc<str>, Known>,
}

/// A cached topic. Times are on the client's monotonic clock.
#[derive(Debug, Clone)]
struct Known {
    topic: Arc<Topic>,
    learned: Duration,
    /// Whether the metadata must be fetched again before use. It is kept for its leader epochs.
    is_invalid: bool,
    /// Since when all responses have been older than the cached metadata.
    stale_since: Option<Duration>,
}

/// If brokers report only older metadata for this long, the client accepts it: the cluster was probably restored
/// from a backup.
const STALE_LIMIT: Duration = Duration::from_secs(300);
/// How long the leader epochs of a deleted or unused topic are kept.
const INVALID_LIMIT: Duration = Duration::from_secs(3600);

impl Cluster {
    /// Returns a broker's address.
    pub fn address(&self, id: NodeId) -> Option<&HostPort> {
        self.brokers.get(&id).map(|broker| &broker.address)
    }

    /// Returns a broker's address, or a retriable error: a leader that has just failed is no longer listed.
    pub(crate) fn reach(&self, id: NodeId) -> Result<&HostPort, ClientError> {
        self.address(id).ok_or_else(|| ClientError::Connect {
            address: format!("broker {id}").into(),
            reason: "the broker is not in the current cluster metadata".into(),
        })
    }

    /// Returns a topic's cached metadata.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        let known = self.topics.get(name)?;
        (!known.is_invalid).then_some(&known.topic)
    }

    /// A topic's newest metadata, even if it was invalidated.
    pub(crate) fn last_known_topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name).map(|known| &known.topic)
    }

    /// The id in a topic's newest metadata, if the broker reports ids.
    pub(crate) fn topic_id(&self, name: &str) -> Option<TopicId> {
        Some(self.last_known_topic(name)?.id).filter(|id| !id.is_zero())
    }

    /// Whether `name` is known to belong to a topic other than `id`.
    pub(crate) fn is_recreated(&self, name: &str, id: TopicId) -> bool {
        self.topic_id(name).is_some_and(|current| current != id)
    }

    /// A partition's newest metadata, even if it was invalidated.
    pub(crate) fn last_known_partition(&self, of: &TopicPartition) -> Option<&Partition> {
        self.last_known_topic(&of.topic)?.partition(of.partition)
    }

    /// The highest leader epoch seen for a partition, or -1.
    pub(crate) fn leader_epoch(&self, of: &TopicPartition) -> LeaderEpoch {
        self.last_known_partition(of).map_or(-1, |partition| partition.leader_epoch)
    }

    /// A topic's metadata, if it is valid and was fetched at `since` or later.
    pub(crate) fn topic_since(&self, name: &str, since: Duration) -> Option<&Arc<Topic>> {
        let known = self.topics.get(name)?;
        (!known.is_invalid && known.learned >= since).then_some(&known.topic)
    }

    /// Returns all cached topics, sorted by name.
    pub fn topics(&self) -> Vec<Arc<Topic>> {
        let mut topics: Vec<_> = self
            .topics
            .values()
            .filter(|known| !known.is_invalid)
            .map(|known| Arc::clone(&known.topic))
            .collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Returns the id and address of a partition's leader.
    pub fn leader(&self, topic: &str, partition: PartitionId) -> Option<(NodeId, &HostPort)> {
        let leader = self.topic(topic)?.partition(partition)?.leader?;
        Some((leader, self.address(leader)?))
    }

    pub(crate) fn forget_leader(&mut self, of: &TopicPartition) {
        let Some(known) = self.topics.get_mut(&*of.topic) else {
            return;
        };
        let partitions = &mut Arc::make_mut(&mut known.topic).partitions;
        let found = partitions.iter_mut().find(|one| one.index == of.partition);
        if let Some(partition) = found {
            partition.leader = None;
        }
    }

    /// Invalidates a topic, so that its next user fetches its metadata. The leader epochs of a topic without an id
    /// are dropped, because they would hide that the topic was recreated.
    pub(crate) fn forget(&mut self, name: &str) {
        match self.topics.get_mut(name) {
            Some(known) if !known.topic.id.is_zero() => known.is_invalid = true,
            _ => drop(self.topics.remove(name)),
        }
    }

    /// Forgets the brokers and invalidates all topics.
    pub(crate) fn forget_all(&mut self) {
        self.brokers.clear();
        self.controller = None;
        self.forget_topics();
    }

    fn forget_topics(&mut self) {
        self.topics.retain(|_, known| {
            known.is_invalid = true;
            !known.topic.id.is_zero()
        });
    }

    /// Returns the snapshot with a response merged into it, and the errors of single topics. A response about
    /// `all` topics invalidates those that it omits. A partition never goes back to an older leader epoch, unless its
    /// topic or the cluster has a new id.
    pub(crate) fn with(
        &self,
        response: MetadataResponse,
        all: bool,
        now: Duration,
    ) -> (Self, HashMap<String, ErrorCode>) {
        let is_other_cluster =
            response.cluster_id.is_some() && self.id.is_some() && response.cluster_id != self.id;
        let empty = Self::default();
        let before = if is_other_cluster { &empty } else { self };
        let mut cluster = before.clone();
        cluster.topics.retain(|_, known| !known.is_invalid || now < known.learned + INVALID_LIMIT);
        if all {
            cluster.forget_topics();
        }
        let (mut errors, mut is_stale) = (HashMap::new(), false);
        for topic in response.topics {
            let name = topic.name.clone().unwrap_or_default();
            match Topic::read(topic) {
                Ok(topic) => {
                    let known = Known::merge(topic, before.topics.get(&*name), now);
                    is_stale |= known.stale_since.is_some();
                    cluster.topics.insert(name.into(), known);
                }
                Err(code) => {
                    cluster.forget(&name);
                    errors.insert(name, code);
                }
            }
        }
        if is_stale && !cluster.brokers.is_empty() {
            // The list of brokers is as old, and may lack the new leader.
            return (cluster, errors);
        }
        let brokers = response.brokers.into_iter().filter_map(|broker| {
            let address = HostPort { host: broker.host, port: u16::try_from(broker.port).ok()? };
            let broker = Broker { id: broker.node_id, address, rack: broker.rack };
            Some((broker.id, broker))
        });
        cluster.brokers = brokers.collect();
        cluster.controller = Some(response.controller_id).filter(|id| *id >= 0);
        cluster.id = response.cluster_id.or(cluster.id);
        (cluster, errors)
    }
}

impl Known {
    fn merge(mut topic: Topic, old: Option<&Self>, now: Duration) -> Self {
        let stale_since = old.and_then(|old| {
            let since = old.stale_since.unwrap_or(now);
            (now < since + STALE_LIMIT && keep_newer_partitions(&mut topic, &old.topic))
                .then_some(since)
        });
        Self { topic: Arc::new(topic), learned: now, is_invalid: false, stale_since }
    }
}

/// Groups values of partitions by topic, as requests list them.
pub(crate) fn by_topic<'a, T>(
    of_partitions: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> BTreeMap<&'a Arc<str>, Vec<T>> {
    let mut topics: BTreeMap<_, Vec<T>> = BTreeMap::new();
    for (partition, one) in of_partitions {
        topics.entry(&partition.topic).or_default().push(one);
    }
    topics
}

/// A broker with stale metadata reports former leaders, and lacks partitions that were added. Replaces these from
/// `old`, and returns whether there were any. An epoch of -1 cannot be compared, and is accepted.
fn keep_newer_partitions(topic: &mut Topic, old: &Topic) -> bool {
    if topic.id != old.id {
        return false;
    }
    let mut is_stale = false;
    for partition in &mut topic.partitions {
        if let Some(known) = old.partition(partition.index)
            && known.leader_epoch > partition.leader_epoch
            && partition.leader_epoch >= 0
        {
            *partition = known.clone();
            is_stale = true;
        }
    }
    if !topic.id.is_zero() {
        let last = topic.partitions.last().map_or(-1, |last| last.index);
        let added = &old.partitions[old.partitions.partition_point(|one| one.index <= last)..];
        is_stale |= !added.is_empty();
        topic.partitions.extend_from_slice(added);
    }
    is_stale
}

#[cfg(test)]
mod tests;
