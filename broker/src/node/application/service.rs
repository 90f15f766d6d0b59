//! The mesh services through which nodes find actors and send them requests.
//!
//! A request counts against its actor's limit until the actor replies or drops it, even if the caller has given up.
//! That bounds the actor's mailbox. An older node lacks these services, and is treated as a node without actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use odeon_actors::node::NodeHandle;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_kernel::{SharedClock, watch};
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_model::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::host::Entry;

pub(super) const ASK: &str = "actor-ask";
const STATUS: &str = "actor-status";
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest encoded request or reply. It is a quarter of a link's byte budget, which Raft also needs.
pub(super) const MAX_BODY_BYTES: usize = 256 << 10;
/// The most requests in flight from a node, and to a node. It is a quarter of a link's calls, which Raft also needs.
pub(super) const MAX_NODE_REQUESTS: usize = 1_024;
const MAX_ACTOR_REQUESTS: usize = 128;
pub(super) const NO_REPLY: &str = "the actor ended or dropped the request without a reply";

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
    Reply(#[serde(with = "odeon_mesh::payload")] Bytes),
    /// The request was not delivered, and can be sent again.
    Unavailable(String),
    /// The request was not delivered, and is invalid.
    Rejected(String),
    /// The request was delivered.
    Failed(String),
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
    pub(super) request: Request,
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

/// The way to one instance of an actor.
#[derive(Debug, Clone)]
pub(super) struct Inbox {
    calls: mpsc::UnboundedSender<Call>,
    permits: Arc<Semaphore>,
    /// Closed when the instance has ended or was abandoned.
    instance: watch::Receiver<()>,
}

impl Inbox {
    pub(super) fn new(instance: watch::Receiver<()>) -> (Self, mpsc::UnboundedReceiver<Call>) {
        let (calls, receiver) = mpsc::unbounded_channel();
        let permits = Arc::new(Semaphore::new(MAX_ACTOR_REQUESTS));
        (
            Self {
                calls,
                permits,
                instance,
            },
            receiver,
        )
    }

    async fn deliver(mut self, request: Request, clock: SharedClock) -> Response {
        let Ok(_permit) = self.permits.try_acquire_owned() else {
            return Response::Unavailable(format!(
                "it has {MAX_ACTOR_REQUESTS} requests without a reply"
            ));
        };
        let (limit, is_taken) = (request.timeout, Arc::<AtomicBool>::default());
        let (response, responded) = oneshot::channel();
        drop(self.calls.send(Call {
            request,
            is_taken: is_taken.clone(),
            response,
            _permit,
        }));
        let reason = tokio::select! {
            biased;
            response = timeout(&*clock, limit, responded) => match response {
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
    odeon_mesh::serve(
        &*node.mesh,
        STATUS,
        MAX_MESSAGE_BYTES,
        move |_, name: String| {
            let status = known.get(&name).map(|entry| Status {
                is_running: lock(&entry.inbox).is_some(),
                is_per_node: !entry.definition.is_singleton,
                is_claiming: entry.is_claiming.load(Ordering::SeqCst),
            });
            std::future::ready(Ok(status.unwrap_or_default()))
        },
    );
    let (entries, clock) = (entries.clone(), node.clock.clone());
    let permits = Arc::new(Semaphore::new(MAX_NODE_REQUESTS));
    odeon_mesh::serve(
        &*node.mesh,
        ASK,
        MAX_MESSAGE_BYTES,
        move |_, request: Request| {
            let inbox = entries
                .get(&request.actor)
                .and_then(|entry| lock(&entry.inbox).clone());
            let (permit, clock) = (permits.clone().try_acquire_owned(), clock.clone());
            async move {
                Ok(match (inbox, permit) {
                    (Some(inbox), Ok(_permit)) => inbox.deliver(request, clock).await,
                    (None, _) => Response::Unavailable("it is not running".to_owned()),
                    (_, Err(_)) => Response::Unavailable(format!(
                        "its node has {MAX_NODE_REQUESTS} requests in flight"
                    )),
                })
            }
        },
    );
}

/// Returns an actor's state on a node. A node that does not respond counts as one without the actor.
pub(super) async fn status(mesh: Arc<dyn Mesh>, node: NodeId, name: String) -> (NodeId, Status) {
    let status = odeon_mesh::call(
        &*mesh,
        node,
        STATUS,
        &name,
        STATUS_TIMEOUT,
        MAX_MESSAGE_BYTES,
    );
    (node, status.await.unwrap_or_default())
}

/// Queries all other active brokers concurrently.
pub(super) fn survey(
    node: &NodeHandle,
    name: &str,
) -> FuturesUnordered<impl Future<Output = (NodeId, Status)> + use<>> {
    let image = node.image.get();
    let others = image
        .brokers()
        .filter(|broker| broker.is_active() && broker.id != node.node_id);
    others
        .map(|broker| status(node.mesh.clone(), broker.id, name.to_owned()))
        .collect()
}
