//! Finds the coordinator of a group or a transactional id, and sends requests to it.
//!
//! The coordinator's address is cached. After a failed connection or a coordinator error, it is looked up again.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::{Backoff, locks};
use odeon_model::ErrorCode;
use odeon_model::config::HostPort;
use odeon_protocol::Request;
use odeon_protocol::messages::FindCoordinatorRequest;

use crate::connection::Connection;
use crate::error::check;
use crate::pool::Pool;
use crate::response::error_message;
use crate::retry::{Deadline, Outage};
use crate::{Client, ClientError};

/// The initial backoff for a transactional id. The usual cause of a retry is its previous transaction, which takes only
/// milliseconds to end.
const TRANSACTION_BACKOFF: Duration = Duration::from_millis(20);

/// After failing for this long, the lookup goes to other brokers too: the usual one may have stale metadata. A
/// normal failover is faster, and is not delayed by a request to the failed broker.
const LOOK_ELSEWHERE_AFTER: Duration = Duration::from_secs(3);

/// The key type of a FindCoordinator request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coordinated {
    Group,
    TransactionalId,
}

impl Coordinated {
    const fn key_type(self) -> i8 {
        match self {
            Self::Group => 0,
            Self::TransactionalId => 1,
        }
    }
}

impl fmt::Display for Coordinated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Group => "group",
            Self::TransactionalId => "transactional id",
        })
    }
}

/// A handle of one coordinator. Clones share its address and its connection.
#[derive(Debug, Clone)]
pub(crate) struct Coordinator {
    pub(crate) client: Client,
    /// The group id or the transactional id.
    pub(crate) key: Arc<str>,
    kind: Coordinated,
    pool: Arc<Pool>,
    /// `None` until it is looked up.
    address: Arc<Mutex<Option<HostPort>>>,
    /// The current series of failed requests, and its last error.
    outage: Arc<Mutex<Option<(Outage, ClientError)>>>,
}

impl Coordinator {
    /// Returns a handle of a group's coordinator.
    pub(crate) fn new(client: Client, group: &str) -> Self {
        Self::of(Coordinated::Group, client, group)
    }

    pub(crate) fn of(kind: Coordinated, client: Client, key: &str) -> Self {
        Self {
            pool: Arc::new(client.new_pool()),
            client,
            key: key.into(),
            kind,
            address: Arc::default(),
            outage: Arc::default(),
        }
    }

    /// Returns a handle with its own connection, for requests that may block it for long.
    pub(crate) fn with_own_connection(&self) -> Self {
        Self {
            outage: Arc::clone(&self.outage),
            ..Self::of(self.kind, self.client.clone(), &self.key)
        }
    }

    /// Returns a connection to the coordinator. Retries until the API timeout.
    pub(crate) async fn connection(&mut self) -> Result<Connection, ClientError> {
        let deadline = Deadline::after(self.client.clock(), self.client.config().api_timeout);
        let mut backoff = self.backoff();
        loop {
            match self.connect().await {
                Ok(connection) => return Ok(connection),
                Err(error) => {
                    self.note_failure(&error);
                    self.client.retry_after(error, &mut backoff, &deadline).await?;
                }
            }
        }
    }

    async fn connect(&self) -> Result<Connection, ClientError> {
        let known = self.address().clone();
        let address = match known {
            Some(address) => address,
            None => {
                let found = self.find().await?;
                self.address().insert(found).clone()
            }
        };
        let connection = self.pool.get(&address).await;
        connection.inspect_err(|_| self.forget())
    }

    /// Returns the last error if all requests have been failing for at least `duration`. A request in flight does
    /// not count: a join may rightly take minutes.
    pub(crate) fn failing_for(&self, duration: Duration) -> Option<ClientError> {
        let outage = locks::lock(&self.outage);
        let (outage, error) = outage.as_ref()?;
        (outage.duration() >= duration).then(|| error.clone())
    }

    fn note_failure(&self, error: &ClientError) {
        let now = self.client.clock().monotonic();
        let mut current = locks::lock(&self.outage);
        let mut outage = current.as_ref().map_or(Outage::new(now), |(outage, _)| *outage);
        if outage.note_failure(now) {
            let of_kind = |kind| (self.kind == kind).then_some(&*self.key);
            tracing::warn!(
                %error,
                group = of_kind(Coordinated::Group),
                transactional_id = of_kind(Coordinated::TransactionalId),
                seconds = outage.duration().as_secs(),
                "the coordinator is unavailable; the client keeps retrying"
            );
        }
        *current = Some((outage, error.clone()));
    }

    /// Makes the next request look the coordinator up again, because it may have moved.
    pub(crate) fn forget(&self) {
        *self.address() = None;
    }

    fn address(&self) -> MutexGuard<'_, Option<HostPort>> {
        locks::lock(&self.address)
    }

    /// Sends a request, and retries while the coordinator is moving, loading or unreachable. `request` builds it for a
    /// version of at most `newest`. `code` returns the response's error code. The caller must check for all other
    /// errors.
    pub(crate) async fn call<R: Request>(
        &mut self,
        newest: i16,
        timeout: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        self.call_while(newest, timeout, request, code, is_coordinator_error).await
    }

    /// As [`Coordinator::call`], but retries after every retriable error code.
    pub(crate) async fn call_patiently<R: Request>(
        &mut self,
        newest: i16,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.client.config().request_timeout;
        self.call_while(newest, timeout, request, code, ErrorCode::is_retriable).await
    }

    /// As [`Coordinator::call`], with a single attempt. The caller must check for all error codes, including retriable
    /// ones.
    pub(crate) async fn call_now<R: Request>(
        &mut self,
        newest: i16,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.client.config().request_timeout;
        self.call_once(newest, timeout, request, code).await
    }

    async fn call_while<R: Request>(
        &mut self,
        newest: i16,
        timeout: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
        should_retry: impl Fn(ErrorCode) -> bool,
    ) -> Result<R::Response, ClientError> {
        let deadline = Deadline::after(self.client.clock(), self.client.config().api_timeout);
        let mut backoff = self.backoff();
        loop {
            let error = match self.call_once(newest, timeout, &request, &code).await {
                Ok(response) if !should_retry(ErrorCode::from_code(code(&response))) => {
                    return Ok(response);
                }
                Ok(response) => self.rejection::<R>(code(&response), &response),
                Err(error) => error,
            };
            self.client.retry_after(error, &mut backoff, &deadline).await?;
        }
    }

    fn rejection<R: Request>(&self, code: i16, response: &R::Response) -> ClientError {
        let what = format!("send {:?} to the coordinator of {} '{}'", R::KEY, self.kind, self.key);
        ClientError::refused(what, code, error_message(response))
    }

    fn backoff(&self) -> Backoff {
        let config = self.client.config();
        let first = match self.kind {
            Coordinated::Group => config.retry_backoff,
            Coordinated::TransactionalId => config.retry_backoff.min(TRANSACTION_BACKOFF),
        };
        Backoff::new(first, config.retry_backoff_max)
    }

    /// One attempt. If it shows that the coordinator may have moved, the next one looks it up again.
    async fn call_once<R: Request>(
        &mut self,
        newest: i16,
        timeout: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let result = match self.connect().await {
            Ok(connection) => {
                let version = connection.version_up_to::<R>(newest)?;
                connection.call_at(&request(version), version, timeout).await
            }
            Err(error) => Err(error),
        };
        let failure = match &result {
            Ok(response) => {
                let code = code(response);
                is_coordinator_error(ErrorCode::from_code(code))
                    .then(|| self.rejection::<R>(code, response))
            }
            Err(error) => Some(error.clone()),
        };
        match failure {
            Some(error) => {
                self.forget();
                self.note_failure(&error);
            }
            None => *locks::lock(&self.outage) = None,
        }
        result
    }

    /// Looks the coordinator up once.
    #[inline(never)]
    fn find(&self) -> BoxFuture<'_, Result<HostPort, ClientError>> {
        Box::pin(async move {
            if self.failing_for(LOOK_ELSEWHERE_AFTER).is_some() {
                let found = self.client.ask_random_broker(|other| self.find_at(other));
                if let Some(address) = found.await {
                    return Ok(address);
                }
            }
            self.find_at(self.client.any_broker().await?).await
        })
    }

    async fn find_at(&self, connection: Connection) -> Result<HostPort, ClientError> {
        let version = connection.version_up_to::<FindCoordinatorRequest>(i16::MAX)?;
        let mut request =
            FindCoordinatorRequest { key_type: self.kind.key_type(), ..Default::default() };
        if version >= 4 {
            request.coordinator_keys = vec![self.key.to_string()];
        } else {
            request.key = self.key.to_string();
        }
        let timeout = self.client.config().request_timeout;
        let mut response = connection.call_at(&request, version, timeout).await?;
        let what = || format!("find the coordinator of {} '{}'", self.kind, self.key);
        let (host, port) = match response.coordinators.pop() {
            Some(found) => {
                check(what, found.error_code, found.error_message.as_ref())?;
                (found.host, found.port)
            }
            None => {
                check(what, response.error_code, response.error_message.as_ref())?;
                (response.host, response.port)
            }
        };
        let unavailable = ErrorCode::CoordinatorNotAvailable.code();
        let port = u16::try_from(port).ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| ClientError::refused(what(), unavailable, None))?;
        Ok(HostPort { host, port })
    }
}

/// Whether an error code requires a new lookup of the coordinator and a retry.
fn is_coordinator_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::RequestTimedOut
    )
}
