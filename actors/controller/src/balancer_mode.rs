//! The Balancer's mode on a node that does not set it.
//!
//! A cluster stores its default when it is created, so an upgrade or a recovery changes nothing. A mode that is set on
//! any other node wins over that default. A node registers the one in its file as it does its [limits](crate::limits).

use odeon_metadata::{ConfigResource, FeatureRange, MetadataImage};
use odeon_model::config::{BrokerLayers, ConfigMap, ConfigSource, DescribedConfig};
use odeon_schema::metadata::ConfigRecord;

use crate::table::Table;

/// The broker setting.
pub const SETTING: &str = "odeon.balancer.mode";
/// The modes, beginning with the one that does least.
const MODES: [&str; 3] = ["off", "repair", "balance"];

/// The metadata record that gives a new cluster its default.
pub(crate) fn first_record() -> ConfigRecord {
    Table::ClusterDefaults.record(SETTING, Some("repair".to_owned()))
}

/// The feature with which a node registers the mode in its file, if that has one.
pub fn feature(statics: &ConfigMap) -> Option<FeatureRange> {
    Some(FeatureRange {
        name: format!("{SETTING}={}", statics.get(SETTING)?.trim()),
        min: 0,
        max: 0,
    })
}

/// The mode of a node with these settings.
pub fn in_force<'a>(image: &'a MetadataImage, layers: BrokerLayers<'a>) -> &'a str {
    layers.get(SETTING).map_or_else(|| default(image), |(text, _)| text.trim())
}

fn default(image: &MetadataImage) -> &str {
    let Some(stored) = Table::ClusterDefaults.get(image, SETTING) else {
        return "off";
    };
    let brokers = image.brokers().map(|one| (one.id, &one.features));
    // A controller's registration outlives a change of its roles.
    let controllers = image.controllers().filter(|one| image.broker(one.id).is_none());
    let mut explicit = Vec::new();
    for (id, features) in brokers.chain(controllers.map(|one| (one.id, &one.features))) {
        let in_file =
            features.iter().find_map(|one| one.name.strip_prefix(SETTING)?.strip_prefix('='));
        let dynamic = image.config_value(&ConfigResource::broker(id), SETTING);
        explicit.extend(dynamic.map(|text| text.trim()).or(in_file));
    }
    MODES.into_iter().find(|mode| explicit.contains(mode)).unwrap_or(stored)
}

/// Puts the cluster's default into a broker's description.
pub fn with_default(
    mut described: Vec<DescribedConfig>,
    image: &MetadataImage,
) -> Vec<DescribedConfig> {
    for config in described.iter_mut().filter(|config| config.name == SETTING) {
        let synonyms = config.synonyms.iter_mut().map(|one| (one.source, &mut one.value));
        for (source, value) in synonyms.chain([(config.source, &mut config.value)]) {
            if source == ConfigSource::DefaultConfig {
                *value = Some(default(image).to_owned());
            }
        }
    }
    described
}
