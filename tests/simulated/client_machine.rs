//! The machine of a simulated client process. Its connections and its clock can be frozen, cut or killed.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientConfig, HostPort, Session, Transport, TypedRequest};
use odeon_kernel::{Ambient, Clock, spawn, watch};
use odeon_protocol::ApiKey;
use odeon_tests::cluster::TestCluster;
use tokio::sync::{mpsc, oneshot};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Up,
    /// As after SIGSTOP: no timer fires, and requests and responses in flight wait.
    Frozen,
    /// Only the requests that keep the process in its group wait, so its tasks continue to write as zombies.
    CutOffFromControl,
    Dead,
}

/// The settings of a client that no fault touches.
pub fn observer(cluster: &TestCluster) -> ClientConfig {
    Machine::new("observer", cluster, watch::channel(Mode::Up).1).client_config()
}

#[derive(Clone)]
pub struct Machine {
    pub name: String,
    pub cluster: TestCluster,
    pub mode: watch::Receiver<Mode>,
    /// Selects, by client id and API, the requests that [`Mode::CutOffFromControl`] holds back.
    pub is_control: fn(&str, ApiKey) -> bool,
    /// Changes requests on their way, to inject a known bug of a client.
    pub tamper: fn(&mut TypedRequest),
}

impl Machine {
    pub fn new(name: &str, cluster: &TestCluster, mode: watch::Receiver<Mode>) -> Self {
        Self {
            name: name.to_owned(),
            cluster: cluster.clone(),
            mode,
            is_control: |_, _| false,
            tamper: |_| {},
        }
    }

    pub fn client_config(&self) -> ClientConfig {
        let bootstrap =
            self.cluster.ids().map(|id| HostPort { host: format!("node{id}"), port: 9092 });
        ClientConfig {
            transport: Some(Arc::new(self.clone())),
            clock: self.cluster.clock(),
            ..ClientConfig::new(bootstrap.collect())
        }
    }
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
        let session = self
            .cluster
            .with_node(id, |node| node.client_config().transport?.open(address, client_id));
        let (requests, queue) = mpsc::unbounded_channel();
        let session: Option<Arc<dyn Session>> = session.flatten().map(Arc::from);
        if let Some(session) = session.clone() {
            spawn(forward(queue, session, self.clone(), Arc::clone(client_id)));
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
        self.session.as_ref().is_none_or(|session| session.is_closed())
    }
}

/// Delays requests and responses, and holds them while the mode says so. A held request arrives even after its client
/// has closed the connection, as one in a socket's buffer does.
async fn forward(
    mut queue: mpsc::UnboundedReceiver<TypedRequest>,
    session: Arc<dyn Session>,
    machine: Machine,
    client_id: Arc<str>,
) {
    let Ambient { clock, rng } = Ambient::current();
    while let Some(mut request) = queue.recv().await {
        let (mode, is_control) = (&machine.mode, (machine.is_control)(&client_id, request.api));
        (machine.tamper)(&mut request);
        clock.sleep(Duration::from_micros(500 + rng.below(3_000))).await;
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
