//! `min.insync.replicas` under eligible leader replicas (KIP-966).
//!
//! A replica that left the ISR can lead only while the high watermark has not advanced, which depends on this config.
//! Leaders and controllers must therefore agree on its value, and each change recomputes the ELR.

use std::sync::Arc;

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage, TopicImage};
use odeon_model::ErrorCode;
use odeon_model::config::ConfigMap;
use odeon_schema::metadata::ConfigRecord;

use super::{Decisions, Draft};
use crate::controller::message::Refusal;

const KEY: &str = "min.insync.replicas";

/// Ensures that the config has a cluster-wide value, and removes the values of single brokers.
pub(super) fn agree(draft: &mut Draft, properties: &ConfigMap) {
    let record = |of: &ConfigResource, value| ConfigRecord {
        resource_type: of.kind.code(),
        resource_name: of.name.to_string(),
        name: KEY.to_owned(),
        value,
        ..Default::default()
    };
    let all = ConfigResource::default_broker();
    if draft.image.config_value(&all, KEY).is_none() {
        let configured = properties.get(KEY).cloned();
        let value = configured.unwrap_or_else(|| "1".to_owned());
        draft.push(record(&all, Some(value)));
    }
    let single = draft.image.configs().filter(|(resource, configs)| {
        resource.kind == all.kind && **resource != all && configs.contains_key(KEY)
    });
    let removed: Vec<_> = single.map(|(single, _)| record(single, None)).collect();
    removed.into_iter().for_each(|record| draft.push(record));
}

/// Rejects a change that would undo [`agree`].
pub(super) fn check(
    image: &MetadataImage,
    resource: &ConfigResource,
    proposed: &ConfigMap,
) -> Result<(), Refusal> {
    let is_same = proposed.get(KEY).map(String::as_str)
        == image.config_value(resource, KEY).map(AsRef::as_ref);
    if is_same
        || resource.kind != ConfigResourceType::Broker
        || !image.has_eligible_leader_replicas()
    {
        return Ok(());
    }
    let message = if !resource.name.is_empty() {
        format!(
            "With eligible leader replicas enabled, {KEY} can be set only cluster-wide or for a topic."
        )
    } else if !proposed.contains_key(KEY) {
        format!("With eligible leader replicas enabled, the cluster-wide {KEY} cannot be removed.")
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

/// The topics that a changed config may concern.
pub(super) fn topics_of<'a>(
    image: &'a MetadataImage,
    altered: &ConfigResource,
) -> Vec<&'a Arc<TopicImage>> {
    match altered.kind {
        ConfigResourceType::Topic => image.topic(&altered.name).into_iter().collect(),
        _ => image.topics().collect(),
    }
}

impl Decisions {
    /// Drops eligible replicas that a lower `min.insync.replicas` lets fall behind.
    pub(super) fn follow_min_insync(
        &self,
        draft: &mut Draft,
        before: &MetadataImage,
        altered: &ConfigResource,
    ) {
        let image = draft.image.clone();
        if image.config_value(altered, KEY) == before.config_value(altered, KEY) {
            return;
        }
        for topic in topics_of(&image, altered) {
            for (index, current) in topic.partitions.iter().filter(|(_, p)| !p.elr.is_empty()) {
                if let Some(record) = self.change_of(&image, topic, *index, current).build() {
                    draft.push(record);
                }
            }
        }
    }
}
