//! Passes a request to the handler of its API, and encodes the response.
//!
//! [`crate::apis`] lists what is served.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use odeon_kernel::budget::Permit;
use odeon_log::LogPart;
use odeon_protocol::{ApiKey, EncodeError, RequestHeader, messages as m};
use odeon_schema::{Allowance, DecodeError, Decoder, Message};
use tokio::sync::oneshot;

use crate::apis::route;
pub use crate::apis::{APIS, versions_of};
use crate::connection::Started;
use crate::context::{GatewayState, Peer, RequestContext};
use crate::frame::Frame;
use crate::handlers;
use crate::local::{Body, Value};
use crate::metrics::Answered;
use crate::quotas::Usage;
use crate::request_limits::max_request;
use crate::response::{ErrorCodes, Response};
use crate::response_budget::Account;
use crate::response_writer::memory_bytes;

/// The result of a request.
#[derive(Debug)]
pub enum Outcome {
    /// A response, and how long the connection is muted after it.
    Answer {
        /// The response's frame, in pieces. Empty if the client received the response as a value.
        segments: Vec<Bytes>,
        /// The file slices for the placeholders among the segments.
        parts: Vec<LogPart>,
        /// How long nothing is read from this connection.
        throttle: Duration,
    },
    /// The request has no response (acks=0).
    Nothing {
        /// How long nothing is read from this connection.
        throttle: Duration,
    },
    /// The connection is closed without a response.
    Close,
}

/// A connection's state between requests.
#[derive(Debug, Default)]
pub struct ConnectionState {
    /// The API whose next request may start before the previous one has its response.
    pub overlapping: Option<ApiKey>,
    client_id: Option<Arc<str>>,
    /// Whether records may go from their file to the socket.
    pub sends_parts: bool,
    /// What the connection holds of the response budget.
    pub memory: Arc<Account>,
}

/// A request whose header was understood.
#[derive(Debug)]
pub struct Request {
    pub(crate) api: ApiKey,
    pub(crate) context: RequestContext,
    pub(crate) body: Body,
    /// The request's part of the byte budget, held until the response.
    pub(crate) permit: Permit,
    /// Receives the response as a value, for a client in this process.
    pub(crate) to: Option<oneshot::Sender<Value>>,
    /// ApiVersions with an unsupported version, which gets a response of version 0 (KIP-511).
    pub(crate) unsupported_api_versions: bool,
}

impl Request {
    /// Reads a frame's header. `None`: an API or version that is not served, or a broken header.
    pub fn parse(
        gateway: &Arc<GatewayState>,
        peer: &Arc<Peer>,
        frame: Frame,
        arrived: Duration,
        state: &mut ConnectionState,
    ) -> Option<Self> {
        let api = frame.api()?;
        let version = i16::from_be_bytes(*frame.bytes.get(2..)?.first_chunk()?);
        let Some(served) = gateway.role_of(&peer.listener).versions_of(api) else {
            tracing::debug!(
                api = api.name(),
                listener = &*peer.listener,
                "client requested an API that the listener does not serve"
            );
            return None;
        };
        let unsupported = !served.contains(&version);
        if unsupported && api != ApiKey::ApiVersions {
            tracing::debug!(
                api = api.name(),
                version,
                "client requested an unsupported API version"
            );
            return None;
        }
        let header_version = if unsupported { 1 } else { api.request_header_version(version) };
        let mut body = Decoder::new(frame.bytes.clone());
        let header = RequestHeader::decode(&mut body, header_version).ok()?;
        let name = header.client_id.as_deref().unwrap_or_default();
        let client_id = match &state.client_id {
            Some(known) if **known == *name => known.clone(),
            _ => Arc::from(name),
        };
        state.client_id = Some(client_id.clone());
        let context = RequestContext {
            gateway: gateway.clone(),
            peer: peer.clone(),
            client_id,
            api_version: version,
            correlation_id: header.correlation_id,
            arrived,
            request_bytes: frame.bytes.len() as u64,
            parts: (state.sends_parts && api == ApiKey::Fetch).then(Arc::default),
            memory: state.memory.clone(),
        };
        Some(Self {
            api,
            context,
            body: Body::Encoded(body),
            permit: frame.permit,
            to: None,
            unsupported_api_versions: unsupported,
        })
    }
}

/// Starts a request. When this completes, the batches of a Produce have been sent to their leaders, and an
/// OffsetCommit to its coordinator. Not cancel safe.
pub(crate) fn start(request: Request) -> impl Future<Output = Started> {
    crate::quotas::timed(request, start_handler)
}

async fn start_handler(request: Request) -> Started {
    if request.unsupported_api_versions {
        let context = request.context;
        return Started {
            cancellable: true,
            overlaps: false,
            is_last: false,
            outcome: Box::pin(async move {
                let mut answer = handlers::api_versions::unsupported();
                let context = RequestContext { api_version: 0, ..context };
                let queue = since_arrival(&context);
                finish(&context, ApiKey::ApiVersions, queue, Some(&mut answer), None)
            }),
        };
    }
    if request.api == ApiKey::Produce {
        return Box::pin(produce(request)).await;
    }
    if request.api == ApiKey::OffsetCommit {
        return begun(route(request));
    }
    Started {
        outcome: match is_query(request.api) {
            true => Box::pin(query(request)),
            false => route(request),
        },
        cancellable: true,
        overlaps: false,
        is_last: false,
    }
}

/// Whether a request may have a large response, and can safely be handled twice.
fn is_query(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(api, Metadata | OffsetFetch | OffsetForLeaderEpoch | FindCoordinator)
        || api.name().contains("Describe")
        || api.name().starts_with("List")
}

/// Handles a query. If the budget lacks the memory for its response, drops the response, waits for that memory, and
/// handles the query again.
async fn query(request: Request) -> Outcome {
    let Body::Encoded(body) = &request.body else {
        return route(request).await;
    };
    let (body, context) = (Body::Encoded(body.clone()), &request.context);
    let outcome = route(Request {
        context: context.clone(),
        body,
        permit: context.gateway.budget.acquire(0).await,
        to: None,
        ..request
    })
    .await;
    let Outcome::Answer { segments, .. } = &outcome else {
        return outcome;
    };
    let (budget, bytes) = (&context.gateway.responses, memory_bytes(segments));
    if budget.try_charge(&context.memory, bytes) || budget.has_spare_overflow(bytes) {
        return outcome;
    }
    drop(outcome);
    budget.wait_for(&context.memory, bytes).await;
    route(request).await
}

pub(crate) type Running = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Polls a handler once, which sends the request to its actor. Later requests then queue after it and share its fsync.
/// Clients send thousands of commits without waiting for a response.
fn begun(mut running: Running) -> Started {
    let outcome = match (&mut running).now_or_never() {
        Some(outcome) => Box::pin(ready(outcome)),
        None => running,
    };
    Started { outcome, cancellable: true, overlaps: true, is_last: false }
}

/// Decodes a request within the limits, and returns its handler's future. Only this part is compiled for each API.
pub(crate) type Handler =
    for<'a> fn(&'a RequestContext, Body, Allowance) -> Result<Handling<'a>, DecodeError>;

pub(crate) type Handling<'a> = BoxFuture<'a, Box<dyn Response>>;

/// Decodes the body, runs the handler, and encodes its response.
pub(crate) fn run(request: Request, handler: Handler) -> Running {
    Box::pin(async move {
        let Request { api, context, body, permit, to, .. } = request;
        let queue = since_arrival(&context);
        let large = &context.gateway.large_requests;
        let (handling, _large) = match large.decode(api, &context, body, handler).await {
            Ok(decoded) => decoded,
            Err(error) => return undecodable(api, &context, &error),
        };
        // The client chooses how long these wait, so they must not hold the budget meanwhile.
        let may_wait = matches!(
            api,
            ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup
        );
        let permit = (!may_wait).then_some(permit);
        let mut answer = handling.await;
        drop(permit);
        finish(&context, api, queue, Some(&mut *answer), to)
    })
}

fn undecodable(api: ApiKey, context: &RequestContext, error: &DecodeError) -> Outcome {
    crate::request_limits::warn_if_exceeded(context, api, error);
    broken(api, context, error)
}

fn broken(api: ApiKey, context: &RequestContext, error: &dyn std::fmt::Display) -> Outcome {
    tracing::debug!(api = api.name(), version = context.api_version, %error, "received a malformed request");
    Outcome::Close
}

fn since_arrival(context: &RequestContext) -> Duration {
    let now = context.node().clock.monotonic();
    now.saturating_sub(context.arrived)
}

/// Applies quotas, counts and logs the request, and encodes the response or passes it to `to`. `queue` is how long the
/// request waited for its handler.
fn finish(
    context: &RequestContext,
    api: ApiKey,
    queue: Duration,
    answer: Option<&mut dyn Response>,
    to: Option<oneshot::Sender<Value>>,
) -> Outcome {
    let (gateway, node) = (&context.gateway, context.node());
    let now = node.clock.monotonic();
    let total = now.saturating_sub(context.arrived);
    let waits =
        |answer: &dyn Response| handlers::mutations::waits(api, context.api_version, answer);
    let throttle = context.throttle(Usage {
        api,
        record_bytes: answer.as_deref().map_or(0, Response::record_bytes),
        waits_for_mutations: answer.as_deref().is_some_and(waits),
    });
    let mut error = false;
    let outcome = match answer {
        None => Outcome::Nothing { throttle },
        Some(answer) => {
            error = gateway.metrics.record_errors(api, answer.errors());
            if !throttle.is_zero() {
                answer
                    .set_throttle_time_ms(i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX));
            }
            match to {
                None => encode(context, api, answer, throttle),
                Some(to) => {
                    context.memory.sent(answer.record_bytes() as usize, Duration::ZERO);
                    // The client may have stopped waiting.
                    let _ = to.send(answer.take_value());
                    Outcome::Answer { segments: Vec::new(), parts: Vec::new(), throttle }
                }
            }
        }
    };
    let response_bytes = match &outcome {
        Outcome::Answer { segments, .. } => segments.iter().map(|s| s.len() as u64).sum(),
        _ => 0,
    };
    let request_bytes = context.request_bytes;
    let answered = Answered { api, error, request_bytes, response_bytes, queue, total };
    gateway.metrics.record(&answered);
    if gateway.request_log {
        tracing::info!(
            api = api.name(),
            version = context.api_version,
            client = &*context.client_id,
            error,
            "request"
        );
    }
    outcome
}

fn encode(
    context: &RequestContext,
    api: ApiKey,
    answer: &dyn Response,
    throttle: Duration,
) -> Outcome {
    let version = context.api_version;
    match answer.to_frame(context.correlation_id, api, version) {
        Ok(segments) => Outcome::Answer {
            segments,
            parts: context.parts.as_ref().map_or_else(Vec::new, |p| p.take()),
            throttle,
        },
        // A name that is not UTF-8 grows when it is decoded, and may then be too long for a response.
        Err(error @ EncodeError::StringTooLong(_)) => broken(api, context, &error),
        Err(error) => {
            tracing::error!(api = api.name(), version, %error, "failed to encode a response");
            Outcome::Close
        }
    }
}

/// Sends the batches to their leaders, in arrival order. The outcome awaits only the acknowledgements. If a
/// transaction coordinator must verify a batch first, the next Produce has to wait.
async fn produce(request: Request) -> Started {
    let Request { api, context, body, mut permit, to, .. } = request;
    let queue = since_arrival(&context);
    let decoded = match body.read::<m::ProduceRequest>(max_request(api), context.api_version) {
        Ok(decoded) => decoded,
        Err(error) => {
            let outcome = undecodable(api, &context, &error);
            return Started {
                outcome: Box::pin(async move { outcome }),
                cancellable: false,
                overlaps: false,
                is_last: false,
            };
        }
    };
    let acks = decoded.acks;
    let pending = {
        let begin = std::pin::pin!(handlers::produce::begin(&context, decoded, &mut permit));
        let batcher = context.node().routing.batcher();
        batcher.sending(context.request_bytes as usize, begin).await
    };
    let is_last = pending.has_timed_out;
    let overlaps = pending.is_appended() && !pending.is_inflated;
    let outcome = Box::pin(async move {
        let mut answer = pending.answer(&context).await;
        drop(permit);
        match (acks, handlers::produce::failed(&answer)) {
            // With acks=0, closing the connection is the only way to report a failure.
            (0, true) => {
                context.gateway.metrics.record_errors(api, answer.errors());
                finish(&context, api, queue, None, None);
                Outcome::Close
            }
            (0, false) => finish(&context, api, queue, None, None),
            _ => finish(&context, api, queue, Some(&mut answer), to),
        }
    });
    Started { outcome, cancellable: false, overlaps, is_last }
}
