//! A node in a process of its own, started from a whole properties file.

#![allow(clippy::disallowed_methods, reason = "processes have real files")]

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use odeon_tests::process::{READY_LIMIT, binary};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// Dropping it kills the process.
pub struct Process {
    child: Child,
    home: TempDir,
    /// The ready message; null before it.
    ready: Value,
}

impl Process {
    /// Starts a node with these properties in a new directory, without waiting for it.
    pub fn launch(properties: &str) -> Self {
        let home = TempDir::new().unwrap();
        let child = spawn(home.path(), properties);
        Self {
            child,
            home,
            ready: Value::Null,
        }
    }

    /// Stops the node cleanly, and starts it with other properties on the same data.
    pub async fn restart(&mut self, properties: &str) {
        odeon_tests::process::send_signal(self.child.id().unwrap(), "TERM");
        self.child.wait().await.unwrap();
        self.child = spawn(self.home.path(), properties);
        self.ready().await;
    }

    pub async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }

    /// Starts a node that was killed again, without waiting for it.
    pub fn relaunch(&mut self) {
        self.child = spawn(self.home.path(), &self.read("server.properties"));
    }

    pub async fn ready(&mut self) {
        let mut lines = BufReader::new(self.child.stdout.take().unwrap()).lines();
        let line = tokio::time::timeout(READY_LIMIT, lines.next_line()).await;
        let Ok(Ok(Some(line))) = line else {
            panic!("the node is not ready:\n{}", self.log());
        };
        self.ready = serde_json::from_str(&line).unwrap();
    }

    /// The address of Connect's REST API.
    pub fn connect_url(&self) -> String {
        format!("http://{}", self.ready["connect"].as_str().unwrap())
    }

    /// Waits until the node rejects its configuration, and returns its message.
    pub async fn rejection(mut self) -> String {
        let status = tokio::time::timeout(READY_LIMIT, self.child.wait()).await;
        assert_eq!(status.unwrap().unwrap().code(), Some(2), "{}", self.log());
        self.log()
    }

    pub fn log(&self) -> String {
        self.read("node.log")
    }

    /// A file of the node's working directory; empty if it does not exist.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.path().join(file)).unwrap_or_default()
    }
}

/// Starts the nodes and waits until all are ready.
pub async fn start_all(properties: impl IntoIterator<Item = String>) -> Vec<Process> {
    let mut nodes: Vec<Process> = properties
        .into_iter()
        .map(|text| Process::launch(&text))
        .collect();
    for node in &mut nodes {
        node.ready().await;
    }
    nodes
}

fn spawn(home: &Path, properties: &str) -> Child {
    fs::write(home.join("server.properties"), properties).unwrap();
    Command::new(binary())
        .args([
            "start",
            "--json",
            "--config",
            "server.properties",
            "--data",
            "data",
            "--console",
            "off",
        ])
        .current_dir(home)
        .env("RUST_LOG", "warn,odeon=debug,openraft=error")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(home.join("node.log")).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}
