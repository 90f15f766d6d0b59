//! The typed interface to the active controller. Each request becomes a command, which `link` delivers and retries.

use std::time::Duration;

use odeon_kernel::Slot;
use odeon_model::acl::{Acl, AclFilter};
use odeon_model::goal::{Goal, GoalRequest, Goals};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId, PartitionId, ProducerId, Uuid};

use super::acls::{AclChange, PackedAcl, PackedFilter, SizeLimit};
use super::command::{Command, ControllerMsg, Outcome};
use super::credentials::{ScramChange, TokenCommand};
use super::link::{ControllerClient, ControllerLink};
use super::message::FIRST_RANGE_START;
use super::message::{
    AlterConfigs, AlterPartition, AlteredPartition, AssignDirectories, BrokerHeartbeat,
    BrokerRegistration, ConfigResult, Election, ElectionResult, FeatureUpdate, HeartbeatReply,
    NewPartitions, NewTopic, ProducerIdBlock, QuotaAlteration, Reassignment, Refusal,
    TopicCreation, TopicRef, TopicResult,
};
use crate::balancer_moves::BalancerRequest;

/// Sends a command and extracts the expected variant of its outcome.
macro_rules! expect {
    ($self:ident, $command:expr, $kind:path) => {
        match $self.client.deliver($command).await? {
            $kind(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    };
}

/// A handle to the active controller, on any node. It is cheap to clone, and stays valid across restarts and failovers.
///
/// A method returns once its change is committed and, except for heartbeats, applied on this node. It stops waiting for
/// a node that lags by several seconds. All methods are cancel safe: a command that was sent still takes effect.
/// Without an active controller, they retry until a timeout. In addition to its own errors, each can fail with:
/// - [`ErrorCode::NotController`]: there is no active controller, and the command was not executed;
/// - [`ErrorCode::RequestTimedOut`]: the outcome is unknown.
#[derive(Debug, Clone)]
pub struct ControllerHandle {
    client: ControllerClient,
    elections: std::sync::Arc<super::ElectionCounts>,
}

impl ControllerHandle {
    /// Creates a handle that uses the controller in `slot` while this node leads the quorum, and `link` otherwise.
    pub fn new(slot: Slot<ControllerMsg>, link: ControllerLink) -> Self {
        Self { client: ControllerClient::new(slot, link), elections: Default::default() }
    }

    /// The elections that this node's controller has decided.
    pub fn elections(&self) -> &super::ElectionCounts {
        &self.elections
    }

    /// Returns a copy of this handle that stops retrying after the given time.
    #[must_use]
    pub fn with_retry_timeout(&self, retry_timeout: Duration) -> Self {
        let mut handle = self.clone();
        handle.client.retry_timeout = retry_timeout;
        handle
    }

    /// The former name of [`Self::with_retry_timeout`].
    #[deprecated(note = "use `with_retry_timeout`")]
    #[must_use]
    pub fn patient_for(&self, retry_timeout: Duration) -> Self {
        self.with_retry_timeout(retry_timeout)
    }

    /// The slot that holds the current incarnation of this node's controller.
    pub fn slot(&self) -> &Slot<ControllerMsg> {
        &self.client.slot
    }

    /// Creates topics. The results are in request order. After a controller failover the request is retried with the
    /// same topic ids, so each topic is created once.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn create_topics(
        &self,
        mut topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<Vec<TopicCreation>, Refusal> {
        // The controller cannot enforce this limit on a command that is split in transit.
        if topics.len() > super::MAX_PARTITIONS_PER_REQUEST {
            let message = "Too many topics in one request: at most 10000 can be created at once.";
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
        for topic in &mut topics {
            topic.topic_id = Some(Uuid::from_random(self.client.link.rng.bytes16()));
        }
        let command = Command::CreateTopics { topics, validate_only };
        expect!(self, command, Outcome::Created)
    }

    /// Deletes topics. The results are in request order.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn delete_topics(&self, topics: Vec<TopicRef>) -> Result<Vec<TopicResult>, Refusal> {
        expect!(self, Command::DeleteTopics { topics }, Outcome::Topics)
    }

    /// Adds partitions to topics. The results are in request order.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn create_partitions(
        &self,
        topics: Vec<NewPartitions>,
        validate_only: bool,
    ) -> Result<Vec<TopicResult>, Refusal> {
        let command = Command::CreatePartitions { topics, validate_only };
        expect!(self, command, Outcome::Topics)
    }

    /// Changes configurations. The results are in request order.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn alter_configs(&self, request: AlterConfigs) -> Result<Vec<ConfigResult>, Refusal> {
        expect!(self, Command::AlterConfigs(request), Outcome::Configs)
    }

    /// Changes client quotas. The results are in request order.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn alter_quotas(
        &self,
        alterations: Vec<QuotaAlteration>,
        validate_only: bool,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let command = Command::AlterQuotas { alterations, validate_only };
        expect!(self, command, Outcome::Quotas)
    }

    /// Creates ACLs, all or none. An ACL that exists is left as it is.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::InvalidRequest`] for an invalid ACL or too many.
    pub async fn create_acls(&self, acls: Vec<Acl>) -> Result<(), Refusal> {
        let mut limit = SizeLimit::default();
        for acl in &acls {
            limit.count([&acl.name, &acl.principal, &acl.host])?;
        }
        let change = AclChange::Create(acls.into_iter().map(PackedAcl::pack).collect());
        self.client.deliver(Command::Acls(change)).await.map(drop)
    }

    /// Deletes the ACLs that the filters select, all or none, and returns them for each filter.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::InvalidRequest`] for too many filters or ACLs.
    pub async fn delete_acls(&self, filters: Vec<AclFilter>) -> Result<Vec<Vec<Acl>>, Refusal> {
        let mut limit = SizeLimit::default();
        for filter in &filters {
            limit.count([&filter.name, &filter.principal, &filter.host].into_iter().flatten())?;
        }
        let change = AclChange::Delete(filters.into_iter().map(PackedFilter::pack).collect());
        let deleted = expect!(self, Command::Acls(change), Outcome::Acls)?.deleted;
        let unpack = |acls: Vec<PackedAcl>| acls.into_iter().flat_map(PackedAcl::unpack).collect();
        Ok(deleted.into_iter().map(unpack).collect())
    }

    /// The index of the last metadata entry that the active controller has committed.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn committed_index(&self) -> Result<u64, Refusal> {
        let no_change = Command::Acls(AclChange::Create(Vec::new()));
        Ok(expect!(self, no_change, Outcome::Acls)?.committed_index)
    }

    /// Registers a broker and returns its epoch. A retry by the same incarnation returns the same epoch.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::DuplicateBrokerRegistration`] while another
    /// process with that id is running, [`ErrorCode::InconsistentClusterId`],
    /// [`ErrorCode::UnsupportedVersion`] and [`ErrorCode::InvalidRegistration`].
    pub async fn register_broker(
        &self,
        request: BrokerRegistration,
    ) -> Result<BrokerEpoch, Refusal> {
        let command = Command::RegisterBroker(Box::new(request));
        expect!(self, command, Outcome::Registered)
    }

    /// Renews a broker's session, and passes on its request to be fenced, unfenced or shut down.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`]: register again.
    pub async fn broker_heartbeat(
        &self,
        request: BrokerHeartbeat,
    ) -> Result<HeartbeatReply, Refusal> {
        expect!(self, Command::BrokerHeartbeat(request), Outcome::Heartbeat)
    }

    /// Sets and deletes SCRAM credentials. The results are in the order of the request.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn alter_scram(
        &self,
        changes: Vec<ScramChange>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        expect!(self, Command::AlterScram(changes), Outcome::Scram)
    }

    /// Creates, renews or removes a delegation token, and returns when it expires.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and the token is unknown, expired or another user's.
    pub async fn change_token(&self, command: TokenCommand) -> Result<i64, Refusal> {
        expect!(self, Command::ChangeToken(command), Outcome::TokenExpiry)
    }

    /// Reports the confirmed exit of a broker's process. The broker is fenced immediately, unless another incarnation
    /// has registered since. Returns whether this call fenced it.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn broker_died(&self, id: NodeId, incarnation_id: Uuid) -> Result<bool, Refusal> {
        let command = Command::BrokerDied { id, incarnation_id };
        expect!(self, command, Outcome::Died)
    }

    /// Removes a broker's registration permanently.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::BrokerIdNotRegistered`].
    pub async fn unregister_broker(&self, id: NodeId) -> Result<(), Refusal> {
        let command = Command::UnregisterBroker { id };
        self.client.deliver(command).await.map(drop)
    }

    /// Changes the ISRs of partitions that a broker leads. The results are in request order.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`].
    pub async fn alter_partition(
        &self,
        request: AlterPartition,
    ) -> Result<Vec<Result<AlteredPartition, ErrorCode>>, Refusal> {
        expect!(self, Command::AlterPartition(request), Outcome::Partitions)
    }

    /// Records the log directories of a broker's replicas, and the reported state of their logs.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`].
    pub async fn assign_directories(&self, request: AssignDirectories) -> Result<(), Refusal> {
        let command = Command::AssignDirectories(request);
        self.client.deliver(command).await.map(drop)
    }

    /// Elects leaders. `None` selects all partitions, and omits the results of those that need no election.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn elect_leaders(
        &self,
        election: Election,
        partitions: Option<Vec<(String, PartitionId)>>,
    ) -> Result<Vec<ElectionResult>, Refusal> {
        let command = Command::ElectLeaders { election, partitions };
        expect!(self, command, Outcome::Elections)
    }

    /// Starts or cancels reassignments. The results are in request order. The call does not wait for a reassignment to
    /// complete; the metadata image shows its progress.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn reassign(
        &self,
        partitions: Vec<Reassignment>,
        allow_replication_factor_change: bool,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        self.reassign_at(partitions, allow_replication_factor_change, None).await
    }

    /// Like [`Self::reassign`], and limits the copying to `rate` bytes per second.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn reassign_at(
        &self,
        partitions: Vec<Reassignment>,
        allow_replication_factor_change: bool,
        rate: Option<u64>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let command = Command::Reassign { partitions, allow_replication_factor_change, rate };
        expect!(self, command, Outcome::Reassignments)
    }

    /// Lists or changes the goals, and returns them.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::InvalidRequest`] for an invalid goal.
    pub async fn goals(&self, request: GoalRequest) -> Result<Goals, Refusal> {
        expect!(self, Command::Goals(request), Outcome::Goals)
    }

    /// Removes a goal that is reached.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn finish_goal(&self, goal: Goal) -> Result<(), Refusal> {
        self.client.deliver(Command::FinishGoal(goal)).await.map(drop)
    }

    /// Carries out the Balancer's requests. The results are in request order, with [`ErrorCode::InvalidUpdateVersion`]
    /// for a partition that has changed meanwhile.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn balance(
        &self,
        requests: Vec<BalancerRequest>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        expect!(self, Command::Balance(requests), Outcome::Reassignments)
    }

    /// Allocates a block of unused producer ids to this node's broker.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`] before it has registered.
    pub async fn allocate_producer_ids(&self) -> Result<ProducerIdBlock, Refusal> {
        let link = &self.client.link;
        let broker_id = link.mesh.node_id();
        let broker_epoch = link.image.get().broker(broker_id).map_or(-1, |own| own.epoch);
        let command = Command::AllocateProducerIds { broker_id, broker_epoch };
        expect!(self, command, Outcome::ProducerIds)
    }

    /// Returns the lowest producer id that may still be given to a producer.
    pub fn min_producer_id(&self) -> ProducerId {
        let next = self.client.link.image.get().next_producer_id();
        if next < FIRST_RANGE_START { 0 } else { FIRST_RANGE_START }
    }

    /// Registers the feature levels that this node's controller supports.
    pub(super) async fn register_controller(
        &self,
        features: Vec<odeon_metadata::FeatureRange>,
    ) -> Result<(), Refusal> {
        let command = Command::RegisterController { id: self.client.link.mesh.node_id(), features };
        self.client.deliver(command).await.map(drop)
    }

    /// Removes an entry of [`remote_deletions`](super::remote_deletions) after its objects were deleted.
    ///
    /// # Errors
    /// No active controller responded.
    pub async fn finish_remote_deletion(&self, topic_id: Uuid, owner: Uuid) -> Result<(), Refusal> {
        let command = Command::FinishRemoteDeletion { topic_id, owner };
        self.client.deliver(command).await.map(drop)
    }

    /// Sets the result of [`writer_of`](super::writer_of) for a tiered topic, and restarts its leaders with epochs
    /// above `stored_epoch`.
    ///
    /// # Errors
    /// The topic is not tiered, or no active controller of release 0.1.2 or later responded.
    pub async fn set_remote_writer(
        &self,
        topic_id: Uuid,
        writer: Uuid,
        stored_epoch: i32,
    ) -> Result<(), Refusal> {
        let command = Command::SetRemoteWriter { topic_id, writer, stored_epoch };
        self.client.deliver(command).await.map(drop)
    }

    /// Sets feature levels, all or none.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::InvalidUpdateVersion`] if a node does not support a level.
    pub async fn update_features(
        &self,
        updates: Vec<FeatureUpdate>,
        validate_only: bool,
    ) -> Result<(), Refusal> {
        let command = Command::UpdateFeatures { updates, validate_only };
        self.client.deliver(command).await.map(drop)
    }
}

fn unexpected(outcome: &Outcome) -> Refusal {
    tracing::error!(?outcome, "received an unexpected response from the controller");
    ErrorCode::UnknownServerError.into()
}
