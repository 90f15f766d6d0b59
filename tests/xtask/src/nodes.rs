//! One node or three of Apache Kafka, or of ours with the same settings, to measure them side by side.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compat::broker::{CLUSTER_ID, Ports, free_ports, fresh, voters};
use crate::sh::{self, Result};

/// Whose nodes they are.
#[derive(Debug, Clone)]
pub(crate) enum Make {
    /// Apache Kafka's, from its jars.
    Kafka(PathBuf),
    /// Ours, from the binary.
    Odeon(PathBuf),
}

/// Nodes of one cluster, all ended when dropped.
#[derive(Debug)]
pub(crate) struct Nodes {
    folder: PathBuf,
    count: usize,
    /// Where they are, by their ids from 1 on: `host:port,host:port,...`.
    pub(crate) addresses: String,
    /// librdkafka's settings for the listeners with TLS, addresses included; empty if there are none.
    pub(crate) tls_settings: Vec<String>,
}

impl Nodes {
    /// Starts a new cluster in a folder of `home`, and waits until every node serves.
    ///
    /// # Errors
    /// It does not start.
    pub(crate) fn start(home: &Path, make: &Make, count: usize) -> Result<Self> {
        Self::prepare(home, make, count)?.launch(make)
    }

    /// The same with more lines for every node's properties file.
    pub(crate) fn start_configured(
        home: &Path,
        make: &Make,
        count: usize,
        settings: &str,
    ) -> Result<Self> {
        let nodes = Self::prepare(home, make, count)?;
        for id in 1..=count {
            let path = nodes.folder.join(format!("{id}.properties"));
            fs::write(&path, fs::read_to_string(&path)? + settings)?;
        }
        // Linux applies scheduling policies only among the processes of one session.
        fs::write(
            nodes.folder.join("start"),
            script(make).replace("setsid ", ""),
        )?;
        nodes.launch(make)
    }

    /// The same with a second listener that uses TLS, also for replication. `odeon` issues the certificate.
    ///
    /// # Errors
    /// It does not start.
    pub(crate) fn start_with_tls(
        home: &Path,
        make: &Make,
        count: usize,
        odeon: &Path,
    ) -> Result<Self> {
        let stores = fresh(&home.join(format!("{}-{count}-stores", make.folder())))?;
        let mut init = Command::new(odeon);
        sh::output(init.args(["secure", "init", "--dir"]).arg(&stores))?;
        Self::prepare_with(home, make, count, Some(&stores))?.launch(make)
    }

    fn launch(self, make: &Make) -> Result<Self> {
        let mut starts = Vec::new();
        for id in 1..=self.count {
            starts.push(self.start_command(id).spawn()?);
        }
        for mut start in starts {
            if !start.wait()?.success() {
                let folder = self.folder.display();
                return Err(
                    format!("a node of {} did not start, see {folder}", make.name()).into(),
                );
            }
        }
        Ok(self)
    }

    /// The same without starting anything; the directories are ready.
    pub(crate) fn prepare(home: &Path, make: &Make, count: usize) -> Result<Self> {
        Self::prepare_with(home, make, count, None)
    }

    fn prepare_with(home: &Path, make: &Make, count: usize, stores: Option<&Path>) -> Result<Self> {
        // Never one that was there: for minutes after thousands of files are removed, a file system
        // without a journal is slow to make new ones.
        let folders = (1..).map(|number| home.join(format!("{}-{count}-{number}", make.folder())));
        let mut folders = folders.skip_while(|folder| folder.exists());
        let folder = fresh(&folders.next().ok_or("all numbers are taken")?)?;
        let ports = free_ports(count);
        let voters = voters(&ports);
        for (id, own) in (1..).zip(&ports) {
            let path = folder.join(format!("{id}.properties"));
            let tls = stores.map(|stores| tls_properties(stores, *own));
            let own = properties(&folder, id, *own) + &tls.unwrap_or_default();
            fs::write(path, own + &voters + &replicas(count))?;
        }
        fs::write(folder.join("start"), script(make))?;
        if let Make::Kafka(jars) = make {
            // Ours sets its directory up by itself.
            for id in 1..=count {
                let mut format = Command::new("sh");
                let tool = format!("{} kafka.tools.StorageTool", java(jars));
                let arguments = format!("format -t {CLUSTER_ID} -c {id}.properties > {id}.format");
                format.args(["-c", &format!("{tool} {arguments}")]);
                sh::run(format.current_dir(&folder))?;
            }
        }
        let addresses = ports.iter().map(|[port, ..]| format!("127.0.0.1:{port}"));
        let with_tls: Vec<_> = ports
            .iter()
            .map(|[_, _, _, tls, ..]| format!("127.0.0.1:{tls}"))
            .collect();
        let tls_settings = stores.map(|stores| {
            vec![
                format!("bootstrap.servers={}", with_tls.join(",")),
                "security.protocol=SSL".to_owned(),
                format!("ssl.ca.location={}/ca.pem", stores.display()),
            ]
        });
        Ok(Self {
            tls_settings: tls_settings.unwrap_or_default(),
            addresses: addresses.collect::<Vec<_>>().join(","),
            folder,
            count,
        })
    }

    /// A file with a node's process id.
    pub(crate) fn pid_file(&self, id: &str) -> String {
        self.folder.join(format!("{id}.pid")).display().to_string()
    }

    /// What starts a node and waits until it serves, for a shell.
    pub(crate) fn start_line(&self, id: &str) -> String {
        format!("cd '{}' && sh ./start {id}", self.folder.display())
    }

    /// The same as a command.
    pub(crate) fn start_command(&self, id: usize) -> Command {
        let mut start = Command::new("sh");
        start.args(["-c", &self.start_line(&id.to_string())]);
        start
    }

    /// The process ids of those that were started.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let files = (1..=self.count).map(|id| self.pid_file(&id.to_string()));
        files
            .filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok())
            .collect()
    }

    /// The folders of a topic's partitions on all nodes, those that are being deleted too.
    ///
    /// # Errors
    /// A data directory cannot be listed.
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

impl Drop for Nodes {
    fn drop(&mut self) {
        for pid in self.pids() {
            let _ = Command::new("kill")
                .args(["-KILL", &pid.to_string()])
                .output();
        }
    }
}

impl Make {
    /// As a person calls it.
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

fn properties(folder: &Path, id: i32, [port, controller, ..]: Ports) -> String {
    format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\n\
         controller.listener.names=CONTROLLER\n\
         inter.broker.listener.name=PLAINTEXT\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         group.initial.rebalance.delay.ms=0\n\
         group.share.min.record.lock.duration.ms=1000\n\
         log.retention.check.interval.ms=10000\n\
         log.segment.delete.delay.ms=100\n\
         log.dirs={}/data-{id}\n",
        folder.display()
    )
}

/// Overrides the listeners of [`properties`]. The plaintext one stays, for the commands that create topics.
fn tls_properties(stores: &Path, [port, controller, _, tls, ..]: Ports) -> String {
    let (clients, stores) = (
        format!("PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{tls}"),
        stores.display(),
    );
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

/// What depends on the number of nodes.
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

/// Java with Kafka's classes and the settings of its own scripts.
fn java(jars: &Path) -> String {
    let log4j = sh::root().join("tests/compat/lib/log4j2-server.xml");
    format!(
        "java -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
         -XX:+ExplicitGCInvokesConcurrent '-Dlog4j2.configurationFile={}' -cp '{}/*'",
        log4j.display(),
        jars.display()
    )
}

/// Starts a node in the background, and waits for its word.
fn script(make: &Make) -> String {
    let (start, ready) = match make {
        Make::Kafka(jars) => (
            format!("{} -Xms1g -Xmx1g kafka.Kafka $1.properties", java(jars)),
            "Kafka Server started",
        ),
        Make::Odeon(binary) => (
            format!(
                "'{}' start --config $1.properties --console off --json",
                binary.display()
            ),
            "\"listeners\"",
        ),
    };
    format!(
        "set -e\n\
         : > $1.log\n\
         ulimit -n $(cat /proc/sys/fs/nr_open) 2> /dev/null || ulimit -n $(ulimit -Hn)\n\
         setsid {start} > $1.log 2>&1 < /dev/null &\n\
         echo $! > $1.pid\n\
         for _ in $(seq 900); do\n\
         \x20 grep -q '{ready}' $1.log && exit 0\n\
         \x20 sleep 0.1\n\
         done\n\
         exit 1\n",
    )
}
