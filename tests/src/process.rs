//! A node in its own process, which tests kill, stop and restart.

// Processes are real, and so are their files and clocks.
#![allow(clippy::disallowed_methods)]

use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

mod binaries;
mod cluster;
mod network;
mod volume;

pub use binaries::{binary, example, target_dir};
pub use cluster::{ClusterProcess, Infrastructure};
pub use network::{CLIENTS, Network};
pub use odeon_launcher::{Process, READY_LIMIT, free_port_pairs, send_signal};
use volume::Mount;
pub use volume::Volume;

/// How long a node may take to stop.
pub const STOP_LIMIT: Duration = Duration::from_secs(20);

/// A node's directory, ports and settings, and its process while it runs. Dropping it kills the process, and removes
/// the directory unless the test is failing.
#[derive(Debug)]
pub struct NodeProcess {
    id: i32,
    /// As in `controller.quorum.voters`.
    voters: String,
    /// The value of `--cluster`, for a node that starts without a configuration file.
    cluster: Option<String>,
    ready: serde_json::Value,
    home: Option<TempDir>,
    machine: Machine,
    ports: [u16; 2],
    settings: Vec<(String, String)>,
    program: PathBuf,
    /// The limit on the data segment of its process (`RLIMIT_DATA`).
    memory_limit_bytes: Option<u64>,
    child: Option<Process>,
    /// Its log directory's file system, if it has one of its own.
    mount: Option<Mount>,
}

/// The machine that a node is on.
#[derive(Debug, Clone)]
struct Machine {
    host: Ipv4Addr,
    /// The network namespace, if it is not the test's.
    namespace: Option<String>,
}

impl Machine {
    const LOOPBACK: Self = Self { host: Ipv4Addr::LOCALHOST, namespace: None };
}

/// Runs an `odeon` command with `--json` for at most two minutes, and returns its output.
///
/// # Errors
/// The command fails. The error contains both its outputs.
///
/// # Panics
/// It cannot be started, or succeeds without JSON.
pub fn run_json(bootstrap: &str, command: &[&str]) -> Result<serde_json::Value, String> {
    let mut process = Command::new("timeout");
    process.arg("120").arg(binary()).args(command);
    process.args(["--json", "-b", bootstrap]);
    let output = process.output().expect("the binary starts");
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("JSON")),
        false => {
            let [printed, errors] =
                [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
            Err(format!("{command:?}, {}: {errors}{printed}", output.status))
        }
    }
}

impl NodeProcess {
    /// Starts a node in a new directory, on ports of its own, and waits until it serves.
    ///
    /// # Panics
    /// It does not start.
    pub fn start(settings: &[(&str, &str)]) -> Self {
        Self::start_alone(None, settings)
    }

    /// As [`NodeProcess::start`], with a process that aborts if it allocates more than `bytes`.
    ///
    /// # Panics
    /// It does not start.
    pub fn start_with_memory_limit(bytes: u64, settings: &[(&str, &str)]) -> Self {
        Self::start_alone(Some(bytes), settings)
    }

    fn start_alone(memory_limit_bytes: Option<u64>, settings: &[(&str, &str)]) -> Self {
        let ports = free_ports();
        let voters = format!("1@127.0.0.1:{}", ports[1]);
        let mut node = Self::prepare(1, Machine::LOOPBACK, ports, voters, settings);
        node.memory_limit_bytes = memory_limit_bytes;
        node.start_again();
        node
    }

    /// Prepares a node that is only a broker, without starting it. `controllers` are its bootstrap servers.
    pub fn prepare_broker(id: i32, controllers: &[Self]) -> Self {
        let address = |node: &Self| format!("{}:{}", node.machine.host, node.ports[1]);
        let servers = controllers.iter().map(address).collect::<Vec<_>>().join(",");
        let ports = free_ports();
        let listeners = format!("PLAINTEXT://127.0.0.1:{}", ports[0]);
        let settings = [
            ("process.roles", "broker"),
            ("listeners", &*listeners),
            ("controller.quorum.bootstrap.servers", &*servers),
        ];
        Self::prepare(id, Machine::LOOPBACK, ports, String::new(), &settings)
    }

    /// A node that does not run yet.
    fn prepare(
        id: i32,
        machine: Machine,
        ports: [u16; 2],
        voters: String,
        settings: &[(&str, &str)],
    ) -> Self {
        let home = TempDir::with_prefix("odeon-node-").expect("a temporary directory");
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Self {
            id,
            voters,
            cluster: None,
            ready: serde_json::Value::Null,
            home: Some(home),
            machine,
            ports,
            settings: settings.iter().map(owned).collect(),
            program: binary().to_owned(),
            memory_limit_bytes: None,
            child: None,
            mount: None,
        }
    }

    /// The node's id.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Sets the binary that the next start runs. The default is [`binary`].
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.program);
    }

    /// Sets the limit on the data segment for the next start.
    pub fn set_memory_limit(&mut self, bytes: u64) {
        self.memory_limit_bytes = Some(bytes);
    }

    /// Whether its process runs.
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Where clients connect.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((self.machine.host, self.ports[0]))
    }

    /// The node's directory: its log, its settings, `data`.
    ///
    /// # Panics
    /// Never.
    pub fn home(&self) -> &Path {
        self.home.as_ref().expect("there until it is dropped").path()
    }

    /// The log directory.
    pub fn data(&self) -> PathBuf {
        self.home().join("data")
    }

    /// Everything that the node has logged, across restarts.
    pub fn log(&self) -> String {
        fs::read_to_string(self.home().join("node.log")).unwrap_or_default()
    }

    /// What the node has logged since its log was `before` bytes long.
    pub fn log_since(&self, before: usize) -> String {
        self.log().get(before..).unwrap_or_default().to_owned()
    }

    /// Starts the process again, waits until it serves, and returns how long that took.
    ///
    /// # Panics
    /// It does not start.
    pub fn start_again(&mut self) -> Duration {
        let begun = Instant::now();
        self.launch();
        self.until_ready();
        begun.elapsed()
    }

    /// Waits until the process that was launched serves.
    ///
    /// # Panics
    /// It does not.
    pub fn until_ready(&mut self) {
        let ready = self.child.as_ref().expect("the node runs").ready();
        let ready = ready.unwrap_or_else(|error| panic!("{error}"));
        let listens = ready["listeners"]["PLAINTEXT"].as_str();
        assert_eq!(listens, Some(&*self.address().to_string()), "{ready}");
        self.ready = ready;
    }

    /// The message that the node printed when it was last ready.
    pub fn ready(&self) -> &serde_json::Value {
        &self.ready
    }

    /// Starts the process without waiting until it serves.
    ///
    /// # Panics
    /// It runs already, or cannot be started.
    pub fn launch(&mut self) {
        assert!(self.child.is_none(), "the node runs already");
        let child =
            Process::start(&mut self.command(self.ports, &[]), &self.home().join("node.log"));
        self.child = Some(child.expect("the binary starts"));
    }

    /// The process id.
    ///
    /// # Panics
    /// It does not run.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    /// Runs a second node that must fail to start, and returns its output. It has this node's configuration, overridden
    /// by `settings`.
    ///
    /// # Panics
    /// It starts.
    pub fn start_rejected(&self, same_ports: bool, settings: &[(&str, &str)]) -> Output {
        let ports = if same_ports { self.ports } else { free_ports() };
        let mut command = self.command(ports, settings);
        let mut child = command.stderr(Stdio::piped()).spawn().expect("the binary starts");
        if odeon_launcher::poll(READY_LIMIT, || child.try_wait().transpose().ok_or(())).is_err() {
            let _ = child.kill();
            panic!("the second node runs: {:?}", child.wait_with_output());
        }
        child.wait_with_output().expect("an ended process has an output")
    }

    fn command(&self, ports: [u16; 2], more: &[(&str, &str)]) -> Command {
        let [clients, controllers] = ports;
        let (home, host) = (self.home(), self.machine.host);
        let config = home.join(format!("server-{clients}.properties"));
        let listeners = format!("PLAINTEXT://{host}:{clients},CONTROLLER://{host}:{controllers}");
        let mut text = format!(
            "process.roles=broker,controller\nnode.id={}\n\
             controller.quorum.voters={}\n\
             controller.listener.names=CONTROLLER\n\
             listeners={listeners}\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=4\n\
             group.initial.rebalance.delay.ms=0\n\
             log.dirs={}\n",
            self.id,
            self.voters,
            self.data().display()
        );
        let settings = self.settings.iter().map(|(key, value)| (&**key, &**value));
        for (key, value) in settings.chain(more.iter().copied()) {
            // A test adds a listener with `{listeners},NAME://...`.
            let value = value.replace("{listeners}", &listeners);
            text.push_str(&format!("{key}={value}\n"));
        }
        fs::write(&config, text).expect("a temporary directory is writable");
        let mut command = match (&self.machine.namespace, self.memory_limit_bytes) {
            (None, None) => Command::new(&self.program),
            (None, Some(bytes)) => {
                // The limit must be there from the start, or the allocator reserves all of it at once.
                let script =
                    format!(r#"ulimit -d {} && ulimit -c 0 && exec "$0" "$@""#, bytes / 1024);
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", &script]).arg(&self.program);
                shell
            }
            (Some(namespace), _) => {
                // `ip` replaces itself with the node, so signals reach the node.
                let mut ip = Command::new("ip");
                ip.args(["netns", "exec", namespace]).arg(&self.program);
                ip
            }
        };
        command.args(["start", "--json"]).current_dir(home);
        match &self.cluster {
            Some(list) => command
                .args(["--data", "data", "--cluster", list, "--node"])
                .arg(self.id.to_string()),
            None => command.arg("--config").arg(config),
        };
        if std::env::var_os("RUST_LOG").is_none() {
            command.env("RUST_LOG", "warn,odeon=info,openraft=error");
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    fn mounted(&mut self) -> &mut Mount {
        self.mount.as_mut().expect("it has a volume of its own")
    }

    /// Blocks or unblocks all writes to the log directory.
    ///
    /// # Panics
    /// Its volume is not a blockable one.
    pub fn block_disk(&mut self, block: bool) {
        self.mounted().block(block).expect("it can be frozen");
    }

    /// Uses up the free space of the log directory.
    ///
    /// # Panics
    /// Its volume is a shared one.
    pub fn fill_disk(&mut self) {
        self.mounted().fill().expect("it can be filled");
    }

    /// Frees the space that [`Self::fill_disk`] used.
    ///
    /// # Panics
    /// The disk was not filled.
    pub fn free_disk(&mut self) {
        self.mounted().free().expect("it can be freed");
    }

    /// Ends the process with SIGKILL.
    ///
    /// # Panics
    /// It does not run, or has ended by itself.
    pub fn kill(&mut self) {
        self.stop("KILL");
    }

    /// Sends the process a signal (`STOP`, `CONT`).
    ///
    /// # Panics
    /// It does not run.
    pub fn signal(&self, signal: &str) {
        send_signal(self.pid(), signal);
    }

    /// Sends a signal, such as `TERM`, and returns the exit status and the time until the exit.
    ///
    /// # Panics
    /// It does not end in time.
    pub fn stop(&mut self, signal: &str) -> (ExitStatus, Duration) {
        let begun = Instant::now();
        let status = self.child.take().expect("the node runs").stop(signal, STOP_LIMIT);
        (status.unwrap_or_else(|error| panic!("{error}")), begun.elapsed())
    }

    /// Returns the exit status if the process has exited by itself. The node then counts as stopped.
    ///
    /// # Panics
    /// It does not run.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut().expect("the node runs");
        let status = child.try_wait().expect("a child can be waited for");
        if status.is_some() {
            self.child = None;
        }
        status
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(mount) = &mut self.mount {
            // Even SIGKILL does not end a process that waits for a frozen file system.
            let _ = mount.block(false);
        }
        self.child = None;
        if let Some(mount) = &mut self.mount
            && thread::panicking()
        {
            mount.keep();
        }
        self.mount = None;
        if thread::panicking()
            && let Some(home) = self.home.take()
        {
            let _ =
                writeln!(io::stderr(), "the node's directory is kept: {}", home.keep().display());
        }
    }
}

/// A node's ports for clients and for the controller.
fn free_ports() -> [u16; 2] {
    let port = odeon_launcher::free_port();
    [port, port + 1]
}

/// Runs a program that must succeed.
fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{command:?}: {}", errors.trim())))
}
