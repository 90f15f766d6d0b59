//! From an API key and version to a handler, and from its answer back to bytes.
//!
//! [`crate::apis`] lists what is served.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use odeon_kernel::budget::Permit;
use odeon_log::LogPart;
use odeon_protocol::{ApiKey, EncodeError, RequestHeader, messages as m};
use odeon_schema::{Decoder, Message};
use tokio::sync::oneshot;

use crate::apis::route;
pub use crate::apis::{APIS, versions_of};
use crate::connection::Started;
use crate::context::{GatewayState, Peer, RequestContext};
use crate::fetch_size::Turnaround;
use crate::frame::Frame;
use crate::handlers;
use crate::local::{Body, Value};
use crate::metrics::Answered;
use crate::quotas::Usage;
use crate::response::{ErrorCodes, Response};

/// What becomes of a request.
#[derive(Debug)]
pub enum Outcome {
    /// An answer, and how long the connection is muted after it.
    Answer {
        /// The response's frame, in pieces; none, where it was given to the client as a value.
        segments: Vec<Bytes>,
        /// What the holes among them are filled with.
        parts: Vec<LogPart>,
        /// How long nothing is read from this connection.
        throttle: Duration,
    },
    /// The request wants no answer (acks=0).
    Nothing {
        /// How long nothing is read from this connection.
        throttle: Duration,
    },
    /// The connection is closed without an answer.
    Close,
}

/// What the reader remembers between requests.
#[derive(Debug, Default)]
pub struct ConnectionState {
    /// The API whose next request may start before the last one is answered.
    pub overlapping: Option<ApiKey>,
    client_id: Option<Arc<str>>,
    /// How soon the client comes back.
    pub turnaround: Turnaround,
    /// Whether records may go from their file to the socket.
    pub sends_parts: bool,
}

/// A request whose header was understood.
#[derive(Debug)]
pub struct Request {
    pub(crate) api: ApiKey,
    pub(crate) context: RequestContext,
    pub(crate) body: Body,
    /// The budget it is charged to until it is answered.
    pub(crate) permit: Permit,
    /// Where the answer goes if it is not to be encoded.
    pub(crate) to: Option<oneshot::Sender<Value>>,
    /// ApiVersions with a version that is not served: answered in version 0 (KIP-511).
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
        let header_version = if unsupported {
            1
        } else {
            api.request_header_version(version)
        };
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
            worthwhile_bytes: state.turnaround.worthwhile_bytes(),
            parts: (state.sends_parts && api == ApiKey::Fetch).then(Arc::default),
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

/// Starts a request: when this returns, the batches of a Produce are with their leaders, and an OffsetCommit
/// is with its group's coordinator.
pub(crate) fn start(request: Request) -> Started {
    crate::quotas::timed(request, start_handler)
}

fn start_handler(request: Request) -> Started {
    if request.unsupported_api_versions {
        let context = request.context;
        return Started {
            cancellable: true,
            overlaps: false,
            outcome: Box::pin(async move {
                let answer = handlers::api_versions::unsupported();
                let context = RequestContext {
                    api_version: 0,
                    ..context
                };
                let queue = since_arrival(&context);
                finish(&context, ApiKey::ApiVersions, queue, Some(answer), None)
            }),
        };
    }
    if request.api == ApiKey::Produce {
        return produce(request);
    }
    if request.api == ApiKey::OffsetCommit {
        return begun(route(request));
    }
    Started {
        outcome: route(request),
        cancellable: true,
        overlaps: false,
    }
}

pub(crate) type Running = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// A request whose handler first hands it to an actor and then only waits: the next ones come behind it
/// there, and share its sync. Clients send thousands of commits without waiting for an answer.
fn begun(mut running: Running) -> Started {
    let outcome = match (&mut running).now_or_never() {
        Some(outcome) => Box::pin(ready(outcome)),
        None => running,
    };
    Started {
        outcome,
        cancellable: true,
        overlaps: true,
    }
}

/// Decodes the body, runs the handler, encodes its answer.
pub(crate) fn run<Q, A, F>(
    request: Request,
    handler: impl FnOnce(RequestContext, Q) -> F + Send + 'static,
) -> Running
where
    Q: Message,
    A: Response + 'static,
    F: Future<Output = A> + Send,
{
    Box::pin(async move {
        let Request {
            api,
            context,
            body,
            permit,
            to,
            ..
        } = request;
        let queue = since_arrival(&context);
        let large = &context.gateway.large_requests;
        let (decoded, _large) = match large.decode::<Q>(api, context.api_version, body).await {
            Ok(decoded) => decoded,
            Err(error) => return undecodable(api, &context, &error),
        };
        // Who may wait for as long as it likes keeps little of its request, and holds up nobody with it.
        let may_wait = matches!(api, ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup);
        let permit = (!may_wait).then_some(permit);
        let answer = handler(context.clone(), decoded).await;
        drop(permit);
        finish(&context, api, queue, Some(answer), to)
    })
}

fn undecodable(
    api: ApiKey,
    context: &RequestContext,
    error: &odeon_schema::DecodeError,
) -> Outcome {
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

/// The one way out: quotas, counters, the request log, the encoder or, for a client in this process, `to`.
/// `queue` is how long the request waited for its handler.
fn finish<A: Response + 'static>(
    context: &RequestContext,
    api: ApiKey,
    queue: Duration,
    answer: Option<A>,
    to: Option<oneshot::Sender<Value>>,
) -> Outcome {
    let (gateway, node) = (&context.gateway, context.node());
    let now = node.clock.monotonic();
    let total = now.saturating_sub(context.arrived);
    let waits = |answer: &A| handlers::mutations::waits(api, context.api_version, answer);
    let throttle = context.throttle(Usage {
        api,
        record_bytes: answer.as_ref().map_or(0, Response::record_bytes),
        waits_for_mutations: answer.as_ref().is_some_and(waits),
    });
    let mut error = false;
    let outcome = match answer {
        None => Outcome::Nothing { throttle },
        Some(mut answer) => {
            error = gateway.metrics.record_errors(api, answer.errors());
            if !throttle.is_zero() {
                answer
                    .set_throttle_time_ms(i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX));
            }
            match to {
                None => encode(context, api, &answer, throttle),
                Some(to) => {
                    // Whoever gave up waiting does not care.
                    let _ = to.send(Box::new(answer));
                    Outcome::Answer {
                        segments: Vec::new(),
                        parts: Vec::new(),
                        throttle,
                    }
                }
            }
        }
    };
    let response_bytes = match &outcome {
        Outcome::Answer { segments, .. } => segments.iter().map(|s| s.len() as u64).sum(),
        _ => 0,
    };
    let request_bytes = context.request_bytes;
    let answered = Answered {
        api,
        error,
        request_bytes,
        response_bytes,
        queue,
        total,
    };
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

fn encode<A: Response>(
    context: &RequestContext,
    api: ApiKey,
    answer: &A,
    throttle: Duration,
) -> Outcome {
    let version = context.api_version;
    match odeon_protocol::encode_response(context.correlation_id, api, version, answer) {
        Ok(segments) => Outcome::Answer {
            segments,
            parts: context.parts.as_ref().map_or_else(Vec::new, |p| p.take()),
            throttle,
        },
        // A name that is not UTF-8 grows when it is read, and then it fits into no answer.
        Err(error @ EncodeError::StringTooLong(_)) => broken(api, context, &error),
        Err(error) => {
            tracing::error!(api = api.name(), version, %error, "failed to encode a response");
            Outcome::Close
        }
    }
}

/// Produce starts at once, so that batches reach their leaders in arrival order; what is left to
/// await is only the acknowledgement. Where a transaction's coordinator is to be asked first, the next
/// Produce has to wait.
fn produce(request: Request) -> Started {
    let Request {
        api,
        context,
        body,
        mut permit,
        to,
        ..
    } = request;
    let queue = since_arrival(&context);
    let decoded = match body.read::<m::ProduceRequest>(api, context.api_version) {
        Ok(decoded) => decoded,
        Err(error) => {
            let outcome = undecodable(api, &context, &error);
            return Started {
                outcome: Box::pin(async move { outcome }),
                cancellable: false,
                overlaps: false,
            };
        }
    };
    let acks = decoded.acks;
    let pending = handlers::produce::begin(&context, decoded, &mut permit);
    let overlaps = pending.is_appended() && !pending.is_inflated;
    let outcome = Box::pin(async move {
        let answer = pending.answer(&context).await;
        drop(permit);
        match (acks, handlers::produce::failed(&answer)) {
            // A client that wants no answer learns of a failure by the closed connection.
            (0, true) => {
                context.gateway.metrics.record_errors(api, answer.errors());
                finish::<m::ProduceResponse>(&context, api, queue, None, None);
                Outcome::Close
            }
            (0, false) => finish::<m::ProduceResponse>(&context, api, queue, None, None),
            _ => finish(&context, api, queue, Some(answer), to),
        }
    });
    Started {
        outcome,
        cancellable: false,
        overlaps,
    }
}
