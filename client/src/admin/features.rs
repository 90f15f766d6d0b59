//! Describes and raises the cluster's feature levels (KIP-584).

use odeon_protocol::messages::update_features_request::FeatureUpdateKey;
use odeon_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};

use super::Admin;
use crate::ClientError;
use crate::error::check;

/// The level of a feature such as `metadata.version`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureLevel {
    /// The feature's name.
    pub name: String,
    /// The level that the cluster uses; 0 if the feature is off.
    pub level: i16,
    /// The highest level that the responding broker supports. Other nodes may support less.
    pub max_level: i16,
}

impl Admin {
    /// Lists the features that one of the brokers supports, with their levels in the cluster.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn features(&self) -> Result<Vec<FeatureLevel>, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: "odeon".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let response = self.ask(|_| request.clone()).await?;
        check(|| "describe features".to_owned(), response.error_code, None)?;
        let finalized = response.finalized_features;
        let features = response.supported_features.into_iter().map(|supported| {
            let current = finalized.iter().find(|one| one.name == supported.name);
            FeatureLevel {
                name: supported.name,
                level: current.map_or(0, |one| one.max_version_level),
                max_level: supported.max_version,
            }
        });
        Ok(features.collect())
    }

    /// Raises each named feature to the given level. With `validate_only`, only checks that this is possible.
    ///
    /// # Errors
    /// `INVALID_UPDATE_VERSION` if a node does not support a level; the message names the node.
    pub async fn upgrade_features(
        &self,
        levels: &[(&str, i16)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let updates = levels.iter().map(|(name, level)| FeatureUpdateKey {
            feature: (*name).to_owned(),
            max_version_level: *level,
            ..Default::default()
        });
        let request = UpdateFeaturesRequest {
            feature_updates: updates.collect(),
            validate_only,
            ..Default::default()
        };
        let response = self
            .ask_controller::<UpdateFeaturesRequest>(|_| request.clone(), |one| one.error_code)
            .await?;
        let what = || "raise feature levels".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let mut results = response.results.iter();
        results.try_for_each(|one| check(what, one.error_code, one.error_message.as_ref()))
    }
}
