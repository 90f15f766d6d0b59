//! A transport that fails or delays single messages, while heartbeats pass.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task;

use crate::{CallError, CallFuture, Handler, MeshPeers, Peers};

/// The text of the entries that [`Faults::blocked`] applies to.
pub(super) const MARKED: &str = "marked";

#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Appends of a marked entry to these nodes fail.
    pub(super) blocked: Vec<i32>,
    /// After a failed append to this node, the response to the same task's next unmarked request waits for the signal.
    pub(super) delay: Option<(i32, oneshot::Receiver<()>)>,
    /// Whether the node has sent that response.
    pub(super) has_responded: bool,
    /// The task whose append failed. Only the task distinguishes its empty appends from heartbeats.
    replicator: Option<task::Id>,
}

#[derive(Debug)]
pub(super) struct FaultyPeers {
    pub(super) mesh: MeshPeers,
    pub(super) faults: Arc<Mutex<Faults>>,
}

impl Peers for FaultyPeers {
    fn call(
        &self,
        to: i32,
        request: Bytes,
        deadline: Duration,
    ) -> CallFuture<Result<Bytes, CallError>> {
        let mut faults = self.faults.lock().unwrap();
        if faults.blocked.contains(&to) && String::from_utf8_lossy(&request).contains(MARKED) {
            if faults.delay.as_ref().is_some_and(|(node, _)| *node == to) {
                faults.replicator = Some(task::id());
            }
            let error = CallError { to, why: "blocked".into(), timed_out: false };
            return Box::pin(std::future::ready(Err(error)));
        }
        let call = self.mesh.call(to, request, deadline);
        let is_replicator = faults.replicator == Some(task::id());
        let Some((_, released)) = faults.delay.take_if(|_| is_replicator) else {
            return call;
        };
        let shared = Arc::clone(&self.faults);
        Box::pin(async move {
            let response = call.await;
            shared.lock().unwrap().has_responded = response.is_ok();
            released.await.unwrap();
            response
        })
    }

    fn serve(&self, handler: Handler) {
        self.mesh.serve(handler);
    }

    fn learn(&self, node: i32, endpoint: &str) {
        self.mesh.learn(node, endpoint);
    }

    fn retire(&self) {
        self.mesh.retire();
    }
}
