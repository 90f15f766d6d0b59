//! `TOPIC_ID/topic.json`: what a restore needs to create the topic again.
//!
//! The file has a `version`, the `topic`, and a `checksum`: the XXH3-64 of the topic as compact JSON, in hexadecimal.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_metadata::ConfigResource;
use odeon_model::TopicId;
use odeon_model::config::{ConfigSource, REMOTE_OWNER};
use serde::{Deserialize, Serialize};

use super::{FormatError, Store, StoreError, TieringError, envelope};
use crate::tiering::TieringContext;

const BYTES_MAX: u64 = 1 << 20;

/// The description of a tiered topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TopicFile {
    /// The topic's name.
    pub name: String,
    /// The id of the cluster that wrote the file.
    pub cluster_id: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of partition 0.
    pub replication_factor: i16,
    /// The settings that the topic or its broker has set. All others have their defaults.
    pub settings: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u8,
    topic: TopicFile,
    checksum: String,
}

impl TopicFile {
    /// Returns the file's key.
    pub fn key(topic_id: TopicId) -> String {
        format!("{topic_id}/topic.json")
    }

    /// Describes a topic as the metadata has it now.
    pub(super) fn describe(node: &TieringContext, topic_id: TopicId) -> Option<Self> {
        let image = node.image.get();
        let topic = image.topic_by_id(topic_id)?;
        let first = topic.partition(0)?;
        let mut settings = crate::settings::describe_topic(
            &image,
            &node.properties,
            &image.config_map(&ConfigResource::topic(topic.name.clone())),
        );
        settings
            .retain(|one| one.source != ConfigSource::DefaultConfig && one.name != REMOTE_OWNER);
        Some(Self {
            name: topic.name.to_string(),
            cluster_id: node.cluster_id.to_string(),
            partitions: topic.partition_count(),
            replication_factor: (first.replicas.len() - first.adding_replicas.len()) as i16,
            settings: settings.into_iter().filter_map(|one| Some((one.name, one.value?))).collect(),
        })
    }

    /// Reads a topic's file, or returns `None` if there is none.
    ///
    /// # Errors
    /// `Store`, or `Corrupt`.
    pub async fn load(store: &dyn Store, topic_id: TopicId) -> Result<Option<Self>, TieringError> {
        let key = Self::key(topic_id);
        match store.get(&key, 0..BYTES_MAX).await {
            Ok(bytes) => {
                Self::decode(&bytes).map(Some).map_err(|reason| TieringError::corrupt(&key, reason))
            }
            Err(StoreError::NotFound(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Bytes {
        let stored =
            Stored { version: envelope::VERSION, topic: self.clone(), checksum: self.checksum() };
        serde_json::to_vec_pretty(&stored).expect("all keys are strings").into()
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// Returns what is wrong with the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let stored: Stored = serde_json::from_slice(bytes)
            .map_err(|error| FormatError::Malformed(error.to_string()))?;
        envelope::check_version(stored.version)?;
        if stored.checksum != stored.topic.checksum() {
            return Err(FormatError::Checksum);
        }
        if stored.topic.partitions < 1 {
            return Err(FormatError::Invalid("the topic has no partitions"));
        }
        Ok(stored.topic)
    }

    fn checksum(&self) -> String {
        let compact = serde_json::to_vec(self).expect("all keys are strings");
        format!("{:016x}", envelope::checksum(&compact))
    }
}
