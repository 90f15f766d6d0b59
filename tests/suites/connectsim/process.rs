//! A worker's simulated process: its connections and its clock can be frozen, cut or killed.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientConfig, HostPort, Session, Transport, TypedRequest};
use odeon_connect::{Host, Worker, WorkerConfig};
use odeon_kernel::supervisor::{RootSupervisor, Supervisor, SupervisorOptions};
use odeon_kernel::{Ambient, Blocking, Clock, SharedClock, spawn, watch};
use odeon_tests::cluster::TestCluster;
use tokio::sync::{mpsc, oneshot};

use super::connectors::{self, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Up,
    /// As after SIGSTOP: no timer fires, and requests and responses in flight wait.
    Frozen,
    /// Only the control topic's connections wait, so the tasks go on writing as zombies.
    CutOffFromControl,
    Dead,
}

pub struct Process {
    pub name: String,
    pub worker: Worker,
    mode: watch::Sender<Mode>,
    _root: RootSupervisor,
}

impl Process {
    pub async fn start(name: &str, cluster: &TestCluster, world: &Arc<World>) -> Self {
        let (sender, mode) = watch::channel(Mode::Up);
        let plugins = connectors::plugins(world, name, mode.clone());
        let machine = Machine {
            name: name.to_owned(),
            cluster: cluster.clone(),
            mode,
        };
        let properties = [("group.id", "sim"), ("value.converter", "StringConverter")];
        let config = WorkerConfig::new(
            &properties
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            &[],
        )
        .unwrap();
        let clock: SharedClock = Arc::new(machine.clone());
        let worker = Worker::new(config, plugins, Arc::new(machine), Arc::clone(&clock));
        let options = SupervisorOptions::new(name, clock);
        let children = vec![worker.child_spec(&options, || None)];
        Self {
            name: name.to_owned(),
            _root: Supervisor::start_root(options, children).await.unwrap(),
            mode: sender,
            worker,
        }
    }

    pub fn mode(&self) -> Mode {
        *self.mode.borrow()
    }

    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    /// What is left of the worker stops without connections or timers.
    pub fn kill(self) {
        self.set(Mode::Dead);
    }
}

/// The settings of a client that no fault touches.
pub fn observer(cluster: &TestCluster) -> ClientConfig {
    let machine = Machine {
        name: "observer".to_owned(),
        cluster: cluster.clone(),
        mode: watch::channel(Mode::Up).1,
    };
    machine.client_config()
}

#[derive(Clone)]
struct Machine {
    name: String,
    cluster: TestCluster,
    mode: watch::Receiver<Mode>,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// Waits until something may pass. Nothing passes in a dead process.
async fn pass(mut mode: watch::Receiver<Mode>, is_control: bool) {
    let is_open =
        |mode: &Mode| *mode == Mode::Up || *mode == Mode::CutOffFromControl && !is_control;
    if mode.wait_for(is_open).await.is_err() {
        std::future::pending().await
    }
}

impl Host for Machine {
    fn worker_id(&self) -> String {
        self.name.clone()
    }

    fn worker_name(&self) -> String {
        self.name.clone()
    }

    fn host_name(&self) -> String {
        self.name.clone()
    }

    fn client_config(&self) -> ClientConfig {
        let bootstrap = self.cluster.ids().map(|id| HostPort {
            host: format!("node{id}"),
            port: 9092,
        });
        ClientConfig {
            transport: Some(Arc::new(self.clone())),
            clock: self.cluster.clock(),
            ..ClientConfig::new(bootstrap.collect())
        }
    }

    fn blocking(&self) -> Blocking {
        Blocking::Inline
    }
}

impl Clock for Machine {
    fn now_ms(&self) -> i64 {
        self.cluster.clock().now_ms()
    }

    fn monotonic(&self) -> Duration {
        self.cluster.clock().monotonic()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let (sleep, mode) = (self.cluster.clock().sleep(duration), self.mode.clone());
        Box::pin(async move {
            sleep.await;
            pass(mode, false).await;
        })
    }
}

impl Transport for Machine {
    fn open(&self, address: &HostPort, client_id: &Arc<str>) -> Option<Box<dyn Session>> {
        let id = address.host.trim_start_matches("node").parse().unwrap();
        let session = self.cluster.with_node(id, |node| {
            node.client_config().transport?.open(address, client_id)
        });
        let (requests, queue) = mpsc::unbounded_channel();
        let session: Option<Arc<dyn Session>> = session.flatten().map(Arc::from);
        if let Some(session) = session.clone() {
            spawn(forward(
                queue,
                session,
                self.mode.clone(),
                &**client_id == "connect-control",
            ));
        }
        Some(Box::new(Link { requests, session }))
    }
}

struct Link {
    requests: mpsc::UnboundedSender<TypedRequest>,
    /// `None` if the node was down.
    session: Option<Arc<dyn Session>>,
}

impl Session for Link {
    fn submit(&self, request: TypedRequest) -> bool {
        !self.is_closed() && self.requests.send(request).is_ok()
    }

    fn is_closed(&self) -> bool {
        self.session
            .as_ref()
            .is_none_or(|session| session.is_closed())
    }
}

/// Delays requests and responses, and holds them while the mode says so. A held request arrives even after its client
/// has closed the connection, as one in a socket's buffer does.
async fn forward(
    mut queue: mpsc::UnboundedReceiver<TypedRequest>,
    session: Arc<dyn Session>,
    mode: watch::Receiver<Mode>,
    is_control: bool,
) {
    let Ambient { clock, rng } = Ambient::current();
    while let Some(request) = queue.recv().await {
        clock
            .sleep(Duration::from_micros(500 + rng.below(3_000)))
            .await;
        pass(mode.clone(), is_control).await;
        let ((answer, response), mode) = (oneshot::channel(), mode.clone());
        let client = request.answer;
        session.submit(TypedRequest { answer, ..request });
        spawn(async move {
            let response = response.await;
            pass(mode, is_control).await;
            drop(response.map(|response| client.send(response)));
        });
    }
}
