//! A connection to one broker. Requests are pipelined, and responses arrive in order.
//!
//! ```text
//! submit ─> writer task ─> socket        a request's waiter is queued before its bytes are written,
//!              │ waiters, in order       so the reader always finds the waiter of a response
//!              v
//! wait   <─ reader task <─ socket
//! ```
//!
//! Requests are sent in the order of the `submit` calls. A timeout closes the connection, because all later responses
//! would be late too. Their callers get the reason and reconnect.
//!
//! For a broker in this process, a [`Session`] replaces the socket.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::watch;
use odeon_kernel::{SharedClock, TaskGuard, clock, locks};
use odeon_model::config::HostPort;
use odeon_protocol::{ApiKey, Request, encode_request};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{mpsc, oneshot};

use crate::client::DepartureWatch;
use crate::{ClientError, Sasl};

mod io;
mod pending;
mod sasl;
mod scram;
mod throttle;
mod tls;
mod transport;
mod versions;

use pending::{Answer, Pending};
pub(crate) use tls::Tls;
pub use transport::{Session, Transport, TypedRequest};
use versions::BrokerVersions;

/// The most requests in flight on one connection.
const MAX_IN_FLIGHT: usize = 1_000;

#[derive(Debug, Clone)]
pub(crate) struct ConnectionOptions {
    pub(crate) client_id: Arc<str>,
    pub(crate) clock: SharedClock,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) max_response_bytes: usize,
    pub(crate) tls: Option<Tls>,
    pub(crate) sasl: Option<Sasl>,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) departures: DepartureWatch,
}

/// A handle of a connection to a broker. The connection closes when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    inner: Arc<Inner>,
}

struct Inner {
    link: Arc<Link>,
    options: ConnectionOptions,
    outgoing: mpsc::UnboundedSender<Outgoing>,
    /// Replaces the socket for a broker in this process.
    session: Option<Box<dyn Session>>,
    next_correlation_id: AtomicI32,
    versions: OnceLock<BrokerVersions>,
    /// When the SASL session expires, on the options' clock.
    expires: Mutex<Option<Duration>>,
    _tasks: Option<[TaskGuard<()>; 2]>,
}

/// The state that the handle shares with the reader and writer tasks.
struct Link {
    address: Arc<str>,
    in_flight: AtomicUsize,
    is_stale: AtomicBool,
    failure: OnceLock<ClientError>,
    throttled_until: Mutex<Duration>,
    closed: watch::Sender<bool>,
}

impl Link {
    fn new(address: Arc<str>) -> Self {
        Self {
            address,
            in_flight: AtomicUsize::new(0),
            is_stale: AtomicBool::new(false),
            failure: OnceLock::new(),
            throttled_until: Mutex::default(),
            closed: watch::Sender::new(false),
        }
    }

    /// Closes the connection. Only the first reason is reported to callers.
    fn fail(&self, reason: impl Into<Arc<str>>) {
        let _ = self.failure.set(ClientError::Disconnected {
            address: Arc::clone(&self.address),
            reason: reason.into(),
        });
        self.closed.send_replace(true);
    }

    fn failure(&self) -> ClientError {
        self.failure.get().cloned().unwrap_or(ClientError::Closed)
    }

    /// The error for a request beyond [`MAX_IN_FLIGHT`].
    fn too_many_requests(&self) -> ClientError {
        ClientError::Disconnected {
            address: Arc::clone(&self.address),
            reason: format!("{MAX_IN_FLIGHT} requests are already in flight").into(),
        }
    }

    async fn closed(&self) {
        let _ = self.closed.subscribe().wait_for(|closed| *closed).await;
    }
}

/// A request that is queued for the socket.
struct Outgoing {
    segments: Vec<Bytes>,
    waiter: Option<Waiter>,
    /// Notified when a request that gets no response has been written.
    left: Option<oneshot::Sender<()>>,
}

/// The recipient of the next response.
struct Waiter {
    correlation_id: i32,
    answer: oneshot::Sender<Bytes>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("address", &self.inner.link.address)
            .field("closed", &self.is_closed())
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Connects, negotiates API versions and authenticates.
    #[inline(never)]
    pub(crate) fn open<'a>(
        address: &'a HostPort,
        options: &'a ConnectionOptions,
    ) -> futures_util::future::BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(Self::connect(address, options))
    }

    async fn connect(address: &HostPort, options: &ConnectionOptions) -> Result<Self, ClientError> {
        let name: Arc<str> = address.to_string().into();
        let transport = options.transport.as_ref();
        let session = transport.and_then(|one| one.open(address, &options.client_id));
        if let Some(session) = session {
            return Self::over(session, name, options).await;
        }
        let failed = |reason: String| ClientError::Connect {
            address: Arc::clone(&name),
            reason: reason.into(),
        };
        let dial = async {
            let stream = connect(address, options).await?;
            stream.set_nodelay(true)?;
            odeon_kernel::socket::keep_alive(&stream)?;
            let Some(tls) = &options.tls else {
                let (reader, writer) = stream.into_split();
                return Ok(Self::start(reader, writer, Arc::clone(&name), options));
            };
            let stores = transport.and_then(|one| one.stores());
            let stream = tls.connect(stream, &address.host, stores).await?;
            let (reader, writer) = tokio::io::split(stream);
            Ok(Self::start(reader, writer, Arc::clone(&name), options))
        };
        let dial =
            options.departures.guard(&*options.clock, &name, ApiKey::ApiVersions, Box::pin(dial));
        let connection = clock::timeout(&*options.clock, options.connect_timeout, dial)
            .await
            .map_err(|_| failed(format!("timed out after {:?}", options.connect_timeout)))?
            .map_err(|reason| failed(reason.to_owned()))?
            .map_err(|error: std::io::Error| match tls::is_tls_error(&error) {
                false => failed(error.to_string()),
                true => ClientError::Distrusted {
                    address: Arc::clone(&name),
                    reason: error.to_string().into(),
                },
            })?;
        let versions = versions::negotiate(&connection).await?;
        let _ = connection.inner.versions.set(versions);
        connection.authenticate().await?;
        Ok(connection)
    }

    /// Logs in, or renews the login (KIP-368), if the client uses SASL. No other request may be in flight.
    pub(crate) async fn authenticate(&self) -> Result<(), ClientError> {
        let options = &self.inner.options;
        if let Some(sasl) = &options.sasl {
            let lifetime = sasl::authenticate(self, sasl).await?;
            // The login counts as expired early, so that the expiry interrupts no request.
            let expires = lifetime.map(|lifetime| options.clock.monotonic() + lifetime * 9 / 10);
            *locks::lock(&self.inner.expires) = expires;
        }
        Ok(())
    }

    fn start(
        reader: impl AsyncRead + Unpin + Send + 'static,
        writer: impl AsyncWrite + Unpin + Send + 'static,
        address: Arc<str>,
        options: &ConnectionOptions,
    ) -> Self {
        let (outgoing, queue) = mpsc::unbounded_channel();
        let (waiters_in, waiters) = mpsc::unbounded_channel();
        let link = Arc::new(Link::new(address));
        let writer = io::write_requests(writer, queue, waiters_in, Arc::clone(&link));
        let limit = options.max_response_bytes;
        let reader = io::read_responses(reader, waiters, limit, Arc::clone(&link));
        let tasks = [TaskGuard::spawn(writer), TaskGuard::spawn(reader)];
        Self::assemble(link, options, outgoing, None, Some(tasks))
    }

    fn assemble(
        link: Arc<Link>,
        options: &ConnectionOptions,
        outgoing: mpsc::UnboundedSender<Outgoing>,
        session: Option<Box<dyn Session>>,
        tasks: Option<[TaskGuard<()>; 2]>,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                link,
                options: options.clone(),
                outgoing,
                session,
                next_correlation_id: AtomicI32::new(0),
                versions: OnceLock::new(),
                expires: Mutex::default(),
                _tasks: tasks,
            }),
        }
    }

    pub(crate) fn address(&self) -> &Arc<str> {
        &self.inner.link.address
    }

    /// Whether the connection is closed or about to expire, so that new requests need another one.
    pub(crate) fn is_closed(&self) -> bool {
        let inner = &self.inner;
        let is_over = |expires: Duration| inner.options.clock.monotonic() >= expires;
        locks::lock(&inner.expires).is_some_and(is_over) || self.has_ended()
    }

    /// Whether the requests in flight will get no response.
    pub(crate) fn has_ended(&self) -> bool {
        let session = self.inner.session.as_ref();
        self.inner.link.failure.get().is_some()
            || session.is_some_and(|session| session.is_closed())
    }

    /// Whether the broker may be cut off: its last metadata named no controller, or a lookup was abandoned.
    pub(crate) fn is_stale(&self) -> bool {
        self.inner.link.is_stale.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stale(&self, is_stale: bool) {
        self.inner.link.is_stale.store(is_stale, Ordering::Relaxed);
    }

    pub(crate) fn versions(&self) -> &BrokerVersions {
        self.inner.versions.get_or_init(BrokerVersions::default)
    }

    /// The newest version of `R` that both sides support, at most `limit`.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`] if there is none.
    pub(crate) fn version_up_to<R: Request>(&self, limit: i16) -> Result<i16, ClientError> {
        let ours = R::KEY.stable_versions();
        let newest = limit.min(*ours.end());
        self.versions().choose(R::KEY, *ours.start(), newest).ok_or_else(|| {
            ClientError::Unsupported { address: Arc::clone(self.address()), api: R::KEY }
        })
    }

    /// Queues a request, which is sent after those queued before it.
    ///
    /// # Errors
    /// The connection is closed, too many requests are in flight, or the request cannot be encoded in `version`.
    pub(crate) fn submit<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<Pending<R>, ClientError> {
        let answer = match &self.inner.session {
            None => Answer::Frame(self.submit_frame(request, version)?),
            Some(session) => Answer::Value(self.submit_typed(&**session, request, version)?),
        };
        Ok(Pending::new(answer, version, self.clone()))
    }

    /// Queues a request that gets no response, such as `Produce` with `acks=0`, and waits until it is written.
    ///
    /// # Errors
    /// As [`Connection::submit`], or the write times out, which closes the connection.
    pub(crate) fn submit_unanswered<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<(), ClientError>> + Send + use<R>, ClientError> {
        let (left, has_left) = oneshot::channel();
        if let Some(session) = &self.inner.session {
            self.submit_typed(&**session, request, version)?;
            let _ = left.send(());
        } else {
            let (_, segments) = self.encode(request, version)?;
            self.queue(Outgoing { segments, waiter: None, left: Some(left) })?;
        }
        let connection = self.clone();
        Ok(async move { connection.wait_for(R::KEY, has_left, timeout).await })
    }

    /// Sends a request in the newest common version, and waits for its response until the request timeout.
    ///
    /// Cancel safe: the request is still sent, and its response is ignored.
    ///
    /// # Errors
    /// There is no common version, the request times out, the connection closes, or the response is malformed.
    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let version = self.version_up_to::<R>(i16::MAX)?;
        self.call_at(request, version, self.inner.options.request_timeout).await
    }

    /// As [`Connection::call`], in a version and with a timeout of the caller's choice.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub(crate) async fn call_at<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        self.wait_for_quota(R::KEY, timeout).await?;
        self.submit(request, version)?.wait(timeout).await
    }

    fn submit_frame<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<oneshot::Receiver<Bytes>, ClientError> {
        let (correlation_id, segments) = self.encode(request, version)?;
        let (answer, receiver) = oneshot::channel();
        let waiter = Some(Waiter { correlation_id, answer });
        let link = &self.inner.link;
        if link.in_flight.fetch_add(1, Ordering::Relaxed) >= MAX_IN_FLIGHT {
            link.in_flight.fetch_sub(1, Ordering::Relaxed);
            return Err(link.too_many_requests());
        }
        self.queue(Outgoing { segments, waiter, left: None })?;
        Ok(receiver)
    }

    fn encode<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<(i32, Vec<Bytes>), ClientError> {
        let correlation_id = self.inner.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let client_id = Some(&*self.inner.options.client_id);
        let segments = encode_request(correlation_id, client_id, version, request)?;
        Ok((correlation_id, segments))
    }

    fn queue(&self, outgoing: Outgoing) -> Result<(), ClientError> {
        if let Some(failure) = self.inner.link.failure.get() {
            return Err(failure.clone());
        }
        let queued = self.inner.outgoing.send(outgoing);
        queued.map_err(|_| {
            // For example, its runtime has shut down. The pool then opens a new connection.
            let link = &self.inner.link;
            link.fail("the connection's I/O tasks stopped");
            link.failure()
        })
    }
}

/// Connects to the first of a host's addresses that accepts in time.
async fn connect(address: &HostPort, options: &ConnectionOptions) -> std::io::Result<TcpStream> {
    let found = lookup_host((address.host.as_str(), address.port)).await?;
    let found: Vec<_> = found.collect();
    let share = options.connect_timeout / u32::try_from(found.len().max(1)).unwrap_or(u32::MAX);
    let mut outcome = Err(std::io::ErrorKind::AddrNotAvailable.into());
    for one in found {
        let stream = clock::timeout(&*options.clock, share, TcpStream::connect(one)).await;
        outcome = stream.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

#[cfg(test)]
mod tests;
