//! Running totals of the image, which the controller compares with the nodes' limits.
//!
//! Whatever a record refers to is subtracted before the record is applied, and added again afterwards.

use std::sync::Arc;

use imbl::OrdMap;
use odeon_model::acl::AclPermission;
use odeon_model::{NodeId, PartitionId, TopicId};

use super::apply::quota_entity;
use super::{ConfigResource, ConfigResourceType, MetadataImage, PartitionImage};
use crate::record::MetadataRecord;

/// The estimated memory of a partition, an ACL, a credential or a token, without its text.
const ENTRY_BYTES: usize = 512;
/// The same for a topic, and for the settings of a resource or a quota entity. Each has a map of its own.
const MAP_BYTES: usize = 1_024;
/// The same for a string.
const STRING_BYTES: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage {
    bytes: i64,
    /// Has no entry for a node without replicas.
    replicas: OrdMap<NodeId, i64>,
}

impl Usage {
    fn add_replicas(&mut self, partition: &PartitionImage, sign: i64) {
        for node in &partition.replicas {
            match self.replicas.get(node).unwrap_or(&0) + sign {
                0 => self.replicas.remove(node),
                count => self.replicas.insert(*node, count),
            };
        }
    }
}

/// Text counts twice, for the copy in an index or a snapshot.
fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a str>) -> usize {
    let texts = texts.into_iter();
    texts.map(|text| STRING_BYTES + 2 * text.len()).sum()
}

impl MetadataImage {
    /// The estimated memory of all topics, partitions, settings, ACLs, credentials, quotas and tokens, in bytes.
    pub fn estimated_bytes(&self) -> u64 {
        self.usage.bytes.unsigned_abs()
    }

    /// The part of [`Self::estimated_bytes`] that deny rules take. This passes over all ACLs.
    pub fn deny_rule_bytes(&self) -> u64 {
        let rules = self.acls().filter(|acl| acl.permission_type == AclPermission::Deny.code());
        rules.filter_map(|acl| self.acl_bytes(acl.id)).sum::<usize>() as u64
    }

    /// How many replicas are assigned to a node, including those that a reassignment adds or removes.
    pub fn replica_count(&self, node: NodeId) -> u64 {
        let count = self.usage.replicas.get(&node);
        count.map_or(0, |count| count.unsigned_abs())
    }

    /// Adds (`sign` 1) or subtracts (-1) what the image now has of the record's subject.
    pub(super) fn count(&mut self, record: &MetadataRecord, sign: i64) {
        use MetadataRecord as R;
        let bytes = match record {
            R::Topic(record) => self.topic_bytes(record.topic_id),
            R::RemoveTopic(record) => self.count_whole_topic(record.topic_id, sign),
            R::Partition(record) => {
                self.count_partition(record.topic_id, record.partition_id, sign)
            }
            R::PartitionChange(record) if record.replicas.is_some() => {
                self.count_partition(record.topic_id, record.partition_id, sign)
            }
            R::Config(record) => {
                ConfigResourceType::from_code(record.resource_type).and_then(|kind| {
                    self.config_bytes(&ConfigResource::new(kind, record.resource_name.as_str()))
                })
            }
            R::ClientQuota(record) => {
                let entity = quota_entity(record);
                let names = text_bytes(entity.iter().filter_map(|(_, name)| name.as_deref()));
                self.quotas.get(&entity).map(|values| MAP_BYTES + values.len() * names)
            }
            R::AccessControlEntry(record) => self.acl_bytes(record.id),
            R::RemoveAccessControlEntry(record) => self.acl_bytes(record.id),
            R::UserScramCredential(record) => self.credential_bytes(record.mechanism, &record.name),
            R::RemoveUserScramCredential(record) => {
                self.credential_bytes(record.mechanism, &record.name)
            }
            R::DelegationToken(record) => self.token_bytes(&record.token_id),
            R::RemoveDelegationToken(record) => self.token_bytes(&record.token_id),
            _ => None,
        };
        self.usage.bytes += sign * bytes.unwrap_or(0) as i64;
    }

    fn count_whole_topic(&mut self, id: TopicId, sign: i64) -> Option<usize> {
        let topic = Arc::clone(self.topic_by_id(id)?);
        for partition in topic.partitions.values() {
            self.usage.add_replicas(partition, sign);
        }
        let configs = self.config_bytes(&ConfigResource::topic(Arc::clone(&topic.name)));
        Some(self.topic_bytes(id)? + configs.unwrap_or(0) + ENTRY_BYTES * topic.partitions.len())
    }

    fn count_partition(&mut self, id: TopicId, index: PartitionId, sign: i64) -> Option<usize> {
        let partition = Arc::clone(self.partition_by_id(id, index)?);
        self.usage.add_replicas(&partition, sign);
        Some(ENTRY_BYTES)
    }

    fn topic_bytes(&self, id: TopicId) -> Option<usize> {
        Some(MAP_BYTES + text_bytes([&*self.topic_by_id(id)?.name]))
    }

    fn config_bytes(&self, resource: &ConfigResource) -> Option<usize> {
        let configs = self.config(resource)?.iter();
        let texts = configs.flat_map(|(key, value)| [&*resource.name, &**key, &**value]);
        Some(MAP_BYTES + text_bytes(texts))
    }

    fn acl_bytes(&self, id: odeon_model::Uuid) -> Option<usize> {
        let acl = self.acls.get(&id)?;
        Some(ENTRY_BYTES + text_bytes([&*acl.resource_name, &*acl.principal, &*acl.host]))
    }

    fn credential_bytes(&self, mechanism: i8, user: &str) -> Option<usize> {
        let credential = self.scram_credential(mechanism, user)?;
        Some(ENTRY_BYTES + text_bytes([user, user]) + 2 * credential.salt.len())
    }

    fn token_bytes(&self, id: &str) -> Option<usize> {
        let token = self.delegation_token(id)?;
        let principals = [&token.owner, &token.requester].into_iter().chain(&token.renewers);
        Some(ENTRY_BYTES + text_bytes(principals.map(String::as_str)))
    }
}
