//! What others hold of the controller.

use std::time::Duration;

use odeon_kernel::Slot;
use odeon_model::acl::{Acl, AclFilter};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId, PartitionId, ProducerId, Uuid};

use super::acls::{AclChange, PackedAcl, PackedFilter, SizeLimit};
use super::credentials::{ScramChange, TokenCommand};
use super::link::{ControllerLink, Courier};
use super::message::{
    AlterConfigs, AlterPartition, AlteredPartition, AssignDirectories, BrokerHeartbeat,
    BrokerRegistration, ConfigResult, Election, ElectionResult, FeatureUpdate, HeartbeatReply,
    NewPartitions, NewTopic, ProducerIdBlock, QuotaAlteration, Reassignment, Refusal,
    TopicCreation, TopicRef, TopicResult,
};
use super::vocabulary::{Command, ControllerMsg, Outcome};
use crate::producer_ids::FIRST_RANGE_START;

/// Takes the outcome of a kind out of what was decided.
macro_rules! expect {
    ($self:ident, $command:expr, $kind:path) => {
        match $self.courier.deliver($command).await? {
            $kind(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    };
}

/// A handle to the cluster's controller, wherever it is. Cheap to clone; it survives the actor's
/// restarts and its moves to other nodes.
///
/// All methods: an answer comes when what it says is committed and applied on this node (a node
/// that lags behind for seconds is not waited for). They are cancel safe in that the command goes
/// on. While there is no controller they look for one for a while. Besides what the command itself
/// may be refused for, they fail with
/// - [`ErrorCode::NotController`]: there is none; nothing was done;
/// - [`ErrorCode::RequestTimedOut`]: it is not known whether it was done.
#[derive(Debug, Clone)]
pub struct ControllerHandle {
    courier: Courier,
    elections: std::sync::Arc<super::ElectionCounts>,
}

impl ControllerHandle {
    /// A handle to the active controller: the one that the slot holds while this node leads the
    /// quorum, and otherwise the leader's.
    pub fn new(slot: Slot<ControllerMsg>, link: ControllerLink) -> Self {
        Self {
            courier: Courier::new(slot, link),
            elections: Default::default(),
        }
    }

    /// The elections that this node's controller has decided.
    pub fn elections(&self) -> &super::ElectionCounts {
        &self.elections
    }

    /// The same handle, but one that looks for a controller for so long only.
    #[must_use]
    pub fn patient_for(&self, patience: Duration) -> Self {
        let mut handle = self.clone();
        handle.courier.patience = patience;
        handle
    }

    /// Where this node's controller publishes its incarnations.
    pub fn slot(&self) -> &Slot<ControllerMsg> {
        &self.courier.slot
    }

    /// Creates topics. The answers are in the order of the request. A controller that dies meanwhile
    /// is outlived: its successor is asked for the same topics, under the same ids.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn create_topics(
        &self,
        mut topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<Vec<TopicCreation>, Refusal> {
        // The controller would not see this if the command reached it in several parts.
        if topics.len() > super::MAX_PARTITIONS_PER_REQUEST {
            let message = "Too many topics in one request: at most 10000 can be created at once.";
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
        for topic in &mut topics {
            topic.topic_id = Some(Uuid::from_random(self.courier.link.rng.bytes16()));
        }
        let command = Command::CreateTopics {
            topics,
            validate_only,
        };
        expect!(self, command, Outcome::Created)
    }

    /// Deletes topics. The answers are in the order of the request.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn delete_topics(&self, topics: Vec<TopicRef>) -> Result<Vec<TopicResult>, Refusal> {
        expect!(self, Command::DeleteTopics { topics }, Outcome::Topics)
    }

    /// Adds partitions to topics. The answers are in the order of the request.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn create_partitions(
        &self,
        topics: Vec<NewPartitions>,
        validate_only: bool,
    ) -> Result<Vec<TopicResult>, Refusal> {
        let command = Command::CreatePartitions {
            topics,
            validate_only,
        };
        expect!(self, command, Outcome::Topics)
    }

    /// Changes configurations. The answers are in the order of the request.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn alter_configs(&self, request: AlterConfigs) -> Result<Vec<ConfigResult>, Refusal> {
        expect!(self, Command::AlterConfigs(request), Outcome::Configs)
    }

    /// Changes client quotas. The answers are in the order of the request.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn alter_quotas(
        &self,
        alterations: Vec<QuotaAlteration>,
        validate_only: bool,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let command = Command::AlterQuotas {
            alterations,
            validate_only,
        };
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
        self.courier.deliver(Command::Acls(change)).await.map(drop)
    }

    /// Deletes the ACLs that the filters select, all or none, and returns them for each filter.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::InvalidRequest`] for too many filters or ACLs.
    pub async fn delete_acls(&self, filters: Vec<AclFilter>) -> Result<Vec<Vec<Acl>>, Refusal> {
        let mut limit = SizeLimit::default();
        for filter in &filters {
            limit.count(
                [&filter.name, &filter.principal, &filter.host]
                    .into_iter()
                    .flatten(),
            )?;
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

    /// Registers a broker and answers its epoch. The same incarnation may ask again.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::DuplicateBrokerRegistration`] while another
    /// process with that id lives, [`ErrorCode::InconsistentClusterId`],
    /// [`ErrorCode::UnsupportedVersion`] and [`ErrorCode::InvalidRegistration`].
    pub async fn register_broker(
        &self,
        request: BrokerRegistration,
    ) -> Result<BrokerEpoch, Refusal> {
        let command = Command::RegisterBroker(Box::new(request));
        expect!(self, command, Outcome::Registered)
    }

    /// Says that a broker lives, and what it wants.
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

    /// Tells that a broker's process is proved to be gone. It is fenced at once, unless another
    /// incarnation has registered since. Answers whether it was unfenced.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn broker_died(&self, id: NodeId, incarnation_id: Uuid) -> Result<bool, Refusal> {
        let command = Command::BrokerDied { id, incarnation_id };
        expect!(self, command, Outcome::Died)
    }

    /// Forgets a broker for good.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::BrokerIdNotRegistered`].
    pub async fn unregister_broker(&self, id: NodeId) -> Result<(), Refusal> {
        let command = Command::UnregisterBroker { id };
        self.courier.deliver(command).await.map(drop)
    }

    /// Changes the ISR of partitions that a broker leads. The answers are in the order of the
    /// request.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`].
    pub async fn alter_partition(
        &self,
        request: AlterPartition,
    ) -> Result<Vec<Result<AlteredPartition, ErrorCode>>, Refusal> {
        expect!(self, Command::AlterPartition(request), Outcome::Partitions)
    }

    /// Notes in which log directories a broker's replicas are.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`].
    pub async fn assign_directories(&self, request: AssignDirectories) -> Result<(), Refusal> {
        let command = Command::AssignDirectories(request);
        self.courier.deliver(command).await.map(drop)
    }

    /// Elects leaders; with `None` for all partitions that need it, and the answers are those.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn elect_leaders(
        &self,
        election: Election,
        partitions: Option<Vec<(String, PartitionId)>>,
    ) -> Result<Vec<ElectionResult>, Refusal> {
        let command = Command::ElectLeaders {
            election,
            partitions,
        };
        expect!(self, command, Outcome::Elections)
    }

    /// Moves replicas, or takes moves back. The answers are in the order of the request; a move is
    /// complete when the image says so.
    ///
    /// # Errors
    /// See [`ControllerHandle`].
    pub async fn reassign(
        &self,
        partitions: Vec<Reassignment>,
        allow_replication_factor_change: bool,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let command = Command::Reassign {
            partitions,
            allow_replication_factor_change,
        };
        expect!(self, command, Outcome::Reassignments)
    }

    /// Gives this node's own broker a block of producer ids that nobody else ever gets.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::StaleBrokerEpoch`] before it has registered.
    pub async fn allocate_producer_ids(&self) -> Result<ProducerIdBlock, Refusal> {
        let link = &self.courier.link;
        let broker_id = link.mesh.node_id();
        let broker_epoch = link
            .image
            .get()
            .broker(broker_id)
            .map_or(-1, |own| own.epoch);
        let command = Command::AllocateProducerIds {
            broker_id,
            broker_epoch,
        };
        expect!(self, command, Outcome::ProducerIds)
    }

    /// Returns the lowest producer id that may still be given to a producer.
    pub(crate) fn min_producer_id(&self) -> ProducerId {
        let next = self.courier.link.image.get().next_producer_id();
        if next < FIRST_RANGE_START {
            0
        } else {
            FIRST_RANGE_START
        }
    }

    /// Registers the feature levels that this node's controller supports.
    pub(super) async fn register_controller(&self) -> Result<(), Refusal> {
        let command = Command::RegisterController {
            id: self.courier.link.mesh.node_id(),
            features: odeon_metadata::supported_features(),
        };
        self.courier.deliver(command).await.map(drop)
    }

    /// Removes an entry of [`remote_deletions`](super::remote_deletions) after its objects were deleted.
    ///
    /// # Errors
    /// No active controller responded.
    pub async fn finish_remote_deletion(&self, topic_id: Uuid, owner: Uuid) -> Result<(), Refusal> {
        let command = Command::FinishRemoteDeletion { topic_id, owner };
        self.courier.deliver(command).await.map(drop)
    }

    /// Sets feature levels, all or none.
    ///
    /// # Errors
    /// See [`ControllerHandle`]; and [`ErrorCode::InvalidUpdateVersion`] if somebody does not support
    /// a level.
    pub async fn update_features(
        &self,
        updates: Vec<FeatureUpdate>,
        validate_only: bool,
    ) -> Result<(), Refusal> {
        let command = Command::UpdateFeatures {
            updates,
            validate_only,
        };
        self.courier.deliver(command).await.map(drop)
    }
}

fn unexpected(outcome: &Outcome) -> Refusal {
    tracing::error!(
        ?outcome,
        "received an unexpected response from the controller"
    );
    ErrorCode::UnknownServerError.into()
}
