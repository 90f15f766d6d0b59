//! Typed references to named actors. A request is sent again only if it is known not to have been delivered.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use odeon_actors::node::NodeHandle;
use odeon_gateway::GatewayState;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::Backoff;
use odeon_kernel::{SharedClock, clock};
use odeon_mesh::MAX_MESSAGE_BYTES;
use odeon_model::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::service::{self, ASK, MAX_BODY_BYTES, MAX_NODE_REQUESTS, Request, Response, kind_of};

const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Why [`NamedRef::ask`] returned no reply. The text names the actor and the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// No instance could take the request in time. It was not delivered, and can be sent again.
    #[error("the request was not delivered: {0}")]
    Unavailable(String),
    /// The request exceeds a limit, or the actor does not accept or cannot decode it. It was not delivered.
    #[error("the request was rejected: {0}")]
    Rejected(String),
    /// The actor may have handled the request, or may still do so. Repeat it only if it is idempotent.
    #[error("the outcome of the request is unknown: {0}")]
    OutcomeUnknown(String),
}

/// What the references of one node share. It does not keep a stopped node's files open.
#[derive(Debug, Clone)]
pub(super) struct Router {
    pub(super) node_id: NodeId,
    pub(super) clock: SharedClock,
    gateway: Weak<GatewayState>,
    permits: Arc<Semaphore>,
}

impl Router {
    pub(super) fn new(gateway: &Arc<GatewayState>) -> Self {
        Self {
            node_id: gateway.node.node_id,
            clock: gateway.node.clock.clone(),
            gateway: Arc::downgrade(gateway),
            permits: Arc::new(Semaphore::new(MAX_NODE_REQUESTS)),
        }
    }

    pub(super) fn gateway(&self) -> Result<Arc<GatewayState>, &'static str> {
        self.gateway.upgrade().ok_or("this node has stopped")
    }

    pub(super) fn reference<Q, R>(&self, name: &str) -> NamedRef<Q, R> {
        let route = Route {
            router: self.clone(),
            name: name.to_owned(),
            fixed: None,
            last: Arc::default(),
        };
        NamedRef {
            route,
            types: PhantomData,
        }
    }
}

/// A reference to a named actor, for requests of type `Q` with replies of type `R`. It stays valid when the actor
/// restarts or moves. Keep or clone it, because it remembers where the actor runs.
///
/// It reaches a singleton on any node. For another actor, it reaches this node's instance, or any instance if this node
/// does not add the actor.
pub struct NamedRef<Q, R> {
    route: Route,
    types: PhantomData<fn(Q) -> R>,
}

impl<Q, R> Clone for NamedRef<Q, R> {
    fn clone(&self) -> Self {
        Self {
            route: self.route.clone(),
            types: PhantomData,
        }
    }
}

impl<Q, R> fmt::Debug for NamedRef<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NamedRef").field(&self.route.name).finish()
    }
}

impl<Q: Serialize, R: DeserializeOwned> NamedRef<Q, R> {
    /// Returns a reference that reaches only the instance on this node.
    #[must_use]
    pub fn on(&self, node_id: i32) -> Self {
        let mut reference = self.route.router.reference(&self.route.name);
        reference.route.fixed = Some(node_id);
        reference
    }

    /// Delivers a request at most once, and returns the reply. Each can be up to 256 KiB when encoded. `timeout`, at
    /// most an hour, includes any wait for an actor that is starting, moving or busy.
    ///
    /// After a cancellation, the actor may still handle the request.
    ///
    /// # Errors
    /// See [`AskError`], which says whether the actor may have handled the request.
    pub async fn ask(&self, request: &Q, timeout: Duration) -> Result<R, AskError> {
        let route = &self.route;
        let body = odeon_mesh::encode(request, MAX_BODY_BYTES);
        let request = Request {
            actor: route.name.clone(),
            kind: kind_of::<Q>(),
            timeout,
            body: body.map_err(|error| AskError::Rejected(route.explain(error)))?,
        };
        let reply = odeon_mesh::decode(&route.send(request).await?, MAX_BODY_BYTES);
        reply.map_err(|error| {
            AskError::OutcomeUnknown(route.explain(format!("unexpected reply: {error}")))
        })
    }
}

#[derive(Clone)]
struct Route {
    router: Router,
    name: String,
    fixed: Option<NodeId>,
    /// The node that sent the last reply.
    last: Arc<Mutex<Option<NodeId>>>,
}

impl Route {
    fn explain(&self, cause: impl fmt::Display) -> String {
        format!("actor {:?}: {cause}", self.name)
    }

    async fn send(&self, mut request: Request) -> Result<Bytes, AskError> {
        if request.timeout > MAX_TIMEOUT {
            return Err(AskError::Rejected(
                self.explain("the timeout is longer than an hour"),
            ));
        }
        let clock = &self.router.clock;
        let deadline = clock.monotonic() + request.timeout;
        let backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
        let mut attempts = 0;
        loop {
            let node = self.router.gateway().map(|gateway| gateway.node.clone());
            let node = node.map_err(|cause| AskError::Unavailable(self.explain(cause)))?;
            let cause = match self.attempt(node, &mut request, deadline).await {
                Response::Reply(reply) => return Ok(reply),
                Response::Rejected(cause) => return Err(AskError::Rejected(self.explain(cause))),
                Response::Failed(cause) => {
                    return Err(AskError::OutcomeUnknown(self.explain(cause)));
                }
                Response::Unavailable(cause) => cause,
            };
            attempts += 1;
            let delay = backoff.delay(attempts);
            // An attempt just before the deadline would only make the outcome unknown.
            if clock.monotonic() + delay * 2 >= deadline {
                return Err(AskError::Unavailable(self.explain(cause)));
            }
            clock.sleep(delay).await;
        }
    }

    async fn attempt(
        &self,
        node: NodeHandle,
        request: &mut Request,
        deadline: Duration,
    ) -> Response {
        let (time, mesh) = (&*self.router.clock, node.mesh.clone());
        let left = || deadline.saturating_sub(time.monotonic());
        let Ok(_permit) = clock::timeout(time, left(), self.router.permits.acquire()).await else {
            return Response::Unavailable(format!(
                "this node has {MAX_NODE_REQUESTS} requests in flight"
            ));
        };
        let Ok(Some(to)) = clock::timeout(time, left(), self.locate(node)).await else {
            return Response::Unavailable("no reachable node runs it".to_owned());
        };
        request.timeout = left();
        let response =
            match odeon_mesh::call(&*mesh, to, ASK, &*request, left(), MAX_MESSAGE_BYTES).await {
                Ok(response) => response,
                Err(error) if error.may_have_acted() => Response::Failed(error.to_string()),
                Err(error) => Response::Unavailable(error.to_string()),
            };
        *lock(&self.last) = matches!(response, Response::Reply(_)).then_some(to);
        response
    }

    async fn locate(&self, node: NodeHandle) -> Option<NodeId> {
        let last = lock(&self.last).filter(|last| node.image.get().is_active(*last));
        if let Some(known) = self.fixed.or(last) {
            return Some(known);
        }
        let (own, status) =
            service::status(node.mesh.clone(), node.node_id, self.name.clone()).await;
        if status.is_running || status.is_per_node {
            return Some(own);
        }
        let mut others = service::survey(&node, &self.name);
        loop {
            let (other, status) = others.next().await?;
            if status.is_running {
                return Some(other);
            }
        }
    }
}
