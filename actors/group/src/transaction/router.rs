//! Routes requests to the transaction coordinators on this node and on others.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::supervisor::SupervisorHandle;
use odeon_kernel::{SharedClock, Watch};
use odeon_mesh::MAX_MESSAGE_BYTES;
use odeon_metadata::{MetadataImage, NO_LEADER};
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicPartition};

use super::markers::MarkerWriter;
use super::message::AddRequest;
use super::{ClusterHandles, TransactionArguments, TransactionConfig, TransactionHandle};
use crate::coordinators::coordinator_for;
use crate::coordinators::running::Running;
use crate::internal_topics::TRANSACTIONS_TOPIC;
use crate::partition::Route;

/// The service's name in the mesh.
const SERVICE: &str = "transaction-partitions";
/// How long another node's coordinator may take to add partitions.
const DEADLINE: Duration = Duration::from_secs(10);

/// The transaction coordinators that run on this node. Only the broker actor starts and stops them.
#[derive(Debug)]
pub struct TransactionRouter {
    running: Running<TransactionHandle>,
    config: TransactionConfig,
    cluster: Arc<ClusterHandles>,
    clock: SharedClock,
}

impl TransactionRouter {
    /// Creates an empty router, whose coordinators will be children of `supervisor`.
    pub fn new(
        supervisor: SupervisorHandle,
        config: TransactionConfig,
        cluster: ClusterHandles,
        clock: SharedClock,
    ) -> Self {
        Self {
            running: Running::new(super::KIND, supervisor, config.max_batch_bytes),
            config,
            cluster: Arc::new(cluster),
            clock,
        }
    }

    /// Registers the mesh services through which other nodes add partitions and write markers.
    pub fn serve(self: &Arc<Self>) {
        let router = self.clone();
        odeon_mesh::serve(
            &*self.markers().mesh,
            SERVICE,
            MAX_MESSAGE_BYTES,
            move |_, request: AddRequest| {
                let router = router.clone();
                async move {
                    let missing = router.add_here(request).await;
                    Ok(missing.map(|all| all.into_iter().map(name_of).collect::<Vec<_>>()))
                }
            },
        );
        self.markers().serve();
    }

    /// The writer of transaction markers.
    pub fn markers(&self) -> &MarkerWriter {
        &self.cluster.markers
    }

    /// The coordinator of a transactional id.
    ///
    /// # Errors
    /// `COORDINATOR_NOT_AVAILABLE` while there is no `__transaction_state`, `NOT_COORDINATOR` when
    /// another node leads the id's partition.
    pub fn coordinator(&self, id: &str) -> Result<TransactionHandle, ErrorCode> {
        let (partition, _) = self.place(id)?;
        self.running.get(partition).ok_or(ErrorCode::NotCoordinator)
    }

    /// All coordinators that run here, by partition.
    pub fn all(&self) -> Vec<(PartitionId, TransactionHandle)> {
        self.running.all()
    }

    /// Sends AddPartitionsToTxn to the coordinator on any node. A partition's leader must know that a transaction is
    /// open before it accepts the first record. With `verify_only`, returns the partitions that are not in the
    /// transaction.
    ///
    /// # Errors
    /// The code for all partitions.
    pub async fn add(&self, request: AddRequest) -> Result<Vec<TopicPartition>, ErrorCode> {
        let (_, leader) = self.place(&request.transactional_id)?;
        let mesh = &*self.markers().mesh;
        if leader == mesh.node_id() {
            return self.add_here(request).await;
        }
        if leader == NO_LEADER {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let asked =
            odeon_mesh::call(mesh, leader, SERVICE, &request, DEADLINE, MAX_MESSAGE_BYTES).await;
        let missing: Result<Vec<(Arc<str>, PartitionId)>, ErrorCode> =
            asked.unwrap_or_else(|error| {
                tracing::debug!(%error, leader, "a transaction coordinator did not respond");
                Err(ErrorCode::CoordinatorNotAvailable)
            });
        let missing = missing?.into_iter();
        Ok(missing.map(|(topic, partition)| TopicPartition::new(topic, partition)).collect())
    }

    /// AddPartitionsToTxn with a coordinator of this node.
    ///
    /// # Errors
    /// The code for all partitions. `UNKNOWN_TOPIC_OR_PARTITION` for one that is not known here: a
    /// coordinator must know where markers go.
    pub async fn add_here(&self, request: AddRequest) -> Result<Vec<TopicPartition>, ErrorCode> {
        let image = self.image().get();
        let mut partitions = request.partitions.iter();
        if partitions.any(|(topic, partition)| image.partition(topic, *partition).is_none()) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        self.coordinator(&request.transactional_id)?.add(request).await
    }

    /// The partition of `__transaction_state` for a transactional id, and its leader.
    fn place(&self, id: &str) -> Result<(PartitionId, NodeId), ErrorCode> {
        let image = self.image().get();
        let topic = image.topic(TRANSACTIONS_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let partition = coordinator_for(id, topic.partition_count());
        let leader = topic.partition(partition).map(|found| found.leader);
        Ok((partition, leader.unwrap_or(NO_LEADER)))
    }

    fn image(&self) -> &Watch<MetadataImage> {
        &self.markers().image
    }

    pub(crate) fn running(&self) -> &Running<TransactionHandle> {
        &self.running
    }

    /// Starts the coordinator of a partition that is led here now, in place of an older epoch's.
    pub(crate) async fn lead(&self, partition: PartitionId, route: Route) {
        let coordinator_epoch: LeaderEpoch = route.view.leader_epoch;
        let child = super::child(TransactionArguments {
            partition,
            coordinator_epoch,
            log: self.running.log(route),
            cluster: self.cluster.clone(),
            clock: self.clock.clone(),
            config: self.config.clone(),
        });
        self.running.start(partition, child).await;
    }
}

fn name_of(partition: TopicPartition) -> (Arc<str>, PartitionId) {
    (partition.topic, partition.partition)
}
