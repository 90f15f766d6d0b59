//! The rules for `_schemas`. They apply only while the built-in registry owns the topic, because another registry may
//! keep its schemas under the same name.

use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::ErrorCode;
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{self, PROMOTED_END};
use odeon_schema::metadata::ConfigRecord;

use crate::refusal::Refusal;
use crate::table::Table;

/// The topic's name.
pub const NAME: &str = "_schemas";
/// The topic config that hands the topic to the built-in registry.
pub const OWNER: &str = "odeon.registry.owner";
/// The configs without which an acknowledged schema could be lost, and its id given to another one.
pub const REQUIRED_CONFIGS: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("odeon.acks.durability", "fsync"),
    ("unclean.leader.election.enable", "false"),
];

const FORGOTTEN_IDS: &str = "forgotten.ids";

/// Names the last event after which records may have schema ids that `_schemas` lacks: its deletion, or the restore of
/// a tiered topic.
pub fn forgotten_ids(image: &MetadataImage) -> Option<String> {
    Table::Registry.get(image, FORGOTTEN_IDS).map(str::to_owned)
}

/// Returns the record that sets [`forgotten_ids`].
pub(crate) fn forget_ids(event: String) -> ConfigRecord {
    Table::Registry.record(FORGOTTEN_IDS, Some(event))
}

fn has(configs: &ConfigMap, key: &str, value: &str) -> bool {
    configs.get(key).is_some_and(|text| text.trim().eq_ignore_ascii_case(value))
}

fn setting<'a>(image: &'a MetadataImage, key: &str) -> Option<&'a str> {
    let value = image.config_value(&ConfigResource::topic(NAME), key)?;
    Some(value)
}

/// Whether `_schemas` is a copy that only its mirror may write to.
pub fn is_mirrored(image: &MetadataImage) -> bool {
    image.is_mirror_copy(&NAME.into())
}

/// Names the mirror that `_schemas` came from. Its source may have given out ids that the copy lacks.
pub fn mirror_event(image: &MetadataImage) -> Option<String> {
    let source = setting(image, mirror::SOURCE)?;
    // Each skip is a record, so a later promotion from the same source has another end.
    let end = setting(image, PROMOTED_END).unwrap_or_default();
    Some(format!("mirror {source} {end}"))
}

/// Whether `topic` belongs to the built-in registry. It does not while a mirror has taken it over.
pub fn is_owned(image: &MetadataImage, topic: &str) -> bool {
    topic == NAME
        && !is_mirrored(image)
        && has(&image.config_map(&ConfigResource::topic(NAME)), OWNER, "true")
}

/// Rejects deleting the registry's topic, or adding partitions to it.
pub(crate) fn check_change(image: &MetadataImage, topic: &str) -> Result<(), Refusal> {
    if !is_owned(image, topic) {
        return Ok(());
    }
    let message =
        format!("{NAME} cannot be deleted or get more partitions while it has {OWNER}=true.");
    Err(Refusal::new(ErrorCode::InvalidTopicException, message))
}

/// Rejects configs under which the registry could lose a schema.
pub(crate) fn check_configs(topic: &str, proposed: &ConfigMap) -> Result<(), Refusal> {
    let is_suitable =
        topic == NAME && REQUIRED_CONFIGS.iter().all(|(key, value)| has(proposed, key, value));
    if is_suitable || !has(proposed, OWNER, "true") {
        return Ok(());
    }
    let required = REQUIRED_CONFIGS.map(|(key, value)| format!("{key}={value}")).join(", ");
    let message =
        format!("{OWNER}=true is valid only on the topic {NAME}, together with {required}.");
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

#[cfg(test)]
mod tests {
    use odeon_metadata::ConfigResourceType;

    use super::*;

    fn set(image: &mut MetadataImage, name: &str, value: &str) {
        let record = ConfigRecord {
            resource_type: ConfigResourceType::Topic.code(),
            resource_name: NAME.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        };
        image.apply(&record.into());
    }

    #[test]
    fn the_registry_owns_a_copy_only_after_its_promotion_and_skips_ids_after_each_mirror() {
        let mut image = MetadataImage::new("c");
        set(&mut image, OWNER, "true");
        assert_eq!(mirror_event(&image), None);
        set(&mut image, mirror::SOURCE, "a/b");
        for (state, expected) in [("copying", false), ("sealed", false), ("promoted", true)] {
            set(&mut image, mirror::STATE, state);
            assert_eq!(is_owned(&image, NAME), expected, "{state}");
        }
        let first = mirror_event(&image).unwrap();
        set(&mut image, PROMOTED_END, "5");
        assert_ne!(mirror_event(&image).unwrap(), first);
    }
}
