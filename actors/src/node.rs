//! What the edge holds of a node: its views, its handles, its settings. Cheap to clone.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::supervisor::Counters;
use odeon_kernel::{Blocking, SharedClock, Waiter, Watch};
use odeon_log::LogManager;
use odeon_mesh::Mesh;
use odeon_metadata::{ConfigResource, MetadataImage, NO_LEADER, PartitionImage};
use odeon_model::config::{
    BrokerConfig, BrokerLayers, ConfigMap, DescribedConfig, TopicConfig, describe_topic,
};
use odeon_model::{NodeId, PartitionId, TopicId, Uuid};
use odeon_quorum::Quorum;
pub use odeon_quorum::{MemberError, QuorumStatus, ReplicaId, ReplicaProgress};

use crate::controller::{ControllerHandle, InternalTopic};
use crate::coordinators::{GroupRouter, TransactionRouter};
use crate::partition::RoutingTable;
use crate::producer_ids::ProducerIds;
use crate::settings;

/// The name of the topic that keeps the groups' state.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The name of the topic that keeps the transactions' state.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// What the edge holds of a node.
#[derive(Debug, Clone)]
pub struct NodeHandle(Arc<NodeParts>);

/// The parts of a [`NodeHandle`].
pub struct NodeParts {
    /// This node's id.
    pub node_id: NodeId,
    /// The cluster's id.
    pub cluster_id: Arc<str>,
    /// This process's incarnation.
    pub incarnation_id: Uuid,
    /// The node's settings as they were at the start.
    pub config: Arc<BrokerConfig>,
    /// The same as text, for describing them.
    pub properties: Arc<ConfigMap>,
    /// Time.
    pub clock: SharedClock,
    /// Where blocking work goes.
    pub blocking: Blocking,
    /// The newest committed metadata.
    pub image: Watch<MetadataImage>,
    /// The partitions led here.
    pub routing: Arc<RoutingTable>,
    /// The cluster's controller.
    pub controller: ControllerHandle,
    /// The group coordinators led here.
    pub groups: Arc<GroupRouter>,
    /// The transaction coordinators led here, and the way to the others.
    pub transactions: Arc<TransactionRouter>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The metadata quorum.
    pub quorum: Quorum,
    /// The way to the other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// The producer ids that this node may hand out.
    pub producer_ids: Arc<ProducerIds>,
    /// Tiered storage, if the node has a store.
    pub tiering: Option<crate::tiering::RemoteStorage>,
    /// Counts what happens to this node's actors.
    pub actors: Arc<Counters>,
}

/// Leaves out the parts that hold the node's properties, among which are passwords.
impl std::fmt::Debug for NodeParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeParts")
            .field("node_id", &self.node_id)
            .field("cluster_id", &self.cluster_id)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl NodeHandle {
    /// Puts the parts together.
    pub fn new(parts: NodeParts) -> Self {
        Self(Arc::new(parts))
    }

    /// One of this broker's settings that are numbers, as it holds now.
    pub fn broker_number(&self, name: &str) -> Option<i64> {
        self.broker_text(name)?.parse().ok()
    }

    /// One of this broker's settings as text, as it holds now.
    pub fn broker_text(&self, name: &str) -> Option<String> {
        settings::broker_setting(&self.image.get(), self.node_id, &self.properties, name)
    }

    /// Every setting of a topic that has set these itself, by the cluster's defaults.
    pub fn describe_topic(&self, overrides: &ConfigMap) -> Vec<DescribedConfig> {
        let dynamic_default = self
            .image
            .get()
            .config_map(&ConfigResource::default_broker());
        let layers = BrokerLayers {
            dynamic_default: &dynamic_default,
            ..BrokerLayers::of_statics(&self.properties)
        };
        describe_topic(overrides, layers)
    }

    /// A topic's settings as they hold on this node now.
    pub fn topic_config(&self, topic: &str) -> TopicConfig {
        settings::topic_config(&self.image.get(), self.node_id, &self.properties, topic)
    }
}

/// How long a creation waits for its partitions to be led, on top of their commit.
const LEAD_LIMIT: Duration = Duration::from_secs(5);

impl NodeParts {
    /// The leader to name to clients: none in place of this broker while its replica is suspended.
    pub fn leader_for_clients(&self, partition: &PartitionImage) -> NodeId {
        let own = self.node_id;
        let is_suspended = || {
            self.routing
                .suspension()
                .is_some_and(|one| one.covers(own, partition))
        };
        match partition.leader == own && is_suspended() {
            true => NO_LEADER,
            false => partition.leader,
        }
    }

    /// Waits until every partition of these topics that this node shall lead is led, so that whoever
    /// created them can use them at once; gives up after a few seconds. Cancel safe.
    pub async fn until_led(&self, topics: &[TopicId]) {
        let shall_lead = |topic: TopicId, partition: PartitionId| {
            let image = self.image.get();
            let wanted = image.partition_by_id(topic, partition);
            wanted.is_some_and(|wanted| wanted.leader == self.node_id)
        };
        let waiting = async {
            let mut waiter = Waiter::new();
            waiter.register(&self.routing.added);
            // One after the other: each wake-up looks at one, however many there are.
            for topic in topics {
                let image = self.image.get();
                let found = image.topic_by_id(*topic);
                for partition in found.iter().flat_map(|found| found.partitions.keys()) {
                    while shall_lead(*topic, *partition)
                        && self.routing.get(*topic, *partition).is_none()
                    {
                        waiter.wait().await;
                    }
                }
            }
        };
        if odeon_kernel::clock::timeout(&*self.clock, LEAD_LIMIT, waiting)
            .await
            .is_err()
        {
            tracing::warn!(
                ?topics,
                "timed out waiting for this broker to become the leader of newly created partitions"
            );
        }
    }

    /// How an internal topic of this name is made, if it is one that a node makes for itself.
    pub fn internal_topic(&self, name: &str) -> Option<InternalTopic> {
        let (offsets, transactions) = (&self.config.offsets, &self.config.transactions);
        let config = |name: &str, value: &dyn ToString| (name.to_owned(), value.to_string());
        let compact = config("cleanup.policy", &"compact");
        match name {
            OFFSETS_TOPIC => Some(InternalTopic {
                num_partitions: offsets.topic_num_partitions,
                replication_factor: offsets.topic_replication_factor,
                configs: vec![
                    compact,
                    config("compression.type", &"producer"),
                    config("segment.bytes", &offsets.topic_segment_bytes),
                ],
            }),
            TRANSACTIONS_TOPIC => Some(InternalTopic {
                num_partitions: transactions.log_num_partitions,
                replication_factor: transactions.log_replication_factor,
                configs: vec![
                    compact,
                    config("compression.type", &"uncompressed"),
                    config("min.insync.replicas", &transactions.log_min_isr),
                    config("segment.bytes", &transactions.log_segment_bytes),
                    config("unclean.leader.election.enable", &false),
                ],
            }),
            _ => None,
        }
    }
}

impl Deref for NodeHandle {
    type Target = NodeParts;

    fn deref(&self) -> &NodeParts {
        &self.0
    }
}
