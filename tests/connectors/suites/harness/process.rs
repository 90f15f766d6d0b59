//! A program that `odeon-launcher` can start repeatedly, as another user if needed, and that never outlives the tests.

use std::fmt::Debug;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use odeon_launcher::{Process as Child, send_signal};
use rustix::process::{Pid, Signal, kill_process};

use super::{Scratch, wait_within};

/// The lines of a log that a failed test prints.
const LOG_LINES: usize = 40;
/// A JVM on a busy machine takes minutes to start.
const START_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

pub(super) fn target_directory() -> PathBuf {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(default, PathBuf::from)
}

pub(super) fn servers_directory() -> PathBuf {
    let default = || target_directory().join("servers");
    std::env::var_os("ODEON_SERVERS_DIR").map_or_else(default, PathBuf::from)
}

/// The absolute path of something that `cargo xtask connectors` has installed, such as `postgresql/bin/psql`.
pub(crate) fn installed(path: &str) -> String {
    let path = servers_directory().join(path);
    let hint = "is not installed; run the tests with `cargo xtask connectors`";
    assert!(path.exists(), "{} {hint}", path.display());
    path.to_str().unwrap().to_owned()
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{command:?}: {}\n{out}{errors}", output.status);
    out.into_owned()
}

/// Linux sends the parent-death signal when the spawning thread ends, so one lasting thread spawns every child.
fn spawn_from_lasting_thread(command: Command, log: PathBuf) -> Child {
    type Job = (Command, PathBuf, mpsc::Sender<std::io::Result<Child>>);
    static JOBS: LazyLock<mpsc::Sender<Job>> = LazyLock::new(|| {
        let (sender, jobs) = mpsc::channel::<Job>();
        std::thread::spawn(move || {
            for (mut command, log, reply) in jobs {
                let _ = reply.send(Child::start_logged(command.process_group(0), &log));
            }
        });
        sender
    });
    let (reply, child) = mpsc::channel();
    JOBS.send((command, log, reply)).unwrap();
    child.recv().unwrap().expect("failed to run setpriv, which is part of util-linux")
}

/// A program with its arguments, which may be running. Changes of the public fields apply at the next start.
pub(crate) struct Process {
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    /// The signal for an orderly shutdown.
    pub(super) stop_signal: &'static str,
    /// The signal that ends the process at the end of a test.
    pub(super) drop_signal: &'static str,
    pub(super) program: String,
    directory: PathBuf,
    is_unprivileged: bool,
    child: Option<Child>,
    logs: Scratch,
}

impl Process {
    /// A program that runs in `directory` as the current user.
    pub(crate) fn new(program: &str, directory: &Path) -> Self {
        Self {
            args: Vec::new(),
            env: Vec::new(),
            stop_signal: "TERM",
            drop_signal: "KILL",
            program: program.to_owned(),
            directory: directory.to_owned(),
            is_unprivileged: false,
            child: None,
            logs: Scratch::new(),
        }
    }

    /// A program that runs as `nobody` if the tests run as root, which most servers reject.
    pub(super) fn server(program: &str, directory: &Scratch) -> Self {
        let mut process = Self::new(program, directory.path());
        process.is_unprivileged = is_root();
        process
    }

    pub(crate) fn add_args(&mut self, args: impl IntoIterator<Item = impl ToString>) -> &mut Self {
        self.args.extend(args.into_iter().map(|arg| arg.to_string()));
        self
    }

    pub(crate) fn set_env(&mut self, name: &str, value: &str) -> &mut Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("setpriv");
        if self.is_unprivileged {
            command.args(["--reuid=nobody", "--regid=65534", "--clear-groups"]);
            command.env("HOME", &self.directory);
        }
        command.args(["--pdeathsig", self.drop_signal, &self.program]).args(&self.args);
        command.envs(self.env.iter().cloned()).current_dir(&self.directory);
        command
    }

    /// Starts the process, after killing it if it runs. Does not wait until it is ready.
    pub(crate) fn spawn(&mut self) {
        self.kill();
        let log = self.logs.path().join("log");
        self.child = Some(spawn_from_lasting_thread(self.command(), log));
    }

    /// Waits until `probe` succeeds, and panics if the process exits first.
    pub(super) async fn wait_ready<T, E: Debug>(
        &mut self,
        mut probe: impl AsyncFnMut() -> Result<T, E>,
    ) {
        let what = format!("{} to start", self.program);
        wait_within(START_TIMEOUT, &what, async || {
            assert!(self.is_running(), "{} exited while starting", self.program);
            probe().await
        })
        .await;
    }

    pub(crate) fn is_running(&mut self) -> bool {
        (self.child.as_mut()).is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("the process is not running").id()
    }

    /// Shuts the process down in order, and waits until it has exited.
    pub(crate) async fn stop(&mut self) {
        self.signal(self.stop_signal);
        let what = format!("{} to stop", self.program);
        super::wait_until(&what, async || !self.is_running()).await;
    }

    /// Sends `SIGKILL` to the process and its children, and waits until it has exited.
    pub(crate) fn kill(&mut self) {
        if self.is_running() {
            // A stopped process starts no more children, and does not release the ids of those that exit.
            self.signal("STOP");
            let children = self.proc_file(&format!("task/{}/children", self.pid()));
            for child in children.split_whitespace() {
                let _ = kill_process(Pid::from_raw(child.parse().unwrap()).unwrap(), Signal::KILL);
            }
        }
        self.end("KILL");
    }

    fn signal(&mut self, signal: &str) {
        if self.is_running() {
            send_signal(self.pid(), signal);
        }
    }

    fn end(&mut self, signal: &str) {
        self.signal(signal);
        self.signal("CONT");
        if let Some(mut child) = self.child.take() {
            let _ = child.wait();
        }
    }

    /// Everything that the process has printed, over all its starts.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.logs.file("log")).unwrap_or_default()).into_owned()
    }

    pub(super) fn log_file(&self) -> String {
        self.logs.file("log")
    }

    fn proc_file(&self, name: &str) -> String {
        fs::read_to_string(format!("/proc/{}/{name}", self.pid())).unwrap_or_default()
    }

    /// The largest resident memory since the last start, in KiB.
    pub(crate) fn peak_memory_kib(&self) -> u64 {
        self.status_kib("VmHWM:")
    }

    /// The user and system time since the last start.
    pub(crate) fn cpu_seconds(&self) -> f64 {
        let stat = self.proc_file("stat");
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        let seconds = |ticks: &str| ticks.parse::<f64>().unwrap() / 100.0;
        fields.skip(11).take(2).map(seconds).sum()
    }

    /// A field of the process's `status` file.
    pub(crate) fn status_kib(&self, field: &str) -> u64 {
        odeon_launcher::status_kib(self.pid(), field).unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("--- end of the log of {} ---\n{tail}", self.program);
        }
        self.end(self.drop_signal);
    }
}
