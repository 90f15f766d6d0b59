//! UpdateFeatures, and what comes with a feature. Kafka: `FeatureControlManager`.

use std::collections::HashSet;

use odeon_metadata::{ELIGIBLE_LEADER_REPLICAS_FEATURE, levels_of};
use odeon_model::ErrorCode;
use odeon_schema::metadata::FeatureLevelRecord;

use super::{ControllerSettings, Decisions, Draft, min_insync};
use crate::controller::message::{FeatureUpdate, Refusal, UpdateType};

impl Decisions {
    /// UpdateFeatures, all or none.
    pub(in crate::controller) fn update_features(
        &self,
        draft: &mut Draft,
        updates: &[FeatureUpdate],
        validate_only: bool,
    ) -> Result<(), Refusal> {
        let mut next = Draft::new(&draft.image);
        let mut seen = HashSet::new();
        for update in updates {
            if !seen.insert(&update.name) {
                let message = format!("{} is named more than once.", update.name);
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            }
            self.update_feature(&mut next, update)?;
        }
        if !validate_only {
            draft.adopt(next);
        }
        Ok(())
    }

    fn update_feature(&self, draft: &mut Draft, update: &FeatureUpdate) -> Result<(), Refusal> {
        let FeatureUpdate {
            name,
            level,
            update,
        } = update;
        let refuse = |reason: &str| {
            let message =
                format!("No feature was changed: {name} cannot be set to level {level}. {reason}");
            Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message))
        };
        let own = self.settings.features.iter().find(|own| own.name == *name);
        let own = own.map_or(0..=0, |own| own.min..=own.max);
        let brokers = draft.image.brokers();
        let brokers = brokers.map(|b| (format!("Broker {}", b.id), levels_of(&b.features, name)));
        for (who, levels) in std::iter::once(("The controller".to_owned(), own)).chain(brokers) {
            if *levels.end() == 0 && *level != 0 {
                return refuse(&format!("{who} does not support it."));
            }
            if !levels.contains(level) {
                let (min, max) = levels.into_inner();
                return refuse(&format!("{who} supports {min} to {max}."));
            }
        }
        let current = draft.image.feature(name);
        if *update == UpdateType::Upgrade && *level < current {
            return refuse("Request a downgrade to lower the level.");
        }
        if *update != UpdateType::Upgrade && *level > current {
            return refuse("A downgrade cannot raise the level.");
        }
        if *level != current {
            self.settings.set_feature(draft, name, *level);
        }
        Ok(())
    }
}

impl ControllerSettings {
    /// Gives a new cluster its features.
    pub(super) fn found(&self, draft: &mut Draft) {
        for feature in self.features.iter().filter(|feature| feature.initial > 0) {
            self.set_feature(draft, feature.name, feature.initial);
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
