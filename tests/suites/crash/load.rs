//! Runs `load.py`, which produces and consumes with librdkafka and checks the records.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

use odeon_tests::process::target_dir;

const CLIENT: &str = "confluent-kafka==2.16.1";

/// The load's parameters, which `load.py` receives under the same names.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) partitions: u32,
    pub(super) replicas: u32,
    /// Bytes to keep of each partition.
    pub(super) retention_bytes: u32,
    /// Records a second, of all producers.
    pub(super) rate: u32,
    /// Whether to count batches that a kill hit in flight.
    pub(super) torn: bool,
    /// Whether producers use librdkafka's defaults instead of short backoffs.
    pub(super) defaults: bool,
    /// The number of consumer groups that also read the topic.
    pub(super) groups: u32,
}

impl Shape {
    /// Idempotent producers against one node.
    pub(super) const ONE_NODE: Self = Self {
        partitions: 12,
        replicas: 1,
        retention_bytes: 130_000,
        rate: 4_000,
        torn: false,
        defaults: false,
        groups: 0,
    };

    fn json(&self, bootstrap: &str) -> Value {
        serde_json::json!({
            "bootstrap": bootstrap,
            "topic": "kills",
            "partitions": self.partitions,
            "replicas": self.replicas,
            "retention_bytes": self.retention_bytes,
            "rate": self.rate,
            "torn": self.torn,
            "defaults": self.defaults,
            "groups": self.groups,
        })
    }
}

/// A running load. Dropping it ends it.
pub(super) struct Load {
    _child: odeon_launcher::Process,
    commands: ChildStdin,
    replies: BufReader<ChildStdout>,
}

impl Load {
    /// Makes the topic, and begins to produce and to consume.
    pub(super) fn start(bootstrap: &str, shape: Shape) -> Self {
        Self::script("load.py", &shape.json(bootstrap))
    }

    /// Like [`Load::start`], with librdkafka's settings for TLS and SASL.
    pub(super) fn start_secured(bootstrap: &str, shape: Shape, security: Value) -> Self {
        let mut shape = shape.json(bootstrap);
        shape["security"] = security;
        Self::script("load.py", &shape)
    }

    /// Runs a script of this directory.
    pub(super) fn script(name: &str, shape: &Value) -> Self {
        let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/suites/crash");
        let mut command = Command::new(python());
        command.arg(Path::new(scripts).join(name)).arg(shape.to_string());
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("Python runs");
        let commands = child.stdin.take().expect("it is piped");
        let replies = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut load = Self { _child: child.into(), commands, replies };
        load.ask("status");
        load
    }

    /// Sends a command and waits for its reply.
    pub(super) fn ask(&mut self, command: &str) -> Value {
        writeln!(self.commands, "{command}").expect("the load listens");
        let mut line = String::new();
        self.replies.read_line(&mut line).expect("the load answers");
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{command}: {line:?}: {error}"))
    }

    /// Ends the load, asserts that its checker found no fault, and returns the report.
    pub(super) fn finish(mut self) -> Value {
        let report = self.ask("finish");
        assert_eq!(report["fault_count"], 0, "{report}");
        let missed = &report["missed_plants"];
        assert_eq!(*missed, serde_json::json!([]), "the judge is blind");
        assert_eq!(report["produced"], report["acked"], "{report}");
        report
    }

    /// A counter of the load's status.
    pub(super) fn count(&mut self, name: &str) -> u64 {
        self.ask("status")[name].as_u64().expect("counts are numbers")
    }
}

/// A Python with the client installed. It is created in the target directory on first use.
fn python() -> &'static Path {
    static PYTHON: OnceLock<PathBuf> = OnceLock::new();
    PYTHON.get_or_init(|| {
        let home = target_dir().join("crash-client");
        let (python, done) = (home.join("bin/python"), home.join(".done"));
        if std::fs::read_to_string(&done).is_ok_and(|made| made == CLIENT) {
            return python;
        }
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&home));
        run(Command::new(&python).args(["-m", "pip", "install", "--quiet", CLIENT]));
        std::fs::write(done, CLIENT).expect("the target directory is writable");
        python
    })
}

fn run(command: &mut Command) {
    let status = command.status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "{command:?}: {status:?}");
}
