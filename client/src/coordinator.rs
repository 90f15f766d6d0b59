//! The coordinator of a group or a transactional id: found, asked, and found again when it has moved.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks;
use odeon_model::ErrorCode;
use odeon_model::config::HostPort;
use odeon_protocol::Request;
use odeon_protocol::messages::FindCoordinatorRequest;

use crate::connection::Connection;
use crate::error::check;
use crate::pool::Pool;
use crate::retry::{Backoff, Deadline};
use crate::{Client, ClientError};

/// The first pause for a transactional id. Mostly its last transaction stands in the way, which takes
/// milliseconds to end.
const TRANSACTION_BACKOFF: Duration = Duration::from_millis(20);

/// What has a coordinator.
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

/// The way to one coordinator.
#[derive(Debug, Clone)]
pub(crate) struct Coordinator {
    pub(crate) client: Client,
    /// The group's or the transactional id.
    pub(crate) key: Arc<str>,
    kind: Coordinated,
    pool: Arc<Pool>,
    /// As far as it is known; for all clones.
    address: Arc<Mutex<Option<HostPort>>>,
}

impl Coordinator {
    /// That of a group.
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
        }
    }

    /// A connection to the coordinator.
    pub(crate) async fn connection(&mut self) -> Result<Connection, ClientError> {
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

    /// The coordinator is another broker by now, perhaps.
    pub(crate) fn forget(&self) {
        *self.address() = None;
    }

    fn address(&self) -> MutexGuard<'_, Option<HostPort>> {
        locks::lock(&self.address)
    }

    /// Asks the coordinator, again while it moves, loads or cannot be reached. `request` makes the
    /// request for a version of at most `newest`; `code` finds the code in the answer, which is the
    /// caller's to judge unless it is about the coordinator.
    pub(crate) async fn call<R: Request>(
        &mut self,
        newest: i16,
        timeout: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        self.call_while(newest, timeout, request, code, is_about_coordinator)
            .await
    }

    /// As [`Coordinator::call`], and asks again after every refusal that passes by itself.
    pub(crate) async fn call_patiently<R: Request>(
        &mut self,
        newest: i16,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.client.config().request_timeout;
        self.call_while(newest, timeout, request, code, ErrorCode::is_retriable)
            .await
    }

    /// Asks the coordinator once, and looks once for where it is. What it refuses is the caller's to judge, also what
    /// passes by itself.
    pub(crate) async fn call_now<R: Request>(
        &mut self,
        newest: i16,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let is_known = self.address().is_some();
        if !is_known {
            let found = self.ask_where().await?;
            *self.address() = Some(found);
        }
        let timeout = self.client.config().request_timeout;
        let answer = self.call_once(newest, timeout, request).await;
        let may_have_moved = match &answer {
            Ok(answer) => is_about_coordinator(ErrorCode::from_code(code(answer))),
            Err(_) => true,
        };
        if may_have_moved {
            self.forget();
        }
        answer
    }

    async fn call_while<R: Request>(
        &mut self,
        newest: i16,
        timeout: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
        is_passing: impl Fn(ErrorCode) -> bool,
    ) -> Result<R::Response, ClientError> {
        let deadline = Deadline::after(self.client.clock(), self.client.config().api_timeout);
        let mut backoff = self.backoff();
        loop {
            let error = match self.call_once(newest, timeout, &request).await {
                Ok(response) => {
                    let code = ErrorCode::from_code(code(&response));
                    if !is_passing(code) {
                        return Ok(response);
                    }
                    if is_about_coordinator(code) {
                        self.forget();
                    }
                    let what = format!(
                        "send a request to the coordinator of {} '{}'",
                        self.kind, self.key
                    );
                    ClientError::refused(what, code.code(), None)
                }
                Err(error) => {
                    self.forget();
                    error
                }
            };
            let retriable = error.is_retriable();
            if !retriable || !self.client.pause(&mut backoff, &deadline).await {
                return Err(error);
            }
        }
    }

    fn backoff(&self) -> Backoff {
        let config = self.client.config();
        let first = match self.kind {
            Coordinated::Group => config.retry_backoff,
            Coordinated::TransactionalId => config.retry_backoff.min(TRANSACTION_BACKOFF),
        };
        Backoff::new(first, config.retry_backoff_max)
    }

    async fn call_once<R: Request>(
        &mut self,
        newest: i16,
        timeout: Duration,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection().await?;
        let version = connection.version_up_to::<R>(newest)?;
        connection
            .call_at(&request(version), version, timeout)
            .await
    }

    /// Where the coordinator is; asks again while there is none.
    async fn find(&self) -> Result<HostPort, ClientError> {
        let client = &self.client;
        let deadline = Deadline::after(client.clock(), client.config().api_timeout);
        let mut backoff = client.backoff();
        loop {
            match self.ask_where().await {
                Err(error)
                    if error.is_retriable() && client.pause(&mut backoff, &deadline).await => {}
                result => return result,
            }
        }
    }

    async fn ask_where(&self) -> Result<HostPort, ClientError> {
        let connection = self.client.any_broker().await?;
        let version = connection.version_up_to::<FindCoordinatorRequest>(i16::MAX)?;
        let mut request = FindCoordinatorRequest {
            key_type: self.kind.key_type(),
            ..Default::default()
        };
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

/// The codes that say: ask again, perhaps elsewhere.
fn is_about_coordinator(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
    )
}
