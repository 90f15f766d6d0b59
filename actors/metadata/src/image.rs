//! The whole state of the cluster's metadata after some entry of the log.
//!
//! Cloning an image copies a few pointers; the maps share what did not change.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use odeon_model::mirror::{self, MirrorState};
use odeon_model::{NodeId, PartitionId, ProducerId, TopicId, Uuid};
use odeon_schema::metadata::{
    AccessControlEntryRecord, DelegationTokenRecord, UserScramCredentialRecord,
};

use crate::record::MetadataRecord;

mod acl;
mod apply;
mod broker;
mod config;
mod delta;
mod partition;
mod quota;
mod records;
mod removals;
mod topic;
mod usage;

pub use acl::{AclDelta, acl_of_record, filter_selects, record_of_acl};
pub use apply::Effect;
pub use broker::{BrokerImage, ControllerImage, Endpoint, FeatureRange};
pub use config::{ConfigResource, ConfigResourceType, Configs};
pub use delta::{MetadataDelta, TopicDelta};
pub use partition::{LeaderRecoveryState, NO_LEADER, PartitionImage, ReplicaChanges, directory};
pub use quota::{ClientQuota, QUOTA_KINDS, QuotaEntity, QuotaFilter, QuotaMatch};
pub use removals::Removal;
pub use topic::TopicImage;

/// A position in the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    /// The index of the last applied entry; 0 before the first.
    pub index: u64,
    /// The Raft term of that entry.
    pub term: u64,
}

/// The state of the cluster's metadata. Kafka: `MetadataImage`.
#[derive(Clone, PartialEq, Default)]
pub struct MetadataImage {
    cluster_id: Arc<str>,
    position: Position,
    topics: OrdMap<TopicId, Arc<TopicImage>>,
    topic_ids: OrdMap<Arc<str>, TopicId>,
    brokers: OrdMap<NodeId, Arc<BrokerImage>>,
    controllers: OrdMap<NodeId, Arc<ControllerImage>>,
    configs: OrdMap<ConfigResource, Configs>,
    features: OrdMap<Arc<str>, i16>,
    next_producer_id: ProducerId,
    acls: OrdMap<Uuid, Arc<AccessControlEntryRecord>>,
    scram: OrdMap<(i8, String), Arc<UserScramCredentialRecord>>,
    quotas: OrdMap<QuotaEntity, OrdMap<String, f64>>,
    tokens: OrdMap<String, Arc<DelegationTokenRecord>>,
    removals: imbl::Vector<Removal>,
    open_transaction: Option<Arc<Vec<MetadataRecord>>>,
    usage: usage::Usage,
}

/// Shows the image as records, which hide passwords and keys.
impl std::fmt::Debug for MetadataImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetadataImage")
            .field("cluster_id", &self.cluster_id)
            .field("position", &self.position)
            .field("records", &self.snapshot_records())
            .finish()
    }
}

impl MetadataImage {
    /// An image before the first record.
    pub fn new(cluster_id: impl Into<Arc<str>>) -> Self {
        Self { cluster_id: cluster_id.into(), ..Self::default() }
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> &Arc<str> {
        &self.cluster_id
    }

    /// The last applied entry.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Records that everything up to `position` was applied.
    pub fn set_position(&mut self, position: Position) {
        self.position = position;
    }

    /// Whether no record has been applied: a cluster before its first boot.
    pub fn is_empty(&self) -> bool {
        self.features.is_empty() && self.topics.is_empty() && self.brokers.is_empty()
    }

    /// Whether a metadata transaction has begun and not yet ended.
    pub fn has_open_transaction(&self) -> bool {
        self.open_transaction.is_some()
    }

    /// A topic by name.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    /// A topic by id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topic_ids.values().filter_map(|id| self.topics.get(id))
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// How many partitions all topics have together.
    pub fn partition_count(&self) -> usize {
        self.topics.values().map(|topic| topic.partitions.len()).sum()
    }

    /// A partition by its topic's name.
    pub fn partition(&self, topic: &str, partition: PartitionId) -> Option<&Arc<PartitionImage>> {
        self.topic(topic)?.partitions.get(&partition)
    }

    /// A partition by its topic's id.
    pub fn partition_by_id(
        &self,
        topic: TopicId,
        partition: PartitionId,
    ) -> Option<&Arc<PartitionImage>> {
        self.topic_by_id(topic)?.partitions.get(&partition)
    }

    /// A registered broker, fenced or not.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// All registered brokers, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    /// Whether the broker is registered, not fenced and not about to shut down: it may lead and
    /// join an ISR.
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_active())
    }

    /// All registered controllers, by id.
    pub fn controllers(&self) -> impl Iterator<Item = &Arc<ControllerImage>> {
        self.controllers.values()
    }

    /// The configuration that was set for a resource; `None` if nothing was.
    pub fn config(&self, resource: &ConfigResource) -> Option<&Configs> {
        self.configs.get(resource)
    }

    /// One key of a resource's configuration, if it was set.
    pub fn config_value(&self, resource: &ConfigResource, name: &str) -> Option<&Arc<str>> {
        self.configs.get(resource)?.get(name)
    }

    /// Whether a topic is copying or sealed, so that only a mirror may write to it.
    pub fn is_mirror_copy(&self, topic: &Arc<str>) -> bool {
        let state = self.config_value(&ConfigResource::topic(topic.clone()), mirror::STATE);
        let state = state.and_then(|state| MirrorState::parse(state));
        state.is_some_and(MirrorState::is_read_only)
    }

    /// Whether a topic must not be created automatically, because a mirror is about to create a copy with its name.
    pub fn is_reserved_for_copy(&self, topic: &str) -> bool {
        let reserved = ConfigResource::topic(mirror::RESERVED);
        self.config_value(&reserved, topic).is_some()
    }

    /// The configuration that was set for a topic; empty if nothing was.
    pub fn topic_config(&self, topic: &str) -> Configs {
        self.configs.get(&ConfigResource::topic(topic)).cloned().unwrap_or_default()
    }

    /// The configuration that was set for a resource, in the form that the config registry works
    /// on; empty if nothing was.
    pub fn config_map(&self, resource: &ConfigResource) -> BTreeMap<String, String> {
        let configs = self.configs.get(resource).into_iter().flatten();
        configs.map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    /// All configurations, by resource.
    pub fn configs(&self) -> impl Iterator<Item = (&ConfigResource, &Configs)> {
        self.configs.iter()
    }

    /// The configurations of one kind of resource, by its name.
    pub fn configs_of(
        &self,
        kind: ConfigResourceType,
    ) -> impl Iterator<Item = (&Arc<str>, &Configs)> {
        let from = self.configs.range(ConfigResource::new(kind, "")..);
        from.take_while(move |(resource, _)| resource.kind == kind)
            .map(|(resource, configs)| (&resource.name, configs))
    }

    /// A feature's finalised level; 0 if it has none.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// All finalised features, by name.
    pub fn features(&self) -> impl Iterator<Item = (&Arc<str>, i16)> {
        self.features.iter().map(|(name, level)| (name, *level))
    }

    /// The first producer id that has not been allocated.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// All access control entries, by id.
    pub fn acls(&self) -> impl Iterator<Item = &Arc<AccessControlEntryRecord>> {
        self.acls.values()
    }

    /// A user's credential for a SCRAM mechanism (1 is SHA-256, 2 is SHA-512).
    pub fn scram_credential(
        &self,
        mechanism: i8,
        user: &str,
    ) -> Option<&Arc<UserScramCredentialRecord>> {
        self.scram.get(&(mechanism, user.to_owned()))
    }

    /// All SCRAM credentials, by mechanism and user.
    pub fn scram_credentials(&self) -> impl Iterator<Item = &Arc<UserScramCredentialRecord>> {
        self.scram.values()
    }

    /// A delegation token by its id.
    pub fn delegation_token(&self, id: &str) -> Option<&Arc<DelegationTokenRecord>> {
        self.tokens.get(id)
    }

    /// All delegation tokens, by token id.
    pub fn delegation_tokens(&self) -> impl Iterator<Item = &Arc<DelegationTokenRecord>> {
        self.tokens.values()
    }
}

#[cfg(test)]
mod tests;
