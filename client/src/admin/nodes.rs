//! Describes the brokers and the metadata quorum, starts reassignments and preferred elections, and unregisters
//! brokers. All changes are sent to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::clock::timeout;
use odeon_model::config::HostPort;
use odeon_model::goal::GoalRequest;
use odeon_model::{ErrorCode, NodeId, Offset, PartitionId, TopicPartition, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use odeon_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use odeon_protocol::messages::describe_quorum_response::{self, ReplicaState};
use odeon_protocol::messages::{
    AlterPartitionReassignmentsRequest, DescribeClusterRequest, DescribeQuorumRequest,
    UnregisterBrokerRequest,
};

use super::{Admin, ElectionType};
use crate::error::{check, check_complete};
use crate::{Broker, ClientError};

/// A broker that is registered with the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredBroker {
    /// The broker's id, address and rack.
    pub broker: Broker,
    /// Whether the broker is fenced: it is down or not ready, and serves no partitions.
    pub fenced: bool,
}

/// The state of the metadata (KRaft) quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumState {
    /// The quorum leader, which is the active controller.
    pub leader: NodeId,
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// The offset up to which the metadata log is committed.
    pub high_watermark: Offset,
    /// The voting replicas.
    pub voters: Vec<QuorumReplica>,
    /// The replicas that follow the log without voting.
    pub observers: Vec<QuorumReplica>,
    /// The addresses of the voters that report one.
    pub addresses: Vec<(NodeId, HostPort)>,
}

/// The progress of one replica of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node id.
    pub node: NodeId,
    /// The log end offset, or -1 if the leader does not know it.
    pub log_end_offset: Offset,
    /// When the replica was last caught up with the leader, in milliseconds since the Unix epoch; -1 if unknown.
    pub last_caught_up_ms: i64,
}

/// The target replicas of a partition, for [`Admin::reassign_partitions`].
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # client.topic("orders", true).await?;
/// use odeon_client::Placement;
///
/// let orders = Placement { topic: "orders".to_owned(), partition: 0, replicas: vec![1] };
/// client.admin().reassign_partitions(&[orders]).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: PartitionId,
    /// The broker ids, preferred leader first.
    pub replicas: Vec<NodeId>,
}

const METADATA_TOPIC: &str = "__cluster_metadata";

impl Admin {
    /// Lists all registered brokers, sorted by id. Includes fenced brokers if the cluster reports them.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn brokers(&self) -> Result<Vec<RegisteredBroker>, ClientError> {
        let request = |version| DescribeClusterRequest {
            endpoint_type: 1,
            include_fenced_brokers: version >= 2,
            ..Default::default()
        };
        let response = self.ask(request).await?;
        let what = || "describe the cluster".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let brokers = response.brokers.into_iter().map(|one| RegisteredBroker {
            fenced: one.is_fenced,
            broker: Broker {
                id: one.broker_id,
                address: HostPort { host: one.host, port: u16::try_from(one.port).unwrap_or(0) },
                rack: one.rack,
            },
        });
        let mut brokers: Vec<_> = brokers.collect();
        brokers.sort_by_key(|one| one.broker.id);
        Ok(brokers)
    }

    /// Returns how often an Odeon broker has restarted an actor since it started. Returns `None` if the broker
    /// is not Odeon or does not respond within `limit`.
    ///
    /// Cancel safe.
    pub async fn restarts(&self, node: NodeId, limit: Duration) -> Option<u64> {
        let request = DescribeClusterRequest {
            endpoint_type: 1,
            unknown_tagged_fields: vec![RawTaggedField {
                tag: tags::RESTARTS,
                value: Bytes::new(),
            }],
            ..Default::default()
        };
        let ask = async {
            let connection = self.client.broker(node).await.ok()?;
            connection.call(&request).await.ok()
        };
        let answer = timeout(&**self.client.clock(), limit, ask).await.ok()??;
        let own = answer.brokers.iter().find(|one| one.broker_id == node)?;
        let mut fields = own.unknown_tagged_fields.iter();
        let field = fields.find(|field| field.tag == tags::RESTARTS)?;
        Some(u64::from_be_bytes(field.value.as_ref().try_into().ok()?))
    }

    /// Describes the metadata quorum as its leader sees it.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn quorum(&self) -> Result<QuorumState, ClientError> {
        Ok(self.quorum_with_fetch_times().await?.0)
    }

    /// Also returns when each voter last fetched from the leader, in milliseconds since the Unix epoch.
    pub(super) async fn quorum_with_fetch_times(
        &self,
    ) -> Result<(QuorumState, BTreeMap<NodeId, i64>), ClientError> {
        let (state, addresses) = self.describe_quorum().await?;
        let replica = |state: ReplicaState| QuorumReplica {
            node: state.replica_id,
            log_end_offset: state.log_end_offset,
            last_caught_up_ms: state.last_caught_up_timestamp,
        };
        let voters = state.current_voters.iter();
        let fetch_times = voters.map(|one| (one.replica_id, one.last_fetch_timestamp)).collect();
        let quorum = QuorumState {
            leader: state.leader_id,
            leader_epoch: state.leader_epoch,
            high_watermark: state.high_watermark,
            voters: state.current_voters.into_iter().map(replica).collect(),
            observers: state.observers.into_iter().map(replica).collect(),
            addresses,
        };
        Ok((quorum, fetch_times))
    }

    /// Returns the state of the metadata log, and the voters' addresses.
    pub(super) async fn describe_quorum(
        &self,
    ) -> Result<(describe_quorum_response::PartitionData, Vec<(NodeId, HostPort)>), ClientError>
    {
        let request = DescribeQuorumRequest {
            topics: vec![TopicData {
                topic_name: METADATA_TOPIC.to_owned(),
                partitions: vec![PartitionData::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.client.call_any(&request).await?;
        let what = || "describe the metadata quorum".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let addresses = response.nodes.into_iter().filter_map(|node| {
            let listener = node.listeners.into_iter().next()?;
            let (host, port) = (listener.host, listener.port);
            Some((node.node_id, HostPort { host, port }))
        });
        let addresses = addresses.collect();
        let topics = response.topics.into_iter();
        let mut partitions = topics.flat_map(|topic| topic.partitions);
        let state = partitions.next().ok_or_else(|| ClientError::no_result(what()))?;
        check(what, state.error_code, state.error_message.as_ref())?;
        Ok((state, addresses))
    }

    /// The former name of [`Admin::reassign_partitions`].
    ///
    /// # Errors
    /// The same as for [`Admin::reassign_partitions`].
    #[deprecated(note = "renamed to `reassign_partitions`")]
    pub async fn place(&self, placements: &[Placement]) -> Result<(), ClientError> {
        self.reassign_partitions(placements).await
    }

    /// Starts to reassign partitions to the given replicas. Returns when the controller has accepted the
    /// reassignments, which then continue in the background.
    ///
    /// # Errors
    /// The cluster rejects one of the reassignments or does not respond.
    pub async fn reassign_partitions(&self, placements: &[Placement]) -> Result<(), ClientError> {
        self.reassign_partitions_at(placements, None).await
    }

    /// Also limits the copying to `rate` bytes per second. Kafka and releases before 0.1.4 ignore the rate.
    #[doc(hidden)]
    pub async fn reassign_partitions_at(
        &self,
        placements: &[Placement],
        rate: Option<u64>,
    ) -> Result<(), ClientError> {
        let throttle = rate.filter(|_| !placements.is_empty()).map(GoalRequest::Throttle);
        let topics = placements.iter().map(|one| ReassignableTopic {
            name: one.topic.clone(),
            partitions: vec![ReassignablePartition {
                partition_index: one.partition,
                replicas: Some(one.replicas.clone()),
                ..Default::default()
            }],
            ..Default::default()
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: true,
            topics: topics.collect(),
            unknown_tagged_fields: throttle.iter().map(super::goals::field).collect(),
        };
        let response = self
            .ask_controller::<AlterPartitionReassignmentsRequest>(
                |_| request.clone(),
                |response| response.error_code,
            )
            .await?;
        let what = || "reassign partitions".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let mut missing: BTreeSet<_> = placements
            .iter()
            .map(|one| TopicPartition::new(one.topic.as_str(), one.partition))
            .collect();
        for topic in response.responses {
            for one in topic.partitions {
                let partition = TopicPartition::new(topic.name.as_str(), one.partition_index);
                missing.remove(&partition);
                let what = || format!("reassign {partition}");
                check(what, one.error_code, one.error_message.as_ref())?;
            }
        }
        check_complete(what, &missing)
    }

    /// Elects the preferred replica of each partition as its leader, if that replica is in sync.
    ///
    /// # Errors
    /// The cluster does not respond, or rejects the request or a partition, such as one that does not exist. A
    /// partition whose preferred replica is not in sync keeps its leader, which is not an error.
    pub async fn elect_preferred(
        &self,
        partitions: &[(String, PartitionId)],
    ) -> Result<(), ClientError> {
        let partitions: Vec<_> = partitions
            .iter()
            .map(|(topic, partition)| TopicPartition::new(topic.as_str(), *partition))
            .collect();
        let results = self.elect_leaders(ElectionType::Preferred, &partitions);
        let mut errors = results.await?.into_iter().filter_map(|(_, one)| one.err());
        errors
            .find(|error| error.code() != Some(ErrorCode::PreferredLeaderNotAvailable))
            .map_or(Ok(()), Err)
    }

    /// Unregisters a broker that has been removed permanently.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn unregister_broker(&self, node: NodeId) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest { broker_id: node, ..Default::default() };
        let response = self
            .ask_controller::<UnregisterBrokerRequest>(
                |_| request.clone(),
                |response| response.error_code,
            )
            .await?;
        let what = || format!("unregister node {node}");
        check(what, response.error_code, response.error_message.as_ref())
    }
}
