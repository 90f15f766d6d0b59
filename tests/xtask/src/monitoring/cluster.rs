//! Three nodes with a producer, consumer groups and connectors.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Process, http, succeeds, until};
use crate::compat::broker::{Ports, free_ports, voters};
use crate::sh::Result;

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
        let ([port, controller, console, connect, ..], id) = (self.ports[index], index + 1);
        let properties = format!(
            "process.roles=broker,controller\n\
             node.id={id}\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             controller.listener.names=CONTROLLER\n\
             log.dirs=data-{id}\n\
             default.replication.factor=3\n\
             min.insync.replicas=2\n\
             odeon.http.console.open=true\n\
             offsets.topic.num.partitions=6\n\
             transaction.state.log.num.partitions=3\n\
             group.initial.rebalance.delay.ms=0\n{}",
            voters(&self.ports)
        );
        fs::write(self.home.join(format!("{id}.properties")), properties)?;
        let start = format!(
            "start --config {id}.properties --console 127.0.0.1:{console} --connect 127.0.0.1:{connect}"
        );
        self.nodes[index] = Some(self.spawn(&start, &format!("node-{id}.log"))?);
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
