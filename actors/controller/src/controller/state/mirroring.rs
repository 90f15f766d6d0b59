//! Decides which changes of the `odeon.mirror.*` settings of a topic or group are valid.
//!
//! ```text
//! none -> copying <-> sealed -> promoted -> none, or copying from another source
//! ```
//!
//! A command that is late or has failed therefore cannot undo a promotion.

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{
    COMPACTED, ERROR, FEATURE, MirrorSource, MirrorState, ORIGIN, OVERRIDES, PREFIX, SOURCE, STATE,
};
use odeon_model::{ErrorCode, TopicId, is_internal};

use crate::controller::message::Refusal;

pub(super) mod names;

/// Returns whether any topic or group has a mirror's setting that needs more than this level of the feature.
pub(super) fn is_in_use(image: &MetadataImage, level: i16) -> bool {
    let mut names = image.configs().flat_map(|(_, configs)| configs.keys());
    names.any(|name| level_of(name) > level)
}

/// The level of the feature from which all nodes know a setting.
fn level_of(name: &str) -> i16 {
    match name {
        COMPACTED | OVERRIDES => 2,
        _ => name.starts_with(PREFIX).into(),
    }
}

/// Rejects `proposed` settings whose mirror state cannot follow the `existing` one, or lacks a valid source.
pub(super) fn check(
    image: &MetadataImage,
    resource: &ConfigResource,
    existing: &ConfigMap,
    proposed: &ConfigMap,
) -> Result<(), Refusal> {
    use MirrorState::{Copying, Promoted, Sealed};
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidConfig, message));
    let is_topic = resource.kind == ConfigResourceType::Topic;
    if !is_topic && resource.kind != ConfigResourceType::Group {
        return Ok(());
    }
    let level = proposed.keys().map(|name| level_of(name)).max().unwrap_or(0);
    if image.feature(FEATURE) < level {
        return invalid(format!(
            "Mirroring needs {FEATURE}={level}: upgrade all nodes, and then run `odeon cluster upgrade`"
        ));
    }
    let (from, to) = (MirrorState::of(existing), MirrorState::of(proposed));
    let changes = |name| existing.get(name) != proposed.get(name);
    let is_valid = match (from, to) {
        (None | Some(Promoted), None) | (None, Some(Copying)) => true,
        (Some(Promoted), Some(Copying)) => changes(SOURCE),
        (Some(Copying | Sealed), Some(Copying | Sealed))
        | (Some(Sealed | Promoted), Some(Promoted)) => true,
        _ => false,
    };
    if !is_valid {
        let [from, to] = [from, to].map(|state| state.map_or("none", MirrorState::name));
        return invalid(format!(
            "{STATE} cannot change from {from} to {to}; `odeon mirror` starts a copy, and its commands promote and \
             failover end it"
        ));
    }
    let has_source =
        proposed.contains_key(SOURCE) && (!is_topic || MirrorSource::of(proposed).is_some());
    if to.is_some() && !has_source {
        return invalid(format!(
            "{STATE} needs {SOURCE}: a cluster id, and for a topic `/` and a topic id"
        ));
    }
    if from.is_some_and(MirrorState::is_read_only) && changes(SOURCE) {
        return invalid(format!("{SOURCE} cannot change before the copy is promoted"));
    }
    if changes(ERROR) && proposed.contains_key(ERROR) && !to.is_some_and(MirrorState::is_read_only)
    {
        return invalid(format!("{ERROR} can be set only on a topic that is being copied"));
    }
    if proposed.get(ORIGIN).is_some_and(|id| id.trim().parse::<TopicId>().is_err()) {
        return invalid(format!("{ORIGIN} is not a valid topic id"));
    }
    if to.is_some() && is_topic && is_internal(&resource.name) {
        return invalid("The topics of the coordinators cannot be mirrored".to_owned());
    }
    Ok(())
}
