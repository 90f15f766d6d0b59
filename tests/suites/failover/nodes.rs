//! The cluster under test, of Odeon or of Apache Kafka, and the faults that are injected into it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use odeon_launcher::{NodeFiles, Process, send_signal};
use odeon_tests::process::{CLIENTS, ClusterProcess, Infrastructure, Volume};

/// A fault of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP: the node neither responds nor closes its connections.
    Stop,
    /// All of the node's packets are dropped, without a connection reset. Only for Odeon's nodes.
    Cut,
}

impl Fault {
    /// The fault that `ODEON_FAILOVER_FAULT` names. The default is a kill.
    ///
    /// # Panics
    /// If there is no such fault.
    pub fn from_environment() -> Self {
        match std::env::var("ODEON_FAILOVER_FAULT").as_deref() {
            Err(_) | Ok("kill") => Self::Kill,
            Ok("stop") => Self::Stop,
            Ok("cut") => Self::Cut,
            Ok(other) => panic!("no fault: {other}"),
        }
    }

    /// The client's request timeout. Only a timeout makes a client leave an unresponsive node.
    pub fn request_timeout(self) -> Duration {
        match self {
            Self::Kill => Duration::from_secs(30),
            Self::Stop | Self::Cut => Duration::from_millis(500),
        }
    }
}

/// The nodes.
pub enum Nodes {
    Ours(ClusterProcess),
    /// Apache Kafka's nodes, by id.
    Others {
        addresses: BTreeMap<i32, SocketAddr>,
        processes: BTreeMap<i32, Process>,
    },
}

/// Starts the nodes of Apache Kafka that `cargo xtask failover` has prepared, and waits until they serve.
fn start_kafka(ids: &[i32]) -> BTreeMap<i32, Process> {
    let directory = std::env::var("ODEON_FAILOVER_DIRECTORY").expect("a directory");
    let words = std::env::var("ODEON_FAILOVER_COMMAND").expect("a command, one word a line");
    let line = Vec::from_iter(words.lines().map(String::from));
    let mut nodes = BTreeMap::new();
    for id in ids {
        let node = NodeFiles::new(Path::new(&directory), id).start_logged(&line);
        nodes.insert(*id, node.expect("Java runs"));
    }
    for node in nodes.values_mut() {
        node.wait_for_log("Kafka Server started").expect("a start");
    }
    nodes
}

impl Nodes {
    /// The Kafka nodes that the environment names, or else three new Odeon nodes.
    ///
    /// # Panics
    /// If they do not start, or if the fault needs network namespaces and the machine does not allow them.
    pub fn from_environment(fault: Fault) -> Self {
        let get = |name: &str| std::env::var(name).ok();
        let Some(addresses) = get("ODEON_FAILOVER_ADDRESSES") else {
            // Failover at the defaults of three nodes.
            let settings = [("min.insync.replicas", "2")];
            let infrastructure =
                Infrastructure { network: fault == Fault::Cut, volume: Volume::Shared };
            let nodes = ClusterProcess::start_in(infrastructure, 3, &settings);
            return Self::Ours(nodes.expect("networks of their own"));
        };
        let addresses = addresses.split(',').map(|one| one.parse().expect("an address"));
        Self::Others {
            addresses: (1..).zip(addresses).collect(),
            processes: start_kafka(&[1, 2, 3]),
        }
    }

    /// The nodes' addresses, by id.
    pub fn addresses(&self) -> BTreeMap<i32, SocketAddr> {
        match self {
            Self::Ours(cluster) => {
                let nodes = cluster.nodes().iter();
                nodes.map(|node| (node.id(), node.address())).collect()
            }
            Self::Others { addresses, .. } => addresses.clone(),
        }
    }

    /// The bootstrap servers.
    pub fn bootstrap(&self) -> String {
        let addresses = self.addresses();
        let all: Vec<_> = addresses.values().map(ToString::to_string).collect();
        all.join(",")
    }

    /// Injects a fault into a node.
    pub fn inject(&mut self, id: i32, fault: Fault) {
        match (fault, self) {
            (Fault::Kill, Self::Ours(cluster)) => cluster.node(id).kill(),
            (Fault::Kill, nodes) => nodes.signal(id, "KILL"),
            (Fault::Stop, nodes) => nodes.signal(id, "STOP"),
            (Fault::Cut, Self::Ours(cluster)) => {
                let network = cluster.network();
                for other in (CLIENTS..=3).filter(|other| *other != id) {
                    network.cut(id, other).expect("a cut");
                    network.cut(other, id).expect("a cut");
                }
            }
            (Fault::Cut, Self::Others { .. }) => panic!("links of others cannot be cut"),
        }
    }

    /// Ends the fault of a node.
    pub fn end_fault(&mut self, id: i32, fault: Fault) {
        match (fault, self) {
            (Fault::Kill, Self::Ours(cluster)) => drop(cluster.node(id).start_again()),
            (Fault::Kill, Self::Others { processes, .. }) => processes.extend(start_kafka(&[id])),
            (Fault::Stop, nodes) => nodes.signal(id, "CONT"),
            (Fault::Cut, Self::Ours(cluster)) => cluster.network().heal().expect("links"),
            (Fault::Cut, Self::Others { .. }) => {}
        }
    }

    fn signal(&mut self, id: i32, signal: &str) {
        match self {
            Self::Ours(cluster) => cluster.node(id).signal(signal),
            Self::Others { processes, .. } => send_signal(processes[&id].id(), signal),
        }
    }
}
