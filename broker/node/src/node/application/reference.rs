//! Typed references to named actors. A request is sent again only if it is known not to have been delivered.
//!
//! A node's callers of one actor queue for permits. A busy actor therefore holds few of the node's requests in flight,
//! and its own queue has room for the callers of eight nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use odeon_actors::node::NodeHandle;
use odeon_gateway::GatewayState;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::Backoff;
use odeon_kernel::{SharedClock, clock};
use odeon_mesh::{CodecError, MAX_MESSAGE_BYTES, Mesh, MeshError};
use odeon_model::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::codec::{Body, Form};
use super::service::{
    self, MAX_ACTOR_REQUESTS, MAX_NODE_REQUESTS, Request, Response, kind_of, max_wait,
};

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

/// An actor's name, and the node if a reference reaches only one.
type Destination = (String, Option<NodeId>);

/// What the references of one node share. It does not keep a stopped node's files open.
#[derive(Debug, Clone)]
pub(super) struct Router {
    pub(super) node_id: NodeId,
    pub(super) clock: SharedClock,
    gateway: Weak<GatewayState>,
    permits: Arc<Semaphore>,
    limiters: Arc<Mutex<BTreeMap<Destination, Weak<CallLimiter>>>>,
}

impl Router {
    pub(super) fn new(gateway: &Arc<GatewayState>) -> Self {
        Self {
            node_id: gateway.node.node_id,
            clock: gateway.node.clock.clone(),
            gateway: Arc::downgrade(gateway),
            permits: Arc::new(Semaphore::new(MAX_NODE_REQUESTS)),
            limiters: Arc::default(),
        }
    }

    pub(super) fn gateway(&self) -> Result<Arc<GatewayState>, &'static str> {
        self.gateway.upgrade().ok_or("this node has stopped")
    }

    pub(super) fn reference<Q, R>(&self, name: &str) -> NamedRef<Q, R> {
        NamedRef { route: self.route(name, None), types: PhantomData }
    }

    fn route(&self, name: &str, fixed: Option<NodeId>) -> Route {
        let (mut all, destination) = (lock(&self.limiters), (name.to_owned(), fixed));
        let shared = all.get(&destination).and_then(Weak::upgrade);
        let limiter = shared.unwrap_or_else(|| {
            let limiter = Arc::new(CallLimiter {
                permits: Semaphore::new(MAX_ACTOR_REQUESTS),
                latest: Mutex::default(),
            });
            all.retain(|_, limiter| limiter.strong_count() > 0);
            all.insert(destination, Arc::downgrade(&limiter));
            limiter
        });
        Route { router: self.clone(), name: name.to_owned(), fixed, limiter, last: Arc::default() }
    }
}

/// A reference to a named actor, for requests of type `Q` with replies of type `R`. It stays valid when the actor
/// restarts or moves. Keep or clone it, because it remembers where the actor runs.
///
/// It reaches a singleton on any node. For another actor, it reaches this node's instance, or any instance if this node
/// does not add the actor.
///
/// # Limits
///
/// - Requests and replies are MessagePack, nested up to 64 levels. Each can have 256 KiB in serde's compact form, and
///   768 KiB in the human-readable one. `Some(None)` and `Some(())` arrive as `None`.
/// - serde cannot read `u128` or `i128` inside a tagged or untagged enum or a flattened field, nor a unit struct inside
///   an untagged enum.
/// - An actor can have 128 requests without a reply, and a node 1,024 in each direction. Further requests wait.
/// - On the actor's node, 1,024 requests can wait for one actor, and 2,048 for all. Further ones are sent again with
///   backoff, and lose their turn.
/// - A request waits for its turn until only the expected time of a reply is left of its timeout, but for at least
///   half of the timeout. It then fails as `Unavailable`.
pub struct NamedRef<Q, R> {
    route: Route,
    types: PhantomData<fn(Q) -> R>,
}

impl<Q, R> Clone for NamedRef<Q, R> {
    fn clone(&self) -> Self {
        Self { route: self.route.clone(), types: PhantomData }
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
        Self { route: self.route.router.route(&self.route.name, Some(node_id)), types: PhantomData }
    }

    /// Delivers a request at most once, and returns the reply. Each can be up to 256 KiB when encoded. `timeout`, at
    /// most an hour, includes any wait for an actor that is starting, moving or busy. Callers of a busy actor wait in
    /// arrival order.
    ///
    /// After a cancellation, the actor may still handle the request.
    ///
    /// # Errors
    /// See [`AskError`], which says whether the actor may have handled the request.
    pub async fn ask(&self, request: &Q, timeout: Duration) -> Result<R, AskError> {
        let route = &self.route;
        // The request is encoded only after the permit is acquired, so that waiting callers hold no copies.
        let permit = route.acquire_permit(timeout).await?;
        let encode = |form| Body::encode(request, form);
        let question = Question {
            kind: kind_of::<Q>(),
            body: encode(Form::Readable)
                .map_err(|error| AskError::Rejected(route.explain(error)))?,
            compact: encode(Form::Compact),
            deadline: permit.deadline,
        };
        let started = route.router.clock.monotonic();
        let reply = route.send(question).await;
        *lock(&route.limiter.latest) = route.router.clock.monotonic() - started;
        reply?.decode().map_err(|error| {
            AskError::OutcomeUnknown(route.explain(format!("unexpected reply: {error}")))
        })
    }
}

/// The requests that a node may have in flight to one actor.
#[derive(Debug)]
struct CallLimiter {
    permits: Semaphore,
    /// How long the last request was in flight.
    latest: Mutex<Duration>,
}

/// How long a caller may wait for a permit, if the last request took `latest`. Under overload, every caller would
/// otherwise get its permit too late for a reply.
fn wait_limit(timeout: Duration, latest: Duration) -> Duration {
    max_wait(timeout.saturating_sub(latest * 3 / 2)).max(timeout / 2)
}

/// A caller's right to have a request in flight. It lasts across retries, so that later callers do not overtake.
struct CallPermit<'a> {
    deadline: Duration,
    _permit: SemaphorePermit<'a>,
}

/// An encoded request.
struct Question {
    kind: String,
    body: Body,
    /// For a node that lacks the service of the readable form.
    compact: Result<Body, CodecError>,
    deadline: Duration,
}

#[derive(Clone)]
struct Route {
    router: Router,
    name: String,
    fixed: Option<NodeId>,
    /// Shared by this node's references with the same `name` and `fixed`.
    limiter: Arc<CallLimiter>,
    /// The node that sent the last reply.
    last: Arc<Mutex<Option<NodeId>>>,
}

impl Route {
    fn explain(&self, cause: impl fmt::Display) -> String {
        format!("actor {:?}: {cause}", self.name)
    }

    async fn acquire_permit(&self, timeout: Duration) -> Result<CallPermit<'_>, AskError> {
        if timeout > MAX_TIMEOUT {
            return Err(AskError::Rejected(self.explain("the timeout is longer than an hour")));
        }
        let time = &*self.router.clock;
        let deadline = time.monotonic() + timeout;
        let limit = wait_limit(timeout, *lock(&self.limiter.latest));
        match clock::timeout(time, limit, self.limiter.permits.acquire()).await {
            Ok(Ok(_permit)) => Ok(CallPermit { deadline, _permit }),
            _ => Err(AskError::Unavailable(self.explain(format!(
                "this node has {MAX_ACTOR_REQUESTS} earlier requests for it without a reply"
            )))),
        }
    }

    async fn send(&self, question: Question) -> Result<Body, AskError> {
        let clock = &self.router.clock;
        let backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
        // A later attempt could not be rejected before the deadline, and would only make the outcome unknown.
        let start = clock.monotonic();
        let last_attempt = start + max_wait(question.deadline.saturating_sub(start));
        let mut attempts = 0;
        loop {
            let node = self.router.gateway().map(|gateway| gateway.node.clone());
            let node = node.map_err(|cause| AskError::Unavailable(self.explain(cause)))?;
            let reply = |form, bytes| Ok(Body { form, bytes });
            let cause = match self.attempt(node, &question).await {
                Response::Reply(bytes) => return reply(Form::Compact, bytes),
                Response::ReadableReply(bytes) => return reply(Form::Readable, bytes),
                Response::Rejected(cause) => return Err(AskError::Rejected(self.explain(cause))),
                Response::Failed(cause) => {
                    return Err(AskError::OutcomeUnknown(self.explain(cause)));
                }
                Response::Unavailable(cause) => cause,
            };
            attempts += 1;
            let delay = backoff.delay(attempts);
            if clock.monotonic() + delay >= last_attempt {
                return Err(AskError::Unavailable(self.explain(cause)));
            }
            clock.sleep(delay).await;
        }
    }

    async fn attempt(&self, node: NodeHandle, question: &Question) -> Response {
        let (time, mesh) = (&*self.router.clock, node.mesh.clone());
        let left = || question.deadline.saturating_sub(time.monotonic());
        let Ok(_permit) = clock::timeout(time, left(), self.router.permits.acquire()).await else {
            return Response::Unavailable(format!(
                "this node has {MAX_NODE_REQUESTS} requests in flight"
            ));
        };
        let Ok(Some(to)) = clock::timeout(time, left(), self.locate(node)).await else {
            return Response::Unavailable("no reachable node runs it".to_owned());
        };
        let mut result = self.call(&*mesh, to, question, &question.body).await;
        if let (Err(MeshError::UnknownService(_)), Ok(compact)) = (&result, &question.compact) {
            result = self.call(&*mesh, to, question, compact).await;
        }
        let response = match result {
            Ok(response) => response,
            Err(error) if error.may_have_acted() => Response::Failed(error.to_string()),
            Err(error) => Response::Unavailable(error.to_string()),
        };
        *lock(&self.last) = response.is_reply().then_some(to);
        response
    }

    async fn call(
        &self,
        mesh: &dyn Mesh,
        to: NodeId,
        question: &Question,
        body: &Body,
    ) -> Result<Response, MeshError> {
        let timeout = (question.deadline).saturating_sub(self.router.clock.monotonic());
        let request = Request {
            actor: self.name.clone(),
            kind: question.kind.clone(),
            timeout,
            body: body.bytes.clone(),
        };
        let service = service::ask_service(body.form);
        odeon_mesh::call(mesh, to, service, &request, timeout, MAX_MESSAGE_BYTES).await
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
