//! What a node does for the consoles of its cluster: it runs their users' Kafka requests, and reports its own state.
//!
//! Every node has an agent, also one without a console port. Other nodes reach it through the mesh, which has
//! authenticated them, so the agent trusts the principal that they name and applies its own node's ACLs to it.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use odeon_gateway::http::{Caller, HttpAccess};
use odeon_gateway::{GatewayState, Operation, Resource};
use odeon_kernel::{SharedClock, SupervisorHandle, TaskGuard, clock, locks};
use odeon_model::{ErrorCode, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::api::ApiError;

mod remote;
pub(crate) mod samples;
mod tree;

pub(crate) use tree::TreeFilter;

/// How long a query of another node may take.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change may take, and any request to the own node.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// A request that a quota would delay for longer is rejected.
const MAX_THROTTLE: Duration = Duration::from_secs(1);

/// What a console requests of a node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    /// A Kafka request's frame, without its length. The reply is the response's frame.
    Kafka(#[serde(with = "odeon_mesh::payload")] Bytes),
    /// The reply is a [`NodeStatus`] as JSON.
    Status,
    /// The reply is the supervision tree as JSON.
    Actors(TreeFilter),
    /// The reply is the [`LockedRecords`] of this share group as JSON. Release 0.1.1 rejects this task.
    LockedRecords(String),
}

/// How many records the members of a share group hold on a node, by topic and partition. A missing one has none.
pub(crate) type LockedRecords = BTreeMap<String, BTreeMap<PartitionId, i64>>;

/// What a node reports of itself.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStatus {
    pub(crate) version: String,
    pub(crate) uptime_ms: u64,
    pub(crate) connections: u64,
    pub(crate) restarts: u64,
    pub(crate) size_bytes: u64,
    pub(crate) samples: Vec<samples::Sample>,
}

/// A node's agent. See the module.
pub struct NodeAgent {
    /// Weak, because the node's mesh holds the agent.
    gateway: Weak<GatewayState>,
    node_id: NodeId,
    clock: SharedClock,
    /// Where the gateway's handlers run.
    runtime: Handle,
    started: Duration,
    tree: SupervisorHandle,
    counts: Mutex<tree::Counts>,
    samples: Arc<Mutex<samples::Samples>>,
    sampler: OnceLock<TaskGuard<()>>,
    /// By principal and API key, until when a quota delays requests. A connection would be muted for that time.
    throttled: Mutex<HashMap<(String, [u8; 2]), Duration>>,
    remote: remote::State,
}

impl fmt::Debug for NodeAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeAgent").finish_non_exhaustive()
    }
}

impl NodeAgent {
    /// Offers the node's agent in the mesh. `tree` is the top supervisor. Requests run on the current runtime.
    pub fn start(gateway: &Arc<GatewayState>, tree: SupervisorHandle) -> Arc<Self> {
        let node = &gateway.node;
        let agent = Arc::new(Self {
            gateway: Arc::downgrade(gateway),
            node_id: node.node_id,
            clock: node.clock.clone(),
            runtime: Handle::current(),
            started: node.clock.monotonic(),
            tree,
            counts: Mutex::default(),
            samples: Arc::default(),
            sampler: OnceLock::new(),
            throttled: Mutex::default(),
            remote: remote::State::default(),
        });
        remote::serve(&*node.mesh, agent.clone());
        agent
    }

    /// Starts to record the node's throughput and latency, unless it already does.
    pub(crate) fn start_sampling(&self) {
        self.sampler.get_or_init(|| {
            let _on_its_runtime = self.runtime.enter();
            let (gateway, samples) = (self.gateway.clone(), self.samples.clone());
            TaskGuard::spawn(samples::record(gateway, self.clock.clone(), samples))
        });
    }

    /// Runs a task on any node. Another node has `timeout` to reply.
    pub(crate) async fn run_on(
        self: &Arc<Self>,
        node: NodeId,
        caller: &Caller,
        task: Task,
        timeout: Duration,
    ) -> Result<Bytes, ApiError> {
        match node == self.node_id {
            true => self.run(caller.clone(), task).await,
            false => Box::pin(self.forward(node, caller, task, timeout)).await,
        }
    }

    /// Runs a task on this node, away from the threads of the HTTP server and of the mesh.
    async fn run(self: &Arc<Self>, caller: Caller, task: Task) -> Result<Bytes, ApiError> {
        let agent = self.clone();
        let work = async move {
            let work = Box::pin(agent.perform(&caller, task));
            clock::timeout(&*agent.clock, CHANGE_TIMEOUT, work).await
        };
        let running = {
            let _on_its_runtime = self.runtime.enter();
            odeon_kernel::spawn(work)
        };
        match running.await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(self.unavailable("did not finish the request in time")),
            Err(_) => Err(self.unavailable("failed to handle the request")),
        }
    }

    async fn perform(&self, caller: &Caller, task: Task) -> Result<Bytes, ApiError> {
        let gateway = self.gateway()?;
        let access = HttpAccess::new(&gateway, (Ipv4Addr::LOCALHOST, 0).into());
        access.admit_relayed(caller)?;
        let json = match task {
            Task::Kafka(frame) => return self.relay(&access, caller, frame).await,
            Task::Status => {
                access.authorize(caller, Operation::Describe)?;
                serde_json::to_vec(&self.status(&gateway).await)
            }
            Task::Actors(filter) => {
                access.authorize(caller, Operation::Describe)?;
                serde_json::to_vec(&self.actors(&filter).await?)
            }
            Task::LockedRecords(group) => {
                serde_json::to_vec(&locked_records(&access, caller, &group)?)
            }
        };
        json.map(Bytes::from).map_err(ApiError::internal)
    }

    async fn relay(
        &self,
        access: &HttpAccess,
        caller: &Caller,
        frame: Bytes,
    ) -> Result<Bytes, ApiError> {
        let api = frame.first_chunk().copied().unwrap_or_default();
        let key = (caller.principal.clone(), api);
        let until = locks::lock(&self.throttled).get(&key).copied();
        let wait = (until.unwrap_or_default()).saturating_sub(self.clock.monotonic());
        if wait > MAX_THROTTLE {
            let (principal, node, wait_ms) = (&caller.principal, self.node_id, wait.as_millis());
            let message =
                format!("{principal} has exceeded a quota on node {node}; retry in {wait_ms} ms");
            return Err(ApiError::new(429, message));
        } else if !wait.is_zero() {
            self.clock.sleep(wait).await;
        }
        let relayed = access.relay(caller, frame).await?;
        if !relayed.throttle.is_zero() {
            let (now, mut throttled) = (self.clock.monotonic(), locks::lock(&self.throttled));
            throttled.retain(|_, until| *until > now);
            throttled.insert(key, now + relayed.throttle);
        }
        Ok(relayed.frame)
    }

    async fn status(&self, gateway: &GatewayState) -> NodeStatus {
        self.start_sampling();
        let logs = gateway.node.logs.clone();
        let size = move || logs.logs().iter().map(|log| log.reader().size_bytes()).sum();
        let size_bytes = gateway.node.blocking.run(size).await;
        let uptime = self.clock.monotonic().saturating_sub(self.started);
        let connections = &gateway.metrics.connections_open;
        NodeStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX),
            connections: connections.load(std::sync::atomic::Ordering::Relaxed),
            restarts: gateway.node.actors.now().restarts,
            size_bytes,
            samples: locks::lock(&self.samples).iter().cloned().collect(),
        }
    }

    fn gateway(&self) -> Result<Arc<GatewayState>, ApiError> {
        let gateway = self.gateway.upgrade();
        gateway.ok_or_else(|| self.unavailable("has stopped"))
    }

    fn unavailable(&self, reason: &str) -> ApiError {
        ApiError::new(503, format!("node {} {reason}", self.node_id))
    }
}

fn locked_records(
    access: &HttpAccess,
    caller: &Caller,
    group: &str,
) -> Result<LockedRecords, ApiError> {
    if !access.allows(caller, Operation::Describe, Resource::group(group)) {
        let what = format!("describe group '{group}'");
        return Err(ApiError::of_code(what, ErrorCode::GroupAuthorizationFailed));
    }
    let mut locked = LockedRecords::new();
    for (one, count) in access.gateway().shares.locked_by(group) {
        let topic = locked.entry(one.topic.to_string()).or_default();
        topic.insert(one.partition, count);
    }
    locked.retain(|topic, _| access.shows(caller, Operation::Describe, Resource::topic(topic)));
    Ok(locked)
}
