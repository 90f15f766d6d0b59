//! The error of a rejected request.

use std::ops::RangeInclusive;

use odeon_metadata::TIERING_VERSION_FEATURE;
use odeon_model::ErrorCode;
use serde::{Deserialize, Serialize};

/// The error for a rejected request: a Kafka error code and an optional message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{}: {}", .code.name(), .message.as_deref().unwrap_or(.code.message()))]
pub struct Refusal {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// Details of the error, if any.
    pub message: Option<String>,
}

impl Refusal {
    /// Creates an error with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// Rejects the registration of a broker that does not support the cluster's level of a feature.
    pub(crate) fn unsupported_level(
        name: &str,
        level: i16,
        supported: RangeInclusive<i16>,
    ) -> Self {
        let (min, max) = supported.into_inner();
        let hint = match name == TIERING_VERSION_FEATURE {
            true => " Configure the cluster's remote store on this broker.",
            false => "",
        };
        let message = format!(
            "The cluster uses level {level} of {name}, but the broker supports {min} to {max}.{hint}"
        );
        Self::new(ErrorCode::UnsupportedVersion, message)
    }

    /// Whether a registration is rejected because the broker has no remote store. All features share one error code,
    /// so every release reads the feature from the message.
    pub fn is_for_missing_store(&self) -> bool {
        let names_tiering = |message: &String| message.contains(TIERING_VERSION_FEATURE);
        self.code == ErrorCode::UnsupportedVersion
            && self.message.as_ref().is_some_and(names_tiering)
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_store_keeps_its_released_text_and_differs_from_other_features() {
        let sent = "The cluster uses level 1 of odeon.tiering.version, but the broker supports 0 to 0. Configure the \
                    cluster's remote store on this broker.";
        let refusal = Refusal::unsupported_level(TIERING_VERSION_FEATURE, 1, 0..=0);
        assert_eq!(refusal, Refusal::new(ErrorCode::UnsupportedVersion, sent));
        assert!(refusal.is_for_missing_store());
        assert!(!Refusal::unsupported_level("share.version", 1, 0..=0).is_for_missing_store());
    }
}
