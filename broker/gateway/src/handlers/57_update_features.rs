//! UpdateFeatures (key 57).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-584) |
//! | 1 | kinds of downgrade, validation only (KIP-778) |
//! | 2 | one response for all features (KIP-1022) |
//!
//! All features are changed or none, so that a refusal is the whole request's in every version.
//! Deviations: lowering a level that may be in use needs an unsafe downgrade.

use std::ops::RangeInclusive;

use odeon_actors::controller::{FeatureUpdate, Refusal, UpdateType};
use odeon_model::ErrorCode;
use odeon_protocol::messages::update_features_request::FeatureUpdateKey;
use odeon_protocol::messages::update_features_response::UpdatableFeatureResult;
use odeon_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::audited;
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Sets feature levels of the cluster.
pub async fn handle(
    context: &RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let names: Vec<String> =
        request.feature_updates.iter().map(|update| update.feature.clone()).collect();
    match update(context, request).await {
        Ok(()) => UpdateFeaturesResponse {
            error_message: None,
            results: names.into_iter().map(updated).collect(),
            ..Default::default()
        },
        Err(refusal) => UpdateFeaturesResponse {
            error_code: refusal.code.code(),
            error_message: refusal.message.map(brief),
            ..Default::default()
        },
    }
}

async fn update(context: &RequestContext, request: UpdateFeaturesRequest) -> Result<(), Refusal> {
    if !context.allows_cluster(Operation::Alter) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let updates = request.feature_updates.into_iter().map(wanted);
    let updates: Vec<_> = updates.collect::<Result<_, _>>()?;
    let levels: Vec<_> = (updates.iter()).map(|one| (one.name.clone(), one.level)).collect();
    let controller = &context.node().controller;
    let outcome = controller.update_features(updates, request.validate_only).await;
    for (feature, level) in levels.iter().filter(|_| !request.validate_only) {
        audited::outcome(context, "feature_changed", &outcome, |event| {
            event.with("feature", feature).with("level", level)
        });
    }
    outcome
}

fn wanted(update: FeatureUpdateKey) -> Result<FeatureUpdate, Refusal> {
    // Version 0 only says whether the level may fall.
    let kind = if update.allow_downgrade {
        Some(UpdateType::SafeDowngrade)
    } else {
        UpdateType::from_code(update.upgrade_type)
    };
    let kind = kind.ok_or_else(|| {
        let message = format!("Unknown upgrade type {}.", update.upgrade_type);
        Refusal::new(ErrorCode::InvalidUpdateVersion, message)
    })?;
    Ok(FeatureUpdate { name: update.feature, level: update.max_version_level, update: kind })
}

fn updated(feature: String) -> UpdatableFeatureResult {
    UpdatableFeatureResult { feature, error_message: None, ..Default::default() }
}
