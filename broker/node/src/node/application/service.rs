//! The mesh services through which nodes find actors and send them requests.
//!
//! A request counts against its actor's limit until the actor replies or drops it, even if the caller has given up.
//! That bounds the actor's mailbox. Further requests wait in arrival order. A node that lacks these services is treated
//! as a node without actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use odeon_actors::node::NodeHandle;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::{Clock, watch};
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_model::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc, oneshot};

use super::codec::{Body, Form};
use super::host::Entry;

const STATUS: &str = "actor-status";
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The most requests in flight from a node, and to a node. It is a quarter of a link's calls, which Raft also needs.
pub(super) const MAX_NODE_REQUESTS: usize = 1_024;
/// The most requests that an actor has without a reply, and that a node has in flight to an actor.
pub(super) const MAX_ACTOR_REQUESTS: usize = 128;
/// The most requests that wait for an actor on its node. Twice as many can wait for all its actors.
const MAX_WAITING_REQUESTS: usize = 1_024;
const NOT_RUNNING: &str = "it is not running";
pub(super) const NO_REPLY: &str = "the actor ended or dropped the request without a reply";

/// The service that takes requests in a form. Nodes of 0.1.1 have only that of the compact form.
pub(super) fn ask_service(form: Form) -> &'static str {
    match form {
        Form::Readable => "actor-ask-readable",
        Form::Compact => "actor-ask",
    }
}

/// How long a request with this much time left may wait for its turn. The rest lets the caller learn before its
/// deadline that the request was not delivered.
pub(super) fn max_wait(left: Duration) -> Duration {
    let margin = (left / 10).clamp(Duration::from_millis(50), Duration::from_secs(1));
    left - margin.min(left / 2)
}

/// The name of a request's type, without module paths and type parameters, which differ between programs.
pub(super) fn kind_of<Q>() -> String {
    let name = std::any::type_name::<Q>();
    let name = name.split_once('<').map_or(name, |(name, _)| name);
    let parts = name.split_inclusive(|one: char| !one.is_alphanumeric() && !"_{}".contains(one));
    parts.filter(|part| !part.ends_with(':')).collect()
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) actor: String,
    pub(super) kind: String,
    pub(super) timeout: Duration,
    #[serde(with = "odeon_mesh::payload")]
    pub(super) body: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Response {
    /// A reply in the compact form.
    Reply(#[serde(with = "odeon_mesh::payload")] Bytes),
    /// A reply in the readable form, which only a request in that form gets.
    ReadableReply(#[serde(with = "odeon_mesh::payload")] Bytes),
    /// The request was not delivered, and can be sent again.
    Unavailable(String),
    /// The request was not delivered, and is invalid.
    Rejected(String),
    /// The request was delivered.
    Failed(String),
}

impl Response {
    pub(super) fn reply(body: Body) -> Self {
        match body.form {
            Form::Readable => Self::ReadableReply(body.bytes),
            Form::Compact => Self::Reply(body.bytes),
        }
    }

    pub(super) fn is_reply(&self) -> bool {
        matches!(self, Self::Reply(_) | Self::ReadableReply(_))
    }
}

/// An actor's state on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) is_running: bool,
    pub(super) is_per_node: bool,
    pub(super) is_claiming: bool,
}

/// A request on its way to an actor's thread.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) kind: String,
    pub(super) body: Body,
    /// Set by the thread to deliver the request, or by the service to withdraw it, whichever comes first.
    is_taken: Arc<AtomicBool>,
    response: oneshot::Sender<Response>,
    _permit: OwnedSemaphorePermit,
}

impl Call {
    /// Returns whether the request is still to be delivered.
    pub(super) fn take(&self) -> bool {
        !self.is_taken.swap(true, Ordering::SeqCst)
    }

    pub(super) fn respond(self, response: Response) {
        drop(self.response.send(response));
    }
}

/// The limits that all actors of a node share.
struct NodeLimits {
    permits: Semaphore,
    queue: Semaphore,
}

/// The way to one instance of an actor.
#[derive(Debug, Clone)]
pub(super) struct Inbox {
    calls: mpsc::UnboundedSender<Call>,
    permits: Arc<Semaphore>,
    /// Limits the requests that wait for `permits`.
    queue: Arc<Semaphore>,
    /// Closed when the instance has ended or was abandoned.
    instance: watch::Receiver<()>,
}

impl Inbox {
    pub(super) fn new(instance: watch::Receiver<()>) -> (Self, mpsc::UnboundedReceiver<Call>) {
        let (calls, receiver) = mpsc::unbounded_channel();
        let inbox = Self {
            calls,
            permits: Arc::new(Semaphore::new(MAX_ACTOR_REQUESTS)),
            queue: Arc::new(Semaphore::new(MAX_WAITING_REQUESTS)),
            instance,
        };
        (inbox, receiver)
    }

    /// Waits in arrival order for a permit of the actor, and then for one of its node. A busy actor's queue therefore
    /// takes nothing from other actors.
    async fn admit<'a>(
        &mut self,
        node: &'a NodeLimits,
        limit: Duration,
        clock: &dyn Clock,
    ) -> Result<(OwnedSemaphorePermit, SemaphorePermit<'a>), String> {
        let (Ok(_place), Ok(_node_place)) = (self.queue.try_acquire(), node.queue.try_acquire())
        else {
            return Err("too many requests are waiting for it or its node".to_owned());
        };
        let mut cause = format!("it has {MAX_ACTOR_REQUESTS} requests without a reply");
        let acquire = async {
            let own = self.permits.clone().acquire_owned().await.ok()?;
            cause = format!("its node has {MAX_NODE_REQUESTS} requests in flight");
            Some((own, node.permits.acquire().await.ok()?))
        };
        let permits = tokio::select! {
            biased;
            _ = self.instance.changed() => return Err(NOT_RUNNING.to_owned()),
            permits = timeout(clock, limit, acquire) => permits,
        };
        permits.ok().flatten().ok_or(cause)
    }

    async fn deliver(
        mut self,
        request: Request,
        form: Form,
        node: &NodeLimits,
        clock: &dyn Clock,
    ) -> Response {
        let arrived = clock.monotonic();
        let admitted = self.admit(node, max_wait(request.timeout), clock);
        let (_permit, _node_permit) = match admitted.await {
            Ok(permits) => permits,
            Err(cause) => return Response::Unavailable(cause),
        };
        let limit = (request.timeout).saturating_sub(clock.monotonic() - arrived);
        let is_taken = Arc::<AtomicBool>::default();
        let (response, responded) = oneshot::channel();
        drop(self.calls.send(Call {
            kind: request.kind,
            body: Body { form, bytes: request.body },
            is_taken: is_taken.clone(),
            response,
            _permit,
        }));
        let reason = tokio::select! {
            biased;
            response = timeout(clock, limit, responded) => match response {
                Ok(Ok(response)) => return response,
                Ok(Err(_)) => NO_REPLY,
                Err(_) => "the actor did not reply in time",
            },
            _ = self.instance.changed() => NO_REPLY,
        };
        match is_taken.swap(true, Ordering::SeqCst) {
            true => Response::Failed(reason.to_owned()),
            false => Response::Unavailable("it is blocked or has ended".to_owned()),
        }
    }
}

pub(super) fn serve(node: &NodeHandle, entries: &Arc<BTreeMap<String, Arc<Entry>>>) {
    let known = entries.clone();
    odeon_mesh::serve(&*node.mesh, STATUS, MAX_MESSAGE_BYTES, move |_, name: String| {
        let status = known.get(&name).map(|entry| Status {
            is_running: lock(&entry.inbox).is_some(),
            is_per_node: !entry.definition.is_singleton,
            is_claiming: entry.is_claiming.load(Ordering::SeqCst),
        });
        std::future::ready(Ok(status.unwrap_or_default()))
    });
    let limits = Arc::new(NodeLimits {
        permits: Semaphore::new(MAX_NODE_REQUESTS),
        queue: Semaphore::new(2 * MAX_WAITING_REQUESTS),
    });
    for form in [Form::Readable, Form::Compact] {
        let (entries, limits, clock) = (entries.clone(), limits.clone(), node.clock.clone());
        let answer = move |_, request: Request| {
            let entry = entries.get(&request.actor).cloned();
            let (limits, clock) = (limits.clone(), clock.clone());
            async move {
                let inbox = entry.as_ref().and_then(|entry| lock(&entry.inbox).clone());
                let Some((entry, inbox)) = entry.zip(inbox) else {
                    return Ok(Response::Unavailable(NOT_RUNNING.to_owned()));
                };
                let response = inbox.deliver(request, form, &limits, &*clock).await;
                if response.is_reply() {
                    lock(&entry.condition).note_reply();
                }
                Ok(response)
            }
        };
        odeon_mesh::serve(&*node.mesh, ask_service(form), MAX_MESSAGE_BYTES, answer);
    }
}

/// Returns an actor's state on a node. A node that does not respond counts as one without the actor.
pub(super) async fn status(mesh: Arc<dyn Mesh>, node: NodeId, name: String) -> (NodeId, Status) {
    let status = odeon_mesh::call(&*mesh, node, STATUS, &name, STATUS_TIMEOUT, MAX_MESSAGE_BYTES);
    (node, status.await.unwrap_or_default())
}

/// Queries all other active brokers concurrently.
pub(super) fn survey(
    node: &NodeHandle,
    name: &str,
) -> FuturesUnordered<impl Future<Output = (NodeId, Status)> + use<>> {
    let image = node.image.get();
    let others = image.brokers().filter(|broker| broker.is_active() && broker.id != node.node_id);
    others.map(|broker| status(node.mesh.clone(), broker.id, name.to_owned())).collect()
}
