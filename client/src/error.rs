//! The client's error type, and the classification that decides which errors are retried.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use odeon_model::{ErrorCode, Offset, TopicPartition};
use odeon_protocol::{ApiKey, DecodeError, EncodeError};
use odeon_records::RecordsError;

/// An error from a client, producer or consumer. It is cheap to clone, because one failure may end many calls.
///
/// [`code`](Self::code) returns the Kafka error code, and [`is_retriable`](Self::is_retriable) tells whether the
/// same call may succeed later.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::ErrorCode;
///
/// let error = client.admin().describe_group("nobody").await.unwrap_err();
/// assert_eq!(error.code(), Some(ErrorCode::GroupIdNotFound));
/// assert!(!error.is_retriable());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// A string is not a valid `HOST:PORT` address.
    #[error("invalid address '{0}': expected HOST:PORT")]
    InvalidAddress(String),
    /// A setting is invalid or conflicts with another one.
    #[error("{0}")]
    InvalidConfig(String),
    /// A connection could not be established.
    #[error("cannot connect to {address}: {reason}")]
    Connect {
        /// The broker's address.
        address: Arc<str>,
        /// The underlying error.
        reason: Arc<str>,
    },
    /// The broker failed to prove its identity, or its authentication messages are invalid.
    #[error("{address} is not trusted: {reason}")]
    Distrusted {
        /// The broker's address.
        address: Arc<str>,
        /// Why the verification failed.
        reason: Arc<str>,
    },
    /// None of the bootstrap addresses and known brokers responded.
    #[error("no broker is reachable at {addresses}: {last}")]
    NoBroker {
        /// The addresses that were tried.
        addresses: String,
        /// The error of the last attempt.
        last: Box<ClientError>,
    },
    /// The connection was closed while requests were in flight.
    #[error("lost the connection to {address}: {reason}")]
    Disconnected {
        /// The broker's address.
        address: Arc<str>,
        /// The cause, if known.
        reason: Arc<str>,
    },
    /// An operation timed out.
    #[error("timed out after {timeout_ms} ms waiting for {what}")]
    Timeout {
        /// What the client was waiting for.
        what: String,
        /// The timeout, in milliseconds.
        timeout_ms: u128,
    },
    /// The broker does not support the API, or none of the versions that this client supports.
    #[error("{address} supports no version of {api:?} that this client supports")]
    Unsupported {
        /// The broker's address.
        address: Arc<str>,
        /// The API.
        api: ApiKey,
    },
    /// A response violates the protocol.
    #[error("{address} sent a malformed response: {reason}")]
    Malformed {
        /// The broker's address.
        address: Arc<str>,
        /// The decoding error.
        reason: Arc<str>,
    },
    /// A request cannot be encoded in the API version that the broker supports.
    #[error("cannot encode the request: {0}")]
    Encode(#[from] EncodeError),
    /// A record batch cannot be encoded or decoded.
    #[error("record batch: {0}")]
    Records(#[from] RecordsError),
    /// A partition has a corrupt batch. Use [`Consumer::seek`](crate::Consumer::seek) to skip it. The whole
    /// batch is unreadable, so the following offsets may fail too.
    #[error("{partition} is corrupt at offset {offset}: {source}")]
    Damaged {
        /// The partition.
        partition: TopicPartition,
        /// The offset of the first unreadable record.
        offset: Offset,
        /// The decoding error.
        source: RecordsError,
    },
    /// The cluster responded with an error code.
    #[error("{what}: {}: {}", .code.name(), explanation(*.code, .message.as_deref()))]
    Refused {
        /// The operation that failed.
        what: String,
        /// The Kafka error code.
        code: ErrorCode,
        /// The broker's error message, if it sent one.
        message: Option<String>,
    },
    /// A partition does not exist or has no leader.
    #[error("partition {0} does not exist or has no leader")]
    NoLeader(TopicPartition),
    /// A record exceeds the maximum request size.
    #[error("a record of {bytes} bytes is larger than the limit of {limit} bytes")]
    RecordTooLarge {
        /// The record's size, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A record was not delivered within the delivery timeout.
    #[error("{partition}: not delivered within {timeout_ms} ms{}", detail(.last.as_deref()))]
    Expired {
        /// The record's partition.
        partition: TopicPartition,
        /// The delivery timeout, in milliseconds.
        timeout_ms: u128,
        /// The error of the last attempt.
        last: Option<String>,
    },
    /// The transaction is or will be aborted, so `read_committed` consumers see none of its records. The work
    /// can be retried in the next transaction.
    #[error("the transaction is aborted{}", because(.cause.as_deref()))]
    TransactionAborted {
        /// The error that prevented the commit, or `None` if the application aborted the transaction.
        cause: Option<Box<ClientError>>,
    },
    /// A transactional producer cannot continue: another producer took its transactional id, a transaction timed
    /// out, or the cluster does not authorize it.
    #[error("the transactional producer is fenced: {0}")]
    ProducerFenced(Box<ClientError>),
    /// A [`ProducerActor`](crate::ProducerActor) on another node reported an error.
    #[error("{reason}")]
    Remote {
        /// The remote error message.
        reason: Arc<str>,
        /// Whether retrying the same call may succeed.
        retriable: bool,
    },
    /// The client, producer or consumer was closed.
    #[error("the client is closed")]
    Closed,
    /// An actor or a handler did not process a record. Its offset is not committed.
    #[error("{partition} was not processed from offset {offset}: {reason}")]
    Unprocessed {
        /// The record's partition.
        partition: TopicPartition,
        /// The offset of the record, or of the first record of its batch.
        offset: Offset,
        /// The cause.
        reason: Arc<str>,
    },
    /// A [`Subscription`](crate::Subscription) panicked, or could not start an actor.
    #[error("the subscription failed: {0}")]
    SubscriptionFailed(Arc<str>),
}

/// The broker's message is at least as specific as the standard text of the code, so it replaces that text.
fn explanation(code: ErrorCode, message: Option<&str>) -> &str {
    message.filter(|text| !text.is_empty()).unwrap_or(code.message())
}

pub(crate) fn detail(message: Option<&str>) -> String {
    match message {
        Some(message) if !message.is_empty() => format!("; last error: {message}"),
        _ => String::new(),
    }
}

fn because(cause: Option<&ClientError>) -> String {
    cause.map_or_else(String::new, |cause| format!(": {cause}"))
}

impl ClientError {
    /// The cluster rejected the operation `what` with `code`.
    pub(crate) fn refused(what: impl Into<String>, code: i16, message: Option<String>) -> Self {
        Self::Refused {
            what: what.into(),
            code: ErrorCode::from_code(code),
            message: message.filter(|text| !text.is_empty()),
        }
    }

    pub(crate) fn timeout(what: impl Into<String>, limit: Duration) -> Self {
        Self::Timeout { what: what.into(), timeout_ms: limit.as_millis() }
    }

    /// `what` failed because a Metadata response lists no brokers. The error is retriable.
    pub(crate) fn no_brokers(what: &str) -> Self {
        let message = "the cluster's metadata lists no live broker".to_owned();
        Self::refused(what, ErrorCode::LeaderNotAvailable.code(), Some(message))
    }

    /// A response without an error lacks the result of the operation `what`.
    pub(crate) fn no_result(what: String) -> Self {
        let message = "the broker's response has no result for it".to_owned();
        Self::refused(what, ErrorCode::UnknownServerError.code(), Some(message))
    }

    pub(crate) fn malformed(address: &Arc<str>, error: &DecodeError) -> Self {
        Self::Malformed { address: Arc::clone(address), reason: error.to_string().into() }
    }

    /// Marks this as the last error of a call that was retried until `timeout`. The variant and the code stay.
    pub(crate) fn after_retries(mut self, timeout: Duration) -> Self {
        const NOTE: &str = " (gave up retrying within ";
        if let Self::Refused { what, .. } = &mut self
            && !what.contains(NOTE)
        {
            *what = format!("{what}{NOTE}{} ms)", timeout.as_millis());
        }
        self
    }

    /// Wraps this error as the cause of an aborted transaction, unless it already reports an abort or fencing.
    pub(crate) fn aborts(self) -> Self {
        match self {
            Self::TransactionAborted { .. } | Self::ProducerFenced(_) => self,
            cause => Self::TransactionAborted { cause: Some(Box::new(cause)) },
        }
    }

    /// Returns the Kafka error code of this error or of its cause, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::TransactionAborted { cause: Some(cause) } | Self::ProducerFenced(cause) => {
                cause.code()
            }
            _ => None,
        }
    }

    /// Returns whether retrying the same call may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            // The client has already gone back to its bootstrap addresses.
            Self::Refused { code: ErrorCode::RebootstrapRequired, .. } => true,
            Self::Refused { code, .. } => code.is_retriable(),
            Self::NoBroker { last, .. } => last.is_retriable(),
            Self::Remote { retriable, .. } => *retriable,
            Self::Connect { .. }
            | Self::Disconnected { .. }
            | Self::NoLeader(_)
            | Self::Timeout { .. } => true,
            _ => false,
        }
    }

    /// Whether a read should be retried: unlike a write, it is also safe to repeat after an unknown error.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_retriable() || self.code() == Some(ErrorCode::UnknownServerError)
    }

    /// Whether no connection to the broker could be established.
    pub(crate) fn is_unheard(&self) -> bool {
        match self {
            Self::Connect { .. } => true,
            Self::NoBroker { last, .. } => last.is_unheard(),
            _ => false,
        }
    }
}

/// Converts a response's error code to a result. `what` names the operation.
pub(crate) fn check(
    what: impl FnOnce() -> String,
    code: i16,
    message: Option<&String>,
) -> Result<(), ClientError> {
    if code == 0 {
        return Ok(());
    }
    Err(ClientError::refused(what(), code, message.cloned()))
}

/// Returns the result of a request for one item, or fails if the response has none.
pub(crate) fn first_result<T>(
    what: impl FnOnce() -> String,
    results: impl IntoIterator<Item = T>,
) -> Result<T, ClientError> {
    let first = results.into_iter().next();
    first.ok_or_else(|| ClientError::no_result(what()))
}

/// Fails if any requested items are `missing` from a response, and names the first.
pub(crate) fn check_complete<T: Display + Ord>(
    what: impl FnOnce() -> String,
    missing: &BTreeSet<T>,
) -> Result<(), ClientError> {
    match missing.first() {
        Some(item) => Err(ClientError::no_result(format!("{} ({item})", what()))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_operation_the_code_and_the_message() {
        let error = ClientError::refused("create topic a", 36, Some("it is there".to_owned()));
        assert_eq!(error.to_string(), "create topic a: TOPIC_ALREADY_EXISTS: it is there");
        assert_eq!(
            ClientError::refused("create topic a", 36, None).to_string(),
            "create topic a: TOPIC_ALREADY_EXISTS: the topic already exists"
        );
        assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists));
        assert!(!error.is_retriable());
    }

    #[test]
    fn an_aborted_transaction_reports_its_cause() {
        let cause = ClientError::refused("write to t-0", 10, None);
        let aborted = cause.aborts();
        let text = aborted.to_string();
        assert!(
            text.starts_with("the transaction is aborted: write to t-0: MESSAGE_TOO_LARGE"),
            "{text}"
        );
        assert_eq!(aborted.code(), Some(ErrorCode::MessageTooLarge));
        assert!(!aborted.is_retriable());
        assert_eq!(aborted.clone().aborts().to_string(), text);
    }

    #[test]
    fn a_lost_connection_is_retriable() {
        let error = ClientError::Disconnected { address: "a:1".into(), reason: "gone".into() };
        assert!(error.is_retriable());
        assert!(ClientError::refused("x", 6, None).is_retriable());
        assert!(!ClientError::refused("x", 10, None).is_retriable());
    }
}
