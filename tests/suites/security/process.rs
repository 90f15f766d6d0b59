//! A node in a process of its own, started from a whole properties file.

#![allow(clippy::disallowed_methods, reason = "waiting for a process blocks a real thread")]

use std::fs;
use std::path::Path;

use odeon_launcher::NodeFiles;
use odeon_tests::process::{READY_LIMIT, binary};
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

/// Dropping it kills the process.
pub struct Process {
    /// Taken while a thread waits for it, because the test's runtime must keep serving its proxies.
    child: Option<odeon_launcher::Process>,
    home: TempDir,
    /// The ready message; null before it.
    ready: Value,
}

impl Process {
    /// Starts a node with these properties in a new directory, without waiting for it.
    pub fn launch(properties: &str) -> Self {
        let home = TempDir::new().unwrap();
        let child = spawn(home.path(), properties);
        Self { child, home, ready: Value::Null }
    }

    /// Stops the node cleanly, and starts it with other properties on the same data.
    pub async fn restart(&mut self, properties: &str) {
        self.wait(|child| child.stop("TERM", READY_LIMIT)).await;
        self.child = spawn(self.home.path(), properties);
        self.ready().await;
    }

    pub fn kill(&mut self) {
        self.child = None;
    }

    /// Starts a node that was killed again, without waiting for it.
    pub fn relaunch(&mut self) {
        self.child = spawn(self.home.path(), &self.read("server.properties"));
    }

    pub async fn ready(&mut self) {
        self.ready = self.wait(|child| child.ready()).await;
    }

    async fn wait<T: Send + 'static>(
        &mut self,
        event: fn(&mut odeon_launcher::Process) -> std::io::Result<T>,
    ) -> T {
        let mut child = self.child.take().unwrap();
        let (result, child) = spawn_blocking(move || (event(&mut child), child)).await.unwrap();
        self.child = Some(child);
        result.unwrap_or_else(|error| panic!("{error}"))
    }

    /// The address of Connect's REST API.
    pub fn connect_url(&self) -> String {
        format!("http://{}", self.ready["connect"].as_str().unwrap())
    }

    /// Waits until the node rejects its configuration, and returns its message.
    pub async fn rejection(mut self) -> String {
        let status = self.wait(|child| child.exit(READY_LIMIT)).await;
        assert_eq!(status.code(), Some(2), "{}", self.log());
        self.log()
    }

    pub fn log(&self) -> String {
        self.read("server.log")
    }

    /// A file of the node's working directory; empty if it does not exist.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.path().join(file)).unwrap_or_default()
    }
}

/// Starts the nodes and waits until all are ready.
pub async fn start_all(properties: impl IntoIterator<Item = String>) -> Vec<Process> {
    let mut nodes: Vec<Process> =
        properties.into_iter().map(|text| Process::launch(&text)).collect();
    for node in &mut nodes {
        node.ready().await;
    }
    nodes
}

fn spawn(home: &Path, properties: &str) -> Option<odeon_launcher::Process> {
    let files = NodeFiles::new(home, "server");
    let mut command = files.command(binary(), properties).unwrap();
    command.args(["--json", "--data", "data", "--console", "off"]);
    command.env("RUST_LOG", "warn,odeon=debug,openraft=error");
    Some(files.start_with_empty_log(&mut command).unwrap())
}
