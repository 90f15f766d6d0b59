//! A node's metrics in Prometheus' text format.
//!
//! Nothing is registered or kept between scrapes. A scrape reads the node's counters, the metadata image and the
//! partitions' views, so the series of a deleted topic, group or connector are gone with it. It sends no message to a
//! partition, and its work runs on the blocking pool.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use odeon_actors::lag::{self, Lags};
use odeon_connect::Worker;
use odeon_gateway::GatewayState;
use odeon_kernel::supervisor::{ActorSnapshot, SupervisorHandle};
use tokio::sync::Mutex;

mod balancer;
mod connectors;
mod exposition;
mod groups;
mod hosted;
mod limits;
mod mirror;
mod node;
mod partitions;
mod process;
mod registry;
mod share_partitions;
mod tiering;

use exposition::Exposition;
pub use mirror::{MirrorMetrics, serve_mirror_metrics};

/// The most connector tasks whose child actors are examined.
const MAX_TASKS: usize = 1_000;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

/// What a node's metrics say about its health.
#[derive(Debug, Clone, Copy)]
pub struct Readiness {
    /// Whether the node serves, as `/health` reports it.
    pub is_ready: bool,
    /// Whether the node has recently led the metadata quorum or heard from its leader.
    pub has_quorum_leader: bool,
}

/// Collects a node's metrics. Cheap to clone.
#[derive(Clone)]
pub struct Metrics(Arc<Sources>);

struct Sources {
    gateway: Arc<GatewayState>,
    connect: Option<Worker>,
    edge: SupervisorHandle,
    readiness: Box<dyn Fn() -> Readiness + Send + Sync>,
    /// Scrapes take turns, so that many of them cannot occupy more than one core.
    turn: Arc<Mutex<()>>,
}

impl Metrics {
    /// The metrics of the node behind `gateway`, of its Connect worker, and of the user's actors below `edge`.
    pub fn new(
        gateway: Arc<GatewayState>,
        connect: Option<Worker>,
        edge: SupervisorHandle,
        readiness: impl Fn() -> Readiness + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Sources {
            gateway,
            connect,
            edge,
            readiness: Box::new(readiness),
            turn: Arc::default(),
        }))
    }

    /// Returns all metrics in Prometheus' text format. Cancel safe.
    pub async fn scrape(self) -> String {
        let turn = Arc::clone(&self.0.turn).lock_owned().await;
        let node = self.0.gateway.node.clone();
        let lags = lag::measure(&node).await;
        // While the supervisor restarts, its actors have no series.
        let edge = self.0.edge.snapshot(MAX_TASKS, SNAPSHOT_TIMEOUT).await;
        let edge = edge.map(|edge| edge.children).unwrap_or_default();
        let render = move || {
            let _turn = turn;
            self.0.render(lags, &edge)
        };
        node.blocking.run(render).await
    }
}

impl Sources {
    fn render(&self, lags: Lags, edge: &[ActorSnapshot]) -> String {
        let (gateway, node) = (&*self.gateway, &self.gateway.node);
        let limit = |kind: &str| {
            let limit = node.broker_number(&format!("odeon.metrics.max.{kind}"));
            limit.and_then(|limit| limit.try_into().ok()).unwrap_or(0)
        };
        let tasks = self.connect.as_ref().map(Worker::task_metrics);
        let out = &mut Exposition::default();
        node::cluster(out, node, (self.readiness)());
        let omitted = [
            ("topics", partitions::write(out, gateway, limit("topics"))),
            ("groups", groups::write(out, lags, limit("groups"))),
            ("connectors", connectors::write(out, &tasks.unwrap_or_default(), limit("connectors"))),
        ];
        tiering::write(out, node, limit("topics"));
        node::requests(out, gateway);
        node::actors(out, node);
        limits::write(out, &node.limits);
        hosted::write(out, edge);
        registry::write(out, gateway.registry.statistics());
        share_partitions::write(out, gateway);
        balancer::write(out, node);
        process::write(out);
        out.gauges(
            "odeon_metrics_omitted",
            "Topics, groups or connectors that have no series because of an `odeon.metrics.max` limit.",
            ["kind"],
            omitted.map(|(kind, count)| ([kind], count as f64)),
        );
        out.take()
    }
}

/// The metrics of `odeon connect`. They cover its whole group, in which some workers may have no HTTP server.
pub(crate) fn of_worker(worker: &Worker) -> String {
    let out = &mut Exposition::default();
    connectors::write(out, &worker.group_task_metrics(), usize::MAX);
    out.take()
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
