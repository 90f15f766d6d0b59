//! Three nodes with a producer, consumer groups and connectors.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use odeon_launcher::NodeFiles;

use super::{Process, http, succeeds, until};
use crate::compat::broker::{Ports, free_ports, node_properties, voters};
use crate::sh::Result;

const SETTINGS: &str = "\
default.replication.factor=3
min.insync.replicas=2
odeon.http.console.open=true
offsets.topic.num.partitions=6
transaction.state.log.num.partitions=3
";

#[derive(Debug)]
pub(crate) struct Cluster {
    odeon: PathBuf,
    home: PathBuf,
    /// For clients, the controller, the console and Connect.
    ports: Vec<Ports>,
    clients: Vec<Process>,
    nodes: [Option<Process>; 3],
}

impl Cluster {
    pub(crate) fn start(odeon: &Path, home: &Path) -> Result<Self> {
        let mut cluster = Self {
            odeon: odeon.to_owned(),
            home: home.to_owned(),
            ports: free_ports(3),
            clients: Vec::new(),
            nodes: Default::default(),
        };
        (0..3).try_for_each(|index| cluster.start_node(index))?;
        for console in cluster.consoles() {
            until("the nodes are ready", || http::get(&console, "/health").map(|_| true))?;
        }
        Ok(cluster)
    }

    pub(super) fn start_node(&mut self, index: usize) -> Result<()> {
        let id = index + 1;
        let own = node_properties(id, self.ports[index], Path::new(&format!("data-{id}")));
        let files = NodeFiles::new(&self.home, format!("node-{id}"));
        let mut command = files.command(&self.odeon, &(own + SETTINGS + &voters(&self.ports)))?;
        command.arg("--console").arg(&self.consoles()[index]);
        command.arg("--connect").arg(&self.addresses(3)[index]);
        self.nodes[index] = Some(files.start(command.stdin(Stdio::piped()))?);
        Ok(())
    }

    pub(super) fn kill(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().flatten().map(|node| node.id())
    }

    pub(crate) fn brokers(&self) -> Vec<String> {
        self.addresses(0)
    }

    pub(crate) fn consoles(&self) -> Vec<String> {
        self.addresses(2)
    }

    /// The index of the node that is the active controller.
    pub(super) fn controller(&self) -> Result<usize> {
        for (index, console) in self.consoles().iter().enumerate() {
            if http::get(console, "/metrics")?.contains("\nodeon_controller_active 1\n") {
                return Ok(index);
            }
        }
        Err("no node is the active controller".into())
    }

    /// Starts a steady load on `orders`, with the group `billing` and a sink. The group `audit` stays 90 records
    /// behind in `events`.
    pub(super) fn start_load(&mut self) -> Result<()> {
        let brokers = format!("--bootstrap {}", self.brokers().join(","));
        let connect = format!("--url http://{}", self.addresses(3)[0]);
        self.run(&format!("topic create orders events -p 3 {brokers}"), "")?;
        for partition in 0..3 {
            let produce = format!("produce events -p {partition} {brokers}");
            self.run(&produce, "event\n")?;
        }
        self.run(&format!("consume events -g audit --from beginning -n 3 {brokers}"), "")?;
        for partition in 0..3 {
            let produce = format!("produce events -p {partition} {brokers}");
            self.run(&produce, &"event\n".repeat(30))?;
        }
        let sink = "--class FileStreamSink --set topics=orders --set file=copy.txt \
                    --set key.converter=StringConverter --set value.converter=StringConverter";
        self.run(&format!("connector create copy {sink} {connect}"), "")?;
        let consumer =
            self.spawn(&format!("consume orders -g billing {brokers}"), "consumer.log")?;
        let mut producer = self.spawn(&format!("produce orders -K : {brokers}"), "producer.log")?;
        let mut input = producer.stdin.take().ok_or("no input")?;
        // Ends when the producer is killed.
        std::thread::spawn(move || {
            for key in 0_u64.. {
                if writeln!(input, "{key}:an order").is_err() {
                    return;
                }
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        self.clients.extend([consumer, producer]);
        Ok(())
    }

    fn addresses(&self, kind: usize) -> Vec<String> {
        let ports = self.ports.iter();
        ports.map(|ports| format!("127.0.0.1:{}", ports[kind])).collect()
    }

    fn command(&self, arguments: &str) -> Command {
        let mut odeon = Command::new(&self.odeon);
        odeon.current_dir(&self.home).args(arguments.split(' '));
        odeon
    }

    fn spawn(&self, arguments: &str, log: &str) -> Result<Process> {
        Ok(Process::start(self.command(arguments).stdin(Stdio::piped()), &self.home.join(log))?)
    }

    pub(crate) fn run(&self, arguments: &str, input: &str) -> Result<()> {
        match succeeds(&mut self.command(arguments), &self.home.join("commands.log"), input)? {
            true => Ok(()),
            false => Err(format!("odeon {arguments} failed").into()),
        }
    }
}
