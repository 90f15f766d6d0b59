//! A child process that is killed when it is dropped. Its errors include the end of its log.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// How long a node may take to be ready.
pub const READY_LIMIT: Duration = Duration::from_secs(60);

/// Sends a signal, such as `TERM`, to a process.
///
/// # Panics
/// The process does not exist.
pub fn send_signal(pid: u32, name: &str) {
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "QUIT" => Signal::QUIT,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        _ => panic!("unknown signal {name}"),
    };
    let pid = Pid::from_raw(pid as i32).expect("a process id is positive");
    kill_process(pid, signal).expect("the process exists");
}

/// Returns the command that runs one ignored test of the current executable, for code that needs its own process.
///
/// # Panics
/// The executable's path is unknown.
pub fn ignored_test(name: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the test has a path"));
    command.args([name, "--exact", "--ignored", "--nocapture"]);
    command
}

/// Reads a field of a process's `status` file, such as `VmRSS:`, in KiB.
pub fn status_kib(pid: u32, field: &str) -> Option<u64> {
    proc_kib(&format!("{pid}/status"), field)
}

/// Like [`status_kib`], for any file below `/proc`.
pub fn proc_kib(file: &str, field: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    line.split_whitespace().next()?.parse().ok()
}

fn spawn(command: &mut Command) -> io::Result<Child> {
    let child = command.spawn();
    child.map_err(|error| io::Error::other(format!("{command:?}: {error}")))
}

/// A [`Child`] that is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: Option<PathBuf>,
    lines: Mutex<mpsc::Receiver<String>>,
}

impl Process {
    /// Starts a program. Its standard error is appended to `log`, and [`Self::next_line`] reads its output.
    pub fn start(command: &mut Command, log: &Path) -> io::Result<Self> {
        let errors = File::options().create(true).append(true).open(log)?;
        let mut child = spawn(command.stdout(Stdio::piped()).stderr(errors))?;
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, log: Some(log.to_owned()), lines: lines.into() })
    }

    /// Starts a program without input, and appends both its outputs to `log`.
    pub fn start_logged(command: &mut Command, log: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?);
        let mut process = Self::from(spawn(command.stderr(file))?);
        process.log = Some(log.to_owned());
        Ok(process)
    }

    /// Waits until the log contains `text`. The log must not hold the output of an earlier process.
    pub fn wait_for_log(&mut self, text: &str) -> io::Result<()> {
        // Apache Kafka takes longer than a node.
        let is_found = crate::poll(2 * READY_LIMIT, || match self.try_wait() {
            Ok(None) => self.log().contains(text).then_some(true).ok_or(()),
            _ => Ok(false),
        });
        match is_found {
            Ok(true) => Ok(()),
            _ => Err(self.error(&format!("exited, or did not log {text:?}"))),
        }
    }

    /// Waits for the next line of standard output.
    pub fn next_line(&self, timeout: Duration) -> Result<String, mpsc::RecvTimeoutError> {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.recv_timeout(timeout)
    }

    /// Skips standard output up to `marker`, and returns the rest of that line. `timeout` applies to each line.
    pub fn text_after(&self, marker: &str, timeout: Duration) -> io::Result<String> {
        let mut lines = std::iter::from_fn(|| self.next_line(timeout).ok());
        let text = lines.find_map(|line| Some(line.split_once(marker)?.1.to_owned()));
        text.ok_or_else(|| self.error(&format!("did not print {marker:?}")))
    }

    /// Waits for the ready message of a node or a worker that was started with `--json`.
    pub fn ready(&self) -> io::Result<Value> {
        let line = self.next_line(READY_LIMIT);
        let line = line.map_err(|error| self.error(&format!("is not ready ({error})")))?;
        serde_json::from_str(&line).map_err(|_| self.error(&format!("printed {line:?}")))
    }

    /// Waits until the process exits.
    pub fn exit(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        let status = crate::poll(timeout, || self.try_wait().transpose().ok_or(()));
        status.map_err(|()| self.error(&format!("did not exit within {timeout:?}")))?
    }

    /// Sends a signal and waits until the process exits. It is an error if it had exited before.
    pub fn stop(&mut self, signal: &str, timeout: Duration) -> io::Result<ExitStatus> {
        if let Some(status) = self.try_wait()? {
            return Err(self.error(&format!("exited by itself ({status})")));
        }
        send_signal(self.id(), signal);
        self.exit(timeout)
    }

    fn log(&self) -> String {
        let log = self.log.as_ref().and_then(|log| fs::read(log).ok());
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }

    fn error(&self, event: &str) -> io::Error {
        let log = self.log().into_bytes();
        let tail = String::from_utf8_lossy(&log[log.len().saturating_sub(4_000)..]);
        io::Error::other(format!("the process {event}; its log ends with:\n{tail}"))
    }
}

/// For a child whose output the caller reads itself.
impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self { child, log: None, lines: mpsc::channel().1.into() }
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
        let _ = self.wait();
    }
}
