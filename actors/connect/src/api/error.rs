//! The error that a connector returns.

use std::fmt;

use odeon_connect_data::Misfit;

/// The result of a call into a connector.
pub type Result<T, E = ConnectError> = std::result::Result<T, E>;

/// Why a connector's call failed.
///
/// `?` converts any standard error into a retriable one. [`ConnectError::boxed`] converts a boxed error, an
/// `anyhow::Error` or a string.
///
/// A problem with a single record is not an error of the call:
/// see [`SinkRecord::reject`](crate::SinkRecord::reject) and [`SourceBatch::reject`](crate::SourceBatch::reject).
/// If a sink's `put` returns the error of [`to_serde`](crate::Data::to_serde), the worker finds the bad record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectError {
    message: String,
    is_fatal: bool,
    pub(crate) misfit: Option<Misfit>,
}

impl ConnectError {
    /// An error that may pass. The task restarts with backoff from its last committed position.
    pub fn retriable(message: impl fmt::Display) -> Self {
        Self { message: message.to_string(), is_fatal: false, misfit: None }
    }

    /// An error that needs an operator. The task stays `FAILED` until it is restarted or reconfigured.
    pub fn fatal(message: impl fmt::Display) -> Self {
        Self { message: message.to_string(), is_fatal: true, misfit: None }
    }

    /// Converts a boxed error, as in `.map_err(ConnectError::boxed)?`. It is retriable unless it holds a fatal
    /// `ConnectError`.
    pub fn boxed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let error = error.into();
        Self::from_boxed(&*error).unwrap_or_else(|| Self::from(&*error))
    }

    /// Whether the task stays failed.
    pub fn is_fatal(&self) -> bool {
        self.is_fatal
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

// `ConnectError` does not implement `Error` itself, because that would conflict with this conversion. A wider
// bound, which would cover boxed errors, could conflict with conversions in users' crates.
impl<E: std::error::Error> From<E> for ConnectError {
    fn from(error: E) -> Self {
        let mut message = error.to_string();
        for cause in std::iter::successors(error.source(), |cause| cause.source()) {
            let cause = cause.to_string();
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }
        Self { misfit: Misfit::find(&error), ..Self::retriable(message) }
    }
}

impl From<ConnectError> for Box<dyn std::error::Error + Send + Sync> {
    fn from(error: ConnectError) -> Self {
        Box::new(Boxed(error))
    }
}

/// A [`ConnectError`] as a standard error. It stays fatal when an actor returns it from `pre_start` or `handle`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Boxed(ConnectError);

impl ConnectError {
    /// Recovers the error from an actor's boxed one, if that is what it holds.
    pub(crate) fn from_boxed(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        error.downcast_ref::<Boxed>().map(|boxed| boxed.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boxed_error_is_retriable_unless_it_holds_a_fatal_one() {
        assert_eq!(ConnectError::boxed("no"), ConnectError::retriable("no"));
        assert!(ConnectError::boxed(ConnectError::fatal("no")).is_fatal());
    }
}
