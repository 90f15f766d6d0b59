//! The error that a connector returns.

use std::fmt;

use odeon_client::RetryHint;
use odeon_connect_data::Misfit;

/// The result of a call into a connector.
pub type Result<T, E = ConnectError> = std::result::Result<T, E>;

/// Why a connector's call failed.
///
/// `?` converts any standard error into a retriable one. [`ConnectError::boxed`] converts a boxed error, an
/// `anyhow::Error` or a string.
///
/// A [`RetryAfter`](crate::RetryAfter) sets the delay of the retry: `Err(RetryAfter::new(delay, reason).into())`.
///
/// If a sink function or a sink's `put` returns a [`Reject`](crate::Reject) or the error of
/// [`to_serde`](crate::Data::to_serde), the worker finds the bad record by delivering smaller batches. A connector that
/// knows the record calls [`SinkRecord::reject`](crate::SinkRecord::reject) or
/// [`SourceBatch::reject`](crate::SourceBatch::reject) instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectError {
    message: String,
    is_fatal: bool,
    cause: Option<DatabaseCause>,
    hint: Option<RetryHint>,
    pub(crate) misfit: Option<Misfit>,
}

/// What the bundled database connectors decide by, when a call has failed.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatabaseCause {
    /// PostgreSQL has responded with this SQLSTATE.
    SqlState([u8; 5]),
    /// MySQL or MariaDB has responded with this error code.
    MySql(u16),
    /// The connection cannot use TLS as it is configured.
    Tls,
}

impl DatabaseCause {
    /// Returns `None` unless `code` has the length of a SQLSTATE.
    pub fn of_sql_state(code: &str) -> Option<Self> {
        code.as_bytes().try_into().ok().map(Self::SqlState)
    }
}

impl ConnectError {
    /// An error that may pass. The worker retries with backoff.
    pub fn retriable(message: impl fmt::Display) -> Self {
        Self {
            message: message.to_string(),
            is_fatal: false,
            cause: None,
            hint: None,
            misfit: None,
        }
    }

    /// An error that needs an operator. The task stays `FAILED` until it is restarted or reconfigured.
    pub fn fatal(message: impl fmt::Display) -> Self {
        Self { is_fatal: true, ..Self::retriable(message) }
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

    /// Whether the error is or wraps a [`Reject`](crate::Reject) or a [`RetryAfter`](crate::RetryAfter).
    pub fn retry_hint(&self) -> Option<RetryHint> {
        self.hint
    }

    /// Attaches the cause by which callers decide.
    #[doc(hidden)]
    pub fn with_database_cause(self, cause: impl Into<Option<DatabaseCause>>) -> Self {
        Self { cause: cause.into(), ..self }
    }

    /// The attached cause.
    #[doc(hidden)]
    pub fn database_cause(&self) -> Option<DatabaseCause> {
        self.cause
    }

    /// The SQLSTATE, if the attached cause is a response of PostgreSQL.
    #[doc(hidden)]
    pub fn sql_state(&self) -> Option<&str> {
        match &self.cause {
            Some(DatabaseCause::SqlState(code)) => str::from_utf8(code).ok(),
            _ => None,
        }
    }

    /// Puts what was being done before the message. The error keeps its cause, and stays retriable or fatal.
    #[doc(hidden)]
    pub fn in_context(&self, context: impl fmt::Display) -> Self {
        let message = format!("{context}: {self}");
        Self { message, misfit: None, ..*self }
    }

    /// Makes the error retriable. It keeps its cause.
    #[doc(hidden)]
    pub fn into_retriable(self) -> Self {
        Self { is_fatal: false, ..self }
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
        let hint = error.source().and_then(RetryHint::of);
        Self { hint, misfit: Misfit::find(&error), ..Self::retriable(message) }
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

    #[test]
    fn a_cause_outlasts_a_context_and_is_never_read_from_the_message() {
        let cause = DatabaseCause::of_sql_state("42501");
        let error = ConnectError::fatal("denied").with_database_cause(cause).in_context("login");
        assert_eq!((error.to_string().as_str(), error.is_fatal()), ("login: denied", true));
        let error = error.into_retriable();
        assert_eq!((error.sql_state(), error.is_fatal()), (Some("42501"), false));
        assert_eq!(ConnectError::fatal("denied (SQLSTATE 42501)").sql_state(), None);
    }
}
