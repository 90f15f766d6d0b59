//! One client's connection: read frames, keep their order, answer.
//!
//! ```text
//! handshake --> authenticate --> serve --> closed
//! ```
//!
//! On a plaintext listener the first two states are skipped. [`crate::login`] has the second, and re-authentication.
//!
//! **Order.** Answers leave in request order. Produce overlaps only with Produce: its batches are
//! handed to their leaders in arrival order and the answers are awaited behind; those that must ask a
//! transaction's coordinator first let nothing pass. OffsetCommit overlaps with OffsetCommit in the same
//! way. Any other request starts after all before it were answered, and nothing starts behind it.
//!
//! One task serves a connection. It reads frames, starts their requests, and sends the answers that are
//! ready together. When the client goes, the requests that wait (parked fetches, joins) are dropped; an
//! append that was handed to its leader goes on.

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::MessageCounter;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::context::{GatewayState, Peer};
use crate::dispatch::{self, Outcome};
use crate::frame::{Frame, FrameError, Frames};
use crate::local::Arrival;
use crate::login::{self, ListenerSasl, PendingLogin, Screening, Session};
use crate::response_writer::{self, Outlet};

/// Limits of one connection.
#[derive(Debug, Clone)]
pub struct ConnectionLimits {
    /// The largest frame, `socket.request.max.bytes`.
    pub frame_bytes: usize,
    /// Request bytes in flight on this connection; a larger frame is admitted alone.
    pub in_flight_bytes: usize,
    /// Requests in flight on this connection.
    pub in_flight_requests: usize,
    /// How long a connection may stay silent, `connections.max.idle.ms`.
    pub idle: Duration,
}

/// A request that was started.
pub(crate) struct Started {
    /// What becomes of it.
    pub(crate) outcome: Pin<Box<dyn Future<Output = Outcome> + Send>>,
    /// Whether it is dropped when the client goes.
    pub(crate) cancellable: bool,
    /// Whether the next request of the same API may start before it is answered.
    pub(crate) overlaps: bool,
}

/// Serves a connection until the client goes, a frame is broken, or it was silent for too long.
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
    // The stream keeps what was read of a frame while others are looked after.
    let frames = stream::unfold(frames, |mut frames| async move {
        let frame = frames.next(frame_bytes, budget).await;
        Some((frame.map(Arrival::Frame), frames))
    });
    serve_arrivals(frames, write, gateway, peer, limits, is_receiving, login).await;
}

/// Serves whoever sends `arrivals`; encoded answers go to `write`. Nobody is idle while `is_receiving`.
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
        answered_at: None,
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
    /// Requests without an answer yet, in their order.
    started: VecDeque<Started>,
    /// What has to wait until all before it are answered; nothing is read meanwhile.
    held: Option<Held>,
    /// When a request came or an answer left, monotonic.
    active_at: Duration,
    /// When the last answer left.
    answered_at: Option<Duration>,
    /// Counts requests as messages of the listener.
    requests: MessageCounter,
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
    Silent,
}

impl<W: Outlet> Connection<W> {
    async fn run(&mut self, arrivals: impl Stream<Item = Result<Arrival, FrameError>>) {
        let mut arrivals = pin!(arrivals);
        let clock = self.gateway.node.clock.clone();
        let mut silence = clock.sleep(self.limits.idle);
        loop {
            if self.started.is_empty() {
                match self.held.take() {
                    None => {}
                    Some(Held::Request(request)) => self.start(*request),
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
                outcome = first_outcome(&mut self.started) => Event::Outcome(outcome),
                Some(next) = arrivals.next(), if has_room && self.held.is_none() => Event::Arrival(next),
                () = &mut silence => Event::Silent,
            };
            match event {
                Event::Outcome(outcome) => {
                    if !self.answer(outcome).await {
                        return;
                    }
                }
                Event::Arrival(Ok(arrival)) => self.take(arrival),
                Event::Arrival(Err(error)) => {
                    self.note_end(&error);
                    return self.finish().await;
                }
                Event::Silent => match self.patience() {
                    Some(left) => silence = clock.sleep(left),
                    None => return,
                },
            }
        }
    }

    /// A request came: it starts now, or once all before it are answered.
    fn take(&mut self, arrival: Arrival) {
        let arrived = self.gateway.node.clock.monotonic();
        self.active_at = arrived;
        self.requests.add(1);
        let screening = self
            .login
            .as_ref()
            .map(|login| login.screen(arrival.api(), arrived));
        if let Some(screening @ (Screening::Authenticate | Screening::Close)) = screening {
            self.held = Some(match (screening, arrival) {
                (Screening::Authenticate, Arrival::Frame(frame)) => Held::Login(frame),
                _ => Held::Close,
            });
            return;
        }
        if let Some(api) = arrival.api() {
            let answered_at = self.answered_at.filter(|_| self.started.is_empty());
            let pause = answered_at.map(|answered_at| arrived.saturating_sub(answered_at));
            self.session.turnaround.note(api, pause);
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
            // An unknown API or version, or a broken header: as Kafka, close without an answer.
            self.count_error();
            self.held = Some(Held::Close);
            return;
        };
        let overlaps = self.session.overlapping == Some(request.api);
        if overlaps || self.started.is_empty() {
            self.start(request);
        } else {
            self.held = Some(Held::Request(Box::new(request)));
        }
    }

    fn start(&mut self, request: dispatch::Request) {
        let api = request.api;
        let started = dispatch::start(request);
        self.session.overlapping = started.overlaps.then_some(api);
        self.started.push_back(started);
    }

    /// Sends an answer, and those behind it that are ready too. False: the connection ends.
    async fn answer(&mut self, mut outcome: Outcome) -> bool {
        let (mut out, mut out_parts) = (Vec::new(), Vec::new());
        let mut muted = Duration::ZERO;
        let goes_on = loop {
            match outcome {
                Outcome::Answer {
                    segments,
                    parts,
                    throttle,
                } => {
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
            if !muted.is_zero() {
                break true;
            }
            match first_outcome(&mut self.started).now_or_never() {
                Some(next) => outcome = next,
                None => break true,
            }
        };
        let clock = &self.gateway.node.clock;
        let sent =
            response_writer::send(&mut self.write, out, out_parts, clock, self.limits.idle).await;
        if sent.is_err() || !goes_on {
            return false;
        }
        if !muted.is_zero() {
            clock.sleep(muted).await;
        }
        self.active_at = clock.monotonic();
        self.answered_at = Some(self.active_at);
        true
    }

    /// The client went, or what it sends cannot be read: appends are awaited and told, the rest is
    /// dropped.
    async fn finish(&mut self) {
        while let Some(first) = self.started.front_mut() {
            let outcome = match first.cancellable {
                true => first_outcome(&mut self.started).now_or_never(),
                false => Some(first_outcome(&mut self.started).await),
            };
            let Some(outcome) = outcome else { return };
            if !self.answer(outcome).await {
                return;
            }
        }
    }

    /// How much longer the connection may stay as it is. A client may be silent for the idle time while
    /// nothing is in flight, and a request may wait as long behind another one: nobody sees the client go
    /// meanwhile.
    fn patience(&self) -> Option<Duration> {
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
            self.gateway
                .tls
                .report_tls_on_plaintext(&self.peer, *announced);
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

/// What became of the first request, which is then no more among them; never, where there is none.
/// Cancel safe.
async fn first_outcome(started: &mut VecDeque<Started>) -> Outcome {
    let Some(first) = started.front_mut() else {
        return pending().await;
    };
    let outcome = first.outcome.as_mut().await;
    started.pop_front();
    outcome
}
