//! Why a run of a task ended.

use std::time::Duration;

use odeon_client::{ClientError, ErrorCode, RetryHint};
use odeon_connect_data::{ConfigError, Misfit};

use crate::access::secrets::Secrets;
use crate::api::ConnectError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The connector returned a retriable error.
    Connector,
    /// A call into the connector timed out.
    Timeout,
    /// The sink has rejected a batch, and is opened again to find the bad record.
    Search,
    /// The connector panicked, or its actor ended.
    Crash,
    /// The cluster is unavailable, or the task was fenced.
    Infrastructure,
    /// A restart would fail in the same way.
    Fatal,
    /// The task belongs to another worker now.
    Reassigned,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) message: String,
    /// Set if the connector returned the error of `to_serde`.
    pub(crate) misfit: Option<Misfit>,
    pub(crate) hint: Option<RetryHint>,
}

impl Failure {
    pub(crate) fn new(cause: Cause, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { cause, message, misfit: None, hint: None }
    }

    /// Whether the connector blames one of the call's records.
    pub(crate) fn is_rejection(&self) -> bool {
        self.hint.map_or(self.misfit.is_some(), |hint| hint == RetryHint::Never)
    }

    /// The delay that replaces the backoff.
    pub(crate) fn delay(&self) -> Option<Duration> {
        if let Some(RetryHint::After(delay)) = self.hint { Some(delay) } else { None }
    }

    pub(crate) fn give_up(&mut self, after: &str) {
        *self = Self::fatal(format!("{} (gave up after {after})", self.message));
    }

    pub(crate) fn masked(self, secrets: &Secrets) -> Self {
        Self { message: secrets.mask(&self.message), ..self }
    }

    pub(crate) fn crash(message: impl Into<String>) -> Self {
        Self::new(Cause::Crash, message)
    }

    pub(crate) fn fatal(message: impl Into<String>) -> Self {
        Self::new(Cause::Fatal, message)
    }

    pub(crate) fn invalid_config(errors: &[ConfigError]) -> Self {
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        Self::fatal(format!("the configuration is invalid on this worker: {}", errors.join("; ")))
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let cause = if error.is_fatal() { Cause::Fatal } else { Cause::Connector };
        Self {
            misfit: error.misfit,
            hint: error.retry_hint(),
            ..Self::new(cause, error.to_string())
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        // Missing topics and permissions are retried: an operator may add them.
        let is_fatal = matches!(
            error.code(),
            Some(
                ErrorCode::MessageTooLarge
                    | ErrorCode::RecordListTooLarge
                    | ErrorCode::InvalidRecord
                    | ErrorCode::InvalidTimestamp
                    | ErrorCode::InvalidTopicException
                    | ErrorCode::InvalidConfig
                    | ErrorCode::InvalidTransactionTimeout
                    | ErrorCode::InvalidSessionTimeout
            )
        ) || matches!(error, ClientError::InvalidConfig(_));
        let remedy = match error.code() {
            Some(ErrorCode::MessageTooLarge) => {
                "; raise the topic's max.message.bytes, and restart the connector"
            }
            Some(ErrorCode::InvalidRecord) => {
                "; if the topic is compacted, give each record a key or set cleanup.policy=delete, and restart the \
                 connector"
            }
            _ => "",
        };
        Self::new(
            if is_fatal { Cause::Fatal } else { Cause::Infrastructure },
            format!("{error}{remedy}"),
        )
    }
}
