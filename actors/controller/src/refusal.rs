//! The error of a rejected request.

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
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}
