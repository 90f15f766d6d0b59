//! Clients in this process, whose requests and responses are passed as values.
//!
//! They pass by sockets, frames and the codec, and by nothing else: order, limits, budgets, the authorizer,
//! quotas and handlers are those of [`crate::connection`].

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use odeon_kernel::budget::Permit;
use odeon_protocol::ApiKey;
use odeon_schema::{Allowance, DecodeError, Decoder, Message};
use tokio::sync::{mpsc, oneshot};

use crate::connection::{ConnectionLimits, serve_arrivals};
use crate::context::{GatewayState, Peer, RequestContext};
use crate::dispatch::{ConnectionState, Request, versions_of};
use crate::frame::{Frame, FrameError, admit};

/// A request or a response: the struct of `odeon_protocol::messages` that belongs to its API.
pub type Value = Box<dyn Any + Send>;

/// A request as its client has it.
#[derive(Debug)]
pub struct LocalRequest {
    /// The API.
    pub api: ApiKey,
    /// The API version of the request and its response.
    pub version: i16,
    /// The client's own name, may be empty.
    pub client_id: Arc<str>,
    /// The request.
    pub body: Value,
    /// The size that its frame would have, for limits, budgets and quotas.
    pub bytes: usize,
    /// Receives the response. It is dropped if the request has none or the connection has ended.
    pub answer: oneshot::Sender<Value>,
}

impl LocalRequest {
    /// The request as it is dispatched. `None`: an API or version that is not served.
    pub(crate) fn admit(
        self,
        permit: Permit,
        gateway: &Arc<GatewayState>,
        peer: &Arc<Peer>,
        arrived: Duration,
        state: &ConnectionState,
    ) -> Option<Request> {
        if !versions_of(self.api)?.contains(&self.version) {
            return None;
        }
        let context = RequestContext {
            gateway: gateway.clone(),
            peer: peer.clone(),
            client_id: self.client_id,
            api_version: self.version,
            correlation_id: 0,
            arrived,
            request_bytes: self.bytes as u64,
            parts: None,
            memory: state.memory.clone(),
        };
        Some(Request {
            api: self.api,
            context,
            body: Body::Value(self.body),
            permit,
            to: Some(self.answer),
            unsupported_api_versions: false,
        })
    }
}

/// A request as it arrives from a client.
pub(crate) enum Arrival {
    Frame(Frame),
    Value(LocalRequest, Permit),
}

impl Arrival {
    /// The request's API, if the key is known.
    pub(crate) fn api(&self) -> Option<ApiKey> {
        match self {
            Self::Frame(frame) => frame.api(),
            Self::Value(request, _) => Some(request.api),
        }
    }
}

/// The request's body, for its handler.
#[derive(Debug)]
pub(crate) enum Body {
    Encoded(Decoder),
    Value(Value),
}

impl Body {
    /// Returns the request. `limits` apply to an encoded one.
    ///
    /// # Panics
    /// A value is not of its API's type.
    pub(crate) fn read<Q: Message>(
        self,
        limits: Allowance,
        version: i16,
    ) -> Result<Q, DecodeError> {
        match self {
            Self::Encoded(mut body) => {
                body.limit(limits);
                Q::decode(&mut body, version)
            }
            Self::Value(body) => Ok(*body.downcast::<Q>().expect("the request of its API")),
        }
    }
}

/// Serves a client in this process until it drops its end of `requests`, or sends what a connection is
/// closed for.
pub async fn serve_local(
    requests: mpsc::Receiver<LocalRequest>,
    gateway: Arc<GatewayState>,
    peer: Peer,
    limits: ConnectionLimits,
) {
    let budget = gateway.budget.child(limits.in_flight_bytes as u64);
    let (budget, limit_bytes) = (&budget, limits.frame_bytes);
    let arrivals = stream::unfold(requests, |mut requests| async move {
        let arrival = match requests.recv().await {
            None => Err(FrameError::Closed),
            Some(request) if request.bytes > limit_bytes => Err(FrameError::Size {
                announced: i32::try_from(request.bytes).unwrap_or(i32::MAX),
                limit_bytes,
            }),
            Some(request) => {
                let permit = admit(budget, request.bytes).await;
                Ok(Arrival::Value(request, permit))
            }
        };
        Some((arrival, requests))
    });
    let out = tokio::io::sink();
    serve_arrivals(arrivals, out, gateway, peer, limits, Arc::default(), None).await;
}
