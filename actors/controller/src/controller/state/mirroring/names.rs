//! What the cluster remembers of mirrored topics after their deletion.
//!
//! The name of a copy is [`RESERVED`], so that a waiting client does not create an ordinary topic before the copier
//! creates a fresh copy. A promoted topic is listed as [`DELETED`], so that no copier brings it back.

use odeon_kernel::sim::{Bug, is_planted};
use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::ErrorCode;
use odeon_model::config::{AlterOp, ConfigMap};
use odeon_model::mirror::{DELETED, MirrorState, NEW_RESERVATION, RESERVED, SOURCE};
use odeon_schema::metadata::ConfigRecord;

use crate::controller::message::{ConfigAlteration, Refusal};
use crate::controller::state::Draft;

/// A reservation ends, because the mirror may have been abandoned.
const RESERVATION_MS: i64 = 3_600_000;
const CHANGES_PER_TICK: usize = 1_000;

fn set(draft: &mut Draft, list: &str, topic: &str, value: Option<&str>) {
    let current = draft.image.config_value(&ConfigResource::topic(list), topic);
    if current.map(|value| &**value) != value {
        draft.push(ConfigRecord {
            resource_type: ConfigResourceType::Topic.code(),
            resource_name: list.to_owned(),
            name: topic.to_owned(),
            value: value.map(str::to_owned),
            ..Default::default()
        });
    }
}

/// Call it before the topic is removed.
pub(in crate::controller) fn note_deletion(draft: &mut Draft, topic: &str) {
    let settings = draft.image.config_map(&ConfigResource::topic(topic));
    match MirrorState::of(&settings).map(MirrorState::is_read_only) {
        Some(true) if !is_planted(Bug::UnreservedCopyName) => {
            set(draft, RESERVED, topic, Some(NEW_RESERVATION));
        }
        Some(false) if !is_planted(Bug::ForgottenPromotion) => {
            set(draft, DELETED, topic, settings.get(SOURCE).map(String::as_str));
        }
        _ => {}
    }
}

/// Gives a name to a new topic, unless that is a copy which would bring a deleted topic back.
pub(in crate::controller) fn claim(
    draft: &mut Draft,
    topic: &str,
    settings: &ConfigMap,
) -> Result<(), Refusal> {
    if MirrorState::of(settings).is_some() {
        let deleted = draft.image.config_value(&ConfigResource::topic(DELETED), topic);
        if deleted.map(|source| &**source) == settings.get(SOURCE).map(String::as_str) {
            let message = format!(
                "The topic was promoted from this source, and then deleted. To copy it again, run `odeon topic alter \
                 {DELETED} --unset {topic}`."
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
        set(draft, DELETED, topic, None);
    }
    set(draft, RESERVED, topic, None);
    Ok(())
}

pub(in crate::controller) fn is_list(resource: &ConfigResource) -> bool {
    resource.kind == ConfigResourceType::Topic && [DELETED, RESERVED].contains(&&*resource.name)
}

/// Returns a list after a client's changes. A client can remove names, and reserve those of existing topics.
pub(in crate::controller) fn altered(
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> Result<ConfigMap, Refusal> {
    let mut list = image.config_map(&alteration.resource);
    for operation in &alteration.operations {
        match operation.op {
            AlterOp::Delete => drop(list.remove(&operation.name)),
            AlterOp::Set if &*alteration.resource.name == RESERVED => {
                if image.topic(&operation.name).is_some() {
                    list.insert(operation.name.clone(), NEW_RESERVATION.to_owned());
                }
            }
            _ => {
                let message = "The names in this list can only be unset.";
                return Err(Refusal::new(ErrorCode::InvalidConfig, message));
            }
        }
    }
    Ok(list)
}

impl Draft {
    /// Gives new reservations their end, and removes those that have reached it.
    pub(in crate::controller) fn expire_reserved_names(&mut self, now_ms: i64) {
        let reserved = self.image.topic_config(RESERVED);
        let changes = reserved.iter().filter_map(|(topic, end)| match end.parse::<i64>() {
            Ok(end_ms) => (end_ms <= now_ms).then_some((topic, None)),
            Err(_) => Some((topic, Some((now_ms + RESERVATION_MS).to_string()))),
        });
        for (topic, end) in changes.take(CHANGES_PER_TICK) {
            set(self, RESERVED, topic, end.as_deref());
        }
    }
}
