//! The error of converters and transforms.

use std::error::Error;
use std::fmt;

use crate::Value;

/// A record could not be converted or transformed. Kafka: `DataException`.
///
/// The message names fields and types, but does not quote the contents of the record.
#[derive(Debug, Clone, Eq)]
pub struct DataError {
    message: String,
    misfit: Option<Misfit>,
}

impl PartialEq for DataError {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message
    }
}

impl DataError {
    /// Creates an error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), misfit: None }
    }

    /// The error of [`Value::to_serde`]. `fits` checks a value against the same type.
    pub(crate) fn misfit(detail: &str, fits: fn(&Value) -> bool) -> Self {
        let misfit = Misfit(fits);
        Self { message: format!("{misfit}: {detail}"), misfit: Some(misfit) }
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

impl Error for DataError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.misfit.as_ref()?)
    }
}

/// The cause of an error of [`Value::to_serde`], by which a worker recognises it inside a connector's own errors.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Misfit(fn(&Value) -> bool);

impl Misfit {
    /// Searches the causes of `error`.
    pub fn find(error: &dyn Error) -> Option<Self> {
        let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
        causes.find_map(|cause| cause.downcast_ref::<Self>().copied())
    }

    /// Whether `value` converts to the type for which the conversion failed.
    pub fn fits(self, value: &Value) -> bool {
        (self.0)(value)
    }
}

/// Functions have no reliable identity, so all are equal.
impl PartialEq for Misfit {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Misfit {}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value does not fit the Rust type")
    }
}

impl Error for Misfit {}

/// Quotes a name for a message, with control characters escaped and at most 80 characters.
pub(crate) fn quoted(name: &str) -> String {
    match name.char_indices().nth(80) {
        Some((end, _)) => format!("{:?}...", &name[..end]),
        None => format!("{name:?}"),
    }
}
