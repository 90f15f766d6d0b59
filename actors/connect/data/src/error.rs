//! The error of converters and transforms.

use std::fmt;

/// A record could not be converted or transformed. Kafka: `DataException`.
///
/// The message names fields and types, but does not quote the contents of the record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataError {
    message: String,
}

impl DataError {
    /// Creates an error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into() }
    }

    /// Returns the message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Adds the name of the field in which the error occurred.
    pub(crate) fn in_field(self, name: &str) -> Self {
        Self::new(format!("field {}: {}", quoted(name), self.message))
    }
}

impl fmt::Display for DataError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for DataError {}

/// Quotes a name for a message, with control characters escaped and at most 80 characters.
pub(crate) fn quoted(name: &str) -> String {
    match name.char_indices().nth(80) {
        Some((end, _)) => format!("{:?}...", &name[..end]),
        None => format!("{name:?}"),
    }
}
