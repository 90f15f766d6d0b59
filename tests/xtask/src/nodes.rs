//! A cluster of Apache Kafka or of Odeon with the same settings, to measure them side by side.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use odeon_launcher::{NodeFiles, Process, send_signal};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::compat::broker::{CLUSTER_ID, Ports, free_ports, fresh, node_properties, voters};
use crate::sh::{self, Result};

/// In a larger cluster, only the first three nodes are controllers.
const MAX_CONTROLLERS: usize = 9;

/// The broker that the nodes run.
#[derive(Debug, Clone)]
pub(crate) enum Make {
    /// Apache Kafka, from a directory of jars.
    Kafka(PathBuf),
    /// Odeon, from its binary.
    Odeon(PathBuf),
}

/// The nodes of one cluster, with ids from 1. They are killed when this is dropped, or when the thread that started
/// them ends.
#[derive(Debug)]
pub(crate) struct Nodes {
    /// The working directory, with the properties files and the logs.
    pub(crate) folder: PathBuf,
    count: usize,
    make: Make,
    /// Linux divides CPU time among sessions first, so a load's many threads cannot starve a node in another one.
    has_own_sessions: bool,
    processes: Mutex<BTreeMap<usize, Process>>,
    /// `host:port,host:port,...`, in the order of the ids.
    pub(crate) addresses: String,
    pub(crate) tls: Option<TlsListeners>,
    /// The size of each Kafka node's heap.
    pub(crate) heap_gb: u32,
}

/// What a client needs to connect with TLS.
#[derive(Debug)]
pub(crate) struct TlsListeners {
    pub(crate) addresses: String,
    /// The certificate authority's PEM file.
    pub(crate) authority: PathBuf,
}

impl Nodes {
    /// Starts a new cluster in a folder of `home`, and waits until every node serves.
    pub(crate) fn start(home: &Path, make: &Make, count: usize) -> Result<Self> {
        Self::prepare(home, make, count)?.launch()
    }

    /// The same with more lines for every node's properties file.
    pub(crate) fn start_configured(
        home: &Path,
        make: &Make,
        count: usize,
        settings: &str,
    ) -> Result<Self> {
        let mut nodes = Self::prepare(home, make, count)?;
        nodes.configure(settings)?;
        // Linux applies scheduling policies only among the processes of one session.
        nodes.has_own_sessions = false;
        nodes.launch()
    }

    /// The same with a second listener that uses TLS, also for replication. `odeon` issues the certificate, which all
    /// clusters in `home` share.
    pub(crate) fn start_with_tls(
        home: &Path,
        make: &Make,
        count: usize,
        odeon: &Path,
    ) -> Result<Self> {
        let stores = home.join("stores");
        if !stores.exists() {
            let mut init = Command::new(odeon);
            sh::output(init.args(["secure", "init", "--dir"]).arg(fresh(&stores)?))?;
        }
        Self::prepare_with(home, make, count, Some(&stores))?.launch()
    }

    /// Adds lines to every node's properties file.
    pub(crate) fn configure(&self, settings: &str) -> Result<()> {
        for id in 1..=self.count {
            let path = NodeFiles::new(&self.folder, id).properties;
            fs::write(&path, fs::read_to_string(&path)? + settings)?;
        }
        Ok(())
    }

    /// Starts all nodes, and waits until they serve.
    pub(crate) fn launch(self) -> Result<Self> {
        (1..=self.count).try_for_each(|id| self.spawn(id))?;
        self.wait_ready()?;
        Ok(self)
    }

    /// Creates a new cluster's directories, and starts nothing.
    pub(crate) fn prepare(home: &Path, make: &Make, count: usize) -> Result<Self> {
        Self::prepare_with(home, make, count, None)
    }

    fn prepare_with(home: &Path, make: &Make, count: usize, stores: Option<&Path>) -> Result<Self> {
        // An old directory is not replaced: for minutes after thousands of files are removed, a file system
        // without a journal is slow to create new ones.
        let folders = (1..).map(|number| home.join(format!("{}-{count}-{number}", make.folder())));
        let mut folders = folders.skip_while(|folder| folder.exists());
        let folder = fresh(&folders.next().ok_or("all numbers are taken")?)?;
        raise_file_limit()?;
        let ports = free_ports(count);
        let controllers = if count > MAX_CONTROLLERS { 3 } else { count };
        let voters = voters(&ports[..controllers]);
        for (id, own) in (1_usize..).zip(&ports) {
            let path = NodeFiles::new(&folder, id).properties;
            let tls = stores.map(|stores| tls_properties(stores, *own));
            let data = folder.join(format!("data-{id}"));
            let mut text = node_properties(id, *own, &data) + SETTINGS + &tls.unwrap_or_default();
            if id > controllers {
                text +=
                    &format!("process.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:{}\n", own[0]);
            }
            fs::write(path, text + &voters + &replicas(controllers))?;
        }
        if let Make::Kafka(jars) = make {
            // Odeon formats its directory by itself.
            for id in 1..=count {
                let tool = format!("kafka.tools.StorageTool format -t {CLUSTER_ID} -c");
                let mut format = Command::new("java");
                format.args(java_options(jars)).args(tool.split(' '));
                sh::output(format.arg(format!("{id}.properties")).current_dir(&folder))?;
            }
        }
        let addresses = ports.iter().map(|[port, ..]| format!("127.0.0.1:{port}"));
        let with_tls: Vec<_> =
            ports.iter().map(|[_, _, _, tls, ..]| format!("127.0.0.1:{tls}")).collect();
        Ok(Self {
            tls: stores.map(|stores| TlsListeners {
                addresses: with_tls.join(","),
                authority: stores.join("ca.pem"),
            }),
            heap_gb: 1,
            addresses: addresses.collect::<Vec<_>>().join(","),
            folder,
            count,
            make: make.clone(),
            has_own_sessions: true,
            processes: Mutex::default(),
        })
    }

    /// The program and the arguments that run a node. The name of its properties file must follow.
    pub(crate) fn command_line(&self) -> Vec<String> {
        let mut line = Vec::from_iter(self.has_own_sessions.then(|| "setsid".to_owned()));
        line.extend(["setpriv", "--pdeathsig", "KILL"].map(String::from));
        match &self.make {
            Make::Kafka(jars) => {
                line.push("java".to_owned());
                line.extend(["-Xms", "-Xmx"].map(|option| format!("{option}{}g", self.heap_gb)));
                // The CPU time of a compiler thread can only be read while the thread exists.
                line.push("-XX:-UseDynamicNumberOfCompilerThreads".to_owned());
                line.extend(java_options(jars));
                line.push("kafka.Kafka".to_owned());
            }
            Make::Odeon(binary) => {
                line.push(binary.display().to_string());
                line.extend(["start", "--console", "off", "--json", "--config"].map(String::from));
            }
        }
        line
    }

    /// Starts a node with an empty log, after killing it if it runs. Does not wait until it serves.
    pub(crate) fn spawn(&self, id: usize) -> Result<()> {
        self.kill(id);
        let process = NodeFiles::new(&self.folder, id).start_logged(&self.command_line())?;
        self.processes().insert(id, process);
        Ok(())
    }

    /// Kills a node if it runs, and waits until it has exited.
    pub(crate) fn kill(&self, id: usize) {
        self.processes().remove(&id);
    }

    /// The file with a node's output.
    pub(crate) fn log(&self, id: usize) -> PathBuf {
        NodeFiles::new(&self.folder, id).log
    }

    /// The ids of the started nodes that have exited.
    pub(crate) fn exited(&self) -> Vec<usize> {
        let mut processes = self.processes();
        let exited =
            processes.iter_mut().filter_map(|(id, process)| process.try_wait().ok()?.map(|_| *id));
        exited.collect()
    }

    /// Sends SIGTERM to all nodes together, and returns whether they exit within `limit`.
    pub(crate) fn terminate(&self, limit: Duration) -> bool {
        for process in self.processes().values_mut() {
            if let Ok(None) = process.try_wait() {
                send_signal(process.id(), "TERM");
            }
        }
        let have_exited = || (self.exited().len() == self.pids().len()).then_some(()).ok_or(());
        odeon_launcher::poll(limit, have_exited).is_ok()
    }

    /// Waits until every started node serves.
    pub(crate) fn wait_ready(&self) -> Result<()> {
        for process in self.processes().values_mut() {
            process.wait_for_log(match self.make {
                Make::Kafka(_) => "Kafka Server started",
                Make::Odeon(_) => "\"listeners\"",
            })?;
        }
        Ok(())
    }

    /// Ends one node after the other with a signal. It does not poll, because benchmarks time it.
    pub(crate) fn stop(&self, signal: &str) -> Result<()> {
        while let Some((_, mut process)) = self.processes().pop_first() {
            send_signal(process.id(), signal);
            process.wait()?;
        }
        Ok(())
    }

    /// The process ids of the started nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes().values().map(|node| node.id()).collect()
    }

    fn processes(&self) -> MutexGuard<'_, BTreeMap<usize, Process>> {
        let processes = self.processes.lock();
        processes.unwrap_or_else(PoisonError::into_inner)
    }

    /// The directories of a topic's partitions on all nodes, including those that are being deleted.
    pub(crate) fn folders(&self, topic: &str) -> Result<Vec<PathBuf>> {
        let prefix = format!("{topic}-");
        let mut folders = Vec::new();
        for id in 1..=self.count {
            for entry in fs::read_dir(self.folder.join(format!("data-{id}")))? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(&prefix) {
                    folders.push(entry.path());
                }
            }
        }
        Ok(folders)
    }
}

impl Make {
    /// The name in reports.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "Apache Kafka",
            Self::Odeon(_) => "Odeon",
        }
    }

    fn folder(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "kafka-nodes",
            Self::Odeon(_) => "odeon-nodes",
        }
    }
}

const SETTINGS: &str = "\
group.share.min.record.lock.duration.ms=1000
log.retention.check.interval.ms=10000
log.segment.delete.delay.ms=100
";

/// Overrides the listeners of [`node_properties`]. The plaintext one stays, for the commands that create topics.
fn tls_properties(stores: &Path, [port, controller, _, tls, ..]: Ports) -> String {
    let (clients, stores) =
        (format!("PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{tls}"), stores.display());
    format!(
        "listeners={clients},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners={clients}\n\
         inter.broker.listener.name=SSL\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={stores}/node-1/keystore.pem\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={stores}/ca.pem\n\
         odeon.cluster.secret.file={stores}/node-1/cluster.secret\n"
    )
}

/// The settings that depend on the number of nodes.
fn replicas(count: usize) -> String {
    let in_sync = count / 2 + 1;
    format!(
        "default.replication.factor={count}\n\
         offsets.topic.replication.factor={count}\n\
         transaction.state.log.replication.factor={count}\n\
         transaction.state.log.min.isr={in_sync}\n\
         share.coordinator.state.topic.replication.factor={count}\n\
         share.coordinator.state.topic.min.isr={in_sync}\n\
         min.insync.replicas={in_sync}\n"
    )
}

/// Kafka's class path, and the JVM options of its start script.
fn java_options(jars: &Path) -> Vec<String> {
    let log4j = sh::root().join("tests/compat/lib/log4j2-server.xml");
    let fixed = "-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
                 -XX:+ExplicitGCInvokesConcurrent -cp";
    let mut options = Vec::from_iter(fixed.split(' ').map(String::from));
    options.push(format!("{}/*", jars.display()));
    options.push(format!("-Dlog4j2.configurationFile={}", log4j.display()));
    options
}

/// Lets child processes open as many files as the kernel allows, or else as the hard limit allows.
fn raise_file_limit() -> Result<()> {
    let kernel: u64 = fs::read_to_string("/proc/sys/fs/nr_open")?.trim().parse()?;
    let hard = getrlimit(Resource::Nofile).maximum;
    let set = |current, maximum| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    Ok(set(Some(kernel), Some(kernel)).or_else(|_| set(hard, hard))?)
}
