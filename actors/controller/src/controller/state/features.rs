//! Decides changes of feature levels. Kafka: `FeatureControlManager`.
//!
//! A level is set only if the active controller, every registered broker and every voter supports it. A controller
//! that has left the quorum no longer counts. Only an unsafe downgrade lowers a level that may be in use.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use odeon_metadata::{
    ControllerImage, ELIGIBLE_LEADER_REPLICAS_FEATURE, FeatureRange, GROUP_VERSION_FEATURE,
    METADATA_VERSION_FEATURE, MetadataImage, OPERATIONS_VERSION_FEATURE, QUEUE_VERSION_FEATURE,
    TIERING_VERSION_FEATURE, TRANSACTION_VERSION_FEATURE, levels_of,
};
use odeon_model::config::BrokerLayers;
use odeon_model::{ErrorCode, NodeId, Uuid, mirror};
use odeon_schema::metadata::{FeatureLevelRecord, UnregisterControllerRecord};

use super::{ControllerSettings, Decisions, Draft, min_insync};
use crate::controller::message::{FeatureUpdate, Refusal, UpdateType};
use crate::internal_topics::OFFSETS_TOPIC;

/// The maximum number of features in a controller's registration.
const MAX_FEATURES: usize = 100;
/// The maximum length of a feature's name, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// Returns the levels of release 0.1.0-alpha, which even an unregistered voter supports. Never extend this table.
fn first_release_levels(name: &str) -> RangeInclusive<i16> {
    match name {
        METADATA_VERSION_FEATURE => 30..=30,
        TRANSACTION_VERSION_FEATURE => 0..=2,
        GROUP_VERSION_FEATURE | ELIGIBLE_LEADER_REPLICAS_FEATURE => 0..=1,
        _ => 0..=0,
    }
}

/// Returns a voter's name for an error message and its levels, or `None` if it registers as a broker.
fn voter_levels(
    image: &MetadataImage,
    id: NodeId,
    name: &str,
) -> Option<(String, RangeInclusive<i16>)> {
    let registered = image.controllers().find(|controller| controller.id == id);
    image.broker(id).is_none().then(|| match registered {
        Some(controller) => (format!("Controller {id}"), levels_of(&controller.features, name)),
        None => (format!("The unregistered controller {id}"), first_release_levels(name)),
    })
}

/// Returns what may depend on the current level of a feature.
fn dependents(image: &MetadataImage, name: &str) -> Option<&'static str> {
    let has_known_users = [
        OPERATIONS_VERSION_FEATURE,
        QUEUE_VERSION_FEATURE,
        TIERING_VERSION_FEATURE,
        mirror::FEATURE,
    ]
    .contains(&name);
    if !has_known_users && !first_release_levels(name).contains(&image.feature(name)) {
        return Some("stored data");
    }
    match name {
        // The controller does not know which protocol the groups use.
        GROUP_VERSION_FEATURE => image.topic(OFFSETS_TOPIC).map(|_| "consumer groups"),
        ELIGIBLE_LEADER_REPLICAS_FEATURE => {
            let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
            let has_eligible = partitions.any(|partition| !partition.elr.is_empty());
            has_eligible.then_some("partitions with eligible leader replicas")
        }
        _ => None,
    }
}

/// Returns why not even an unsafe downgrade may lower a feature's level.
fn current_use(image: &MetadataImage, name: &str, level: i16) -> Option<&'static str> {
    match name {
        TIERING_VERSION_FEATURE if super::tiering::is_in_use(image) => {
            Some("A topic is tiered, or its objects are still being deleted.")
        }
        OPERATIONS_VERSION_FEATURE
            if !crate::goals::list(image).pending.is_empty()
                || !crate::goals::moves(image).is_empty() =>
        {
            Some("A goal or a throttled reassignment is in progress.")
        }
        QUEUE_VERSION_FEATURE if super::queues::is_in_use(image) => {
            Some("A group has odeon.share.retry.backoff.* settings.")
        }
        mirror::FEATURE if level > 0 && super::mirroring::is_in_use(image, level) => {
            Some("A topic has odeon.mirror.compacted or odeon.mirror.overrides.")
        }
        mirror::FEATURE if super::mirroring::is_in_use(image, level) => Some(
            "A topic or group has odeon.mirror.* settings. Without odeon.mirror.origin, odeon-streams \
                 applications and Connect's signals take a copy for a new topic.",
        ),
        _ => None,
    }
}

impl Decisions {
    /// Records the feature levels that a voter supports, and its limits.
    pub(in crate::controller) fn register_controller(
        draft: &mut Draft,
        id: NodeId,
        features: Vec<FeatureRange>,
        voters: &[NodeId],
    ) -> Result<(), Refusal> {
        if !voters.contains(&id) {
            let message = format!("Node {id} is not a voter");
            return Err(Refusal::new(ErrorCode::InvalidRegistration, message));
        }
        if features.len() > MAX_FEATURES
            || features.iter().any(|one| one.name.len() > MAX_NAME_BYTES)
        {
            let message = "The registration is too large";
            return Err(Refusal::new(ErrorCode::InvalidRegistration, message));
        }
        let controller = ControllerImage {
            id,
            incarnation_id: Uuid::ZERO,
            zk_migration_ready: false,
            endpoints: Vec::new(),
            features,
        };
        draft.push(controller.to_record());
        Ok(())
    }

    /// Removes the registrations of controllers that have left the quorum, so that their limits no longer apply.
    pub(in crate::controller) fn unregister_former_voters(
        draft: &mut Draft,
        voters: impl FnOnce() -> Vec<NodeId>,
    ) {
        let voters = std::cell::LazyCell::new(voters);
        let ids = draft.image.controllers().map(|controller| controller.id);
        let former: Vec<NodeId> = ids.filter(|id| !voters.contains(id)).collect();
        for controller_id in former {
            draft.push(UnregisterControllerRecord { controller_id, ..Default::default() });
        }
    }

    /// Applies all updates or none. `voters` are the quorum's voters other than the active controller.
    pub(in crate::controller) fn update_features(
        &self,
        draft: &mut Draft,
        updates: &[FeatureUpdate],
        voters: &[NodeId],
        validate_only: bool,
    ) -> Result<(), Refusal> {
        let mut next = Draft::new(&draft.image);
        let mut seen = HashSet::new();
        for update in updates {
            if !seen.insert(&update.name) {
                let message = format!("{} is named more than once.", update.name);
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            }
            self.update_feature(&mut next, update, voters)?;
        }
        if !validate_only {
            draft.adopt(next);
        }
        Ok(())
    }

    fn update_feature(
        &self,
        draft: &mut Draft,
        update: &FeatureUpdate,
        voters: &[NodeId],
    ) -> Result<(), Refusal> {
        let FeatureUpdate { name, level, update } = update;
        let refuse = |reason: &str| {
            let message =
                format!("No feature was changed: {name} cannot be set to level {level}. {reason}");
            Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message))
        };
        let own = self.settings.features.iter().find(|own| own.name == *name);
        let own = own.map_or(0..=0, |own| own.min..=own.max);
        let brokers = draft.image.brokers();
        let brokers = brokers.map(|b| (format!("Broker {}", b.id), levels_of(&b.features, name)));
        let voters = voters.iter().filter_map(|id| voter_levels(&draft.image, *id, name));
        let active = std::iter::once(("The controller".to_owned(), own));
        for (node, levels) in active.chain(brokers).chain(voters) {
            if *levels.end() == 0 && *level != 0 {
                return refuse(&format!("{node} does not support it."));
            }
            if !levels.contains(level) {
                let (min, max) = levels.into_inner();
                return refuse(&format!("{node} supports {min} to {max}."));
            }
        }
        let current = draft.image.feature(name);
        if *update == UpdateType::Upgrade && *level < current {
            return refuse("Request a downgrade to lower the level.");
        }
        if *update != UpdateType::Upgrade && *level > current {
            return refuse("A downgrade cannot raise the level.");
        }
        if *level < current
            && let Some(reason) = current_use(&draft.image, name, *level)
        {
            return refuse(reason);
        }
        if *update == UpdateType::SafeDowngrade
            && *level < current
            && let Some(dependents) = dependents(&draft.image, name)
        {
            return refuse(&format!(
                "Level {current} may be in use by {dependents}; only an unsafe downgrade lowers it."
            ));
        }
        if *level != current {
            self.settings.set_feature(draft, name, *level);
            if name == OPERATIONS_VERSION_FEATURE && current == 0 {
                draft.convert_old_throttles();
            }
        }
        Ok(())
    }
}

impl ControllerSettings {
    /// Writes the initial feature levels of a new cluster.
    pub(super) fn bootstrap_features(&self, draft: &mut Draft) {
        for feature in self.features.iter().filter(|feature| feature.initial > 0) {
            self.set_feature(draft, feature.name, feature.initial);
        }
        let tiering =
            BrokerLayers::of_statics(&self.properties).value("remote.log.storage.system.enable");
        if tiering.and_then(|value| value.as_bool()) == Some(true) {
            self.set_feature(draft, TIERING_VERSION_FEATURE, 1);
        }
    }

    fn set_feature(&self, draft: &mut Draft, name: &str, level: i16) {
        if name == ELIGIBLE_LEADER_REPLICAS_FEATURE && level > 0 {
            min_insync::agree(draft, &self.properties);
        }
        draft.push(FeatureLevelRecord {
            name: name.to_owned(),
            feature_level: level,
            ..Default::default()
        });
    }
}
