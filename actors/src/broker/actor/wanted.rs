//! The desired state of one reconciliation: a metadata image and the settings resolved from it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use odeon_kernel::locks;
use odeon_metadata::MetadataImage;
use odeon_model::TopicId;
use odeon_model::config::TopicConfig;

use super::BrokerArguments;
use crate::settings::{broker_setting, topic_config};

pub(super) struct Wanted<'a> {
    pub(super) image: &'a MetadataImage,
    /// `producer.id.expiration.ms`, which may change while the broker runs.
    pub(super) producer_id_expiration_ms: i64,
    arguments: &'a BrokerArguments,
    /// Each topic's settings, resolved once and shared by its replicas.
    configs: Mutex<HashMap<TopicId, Arc<TopicConfig>>>,
}

impl<'a> Wanted<'a> {
    pub(super) fn new(image: &'a MetadataImage, arguments: &'a BrokerArguments) -> Self {
        let (node, statics) = (arguments.node_id, &arguments.properties);
        let expiration = broker_setting(image, node, statics, "producer.id.expiration.ms");
        Self {
            image,
            producer_id_expiration_ms: expiration
                .and_then(|text| text.parse().ok())
                .unwrap_or(arguments.config.logs.producer_id_expiration_ms),
            arguments,
            configs: Mutex::default(),
        }
    }

    pub(super) fn config(&self, topic: &str, topic_id: TopicId) -> Arc<TopicConfig> {
        let (node, statics) = (self.arguments.node_id, &self.arguments.properties);
        let mut configs = locks::lock(&self.configs);
        let config = configs
            .entry(topic_id)
            .or_insert_with(|| Arc::new(topic_config(self.image, node, statics, topic)));
        config.clone()
    }
}
