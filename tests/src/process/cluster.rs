//! A cluster of processes, on the loopback interface or on a private network.

use std::io;
use std::time::{Duration, Instant};

use super::volume::Mount;
use super::{Machine, Network, NodeProcess, Volume, free_ports};

/// The network and the disks of a cluster's nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Infrastructure {
    /// Each node has a network namespace of its own, and links that can be cut.
    pub network: bool,
    /// The file system of each node's log directory.
    pub volume: Volume,
}

impl Infrastructure {
    /// The loopback interface and the machine's disk, which need no privileges.
    pub const SHARED: Self = Self { network: false, volume: Volume::Shared };

    /// Returns the parts that this machine supports, and the reason for each other part.
    pub fn allowed(self) -> (Self, Vec<String>) {
        let (mut allowed, mut reasons) = (self, Vec::new());
        if self.network
            && let Err(why) = Network::new(1)
        {
            reasons.push(format!("networks of their own: {why}"));
            allowed.network = false;
        }
        let home = tempfile::TempDir::with_prefix("odeon-volume-").expect("a temporary directory");
        if let Err(why) = Mount::new(self.volume, &home.path().join("data")) {
            reasons.push(format!("{:?} volumes: {why}", self.volume));
            allowed.volume = Volume::Shared;
        }
        (allowed, reasons)
    }
}

/// A cluster whose nodes are all controllers and brokers, with the ids from 1 on. Dropping it kills
/// them.
#[derive(Debug)]
pub struct ClusterProcess {
    nodes: Vec<NodeProcess>,
    /// Dropped after the nodes that are on it.
    network: Option<Network>,
}

impl ClusterProcess {
    /// Starts `nodes` nodes concurrently and waits until all serve. Internal topics have a replica on each, up to
    /// three.
    ///
    /// # Panics
    /// They do not start.
    pub fn start(nodes: i32, settings: &[(&str, &str)]) -> Self {
        Self::start_in(Infrastructure::SHARED, nodes, settings).expect("it needs no rights")
    }

    /// Like [`Self::start`], with a private network or volumes.
    ///
    /// # Errors
    /// This machine does not allow them.
    ///
    /// # Panics
    /// They do not start.
    pub fn start_in(
        infrastructure: Infrastructure,
        nodes: i32,
        settings: &[(&str, &str)],
    ) -> io::Result<Self> {
        let mut cluster = Self::prepare(infrastructure, nodes, settings)?;
        cluster.start_all();
        Ok(cluster)
    }

    /// Starts nodes as the README does, with `--cluster` and `--node` instead of a configuration file.
    ///
    /// # Panics
    /// They do not start.
    pub fn start_with_defaults(nodes: i32) -> Self {
        let mut cluster =
            Self::prepare(Infrastructure::SHARED, nodes, &[]).expect("it needs no rights");
        let list = cluster.bootstrap();
        for node in &mut cluster.nodes {
            node.cluster = Some(list.clone());
        }
        cluster.start_all();
        cluster
    }

    /// Waits until `odeon cluster health` succeeds, however full the machine's disk is.
    ///
    /// # Panics
    /// It does not within 100 seconds.
    pub fn until_healthy(&self) {
        self.run_json(&["cluster", "health", "--wait=100s", "--ignore=disk_almost_full"]);
    }

    /// Creates the nodes' directories and chooses their ports, without starting them.
    ///
    /// # Errors
    /// This machine does not allow the network or the volumes.
    pub fn prepare(
        infrastructure: Infrastructure,
        nodes: i32,
        settings: &[(&str, &str)],
    ) -> io::Result<Self> {
        let network = match infrastructure.network {
            true => Some(Network::new(nodes)?),
            false => None,
        };
        let machine = |id| match &network {
            None => Machine::LOOPBACK,
            Some(network) => {
                Machine { host: network.address(id), namespace: Some(network.namespace(id)) }
            }
        };
        let machines: Vec<_> = (1..=nodes).map(|id| (id, machine(id), free_ports())).collect();
        let voter = |(id, machine, ports): &(i32, Machine, [u16; 2])| {
            format!("{id}@{}:{}", machine.host, ports[1])
        };
        let voters = machines.iter().map(voter).collect::<Vec<_>>().join(",");
        let replicas = nodes.min(3).to_string();
        let mut all = vec![
            ("offsets.topic.replication.factor", &*replicas),
            ("group.initial.rebalance.delay.ms", "0"),
        ];
        if network.is_some() {
            all.push(("odeon.cluster.secret", "known to the nodes of a test only"));
        }
        all.extend_from_slice(settings);
        let prepare = |(id, machine, ports)| -> io::Result<NodeProcess> {
            let mut node = NodeProcess::prepare(id, machine, ports, voters.clone(), &all);
            node.mount = Mount::new(infrastructure.volume, &node.data())?;
            Ok(node)
        };
        let nodes = machines.into_iter().map(prepare).collect::<io::Result<_>>()?;
        Ok(Self { nodes, network })
    }

    /// The nodes' private network.
    ///
    /// # Panics
    /// They have none.
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("they have a network of their own")
    }

    /// Starts all stopped nodes, waits until they serve, and returns how long that took.
    ///
    /// # Panics
    /// They do not start.
    pub fn start_all(&mut self) -> Duration {
        let begun = Instant::now();
        let stopped = || |node: &&mut NodeProcess| !node.runs();
        let mut launched = Vec::new();
        for node in self.nodes.iter_mut().filter(stopped()) {
            node.launch();
            launched.push(node);
        }
        for node in launched {
            node.until_ready();
        }
        begun.elapsed()
    }

    /// A node.
    ///
    /// # Panics
    /// No node has this id.
    pub fn node(&mut self, id: i32) -> &mut NodeProcess {
        let node = self.nodes.iter_mut().find(|node| node.id() == id);
        node.expect("a node of the cluster")
    }

    /// All nodes, by id.
    pub fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    /// The addresses of all nodes, for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        let addresses = self.nodes.iter().map(|node| node.address().to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Runs an `odeon` command against this cluster, and returns its JSON output.
    ///
    /// # Panics
    /// It fails.
    pub fn run_json(&self, command: &[&str]) -> serde_json::Value {
        super::run_json(&self.bootstrap(), command).unwrap_or_else(|error| panic!("{error}"))
    }
}
