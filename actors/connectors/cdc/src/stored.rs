//! Reads the fields of a stored offset. A field that is present but unreadable is a fatal error, never a default.

use std::fmt::Display;

use odeon_connect::{ConnectError, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// A field, or `None` if the offset lacks it.
///
/// # Errors
/// The field has another type.
pub fn field<T: DeserializeOwned>(offset: &Json, key: &str) -> Result<Option<T>> {
    Option::deserialize(&offset[key]).map_err(|error| unreadable(key, error))
}

/// A field that holds JSON as text, because Kafka Connect allows only scalars in an offset.
///
/// # Errors
/// The field is not the JSON text of a `T`.
pub fn json_text<T: DeserializeOwned>(offset: &Json, key: &str) -> Result<Option<T>> {
    let parsed = field::<String>(offset, key)?.map(|text| serde_json::from_str(&text));
    parsed.transpose().map_err(|error| unreadable(key, error))
}

/// The error for a field that cannot be read.
pub fn unreadable(key: &str, reason: impl Display) -> ConnectError {
    ConnectError::fatal(format!(
        "the field {key:?} of the stored position cannot be read: {reason}; \
         stop the connector and reset its offsets"
    ))
}
