//! Starts a real broker for a test, in one line.
//!
//! ```
//! let broker = odeon_testing::broker();
//! println!("any Kafka client connects to {}", broker.bootstrap());
//! ```
//!
//! The broker runs in the test's process, keeps its data in memory, and stops when it is dropped. It has its own
//! threads, so it works in both synchronous and asynchronous tests, and a test that blocks its runtime cannot
//! stall the broker.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};

use odeon_node::{Node, NodeBuilder, NodeError};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

mod connector;
mod secured;

pub use connector::{ConnectorReport, ConnectorTest};
pub use secured::{SecuredBroker, secured_broker};

/// Starts one broker with the defaults of [`Node::builder`].
///
/// # Panics
/// If the broker fails to start.
pub fn broker() -> Broker {
    Broker::start(Node::builder(), 1)
}

/// Starts a cluster of `nodes` nodes, each of which is both broker and controller.
///
/// ```
/// let cluster = odeon_testing::cluster(3);
/// assert_eq!(cluster.bootstrap().split(',').count(), 3);
/// ```
///
/// # Panics
/// If a node fails to start.
pub fn cluster(nodes: u16) -> Broker {
    Broker::start(Node::builder(), nodes)
}

type Listeners = Vec<(String, SocketAddr)>;

/// A running broker or cluster. Dropping it stops the nodes and waits until they have stopped.
#[derive(Debug)]
pub struct Broker {
    bootstrap: String,
    /// Those of the first node.
    listeners: Listeners,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Broker {
    /// Starts `nodes` nodes with the settings of `builder`, and returns when they are ready, usually within tens
    /// of milliseconds.
    ///
    /// ```
    /// let settings = odeon_node::Node::builder().set("num.partitions", "12");
    /// let broker = odeon_testing::Broker::start(settings, 1);
    /// ```
    ///
    /// # Panics
    /// If a node fails to start.
    pub fn start(builder: NodeBuilder, nodes: u16) -> Self {
        let (ready, started) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let thread = Builder::new()
            .name("odeon-testing".to_owned())
            .spawn(move || {
                let runtime = Runtime::new().expect("failed to start the test broker's runtime");
                runtime.block_on(run(builder, nodes, &ready, stopped));
            })
            .expect("failed to start the test broker's thread");
        let started = started.recv().expect("the test broker's thread panicked");
        let (bootstrap, listeners) =
            started.unwrap_or_else(|error| panic!("failed to start the test broker: {error}"));
        Self { bootstrap, listeners, stop: Some(stop), thread: Some(thread) }
    }

    /// Returns the value for `bootstrap.servers`: one `HOST:PORT` for each node, separated by commas.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already printed the message.
            let _ = thread.join();
        }
    }
}

async fn run(
    builder: NodeBuilder,
    nodes: u16,
    ready: &mpsc::Sender<Result<(String, Listeners), NodeError>>,
    stopped: oneshot::Receiver<()>,
) {
    let started = match nodes {
        1 => builder.start().await.map(|node| vec![node]),
        _ => builder.start_cluster(nodes).await,
    };
    let nodes = match started {
        Ok(nodes) => nodes,
        Err(error) => return drop(ready.send(Err(error))),
    };
    let bootstrap: Vec<String> = nodes.iter().map(Node::bootstrap).collect();
    let listeners = nodes.first().map(Node::listeners).unwrap_or_default();
    let _ = ready.send(Ok((bootstrap.join(","), listeners)));
    // Completes when the value is dropped.
    let _ = stopped.await;
    for node in nodes {
        node.abandon().await;
    }
}

#[cfg(test)]
mod tests {
    use odeon_client::{Client, Record};

    use super::*;

    #[test]
    fn a_broker_starts_in_a_test_without_a_runtime() {
        let broker = broker();
        Runtime::new().unwrap().block_on(async {
            let client = Client::connect(broker.bootstrap()).await.unwrap();
            let producer = client.producer(Default::default()).unwrap();
            let written = producer.send(Record::to("orders").value("one")).await;
            assert_eq!(written.unwrap().offset, 0);
            producer.close().await;
        });
    }

    #[test]
    fn a_client_works_after_its_first_runtime_has_shut_down() {
        let broker = broker();
        let runtime = || Runtime::new().unwrap();
        let connected = runtime().block_on(Client::connect(broker.bootstrap()));
        let client = connected.unwrap();
        runtime().block_on(client.admin().cluster()).unwrap();
    }
}
