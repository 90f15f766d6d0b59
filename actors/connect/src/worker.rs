//! A Connect worker: its actors, and the handle that a node or a process holds.
//!
//! ```text
//! Connect                    rest_for_one; it starts without waiting for any topic
//! |- Tasks                   one_for_one with backoff
//! |  `- ConnectorWorker      one per task; the connector's actor runs below it, on a thread of its own
//! |- Membership              reads the control topic, sends heartbeats, plans, starts and stops tasks
//! `- Rest                    the HTTP server, which the caller provides
//! ```

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use odeon_client::ClientConfig;
use odeon_kernel::supervisor::{
    Backoff, ChildSpec, Restart, Shutdown, StopOrder, Strategy, Supervisor, SupervisorHandle,
    SupervisorOptions,
};
use odeon_kernel::{Blocking, SharedClock, Slot};

use crate::limits::STOP_TIMEOUT;
use crate::{Authorization, Plugin, Request, Response, WorkerConfig, rest};

mod cleanup;
mod membership;
mod metrics;
mod reconcile;
mod session;
mod shared;

use membership::Membership;
pub use metrics::TaskMetrics;
pub(crate) use shared::Shared;

/// The process that a worker runs in: a node, a program without a broker, or a simulation.
pub trait Host: fmt::Debug + Send + Sync + 'static {
    /// An id that no other worker, earlier or later, has.
    fn worker_id(&self) -> String;

    /// What the REST API shows as `worker_id`: the worker's `HOST:PORT`, if it has one.
    fn worker_name(&self) -> String;

    /// How the worker's clients reach the cluster.
    fn client_config(&self) -> ClientConfig;

    /// What decides about REST requests and about what connectors read and write. `None` allows everything.
    fn authorization(&self) -> Option<Arc<dyn Authorization>> {
        None
    }

    /// The machine's name. Connectors that use local files stay with it.
    fn host_name(&self) -> String {
        odeon_kernel::system::host_name()
    }

    /// The id of the node that the worker runs in.
    fn node_id(&self) -> Option<i32> {
        None
    }

    /// The default replication factor of the topics that Connect creates. `None` is 3, or the number of brokers if
    /// that is lower.
    fn replication_factor(&self) -> Option<i16> {
        None
    }

    /// Completes when the worker should join its group. A node waits until `control_topic` exists, so that it does
    /// nothing before the first connector. By default the worker joins at once, and creates the topic.
    fn should_join(&self, _control_topic: &str) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// The ids of workers whose processes are known to have exited. Their tasks move without a timeout.
    fn exited_workers(&self) -> BoxStream<'static, String> {
        Box::pin(stream::pending())
    }

    /// Where blocking work and connectors run. Only a simulation changes it.
    fn blocking(&self) -> Blocking {
        Blocking::Pool
    }
}

/// A handle to a worker. Cheap to clone.
///
/// Most programs do not create one: every `odeon::Node` has a worker, and `odeon connect` runs one alone.
#[derive(Clone)]
pub struct Worker {
    shared: Arc<Shared>,
    supervisor: SupervisorHandle,
    runtime: tokio::runtime::Handle,
}

impl Worker {
    /// Creates a worker with the built-in plugins and `plugins`. It does nothing until its [`child_spec`] is started.
    ///
    /// [`child_spec`]: Self::child_spec
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(
        config: WorkerConfig,
        plugins: Vec<Plugin>,
        host: Arc<dyn Host>,
        clock: SharedClock,
    ) -> Self {
        Self {
            supervisor: SupervisorHandle::new(Arc::clone(&clock)),
            shared: Arc::new(Shared::new(config, plugins, host, clock)),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// The worker's configuration.
    pub fn config(&self) -> &WorkerConfig {
        &self.shared.config
    }

    /// The supervisor `Connect`, to be started below another. It takes its clock and counters from `options`.
    /// `rest` provides the actor of the HTTP server, if there is one.
    pub fn child_spec(
        &self,
        options: &SupervisorOptions,
        rest: impl Fn() -> Option<ChildSpec> + Send + Sync + 'static,
    ) -> ChildSpec {
        let (clock, counters) = (Arc::clone(&options.clock), Arc::clone(&options.counters));
        let options = move |name: &str| {
            SupervisorOptions::new(name, Arc::clone(&clock)).counters(Arc::clone(&counters))
        };
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let connect = options("Connect").strategy(Strategy::RestForOne);
        let shared = Arc::clone(&self.shared);
        let children = move || {
            let tasks = SupervisorHandle::new(Arc::clone(&shared.clock));
            let equals = options("Tasks").stop_order(StopOrder::Concurrent);
            let supervisor = Supervisor::child(&tasks, equals, Restart::Permanent, Vec::new);
            let (slot, shared) = (Slot::new(Arc::clone(&shared.clock)), Arc::clone(&shared));
            let arguments = move || (Membership, (Arc::clone(&shared), tasks.clone()));
            let membership = ChildSpec::actor("Membership", Restart::Permanent, &slot, arguments)
                .shutdown(Shutdown::After(
                    STOP_TIMEOUT + membership::LEAVE_TIMEOUT * 2,
                ));
            let children = [supervisor, membership].into_iter().chain(rest());
            children.map(|child| child.backoff(backoff)).collect()
        };
        Supervisor::child(&self.supervisor, connect, Restart::Transient, children).backoff(backoff)
    }

    /// Completes when the worker has read the control topic and is registered in its group.
    pub async fn joined(&self) {
        self.shared.registered().await;
    }

    /// Serves a request of Kafka Connect's REST API. Dropping the future does not cancel a change.
    pub async fn request(&self, request: Request) -> Response {
        let serving = self
            .runtime
            .spawn(rest::serve(Arc::clone(&self.shared), request));
        serving.await.unwrap_or_else(|_| {
            Response::error(500, "the request ended unexpectedly; see the worker's log")
        })
    }

    /// Shuts the tasks down cleanly and leaves the group, so that other workers take the tasks over at once.
    pub async fn stop(&self) {
        if let Some(supervisor) = self.supervisor.slot().get() {
            self.supervisor.stop();
            drop(supervisor.wait(None).await);
        }
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("id", &self.shared.id)
            .finish_non_exhaustive()
    }
}
