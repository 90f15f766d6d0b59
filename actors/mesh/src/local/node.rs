//! One node of a local network, and the delivery of its calls.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks::lock;
use odeon_model::NodeId;
use tokio::sync::oneshot;

use super::{Inner, Link, Node, Passage, Path};
use crate::{
    CallFuture, DataService, Handler, Incarnation, LinkEvents, MAX_DATA_BYTES, Mesh, MeshError,
    check_size, services,
};

/// The bytes that are charged to a link for each message, in addition to its payload.
const OVERHEAD_BYTES: u64 = 64;

/// One incarnation of a node in a [`LocalNetwork`](super::LocalNetwork). Clones share it.
#[derive(Clone)]
pub struct LocalMesh {
    network: Arc<Inner>,
    node: Arc<Node>,
}

impl LocalMesh {
    pub(super) fn new(network: Arc<Inner>, node: Arc<Node>) -> Self {
        Self { network, node }
    }

    /// Makes a call whose deadline is extended by the time that slow links need for its messages.
    fn transfer_on(
        &self,
        path: Path,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        let call = Call {
            network: Arc::clone(&self.network),
            from: Arc::clone(&self.node),
            there: self.network.link(self.node.id, to, path),
            back: self.network.link(to, self.node.id, path),
            path,
            to,
            service,
            sending: Arc::default(),
        };
        Box::pin(async move {
            let clock = Arc::clone(&call.network.clock);
            let sending = Arc::clone(&call.sending);
            let stalled = async {
                let mut left = deadline;
                while !left.is_zero() {
                    clock.sleep(left).await;
                    left = std::mem::take(&mut *lock(&sending));
                }
            };
            tokio::select! {
                biased;
                answer = call.run(request) => answer,
                () = stalled => Err(MeshError::DeadlineExceeded),
            }
        })
    }
}

impl fmt::Debug for LocalMesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalMesh")
            .field("node", &self.node.id)
            .field("incarnation", &self.node.incarnation)
            .finish_non_exhaustive()
    }
}

impl Mesh for LocalMesh {
    fn node_id(&self) -> NodeId {
        self.node.id
    }

    fn incarnation(&self) -> Incarnation {
        self.node.incarnation
    }

    fn call(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        let (call, clock) =
            (self.transfer(to, service, request, deadline), Arc::clone(&self.network.clock));
        Box::pin(async move {
            let answer = timeout(&*clock, deadline, call).await;
            answer.unwrap_or(Err(MeshError::DeadlineExceeded))
        })
    }

    fn transfer(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        self.transfer_on(Path::Control, to, service, request, deadline)
    }

    fn call_data(
        &self,
        to: NodeId,
        service: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture {
        let mesh = self.clone();
        Box::pin(async move {
            let unconnected = &mesh.node.unconnected;
            if lock(unconnected).remove(&(to, service)) {
                return mesh.transfer(to, service, request, deadline).await;
            }
            lock(unconnected).insert((to, service));
            let reply = mesh.transfer_on(Path::Data, to, service, request, deadline).await?;
            lock(unconnected).remove(&(to, service));
            Ok(reply)
        })
    }

    fn register_data(&self, name: &'static str, service: DataService) {
        if !self.node.is_down() {
            let max_bytes = self.network.options.max_message_bytes;
            self.node.services.register_data(name, service, max_bytes);
        }
    }

    fn register(&self, service: &'static str, handler: Handler) {
        if !self.node.is_down() {
            self.node.services.register(service, handler);
        }
    }

    fn unregister(&self, service: &'static str) {
        self.node.services.unregister(service);
    }

    fn leave(&self) {
        self.network.leave(&self.node);
    }

    fn links(&self) -> LinkEvents {
        self.network.listen(&self.node)
    }

    fn learn(&self, _: NodeId, _: &str) {}
}

type Answer = Result<Bytes, MeshError>;

struct Call {
    network: Arc<Inner>,
    from: Arc<Node>,
    there: Arc<Link>,
    back: Arc<Link>,
    path: Path,
    to: NodeId,
    service: &'static str,
    /// The time on slow links that has not been added to the deadline yet.
    sending: Arc<Mutex<Duration>>,
}

impl Call {
    async fn run(self, request: Bytes) -> Answer {
        let to = self.to;
        check_size(request.len(), self.network.options.max_message_bytes)?;
        if self.from.is_down() {
            return Err(MeshError::Unreachable(to));
        }
        let slot = Arc::clone(&self.there.calls).acquire_owned().await;
        let bytes = self.there.bytes.acquire(request.len() as u64 + OVERHEAD_BYTES).await;
        let Some(callee) = self.network.running(to) else {
            return Err(MeshError::Unreachable(to));
        };
        // Subscribe before sending, so that no partition is missed.
        let (there, back) = (Arc::clone(&self.there), Arc::clone(&self.back));
        let (broken_there, broken_back) = (there.broken(), back.broken());
        let (caller, peer) = (Arc::clone(&self.from), Arc::clone(&callee));
        let (reply, answer) = oneshot::channel();
        match self.network.passage(&self.there) {
            Passage::Refused => return Err(MeshError::Unreachable(to)),
            // The request is dropped now, but the caller cannot know that and waits until its deadline.
            Passage::Lost => drop(reply),
            Passage::After(delay) => {
                odeon_kernel::spawn(async move {
                    self.travel(&self.there, request.len() as u64, delay).await;
                    drop(bytes);
                    self.deliver(callee, request, reply).await;
                    drop(slot);
                });
            }
        }
        tokio::select! {
            biased;
            answer = answer => match answer {
                Ok(answer) => answer,
                // The request or the reply was dropped.
                Err(_) => std::future::pending().await,
            },
            () = peer.ended() => Err(MeshError::LinkLost(to)),
            () = caller.ended() => Err(MeshError::LinkLost(to)),
            () = broken_there => Err(MeshError::LinkLost(to)),
            () = broken_back => Err(MeshError::LinkLost(to)),
        }
    }

    /// Runs on the callee's side.
    async fn deliver(self, callee: Arc<Node>, request: Bytes, reply: oneshot::Sender<Answer>) {
        let handled = async {
            let answer = self.handle(&callee, request).await;
            if reply.is_closed() {
                return;
            }
            let size = answer.as_ref().map_or(0, Bytes::len) as u64;
            let _bytes = self.back.bytes.acquire(size + OVERHEAD_BYTES).await;
            if let Passage::After(delay) = self.network.passage(&self.back) {
                self.travel(&self.back, size, delay).await;
                drop(reply.send(answer));
            }
        };
        tokio::select! {
            biased;
            () = callee.ended() => {}
            () = handled => {}
        }
    }

    async fn handle(&self, callee: &Node, request: Bytes) -> Answer {
        let (handler, max_bytes) = match self.path {
            Path::Control => {
                (callee.services.get(self.service), self.network.options.max_message_bytes)
            }
            Path::Data => {
                let service = callee.services.get_data(self.service);
                (service.map(|service| service.in_memory(MAX_DATA_BYTES)), MAX_DATA_BYTES)
            }
        };
        let call = handler.map(|handler| async move { handler(self.from.id, request).await });
        let reply = services::run(self.service, call).await?;
        check_size(reply.len(), max_bytes)?;
        Ok(reply)
    }

    async fn travel(&self, link: &Link, size_bytes: u64, delay: Duration) {
        let clock = &self.network.clock;
        let sending = link.transmit(size_bytes + OVERHEAD_BYTES, clock.monotonic());
        *lock(&self.sending) += sending;
        if !(sending + delay).is_zero() {
            clock.sleep(sending + delay).await;
        }
    }
}
