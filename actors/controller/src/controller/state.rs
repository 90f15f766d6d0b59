//! The controller's pure state machine: it turns a command and the proposed image into records and a result.
//!
//! Metadata changes only through records. Each record is applied to the draft's image as it is added, so a decision
//! sees all earlier ones, even if they are not committed yet.
//!
//! | file | decides |
//! |---|---|
//! | `topics` | CreateTopics, DeleteTopics, CreatePartitions |
//! | `assignment` | manual replica assignments |
//! | `names` | which topic names are legal |
//! | `placement` | which brokers hold a new partition |
//! | `restrictions` | which brokers get no replicas |
//! | `limits` | whether the nodes' limits allow a change |
//! | `configs` | IncrementalAlterConfigs, AlterConfigs |
//! | `brokers` | registration, heartbeats, fencing, controlled shutdown, AssignReplicasToDirs |
//! | `sessions` | when a broker's session expires |
//! | `partitions` | a partition's next ISR, leader and eligible replicas |
//! | `reassignments` | AlterPartitionReassignments, the Balancer's requests, and when a reassignment is complete |
//! | `goals` | operators' goals, and the rates of moves |
//! | `old_throttles` | the throttle settings that commands left before the cluster had goals |
//! | `elections` | ElectLeaders, preferred leaders, and the elections when brokers join, leave or have a hanging disk |
//! | `isolation` | which disks are slow or full, and which of their followers leave the ISRs |
//! | `isr_changes` | AlterPartition |
//! | `log_reports` | when the logs of a partition without a leader are compared |
//! | `comparison` | which of those logs leads |
//! | `quotas` | AlterClientQuotas |
//! | `credentials` | SCRAM credentials and delegation tokens |
//! | `acls` | CreateAcls, DeleteAcls |
//! | `features` | UpdateFeatures |
//! | `min_insync` | how eligible leader replicas restrict `min.insync.replicas` |
//! | `tiering` | the owners of tiered topics, and the deletion of their objects |
//! | `mirroring` | which changes of a mirror's settings are valid |
//! | `cluster` | producer ids, and the records that bootstrap a cluster |

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Rng;
use odeon_metadata::{ConfigResource, FEATURES, Feature, METADATA_VERSION_FEATURE};
use odeon_metadata::{MetadataImage, MetadataRecord};
use odeon_model::config::{BrokerLayers, ConfigMap, Value, find_topic, validate};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId};
use odeon_schema::metadata::UserScramCredentialRecord;

use super::command::Now;
use super::message::{NewTopic, Refusal};
use crate::settings::liveness;
use crate::shell::ReplicatedState;

mod acls;
mod assignment;
mod brokers;
mod cluster;
mod comparison;
mod configs;
mod credentials;
mod elections;
mod features;
mod goals;
mod isolation;
mod isr_changes;
mod limits;
mod log_reports;
mod min_insync;
mod mirroring;
mod names;
mod old_throttles;
mod partitions;
mod placement;
mod queues;
mod quotas;
mod reassignments;
mod restrictions;
mod sessions;
mod tiering;
mod topics;

pub use cluster::PRODUCER_ID_BLOCK;
pub use elections::due_for_election;
pub use names::{check_topic_name, topic_name_problem};
pub(super) use tiering::give_up_writing;
pub use tiering::{owner_of, remote_deletions, topic_writer, writer_of};
pub use topics::MAX_PARTITIONS_PER_REQUEST;

use sessions::Sessions;

impl ReplicatedState for MetadataImage {
    type Record = MetadataRecord;

    fn apply(&mut self, record: &MetadataRecord) {
        // The controller's records refer only to objects that exist. An error is logged when the committed record is
        // applied.
        let _ = MetadataImage::apply(self, record);
    }
}

/// An operator's policy for topic creation. Kafka: `create.topic.policy.class.name`.
pub trait CreateTopicPolicy: Send + Sync {
    /// Validates a new topic. `partitions` and `replication_factor` are the effective values, after defaults.
    ///
    /// # Errors
    /// The reason, which the client gets with POLICY_VIOLATION.
    fn check(
        &self,
        topic: &NewTopic,
        partitions: i32,
        replication_factor: i16,
    ) -> Result<(), String>;
}

/// An operator's policy for config changes. Kafka: `alter.config.policy.class.name`.
pub trait AlterConfigPolicy: Send + Sync {
    /// Validates the configs that a resource would have after a change.
    ///
    /// # Errors
    /// The reason, which the client gets with POLICY_VIOLATION.
    fn check(&self, resource: &ConfigResource, configs: &ConfigMap) -> Result<(), String>;
}

/// The controller's configuration.
#[derive(Clone)]
pub struct ControllerSettings {
    /// This node's static properties, which apply where no dynamic config overrides them.
    pub properties: Arc<ConfigMap>,
    /// The time without a heartbeat after which a broker is fenced (`broker.session.timeout.ms`).
    pub broker_session_timeout: Duration,
    /// How long an election waits for the logs of absent replicas (`odeon.election.wait.ms`).
    pub election_wait: Duration,
    /// The interval between preferred leader elections (`leader.imbalance.check.interval.seconds`); `None` if
    /// `auto.leader.rebalance.enable` is false.
    pub leader_balance_interval: Option<Duration>,
    /// Whether topics may be deleted (`delete.topic.enable`).
    pub delete_topic_enable: bool,
    /// The supported features, with their levels for a new cluster.
    pub features: Vec<Feature>,
    /// Checked before a topic is created.
    pub create_topic_policy: Option<Arc<dyn CreateTopicPolicy>>,
    /// Checked before a configuration is changed.
    pub alter_config_policy: Option<Arc<dyn AlterConfigPolicy>>,
    /// The SCRAM credentials that a new cluster starts with (`--add-scram`).
    pub first_users: Vec<UserScramCredentialRecord>,
}

impl ControllerSettings {
    /// Reads the settings from a node's properties.
    pub fn new(properties: Arc<ConfigMap>) -> Self {
        let layers = BrokerLayers::of_statics(&properties);
        let balances = layers.value("auto.leader.rebalance.enable");
        let balances = balances.and_then(|value| value.as_bool()).unwrap_or(true);
        let balance_s = number(&layers, "leader.imbalance.check.interval.seconds", 300).max(1);
        let delete = layers.value("delete.topic.enable").and_then(|value| value.as_bool());
        Self {
            broker_session_timeout: liveness(&properties).session_timeout,
            election_wait: Duration::from_millis(
                number(&layers, "odeon.election.wait.ms", 10_000).unsigned_abs(),
            ),
            leader_balance_interval: balances
                .then(|| Duration::from_secs(balance_s.unsigned_abs())),
            delete_topic_enable: delete.unwrap_or(true),
            features: own_features(|feature| feature.name == METADATA_VERSION_FEATURE),
            create_topic_policy: None,
            alter_config_policy: None,
            first_users: Vec::new(),
            properties,
        }
    }

    /// Supports all features of this release instead of only `metadata.version`.
    #[must_use]
    pub fn with_own_features(mut self) -> Self {
        self.features = own_features(|_| true);
        self
    }
}

fn own_features(wanted: impl Fn(&Feature) -> bool) -> Vec<Feature> {
    FEATURES.into_iter().filter(wanted).collect()
}

impl fmt::Debug for ControllerSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerSettings")
            .field("broker_session_timeout", &self.broker_session_timeout)
            .field("delete_topic_enable", &self.delete_topic_enable)
            .field("features", &self.features)
            .finish_non_exhaustive()
    }
}

fn number(layers: &BrokerLayers<'_>, name: &str, otherwise: i64) -> i64 {
    layers.value(name).and_then(|value| value.as_i64()).unwrap_or(otherwise)
}

/// The records of a decision in progress, and the image with those records applied.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) image: MetadataImage,
    pub(super) records: Vec<MetadataRecord>,
}

impl Draft {
    pub(super) fn new(image: &MetadataImage) -> Self {
        Self { image: image.clone(), records: Vec::new() }
    }

    pub(super) fn push(&mut self, record: impl Into<MetadataRecord>) {
        let record = record.into();
        // Stored metadata may already have a leader outside its ISR.
        let held = self.is_leader_in_isr(&record);
        ReplicatedState::apply(&mut self.image, &record);
        assert!(
            !held || self.is_leader_in_isr(&record),
            "a partition's leader would be outside its ISR after {record:?}"
        );
        let reassigned = match &record {
            MetadataRecord::PartitionChange(change)
                if change.adding_replicas.is_some() || change.removing_replicas.is_some() =>
            {
                Some((change.topic_id, change.partition_id))
            }
            _ => None,
        };
        self.records.push(record);
        if let Some(key) = reassigned {
            // Whichever decision ends a move also ends its rate.
            self.edit_terms(key, |terms| terms);
        }
    }

    /// Returns false if the record is about a partition whose leader is not in its ISR.
    fn is_leader_in_isr(&self, record: &MetadataRecord) -> bool {
        let partition = match record {
            MetadataRecord::Partition(new) => {
                self.image.partition_by_id(new.topic_id, new.partition_id)
            }
            MetadataRecord::PartitionChange(change) => {
                self.image.partition_by_id(change.topic_id, change.partition_id)
            }
            _ => None,
        };
        partition.is_none_or(|one| !one.has_leader() || one.isr.contains(&one.leader))
    }

    /// Merges a draft that was started from this draft's image.
    fn adopt(&mut self, other: Self) {
        self.image = other.image;
        self.records.extend(other.records);
    }
}

/// The active controller's unreplicated state. Its methods decide the commands.
#[derive(Debug)]
pub(super) struct Decisions {
    settings: ControllerSettings,
    sessions: Sessions,
    log_reports: log_reports::LogReports,
    disks: isolation::Disks,
    drained: elections::DrainedCache,
    /// When expired delegation tokens are removed next.
    next_token_check: Duration,
    rng: Rng,
}

impl Decisions {
    /// Creates the state of a newly active controller. Every unfenced broker gets a full session timeout to send a
    /// heartbeat.
    pub(super) fn new(
        settings: ControllerSettings,
        image: &MetadataImage,
        rng: Rng,
        now: Now,
    ) -> Self {
        let mut sessions = Sessions::default();
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            sessions.expect(broker.id, broker.epoch, now.monotonic);
        }
        Self {
            settings,
            sessions,
            log_reports: Default::default(),
            disks: Default::default(),
            drained: Default::default(),
            next_token_check: now.monotonic,
            rng,
        }
    }

    /// Starts the previous controller's broker session at its last contact, because its failure may have caused this
    /// failover. At least half of the session timeout remains.
    pub(super) fn backdate_session(&mut self, predecessor: NodeId, heard: Duration, now: Now) {
        let least = self.settings.broker_session_timeout / 2;
        let since = heard.max(now.monotonic.saturating_sub(least));
        self.sessions.set_last_contact(predecessor, since.min(now.monotonic));
    }

    /// Calls `work` with the cluster-wide dynamic defaults layered over this node's static properties.
    fn with_layers<T>(&self, image: &MetadataImage, work: impl FnOnce(BrokerLayers<'_>) -> T) -> T {
        let dynamic_default = image.config_map(&ConfigResource::default_broker());
        work(BrokerLayers {
            dynamic_default: &dynamic_default,
            ..BrokerLayers::of_statics(&self.settings.properties)
        })
    }

    /// Returns the effective value of a topic config: the topic's override, or else the cluster's default.
    fn topic_value(&self, image: &MetadataImage, topic: &str, key: &str) -> Option<Value> {
        let def = find_topic(key)?;
        let own = image.config_value(&ConfigResource::topic(topic), key);
        if let Some(value) = own.and_then(|text| validate(def, text).ok()) {
            return Some(value);
        }
        self.with_layers(image, |layers| {
            let synonym = def.synonyms.first().and_then(|synonym| layers.value(synonym.name));
            synonym.or_else(|| def.default_text().and_then(|text| validate(def, text).ok()))
        })
    }

    /// Rejects a request unless it carries the epoch of the broker's current registration.
    fn check_broker_epoch(
        &self,
        image: &MetadataImage,
        id: NodeId,
        epoch: BrokerEpoch,
    ) -> Result<(), Refusal> {
        let Some(broker) = image.broker(id) else {
            let message = format!("Broker {id} is not registered");
            return Err(Refusal::new(ErrorCode::StaleBrokerEpoch, message));
        };
        if broker.epoch != epoch {
            let expected = broker.epoch;
            let message = format!("Broker epoch {epoch} is stale; the current epoch is {expected}");
            return Err(Refusal::new(ErrorCode::StaleBrokerEpoch, message));
        }
        Ok(())
    }
}
