//! The registrations of brokers and controllers.

use odeon_model::{BrokerEpoch, NodeId, Uuid};
use serde::{Deserialize, Serialize};

use super::partition::directory;

/// Where a node listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// The host that clients connect to.
    pub host: String,
    /// The port that clients connect to.
    pub port: u16,
    /// Kafka's number of the security protocol: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// The levels of a feature that a node supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureRange {
    /// The feature's name.
    pub name: String,
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}

/// A registered broker. Kafka: `BrokerRegistration`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerImage {
    /// Its node id.
    pub id: NodeId,
    /// The broker epoch, which is higher for each later registration.
    pub epoch: BrokerEpoch,
    /// Identifies one run of the process.
    pub incarnation_id: Uuid,
    /// Its listeners.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that it supports.
    pub features: Vec<FeatureRange>,
    /// Its `broker.rack`, if set.
    pub rack: Option<String>,
    /// Whether it is fenced: hidden from clients, and not eligible to lead or to join an ISR.
    pub fenced: bool,
    /// Whether it is shutting down, so that leadership moves to other brokers.
    pub in_controlled_shutdown: bool,
    /// Its online log directories.
    pub log_dirs: Vec<Uuid>,
    /// Its directories that take no new replicas; `None` until it has reported them.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
}

impl BrokerImage {
    /// Whether a directory's replicas can be served, as far as is known. Kafka: `DirectoryId.isOnline`.
    pub fn is_online(&self, id: Uuid) -> bool {
        let works = || self.log_dirs.is_empty() || self.log_dirs.contains(&id);
        id == directory::UNASSIGNED || id != directory::LOST && works()
    }

    /// Whether it is neither fenced nor in controlled shutdown.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// The endpoint of a listener.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == listener)
    }
}

/// A registered controller. Kafka: `ControllerRegistration`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerImage {
    /// Its node id.
    pub id: NodeId,
    /// Identifies one run of the process.
    pub incarnation_id: Uuid,
    /// Whether it could take part in a migration from ZooKeeper. Kept only to be written back.
    pub zk_migration_ready: bool,
    /// Its listeners.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that it supports.
    pub features: Vec<FeatureRange>,
}
