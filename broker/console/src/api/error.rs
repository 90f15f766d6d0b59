//! The errors of the API, and the HTTP status of each Kafka error.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use odeon_client::ClientError;
use odeon_gateway::http::Rejection;
use odeon_gateway::response::brief;
use odeon_model::{ErrorCode, NodeId};
use serde_json::{Value, json};

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: u16,
    pub(crate) message: String,
    pub(super) code: Option<ErrorCode>,
    /// Whether a node lacks the console's service.
    pub(crate) is_old_release: bool,
    /// What became of each record of a produce request.
    pub(super) records: Vec<Value>,
}

impl ApiError {
    pub(crate) fn new(status: u16, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            code: None,
            is_old_release: false,
            records: Vec::new(),
        }
    }

    /// Status 400. The message is shortened, because it may repeat the input.
    pub(super) fn invalid(message: impl ToString) -> Self {
        Self::new(400, brief(message.to_string()))
    }

    pub(super) fn not_found() -> Self {
        Self::new(404, "there is no such resource")
    }

    pub(crate) fn internal(error: impl ToString) -> Self {
        Self::new(500, error.to_string())
    }

    pub(crate) fn old_release(node: NodeId) -> Self {
        let message =
            format!("node {node} runs a release without the console's API, or is still starting");
        Self { is_old_release: true, ..Self::new(503, message) }
    }

    /// An error code in a response about `what`.
    pub(crate) fn of_code(what: impl Into<String>, code: ErrorCode) -> Self {
        let (what, message) = (what.into(), None);
        ClientError::Refused { what, code, message }.into()
    }

    pub(super) fn response(&self) -> HttpResponse {
        let mut body = json!({"error": self.message, "code": self.code.map(ErrorCode::name)});
        if !self.records.is_empty() {
            body["records"] = self.records.clone().into();
        }
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        HttpResponse::build(status).json(body)
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        Self::new(rejection.status, rejection.message)
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let (status, message) = match &error {
            ClientError::Refused { what, code, message } => {
                let reason = message.as_deref().unwrap_or(code.message());
                (status_of(*code), format!("{what}: {reason}"))
            }
            ClientError::InvalidConfig(_) | ClientError::Encode(_) => (400, error.to_string()),
            ClientError::RecordTooLarge { .. } => (413, error.to_string()),
            _ => (503, error.to_string()),
        };
        Self { code: error.code(), ..Self::new(status, brief(message)) }
    }
}

fn status_of(code: ErrorCode) -> u16 {
    use ErrorCode::*;
    match code {
        TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | ClusterAuthorizationFailed
        | TransactionalIdAuthorizationFailed => 403,
        UnknownTopicOrPartition | UnknownTopicId | GroupIdNotFound | ResourceNotFound => 404,
        TopicAlreadyExists
        | NonEmptyGroup
        | GroupSubscribedToTopic
        | UnknownMemberId
        | SecurityDisabled => 409,
        MessageTooLarge | RecordListTooLarge => 413,
        ThrottlingQuotaExceeded => 429,
        UnknownServerError => 500,
        UnsupportedVersion => 503,
        CorruptMessage => 400,
        code if code.is_retriable() => 503,
        _ => 400,
    }
}
