//! The views, handles and settings through which the network layer uses a node.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::supervisor::{Counters, SupervisorOptions};
use odeon_kernel::{Blocking, SharedClock, Stalls, View, Waiter, Watch};
use odeon_log::LogManager;
use odeon_mesh::Mesh;
use odeon_metadata::{MetadataImage, NO_LEADER, PartitionImage};
use odeon_model::config::{BrokerConfig, ConfigMap, DescribedConfig, TopicConfig};
use odeon_model::{BalancerStatus, NodeId, PartitionId, TopicId, Uuid};
use odeon_quorum::Quorum;
pub use odeon_quorum::{MemberError, QuorumStatus, ReplicaId, ReplicaProgress};

use crate::controller::{ControllerHandle, InternalTopic};
use crate::failback_wait::FailbackWait;
use crate::group::GroupRouter;
pub use crate::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::partition::RoutingTable;
use crate::producer_ids::ProducerIds;
use crate::settings;
use crate::share_partition::ShareContext;
use crate::tiering::{RemoteStorage, TieringContext};
use crate::transaction::TransactionRouter;

/// A shared handle to a node's [`NodeParts`]. Cheap to clone.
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
    /// The node's static settings as text.
    pub properties: Arc<ConfigMap>,
    /// The node's clock.
    pub clock: SharedClock,
    /// The pool for blocking I/O.
    pub blocking: Blocking,
    /// The newest committed metadata.
    pub image: Watch<MetadataImage>,
    /// The partitions led here.
    pub routing: Arc<RoutingTable>,
    /// The cluster's controller.
    pub controller: ControllerHandle,
    /// The group coordinators led here.
    pub groups: Arc<GroupRouter>,
    /// Routes requests to the transaction coordinators on this and other nodes.
    pub transactions: Arc<TransactionRouter>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The metadata quorum.
    pub quorum: Quorum,
    /// The links to the other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// The producer ids that this node may hand out.
    pub producer_ids: Arc<ProducerIds>,
    /// Tiered storage, if the node has a store.
    pub tiering: Option<RemoteStorage>,
    /// The event counters of this node's actors.
    pub actors: Arc<Counters>,
    /// The limits on what clients can create.
    pub limits: crate::limits::Limits,
    /// The operations that keep failing.
    pub stalls: Stalls,
    /// Whether the node waits for a failback.
    pub failback: FailbackWait,
    /// The scrubber's progress.
    pub scrub_progress: Watch<crate::storage::ScrubProgress>,
    /// The status of this node's Balancer, which is empty unless the node is the active controller.
    pub balancer: Arc<View<BalancerStatus>>,
}

#[rustfmt::skip]
odeon_kernel::thread_safe!(NodeParts {
    node_id, cluster_id, incarnation_id, config, properties, clock, blocking, image, routing, controller, groups,
    transactions, logs, quorum, mesh, producer_ids, tiering, actors, limits, stalls, failback, scrub_progress,
    balancer,
});

/// Omits the parts that hold the node's properties, which include passwords.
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
    /// Creates a handle that shares `parts`.
    pub fn new(parts: NodeParts) -> Self {
        Self(Arc::new(parts))
    }

    /// The current value of a numeric broker setting.
    pub fn broker_number(&self, name: &str) -> Option<i64> {
        self.broker_text(name)?.parse().ok()
    }

    /// The current value of a broker setting, as text.
    pub fn broker_text(&self, name: &str) -> Option<String> {
        settings::broker_setting(&self.image.get(), self.node_id, &self.properties, name)
    }

    /// Describes all settings of a topic with these overrides, using the cluster's defaults.
    pub fn describe_topic(&self, overrides: &ConfigMap) -> Vec<DescribedConfig> {
        settings::describe_topic(&self.image.get(), &self.properties, overrides)
    }

    /// A topic's effective settings on this node.
    pub fn topic_config(&self, topic: &str) -> TopicConfig {
        settings::topic_config(&self.image.get(), self.node_id, &self.properties, topic)
    }

    /// The settings of a supervisor that counts its events, and reports its failing children, in this node.
    pub fn supervisor_options(&self, name: &str) -> SupervisorOptions {
        let options = SupervisorOptions::new(name, self.clock.clone());
        options.counters(self.actors.clone()).stalls(self.stalls.clone())
    }

    /// The handles that tiered storage uses.
    pub fn tiering_context(&self) -> TieringContext {
        TieringContext {
            failback: self.failback.clone(),
            node_id: self.node_id,
            cluster_id: self.cluster_id.clone(),
            incarnation_id: self.incarnation_id,
            properties: self.properties.clone(),
            clock: self.clock.clone(),
            blocking: self.blocking,
            image: self.image.clone(),
            routing: self.routing.clone(),
            controller: self.controller.clone(),
            groups: self.groups.clone(),
            quorum: self.quorum.clone(),
            stalls: self.stalls.clone(),
        }
    }

    /// The handles that share partitions use.
    pub fn share_context(&self) -> ShareContext {
        ShareContext {
            node_id: self.node_id,
            properties: self.properties.clone(),
            clock: self.clock.clone(),
            blocking: self.blocking,
            image: self.image.clone(),
            routing: self.routing.clone(),
            controller: self.controller.clone(),
            groups: self.groups.clone(),
            mesh: self.mesh.clone(),
            tiering: self.tiering.clone(),
            stalls: self.stalls.clone(),
        }
    }
}

/// How long a topic creation waits for its local leaders to start, after the metadata is committed.
const LEAD_LIMIT: Duration = Duration::from_secs(5);

impl NodeParts {
    /// The leader to report to clients. It is `NO_LEADER` instead of this broker while its replica is suspended.
    pub fn leader_for_clients(&self, partition: &PartitionImage) -> NodeId {
        let own = self.node_id;
        let is_suspended =
            || self.routing.suspension().is_some_and(|one| one.covers(own, partition));
        match partition.leader == own && is_suspended() {
            true => NO_LEADER,
            false => partition.leader,
        }
    }

    /// Waits until this node's leaders for these topics have started, so that the client that created them can use them
    /// immediately. Times out after a few seconds. Cancel safe.
    pub async fn until_led(&self, topics: &[TopicId]) {
        let shall_lead = |topic: TopicId, partition: PartitionId| {
            let image = self.image.get();
            let wanted = image.partition_by_id(topic, partition);
            wanted.is_some_and(|wanted| wanted.leader == self.node_id)
        };
        let waiting = async {
            let mut waiter = Waiter::new();
            waiter.register(&self.routing.added);
            // Partitions are awaited in sequence, so that a wake-up does not check all of them again.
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
        if odeon_kernel::clock::timeout(&*self.clock, LEAD_LIMIT, waiting).await.is_err() {
            tracing::warn!(
                ?topics,
                "timed out waiting for this broker to become the leader of newly created partitions"
            );
        }
    }

    /// The definition of a coordinator's internal topic, or `None` for any other name.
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
