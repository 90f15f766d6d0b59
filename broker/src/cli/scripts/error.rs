//! The error of a script that prints its errors on standard output, in the words of Java's client.

use odeon_client::{ClientError, ErrorCode};

use crate::cli::Failure;

#[derive(Debug)]
pub(super) enum ScriptError {
    Client(ClientError),
    Other(Failure),
}

impl ScriptError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self::Other(Failure::new(message))
    }
}

impl From<ClientError> for ScriptError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<Failure> for ScriptError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

/// Converts the error code of a response to a result. `what` names the operation.
pub(super) fn check(what: &str, code: i16, message: Option<String>) -> Result<(), ClientError> {
    let (what, code) = (what.to_owned(), ErrorCode::from_code(code));
    match code.is_none() {
        true => Ok(()),
        false => Err(ClientError::Refused { what, code, message }),
    }
}

/// Java's class and default message of an error which says that a group or topic is missing or in use.
fn state_error(code: ErrorCode) -> Option<(&'static str, &'static str)> {
    Some(match code {
        ErrorCode::GroupIdNotFound => ("GroupIdNotFound", "The group id does not exist."),
        ErrorCode::NonEmptyGroup => ("GroupNotEmpty", "The group is not empty."),
        ErrorCode::GroupSubscribedToTopic => (
            "GroupSubscribedToTopic",
            "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it.",
        ),
        ErrorCode::UnknownTopicOrPartition => {
            ("UnknownTopicOrPartition", "This server does not host this topic-partition.")
        }
        _ => return None,
    })
}

/// Java: `Throwable.getMessage`.
pub(super) fn message(error: &ClientError) -> String {
    match (error, error.code().and_then(state_error)) {
        (ClientError::Refused { message: Some(text), .. }, _) => text.clone(),
        (_, Some((_, text))) => text.to_owned(),
        (ClientError::Refused { code: ErrorCode::ClusterAuthorizationFailed, .. }, _) => {
            "Cluster authorization failed.".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Java's `Throwable.toString` if a group or topic is missing or in use. Any other error is returned.
pub(super) fn exception(error: ClientError) -> Result<String, ClientError> {
    let text = message(&error);
    let (class, _) = error.code().and_then(state_error).ok_or(error)?;
    Ok(format!("org.apache.kafka.common.errors.{class}Exception: {text}"))
}

/// Java's `Throwable.toString` for the errors of a request about ACLs. Any other error has Odeon's wording.
pub(super) fn acl_exception(error: &ClientError) -> String {
    let class = match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => "ClusterAuthorization",
        Some(ErrorCode::SecurityDisabled) => "SecurityDisabled",
        Some(ErrorCode::InvalidRequest) => "InvalidRequest",
        _ => return error.to_string(),
    };
    format!("org.apache.kafka.common.errors.{class}Exception: {}", message(error))
}
