//! The broker under test: Odeon, Apache Kafka, or one that is already running.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use odeon_launcher::{NodeFiles, Process, free_port_pairs, poll};

use super::secure;
use crate::sh::{self, Result};

/// How long a broker may take to start.
const START_LIMIT: Duration = Duration::from_secs(90);
/// How long a broker may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// The cluster id with which Apache Kafka's storage is formatted.
pub(crate) const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// A broker or a cluster. Dropping it kills the processes that it started.
#[derive(Debug)]
pub(crate) struct Broker {
    /// `host:port` for clients.
    pub(crate) bootstrap: String,
    /// The name in reports.
    pub(crate) name: &'static str,
    /// The directory with the partitions' logs, where it is known.
    pub(crate) data: Option<PathBuf>,
    /// Where its output goes, request log included.
    pub(crate) log: Option<PathBuf>,
    /// Environment variables for a suite, such as the addresses of secured listeners.
    pub(crate) environment: Vec<(&'static str, String)>,
    children: Vec<Process>,
}

impl Broker {
    /// A broker that is already running.
    pub(crate) fn running(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            name: "the broker given",
            data: None,
            log: None,
            environment: Vec::new(),
            children: Vec::new(),
        }
    }

    /// Starts Odeon nodes in a fresh directory, with the request log enabled.
    pub(crate) fn odeon(binary: &Path, home: &Path, suite: &str, nodes: usize) -> Result<Self> {
        Self::odeon_on(binary, home, suite, None, nodes)
    }

    /// Like [`Self::odeon`], on an existing data directory.
    pub(crate) fn odeon_on(
        binary: &Path,
        home: &Path,
        suite: &str,
        data: Option<&Path>,
        nodes: usize,
    ) -> Result<Self> {
        let folder = fresh(&home.join(format!("node-{suite}")))?;
        let ports = free_ports(nodes);
        let log = folder.join("node.log");
        let mut broker = Self {
            bootstrap: format!("127.0.0.1:{}", ports[0][0]),
            name: "Odeon",
            data: Some(data.map_or_else(|| folder.join("data1"), Path::to_owned)),
            log: Some(log.clone()),
            environment: vec![("NODES", nodes.to_string())],
            children: Vec::new(),
        };
        let mut more = voters(&ports);
        if nodes > 1 {
            more.push_str(CLUSTER);
        }
        let is_secured = secure::SUITES.contains(&suite);
        if is_secured {
            broker.environment.extend(secure::prepare(&folder, ports[0])?);
            more.push_str(secure::ODEON_ONLY);
        }
        for (id, own) in (1..).zip(&ports) {
            let data = data.map_or_else(|| folder.join(format!("data{id}")), Path::to_owned);
            let mut text = node_properties(id, *own, &data) + SETTINGS + &more;
            if is_secured {
                text.push_str(&secure::settings(&folder, *own));
            }
            let mut command = NodeFiles::new(&folder, id).command(binary, &text)?;
            command.args(["--json", "--request-log", "--console", "off"]);
            command.env("RUST_LOG", "info,openraft=error").stdin(Stdio::null());
            broker.children.push(Process::start(&mut command, &log)?);
        }
        for child in &broker.children {
            child.ready()?;
        }
        broker.wait()?;
        Ok(broker)
    }

    /// Apache Kafka, one combined node in a fresh directory, with the same settings.
    pub(crate) fn kafka(home: &Path) -> Result<Self> {
        let jars = kafka_jars(home)?;
        let folder = fresh(&home.join("node-kafka"))?;
        let ports = free_ports(1)[0];
        let environment = secure::prepare(&folder, ports)?;
        let NodeFiles { properties, log, .. } = NodeFiles::new(&folder, "node");
        let text = node_properties(1, ports, &folder.join("data")) + &voters(&[ports]) + SETTINGS;
        fs::write(&properties, text + &secure::settings(&folder, ports) + KAFKA_ONLY)?;
        let log4j = sh::root().join("tests/compat/lib/log4j2-server.xml");
        let java = |class: &str| {
            let mut java = Command::new("java");
            java.args(["-Xmx700m", "-XX:+UseG1GC"]).current_dir(&folder);
            java.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
            java.arg("-cp").arg(jars.join("*")).arg(class);
            java
        };
        let mut format = java("kafka.tools.StorageTool");
        format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(&properties);
        sh::run(format.stdout(File::create(folder.join("format.log"))?))?;
        let node = Process::start_logged(java("kafka.Kafka").arg(&properties), &log)?;
        let broker = Self {
            bootstrap: format!("127.0.0.1:{}", ports[0]),
            name: "Apache Kafka",
            data: Some(folder.join("data")),
            log: Some(log),
            environment,
            children: vec![node],
        };
        broker.wait()?;
        Ok(broker)
    }

    /// Fails unless the broker responds to a request.
    fn ping(&self) -> Result<()> {
        let mut stream = TcpStream::connect(&self.bootstrap)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        // ApiVersions, version 0: length, key, version, correlation id, a null client id.
        stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff])?;
        Ok(stream.read_exact(&mut [0; 4])?)
    }

    /// Stops one process after the other with SIGTERM. Returns the first failure, if any.
    pub(crate) fn stop(mut self) -> Option<String> {
        let stop = |child: &mut Process| match child.stop("TERM", STOP_LIMIT) {
            Ok(status) => (!status.success()).then(|| format!("the node stopped with {status}")),
            Err(error) => Some(error.to_string()),
        };
        self.children.iter_mut().find_map(stop)
    }

    /// Ends the process with SIGKILL.
    pub(crate) fn kill(self) {
        // Dropping does it.
    }

    fn wait(&self) -> Result<()> {
        let log = self.log.as_deref().unwrap_or(Path::new("its log"));
        poll(START_LIMIT, || self.ping())
            .map_err(|_| format!("{} did not start, see {}", self.name, log.display()))?;
        Ok(())
    }
}

/// The `controller.quorum.voters` line for these nodes.
pub(crate) fn voters(ports: &[Ports]) -> String {
    let voters =
        (1..).zip(ports).map(|(id, [_, controller, ..])| format!("{id}@127.0.0.1:{controller}"));
    let voters: Vec<String> = voters.collect();
    format!("controller.quorum.voters={}\n", voters.join(","))
}

/// Fetches Kafka's broker and tools through Maven, unless they are there.
pub(crate) fn kafka_jars(home: &Path) -> Result<PathBuf> {
    kafka_jars_of(home, "tests/compat/lib/kafka-pom.xml")
}

/// The same for the jars of another Maven project, which needs its own `home`.
pub(crate) fn kafka_jars_of(home: &Path, pom: &str) -> Result<PathBuf> {
    let libs = home.join("kafka/libs");
    let done = libs.join(".done");
    if !done.exists() {
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "dependency:copy-dependencies", "-f"]);
        maven.arg(sh::root().join(pom));
        maven.arg(format!("-DoutputDirectory={}", libs.display()));
        sh::run(&mut maven)?;
        File::create(done)?;
    }
    Ok(libs)
}

pub(crate) fn fresh(folder: &Path) -> Result<PathBuf> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    Ok(folder.to_owned())
}

/// The ports of a node: for clients, for the controller, for SASL, for TLS, for SASL over TLS, and for client
/// certificates.
pub(crate) type Ports = [u16; 6];

/// Reserves the ports of each node.
pub(crate) fn free_ports(nodes: usize) -> Vec<Ports> {
    (0..nodes).map(|_| free_port_pairs()).collect()
}

/// The properties of a node that is both broker and controller, without the [`voters`]. Later lines override them.
pub(crate) fn node_properties(id: usize, [port, controller, ..]: Ports, data: &Path) -> String {
    format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\n\
         controller.listener.names=CONTROLLER\n\
         inter.broker.listener.name=PLAINTEXT\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         group.initial.rebalance.delay.ms=0\n\
         log.dirs={}\n",
        data.display()
    )
}

/// The settings that the suites expect.
const SETTINGS: &str = "\
num.partitions=4
auto.create.topics.enable=true
delete.topic.enable=true
offsets.topic.num.partitions=8
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=8
group.min.session.timeout.ms=1000
group.streams.min.session.timeout.ms=6000
group.streams.min.heartbeat.interval.ms=1000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
super.users=User:ANONYMOUS
";

/// The settings that differ with three nodes.
const CLUSTER: &str = "\
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
default.replication.factor=3
odeon.cluster.secret=the-secret-of-a-test-cluster
";

/// Settings that only Kafka needs.
const KAFKA_ONLY: &str = "\
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=4
group.coordinator.rebalance.protocols=classic,consumer,streams,share
group.share.enable=true
log.cleaner.dedupe.buffer.size=16000000
";
