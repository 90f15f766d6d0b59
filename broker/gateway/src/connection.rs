//! One client's connection: reads requests, starts them, and sends their responses in order.
//!
//! ```text
//! handshake --> authenticate --> serve --> closed
//! ```
//!
//! On a plaintext listener the first two states are skipped. [`crate::login`] has the second, and re-authentication.
//!
//! **Order.** Responses are sent in request order. Produce overlaps only with Produce: its batches reach their leaders
//! in arrival order, and the acknowledgements are awaited afterwards. A batch that a transaction coordinator must
//! verify blocks later requests. OffsetCommit overlaps with OffsetCommit in the same way. Any other request runs
//! alone.
//!
//! One task serves a connection, and combines the responses that are ready into one write. When the client
//! disconnects, waiting requests such as fetches and joins are dropped, but appends continue. The same happens when
//! the client's user is removed.

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::MessageCounter;
use odeon_protocol::ApiKey;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::context::{GatewayState, Peer};
use crate::dispatch::{self, Outcome};
use crate::frame::{Frame, FrameError, Frames};
use crate::local::Arrival;
use crate::login::{self, ListenerSasl, PendingLogin, Screening, Session};
use crate::response_budget::SMALL_BYTES;
use crate::response_writer::{Outlet, memory_bytes, send_charged};

/// Limits of one connection.
#[derive(Debug, Clone)]
pub struct ConnectionLimits {
    /// The largest frame, `socket.request.max.bytes`.
    pub frame_bytes: usize,
    /// Request bytes in flight on this connection; a larger frame is admitted alone.
    pub in_flight_bytes: usize,
    /// Requests in flight on this connection.
    pub in_flight_requests: usize,
    /// How long a connection may be idle, `connections.max.idle.ms`.
    pub idle: Duration,
}

/// A request that was started.
pub(crate) struct Started {
    /// The request's result.
    pub(crate) outcome: Pin<Box<dyn Future<Output = Outcome> + Send>>,
    /// Whether it is dropped when the client disconnects.
    pub(crate) cancellable: bool,
    /// Whether the next request of the same API may start before this one has its response.
    pub(crate) overlaps: bool,
    /// Whether the connection is closed after its response, without starting another request.
    pub(crate) is_last: bool,
}

/// Serves a connection until the client disconnects, sends a malformed frame, or is idle for too long.
pub async fn serve<S>(stream: S, gateway: Arc<GatewayState>, peer: Peer, limits: ConnectionLimits)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (read, write) = tokio::io::split(stream);
    serve_split(read, write, gateway, peer, limits).await;
}

/// As [`serve`], over two halves.
pub async fn serve_split<R, W>(
    read: R,
    write: W,
    gateway: Arc<GatewayState>,
    peer: Peer,
    limits: ConnectionLimits,
) where
    R: AsyncRead + Send + Unpin + 'static,
    W: Outlet + Send + 'static,
{
    let frames = Frames::new(read, gateway.node.clock.clone());
    serve_frames(frames, write, gateway, peer, limits, None).await;
}

/// As [`serve_split`], for a connection to a secured listener. With `sasl`, the client must log in before `pending`
/// runs out, and the login decides its principal.
pub async fn serve_secured<R, W>(
    read: R,
    mut write: W,
    gateway: Arc<GatewayState>,
    peer: Peer,
    limits: ConnectionLimits,
    sasl: Option<Arc<ListenerSasl>>,
    mut pending: PendingLogin,
) where
    R: AsyncRead + Send + Unpin + 'static,
    W: Outlet + Send + 'static,
{
    let mut frames = Frames::new(read, gateway.node.clock.clone());
    let (login, peer) = match sasl {
        None => (None, peer),
        Some(sasl) => {
            let login = Box::pin(login::log_in(&mut frames, &mut write, &gateway, sasl, peer));
            let Some((login, peer)) = pending.guard(login).await.flatten() else {
                pending.guard(write.shutdown()).await;
                return;
            };
            (Some(Box::new(login)), peer)
        }
    };
    drop(pending);
    serve_frames(frames, write, gateway, peer, limits, login).await;
}

async fn serve_frames<R: AsyncRead + Unpin, W: Outlet>(
    frames: Frames<R>,
    write: W,
    gateway: Arc<GatewayState>,
    peer: Peer,
    limits: ConnectionLimits,
    login: Option<Box<Session>>,
) {
    let budget = gateway.budget.child(limits.in_flight_bytes as u64);
    let (budget, frame_bytes) = (&budget, limits.frame_bytes);
    let is_receiving = frames.is_receiving();
    // The stream keeps a partly read frame while the connection handles other events.
    let frames = stream::unfold(frames, |mut frames| async move {
        let frame = frames.next(frame_bytes, budget).await;
        Some((frame.map(Arrival::Frame), frames))
    });
    serve_arrivals(frames, write, gateway, peer, limits, is_receiving, login).await;
}

/// Serves `arrivals`, and sends encoded responses to `write`. The client is not idle while `is_receiving`.
pub(crate) async fn serve_arrivals<W: Outlet>(
    arrivals: impl Stream<Item = Result<Arrival, FrameError>>,
    write: W,
    gateway: Arc<GatewayState>,
    peer: Peer,
    limits: ConnectionLimits,
    is_receiving: Arc<AtomicBool>,
    login: Option<Box<Session>>,
) {
    let active_at = gateway.node.clock.monotonic();
    let mut session = dispatch::ConnectionState::default();
    session.sends_parts = write.socket().is_some();
    let mut connection = Connection {
        gateway,
        peer: Arc::new(peer),
        limits,
        is_receiving,
        login,
        session,
        write,
        started: VecDeque::new(),
        held: None,
        active_at,
        requests: MessageCounter::current(),
    };
    connection.run(arrivals).await;
    let _ = connection.write.shutdown().await;
}

struct Connection<W> {
    gateway: Arc<GatewayState>,
    peer: Arc<Peer>,
    limits: ConnectionLimits,
    is_receiving: Arc<AtomicBool>,
    /// The SASL session, on a listener that has one.
    login: Option<Box<Session>>,
    write: W,
    session: dispatch::ConnectionState,
    /// Requests in flight, in arrival order.
    started: VecDeque<Started>,
    /// Waits until no request is in flight. Nothing is read meanwhile.
    held: Option<Held>,
    /// When a request last arrived or a response was last sent, on the monotonic clock.
    active_at: Duration,
    /// Counts requests as messages of the listener.
    requests: MessageCounter,
}

impl<W> Drop for Connection<W> {
    fn drop(&mut self) {
        self.gateway.share_sessions.disconnect(&self.peer);
    }
}

enum Held {
    Request(Box<dispatch::Request>),
    /// A step of a re-authentication.
    Login(Frame),
    /// The end of the connection.
    Close,
}

enum Event {
    Outcome(Outcome),
    Arrival(Result<Arrival, FrameError>),
    Idle,
    Revoked,
}

impl<W: Outlet> Connection<W> {
    async fn run(&mut self, arrivals: impl Stream<Item = Result<Arrival, FrameError>>) {
        let mut arrivals = pin!(arrivals);
        let clock = self.gateway.node.clock.clone();
        let mut idle_timer = clock.sleep(self.limits.idle);
        loop {
            if self.started.is_empty() {
                match self.held.take() {
                    None => {}
                    Some(Held::Request(request)) => self.start(*request).await,
                    Some(Held::Login(frame)) => {
                        let Some(login) = &mut self.login else { return };
                        let step = Box::pin(login.receive(frame, &mut self.write));
                        if timeout(&*clock, self.limits.idle, step).await.ok() != Some(true) {
                            return;
                        }
                    }
                    Some(Held::Close) => return,
                }
            }
            let has_room = self.started.len() < self.limits.in_flight_requests.max(1);
            let event = tokio::select! {
                biased;
                () = revoked(self.login.as_deref_mut()) => Event::Revoked,
                outcome = first_outcome(&mut self.started) => Event::Outcome(outcome),
                Some(next) = arrivals.next(), if has_room && self.held.is_none() => Event::Arrival(next),
                () = &mut idle_timer => Event::Idle,
            };
            match event {
                Event::Outcome(outcome) => {
                    if !self.respond(outcome).await {
                        return;
                    }
                }
                Event::Arrival(Ok(arrival)) => self.take(arrival).await,
                Event::Arrival(Err(error)) => {
                    self.note_end(&error);
                    return self.finish().await;
                }
                Event::Revoked => {
                    let Peer { host, principal, .. } = &*self.peer;
                    tracing::info!(
                        host,
                        ?principal,
                        "closing a connection whose user or delegation token was removed"
                    );
                    return self.finish().await;
                }
                Event::Idle => match self.idle_time_left() {
                    Some(left) => idle_timer = clock.sleep(left),
                    None => return,
                },
            }
        }
    }

    /// Starts a request, or holds it until the earlier ones have their responses.
    async fn take(&mut self, arrival: Arrival) {
        let arrived = self.gateway.node.clock.monotonic();
        self.active_at = arrived;
        self.requests.add(1);
        let screening = self.login.as_ref().map(|login| login.screen(arrival.api(), arrived));
        if let Some(screening @ (Screening::Authenticate | Screening::Close)) = screening {
            self.held = Some(match (screening, arrival) {
                (Screening::Authenticate, Arrival::Frame(frame)) => Held::Login(frame),
                _ => Held::Close,
            });
            return;
        }
        let (gateway, peer) = (&self.gateway, &self.peer);
        let request = match arrival {
            Arrival::Frame(frame) => {
                dispatch::Request::parse(gateway, peer, frame, arrived, &mut self.session)
            }
            Arrival::Value(request, permit) => {
                request.admit(permit, gateway, peer, arrived, &self.session)
            }
        };
        let Some(request) = request else {
            // Like Kafka, close without a response after an unknown API or version, or a malformed header.
            self.count_error();
            self.held = Some(Held::Close);
            return;
        };
        let overlaps = self.session.overlapping == Some(request.api);
        if overlaps || self.started.is_empty() {
            self.start(request).await;
        } else {
            self.held = Some(Held::Request(Box::new(request)));
        }
    }

    async fn start(&mut self, request: dispatch::Request) {
        let api = request.api;
        let mut started = dispatch::start(request).await;
        // Users who remove themselves still get the response.
        started.cancellable &= api != ApiKey::AlterUserScramCredentials;
        self.session.overlapping = started.overlaps.then_some(api);
        if started.is_last {
            self.held = Some(Held::Close);
        }
        self.started.push_back(started);
    }

    /// Sends a response, with the following ones that are ready. Returns false if the connection must be closed.
    async fn respond(&mut self, mut outcome: Outcome) -> bool {
        let (mut out, mut out_parts) = (Vec::new(), Vec::new());
        let (mut muted, mut bytes) = (Duration::ZERO, 0);
        let stays_open = loop {
            match outcome {
                Outcome::Answer { segments, parts, throttle } => {
                    bytes += memory_bytes(&segments);
                    out.extend(segments);
                    out_parts.extend(parts);
                    muted = throttle;
                }
                Outcome::Nothing { throttle } => muted = throttle,
                Outcome::Close => {
                    self.count_error();
                    break false;
                }
            }
            if !muted.is_zero() || bytes >= SMALL_BYTES {
                break true;
            }
            match first_outcome(&mut self.started).now_or_never() {
                Some(next) => outcome = next,
                None => break true,
            }
        };
        let clock = &self.gateway.node.clock;
        let sent = send_charged(
            &mut self.write,
            out,
            out_parts,
            &self.gateway,
            &self.peer,
            &self.session.memory,
            self.limits.idle,
        )
        .await;
        if sent.is_err() || !stays_open {
            return false;
        }
        if !muted.is_zero() {
            clock.sleep(muted).await;
        }
        self.active_at = clock.monotonic();
        true
    }

    /// After the last readable request, awaits and acknowledges the appends in flight, and drops other requests.
    async fn finish(&mut self) {
        while let Some(first) = self.started.front_mut() {
            let outcome = match first.cancellable {
                true => first_outcome(&mut self.started).now_or_never(),
                false => Some(first_outcome(&mut self.started).await),
            };
            let Some(outcome) = outcome else { return };
            if !self.respond(outcome).await {
                return;
            }
        }
    }

    /// The time until the connection is closed as idle. The timeout also applies while a request is held, because a
    /// disconnect is not noticed then.
    fn idle_time_left(&self) -> Option<Duration> {
        let is_receiving = self.is_receiving.load(Ordering::Relaxed);
        if self.held.is_none() && (is_receiving || !self.started.is_empty()) {
            return Some(self.limits.idle);
        }
        let silent = self.gateway.node.clock.monotonic() - self.active_at;
        let left = self.limits.idle.checked_sub(silent)?;
        (!left.is_zero()).then_some(left)
    }

    fn note_end(&self, error: &FrameError) {
        if let FrameError::Size { announced, .. } = error {
            self.gateway.tls.report_tls_on_plaintext(&self.peer, *announced);
            self.count_error();
        }
        if !matches!(error, FrameError::Closed) {
            tracing::debug!(host = self.peer.host, %error, "client connection closed");
        }
    }

    fn count_error(&self) {
        let errors = &self.gateway.metrics.protocol_errors;
        errors.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits until the credential of a login is removed. Cancel safe.
async fn revoked(login: Option<&mut Session>) {
    match login {
        Some(login) => login.revocation.wait().await,
        None => pending().await,
    }
}

/// Awaits and removes the first request. Never returns if there is none. Cancel safe.
async fn first_outcome(started: &mut VecDeque<Started>) -> Outcome {
    let Some(first) = started.front_mut() else {
        return pending().await;
    };
    let outcome = first.outcome.as_mut().await;
    started.pop_front();
    outcome
}
