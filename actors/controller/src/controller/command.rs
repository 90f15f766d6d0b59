//! The controller's mailbox messages, commands and outcomes.
//!
//! Commands and outcomes are sent between nodes, so their serialized form must stay compatible with older releases.
//! Splitting a command and joining the outcomes preserves the order of the elements.

use std::time::Duration;

use odeon_model::goal::{Goal, GoalRequest, Goals};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId, PartitionId, Uuid};
use odeon_quorum::{Proposed, QuorumRole};
use ractor::RpcReplyPort;
use serde::{Deserialize, Serialize};

use super::acls::{AclChange, AclOutcome};
use super::credentials::{ScramChange, TokenCommand};
use super::message::{
    AlterConfigs, AlterPartition, AlteredPartition, AssignDirectories, BrokerHeartbeat,
    BrokerRegistration, ConfigResult, Election, ElectionResult, FeatureUpdate, HeartbeatReply,
    NewPartitions, NewTopic, ProducerIdBlock, QuotaAlteration, Reassignment, Refusal,
    TopicCreation, TopicRef, TopicResult,
};
use crate::balancer_moves::BalancerRequest;
use crate::shell::Ticket;

/// An opaque message to the controller actor. Use [`ControllerHandle`](super::ControllerHandle) to send requests.
#[derive(Debug)]
pub struct ControllerMsg(pub(super) Message);

impl ractor::Message for ControllerMsg {}

#[derive(Debug)]
pub(super) enum Message {
    Decide(Command, Reply),
    /// The quorum's leader, term or readiness changed.
    RoleChanged(QuorumRole),
    /// The result of the empty entry that starts an activation. On success, all earlier entries are applied.
    CaughtUp {
        /// The activation that proposed the write.
        activation: u64,
        /// The committed log index, or the error.
        outcome: Proposed,
    },
    /// Proposes the records staged since the last flush.
    Flush,
    /// A batch was committed, or its write failed.
    Written {
        /// The activation that proposed the write.
        activation: u64,
        ticket: Ticket,
        /// The committed log index, or the error.
        outcome: Proposed,
    },
    /// Runs the periodic checks, such as broker session expiry.
    Tick,
    /// Retries activation after a failed write.
    Reactivate,
}

pub(super) type Reply = RpcReplyPort<Result<Decided, Refusal>>;

/// A request to the active controller. The methods of `ControllerHandle` document the variants.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Command {
    CreateTopics {
        topics: Vec<NewTopic>,
        validate_only: bool,
    },
    DeleteTopics {
        topics: Vec<TopicRef>,
    },
    CreatePartitions {
        topics: Vec<NewPartitions>,
        validate_only: bool,
    },
    AlterConfigs(AlterConfigs),
    AlterQuotas {
        alterations: Vec<QuotaAlteration>,
        validate_only: bool,
    },
    /// Create or delete ACLs.
    Acls(AclChange),
    RegisterBroker(Box<BrokerRegistration>),
    BrokerHeartbeat(BrokerHeartbeat),
    /// Report the confirmed exit of a broker's process.
    BrokerDied {
        id: NodeId,
        incarnation_id: Uuid,
    },
    UnregisterBroker {
        id: NodeId,
    },
    /// Change ISRs.
    AlterPartition(AlterPartition),
    /// Record the log directories and log states of a broker's replicas.
    AssignDirectories(AssignDirectories),
    ElectLeaders {
        election: Election,
        partitions: Option<Vec<(String, PartitionId)>>,
    },
    Reassign {
        partitions: Vec<Reassignment>,
        allow_replication_factor_change: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rate: Option<u64>,
    },
    AllocateProducerIds {
        broker_id: NodeId,
        broker_epoch: BrokerEpoch,
    },
    UpdateFeatures {
        updates: Vec<FeatureUpdate>,
        validate_only: bool,
    },
    /// Record the feature levels that a node without a broker supports. Older releases reject this command.
    RegisterController {
        id: NodeId,
        features: Vec<odeon_metadata::FeatureRange>,
    },
    /// Set and delete SCRAM credentials.
    AlterScram(Vec<ScramChange>),
    /// Create, renew or remove a delegation token.
    ChangeToken(TokenCommand),
    /// Record that the objects of a topic are gone from the remote store.
    FinishRemoteDeletion {
        topic_id: Uuid,
        owner: Uuid,
    },
    /// Record that the cluster has taken a tiered topic's objects over with this token.
    SetRemoteWriter {
        topic_id: Uuid,
        writer: Uuid,
        stored_epoch: i32,
    },
    /// Start and end the Balancer's moves. Older releases reject this command.
    Balance(Vec<BalancerRequest>),
    /// List, set or cancel goals. Older releases reject this command and the next.
    Goals(GoalRequest),
    /// Remove a goal that the Balancer has reached.
    FinishGoal(Goal),
}

/// The result of a command. `dispatch::decide` maps each command to its variant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Outcome {
    Done,
    Created(Vec<TopicCreation>),
    Topics(Vec<TopicResult>),
    Configs(Vec<ConfigResult>),
    /// The epoch of a registration.
    Registered(BrokerEpoch),
    Heartbeat(HeartbeatReply),
    /// Whether the command fenced the broker.
    Died(bool),
    Partitions(Vec<Result<AlteredPartition, ErrorCode>>),
    Elections(Vec<ElectionResult>),
    Quotas(Vec<Result<(), Refusal>>),
    Acls(AclOutcome),
    Reassignments(Vec<Result<(), Refusal>>),
    ProducerIds(ProducerIdBlock),
    Scram(Vec<Result<(), Refusal>>),
    /// When a delegation token expires.
    TokenExpiry(i64),
    Goals(Goals),
}

/// An outcome that is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Decided {
    pub(super) outcome: Outcome,
    /// The metadata log index at which the change is visible.
    pub(super) index: u64,
}

impl Command {
    /// Whether the command is safe to retry when its outcome is unknown. A repeated allocation only wastes a block of
    /// producer ids. Registrations, heartbeats and ISR changes are guarded by incarnation ids and epochs.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Self::RegisterBroker(_)
            | Self::RegisterController { .. }
            | Self::FinishRemoteDeletion { .. }
            | Self::SetRemoteWriter { .. }
            | Self::BrokerHeartbeat(_)
            | Self::BrokerDied { .. }
            | Self::AlterPartition(_)
            | Self::AssignDirectories(_)
            | Self::AllocateProducerIds { .. }
            // The sender chooses the topic ids, so the controller recognizes a retry.
            | Self::CreateTopics { .. } => true,
            // Setting the target replicas is idempotent, but cancelling a reassignment is not.
            Self::Reassign { partitions, .. } => {
                partitions.iter().all(|one| one.replicas.is_some())
            }
            Self::CreatePartitions { validate_only, .. }
            | Self::AlterQuotas { validate_only, .. }
            | Self::UpdateFeatures { validate_only, .. } => *validate_only,
            Self::AlterConfigs(request) => request.validate_only,
            Self::Goals(_) => true,
            Self::FinishGoal(_) => false,
            Self::AlterScram(_) | Self::ChangeToken(_) | Self::Balance(_) => false,
            // A repeated change could undo a later one by another client.
            Self::Acls(change) => *change == AclChange::Create(Vec::new()),
            Self::DeleteTopics { .. }
            | Self::UnregisterBroker { .. }
            | Self::ElectLeaders { .. } => false,
        }
    }

    /// The number of elements that are decided independently.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::CreateTopics { topics, .. } => topics.len(),
            Self::DeleteTopics { topics } => topics.len(),
            Self::AlterScram(changes) => changes.len(),
            Self::CreatePartitions { topics, .. } => topics.len(),
            Self::AlterConfigs(request) => request.resources.len(),
            Self::AlterQuotas { alterations, .. } => alterations.len(),
            Self::AlterPartition(request) => request.partitions.len(),
            Self::AssignDirectories(request) => request.replicas.len(),
            Self::ElectLeaders { partitions, .. } => partitions.as_ref().map_or(1, Vec::len),
            Self::Reassign { partitions, .. } => partitions.len(),
            _ => 1,
        }
    }

    /// The only node that may send this command, if the command is a node's request about itself.
    pub(super) fn sender(&self) -> Option<NodeId> {
        match self {
            Self::RegisterBroker(request) => Some(request.broker_id),
            Self::BrokerHeartbeat(request) => Some(request.broker_id),
            Self::AlterPartition(request) => Some(request.broker_id),
            Self::AssignDirectories(request) => Some(request.broker_id),
            Self::AllocateProducerIds { broker_id, .. } => Some(*broker_id),
            Self::RegisterController { id, .. } => Some(*id),
            _ => None,
        }
    }

    /// Removes and returns the second half of the command's elements, or `None` if the command cannot be split.
    pub(super) fn split(&mut self) -> Option<Self> {
        match self {
            Self::CreateTopics { topics, validate_only } => {
                let (topics, validate_only) = (halve(topics)?, *validate_only);
                Some(Self::CreateTopics { topics, validate_only })
            }
            Self::DeleteTopics { topics } => {
                let topics = halve(topics)?;
                Some(Self::DeleteTopics { topics })
            }
            Self::CreatePartitions { topics, validate_only } => {
                let (topics, validate_only) = (halve(topics)?, *validate_only);
                Some(Self::CreatePartitions { topics, validate_only })
            }
            Self::AlterScram(changes) => Some(Self::AlterScram(halve(changes)?)),
            Self::AlterConfigs(request) => Some(Self::AlterConfigs(AlterConfigs {
                resources: halve(&mut request.resources)?,
                ..*request
            })),
            Self::AlterQuotas { alterations, validate_only } => {
                let (alterations, validate_only) = (halve(alterations)?, *validate_only);
                Some(Self::AlterQuotas { alterations, validate_only })
            }
            Self::AlterPartition(request) => Some(Self::AlterPartition(AlterPartition {
                partitions: halve(&mut request.partitions)?,
                ..*request
            })),
            Self::AssignDirectories(request) => Some(Self::AssignDirectories(AssignDirectories {
                replicas: halve(&mut request.replicas)?,
                logs: Vec::new(),
                ..*request
            })),
            Self::ElectLeaders { election, partitions } => {
                let (election, partitions) = (*election, halve(partitions.as_mut()?)?);
                Some(Self::ElectLeaders { election, partitions: Some(partitions) })
            }
            Self::Reassign { partitions, allow_replication_factor_change, rate } => {
                let allow_replication_factor_change = *allow_replication_factor_change;
                let partitions = halve(partitions)?;
                Some(Self::Reassign { partitions, allow_replication_factor_change, rate: *rate })
            }
            _ => None,
        }
    }
}

impl Outcome {
    /// Appends the outcome of a split command's second half.
    pub(super) fn join(&mut self, second: Self) {
        match (self, second) {
            (Self::Created(first), Self::Created(second)) => first.extend(second),
            (Self::Topics(first), Self::Topics(second)) => first.extend(second),
            (Self::Scram(first), Self::Scram(second)) => first.extend(second),
            (Self::Configs(first), Self::Configs(second)) => first.extend(second),
            (Self::Partitions(first), Self::Partitions(second)) => first.extend(second),
            (Self::Elections(first), Self::Elections(second)) => first.extend(second),
            (Self::Quotas(first), Self::Quotas(second))
            | (Self::Reassignments(first), Self::Reassignments(second)) => first.extend(second),
            (Self::Done, Self::Done) => {}
            _ => debug_assert!(false, "the halves of a command have different outcome types"),
        }
    }
}

/// Removes and returns the second half of a list with at least two elements.
fn halve<T>(list: &mut Vec<T>) -> Option<Vec<T>> {
    (list.len() > 1).then(|| list.split_off(list.len() / 2))
}

/// The time and log position at which a command is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Now {
    pub(super) monotonic: Duration,
    /// The index of the last committed entry.
    pub(super) committed_index: u64,
}
