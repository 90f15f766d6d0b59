//! A real broker in a test, by one line.
//!
//! ```
//! let broker = odeon_testing::broker();
//! println!("any Kafka client connects to {}", broker.bootstrap());
//! ```
//!
//! It runs in the test's process, keeps everything in memory, and ends with the value. It has threads
//! of its own, so that it is the same for tests with and without a runtime: nothing a test does to its
//! own can stall the broker.

use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};

use odeon::{Node, NodeBuilder, NodeError};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

mod connector;

pub use connector::{ConnectorReport, ConnectorTest};

/// A broker with the settings of [`Node::builder`].
///
/// # Panics
/// It does not start.
pub fn broker() -> Broker {
    Broker::start(Node::builder(), 1)
}

/// A cluster of so many brokers, each of which may lead and vote.
///
/// ```
/// let cluster = odeon_testing::cluster(3);
/// assert_eq!(cluster.bootstrap().split(',').count(), 3);
/// ```
///
/// # Panics
/// It does not start.
pub fn cluster(nodes: u16) -> Broker {
    Broker::start(Node::builder(), nodes)
}

/// A running broker, or several that are one cluster. Dropping it stops it, and waits until it has.
#[derive(Debug)]
pub struct Broker {
    bootstrap: String,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Broker {
    /// Starts so many nodes with settings of the test's choice; returns once they serve, some ten
    /// milliseconds later.
    ///
    /// ```
    /// let settings = odeon::Node::builder().set("num.partitions", "12");
    /// let broker = odeon_testing::Broker::start(settings, 1);
    /// ```
    ///
    /// # Panics
    /// They do not start.
    pub fn start(builder: NodeBuilder, nodes: u16) -> Self {
        let (ready, started) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let thread = Builder::new()
            .name("odeon-testing".to_owned())
            .spawn(move || {
                let runtime = Runtime::new().expect("threads for a broker");
                runtime.block_on(run(builder, nodes, &ready, stopped));
            })
            .expect("a thread for a broker");
        let bootstrap = started.recv().expect("the broker's thread lives");
        Self {
            bootstrap: bootstrap.unwrap_or_else(|error| panic!("no broker: {error}")),
            stop: Some(stop),
            thread: Some(thread),
        }
    }

    /// Where clients connect: `HOST:PORT`, of a cluster one for each node, with commas between.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // What went wrong there was said there.
            let _ = thread.join();
        }
    }
}

async fn run(
    builder: NodeBuilder,
    nodes: u16,
    ready: &mpsc::Sender<Result<String, NodeError>>,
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
    let _ = ready.send(Ok(bootstrap.join(",")));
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
    fn a_test_without_a_runtime_has_its_broker_in_one_line() {
        let broker = broker();
        Runtime::new().unwrap().block_on(async {
            let client = Client::connect(broker.bootstrap()).await.unwrap();
            let producer = client.producer(Default::default()).unwrap();
            let written = producer.send(Record::to("orders").value("one")).await;
            assert_eq!(written.unwrap().offset, 0);
            producer.close().await;
        });
    }
}
