//! Permits the retry backoff of share groups only if all nodes honour it.

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage, QUEUE_VERSION_FEATURE};
use odeon_model::ErrorCode;
use odeon_model::config::{ConfigMap, GroupConfig};

use crate::controller::message::Refusal;

fn is_backoff(name: &str) -> bool {
    name == GroupConfig::RETRY_BACKOFF || name == GroupConfig::RETRY_BACKOFF_MAX
}

pub(super) fn is_in_use(image: &MetadataImage) -> bool {
    let groups = image.configs_of(ConfigResourceType::Group);
    let mut names = groups.flat_map(|(_, configs)| configs.keys());
    names.any(|name| is_backoff(name))
}

pub(super) fn check(
    image: &MetadataImage,
    resource: &ConfigResource,
    proposed: &ConfigMap,
) -> Result<(), Refusal> {
    if resource.kind == ConfigResourceType::Group
        && proposed.keys().any(|name| is_backoff(name))
        && image.feature(QUEUE_VERSION_FEATURE) < 1
    {
        let message = format!(
            "A retry backoff needs {QUEUE_VERSION_FEATURE}=1: upgrade all nodes, and then run `odeon cluster upgrade`"
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    Ok(())
}
