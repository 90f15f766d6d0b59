//! Tasks for the agents of other nodes, through the mesh.
//!
//! A reply can exceed the mesh's limit on a message. The agent then keeps the rest for a short time, and the caller
//! fetches it in parts.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use odeon_gateway::http::Caller;
use odeon_kernel::locks;
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh, MeshError};
use odeon_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{NodeAgent, QUERY_TIMEOUT, Task};
use crate::api::ApiError;

const SERVICE: &str = "console";
const PART_BYTES: usize = 512 << 10;
/// The most bytes that wait to be fetched. One reply may be larger.
const MAX_KEPT_BYTES: usize = 128 << 20;
/// How long they wait.
const KEPT_FOR: Duration = Duration::from_secs(20);
/// How long a query waits for a node that has timed out within [`SUSPECTED_FOR`].
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);
const SUSPECTED_FOR: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
enum Message {
    Run {
        principal: String,
        host: String,
        task: Task,
    },
    /// Requests the next part of a reply.
    Continue(u64),
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Part {
        #[serde(with = "odeon_mesh::payload")]
        bytes: Bytes,
        /// The id for [`Message::Continue`], unless this is the last part.
        rest: Option<u64>,
    },
    Rejected {
        status: u16,
        message: String,
    },
}

/// The rests of replies, by the node that may fetch them and their id.
type Kept = HashMap<(NodeId, u64), Bytes>;

#[derive(Default)]
pub(super) struct State {
    kept: Arc<Mutex<Kept>>,
    next_id: AtomicU64,
    /// When each node last exceeded the full timeout.
    suspects: Mutex<HashMap<NodeId, Duration>>,
}

pub(super) fn serve(mesh: &dyn Mesh, agent: Arc<NodeAgent>) {
    odeon_mesh::serve(mesh, SERVICE, MAX_MESSAGE_BYTES, move |from, message| {
        let agent = agent.clone();
        async move {
            let reply = Box::pin(agent.reply(from, message)).await;
            Ok(reply.unwrap_or_else(|error| Reply::Rejected {
                status: error.status,
                message: error.message,
            }))
        }
    });
}

impl NodeAgent {
    async fn reply(self: &Arc<Self>, from: NodeId, message: Message) -> Result<Reply, ApiError> {
        let (id, mut rest) = match message {
            Message::Run { principal, host, task } => {
                let bytes = self.run(Caller::new(principal, host), task).await?;
                let id = self.remote.next_id.fetch_add(1, Ordering::Relaxed);
                if bytes.len() > PART_BYTES {
                    self.prepare_to_keep((from, id))?;
                }
                (id, bytes)
            }
            Message::Continue(id) => {
                let rest = locks::lock(&self.remote.kept).remove(&(from, id));
                let expired = || self.unavailable("no longer has the rest of its response");
                (id, rest.ok_or_else(expired)?)
            }
        };
        let bytes = rest.split_to(rest.len().min(PART_BYTES));
        let rest = (!rest.is_empty()).then(|| {
            locks::lock(&self.remote.kept).insert((from, id), rest);
            id
        });
        Ok(Reply::Part { bytes, rest })
    }

    /// Checks that there is capacity for the rest of a reply, and schedules its removal.
    fn prepare_to_keep(&self, key: (NodeId, u64)) -> Result<(), ApiError> {
        let (kept, clock) = (self.remote.kept.clone(), self.clock.clone());
        if locks::lock(&kept).values().map(Bytes::len).sum::<usize>() > MAX_KEPT_BYTES {
            return Err(self.unavailable("is sending too many large responses"));
        }
        odeon_kernel::spawn(async move {
            clock.sleep(KEPT_FOR).await;
            locks::lock(&kept).remove(&key);
        });
        Ok(())
    }

    /// Runs a task on another node. `timeout` applies to each part of the reply.
    pub(super) async fn forward(
        &self,
        node: NodeId,
        caller: &Caller,
        task: Task,
        timeout: Duration,
    ) -> Result<Bytes, ApiError> {
        let mut message =
            Message::Run { principal: caller.principal.clone(), host: caller.host.clone(), task };
        let mut whole = BytesMut::new();
        loop {
            match self.send(node, &message, timeout).await? {
                Reply::Rejected { status, message } => return Err(ApiError::new(status, message)),
                Reply::Part { bytes, rest } => {
                    whole.extend_from_slice(&bytes);
                    match rest {
                        Some(id) => message = Message::Continue(id),
                        None => return Ok(whole.freeze()),
                    }
                }
            }
        }
    }

    async fn send(
        &self,
        node: NodeId,
        message: &Message,
        timeout: Duration,
    ) -> Result<Reply, ApiError> {
        let (mesh, suspects) = (self.gateway()?.node.mesh.clone(), &self.remote.suspects);
        let since = locks::lock(suspects).get(&node).copied();
        let is_suspect = timeout <= QUERY_TIMEOUT
            && since.is_some_and(|since| self.clock.monotonic() < since + SUSPECTED_FOR);
        let timeout = if is_suspect { SUSPECT_TIMEOUT } else { timeout };
        let result =
            odeon_mesh::call(&*mesh, node, SERVICE, message, timeout, MAX_MESSAGE_BYTES).await;
        match &result {
            Ok(_) => drop(locks::lock(suspects).remove(&node)),
            Err(MeshError::DeadlineExceeded) if !is_suspect => {
                locks::lock(suspects).insert(node, self.clock.monotonic());
            }
            Err(_) => {}
        }
        result.map_err(|error| failure(node, &error))
    }
}

fn failure(node: NodeId, error: &MeshError) -> ApiError {
    let reason = match error {
        MeshError::UnknownService(_) => return ApiError::old_release(node),
        MeshError::TooLarge { .. } => {
            return ApiError::new(413, format!("the request for node {node} is too large"));
        }
        MeshError::Unreachable(_) | MeshError::LinkLost(_) => "cannot be reached".to_owned(),
        MeshError::DeadlineExceeded => "did not respond in time".to_owned(),
        // The node cannot decode a task that was added after its release.
        MeshError::Refused(reason) if reason.contains("unknown variant") => {
            "runs an older release".to_owned()
        }
        other => format!("failed to handle the request: {other}"),
    };
    ApiError::new(503, format!("node {node} {reason}"))
}
