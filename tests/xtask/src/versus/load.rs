//! One run of the load program against one cluster, and the brokers' resource usage.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;

use super::Bench;
use super::profile::Recorder;
use super::stats::{cpu_s, forget_peak, machine_s, peak_mb};
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

/// The load program's output.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Figures {
    pub(crate) records: u64,
    pub(crate) failed: u64,
    pub(crate) size_bytes: u64,
    pub(crate) seconds: f64,
    pub(crate) client_cpu_s: f64,
    pub(crate) client_peak_mb: f64,
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) p999_ms: Option<f64>,
    pub(crate) start_p99_ms: Option<f64>,
}

/// The results of one run.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub(crate) figures: Figures,
    pub(crate) broker_cpu_s: f64,
    /// The brokers' peak memory during the run.
    pub(crate) peak_mb: f64,
    /// The CPUs used by processes other than the brokers and the client.
    pub(crate) others_cores: f64,
}

impl Sample {
    pub(crate) fn rate_mb_s(&self) -> f64 {
        self.figures.size_bytes as f64 / 1e6 / self.figures.seconds
    }

    pub(crate) fn cpu_s_gb(&self) -> f64 {
        self.broker_cpu_s / (self.figures.size_bytes as f64 / 1e9)
    }
}

/// Builds the load program.
pub(crate) fn program() -> Result<PathBuf> {
    let home = sh::target().join("versus");
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--release", "--features=bench", "--target-dir"]).arg(&home);
    sh::run(cargo.current_dir(sh::root().join("tests/bench/versus")))?;
    Ok(path())
}

/// Where [`program`] builds it.
pub(crate) fn path() -> PathBuf {
    sh::target().join("versus/release/odeon-versus")
}

/// Runs a load against a cluster to completion. With `record`, perf profiles the brokers into that file.
pub(crate) fn run(nodes: &Nodes, load: &mut Command, record: Option<&Path>) -> Result<Sample> {
    let pids = nodes.pids();
    let recorder = record.map(|file| Recorder::start(file, &pids));
    let recorder = recorder.transpose()?;
    forget_peak(&pids);
    let (broker, machine) = (cpu_s(&pids), machine_s());
    let figures = figures(load);
    let broker_cpu_s = cpu_s(&pids) - broker;
    let machine = machine_s() - machine;
    if let Some(recorder) = recorder {
        recorder.stop()?;
    }
    let figures = figures?;
    let others = machine - broker_cpu_s - figures.client_cpu_s;
    Ok(Sample {
        broker_cpu_s,
        peak_mb: peak_mb(&pids),
        others_cores: (others / figures.seconds).max(0.0),
        figures,
    })
}

/// Measures a paced record's path without clients and brokers. `seconds` holds the warm-up and measurement durations.
pub(crate) fn bare(bench: &Bench, seconds: [f64; 2]) -> Result<Sample> {
    let [warm, seconds] = seconds.map(|seconds| seconds.to_string());
    let mut command = Command::new(&bench.load);
    command.args(["bare", "--warm", &warm, "--seconds", &seconds]);
    Ok(Sample {
        figures: figures(&mut command)?,
        broker_cpu_s: 0.0,
        peak_mb: 0.0,
        others_cores: 0.0,
    })
}

/// Runs the load program to its end.
///
/// # Errors
/// The program fails, or a record is not delivered.
pub(crate) fn figures(load: &mut Command) -> Result<Figures> {
    let figures: Figures = serde_json::from_slice(&sh::output(load)?)?;
    if figures.failed > 0 || figures.records == 0 {
        return Err(format!("{load:?}: {figures:?}").into());
    }
    Ok(figures)
}

/// The command that runs a load on a cluster's topic. The caller adds more arguments.
pub(crate) fn command(bench: &Bench, nodes: &Nodes, load: &str, topic: &str) -> Command {
    let mut command = Command::new(&bench.load);
    command.args([load, "--bootstrap", &nodes.addresses, "--topic", topic]);
    command.stdin(Stdio::null());
    command
}

/// Creates or deletes a topic, on either cluster, with Odeon's CLI.
pub(crate) fn topic(bench: &Bench, nodes: &Nodes, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(&bench.odeon);
    command.arg("topic").args(arguments);
    command.args(["--bootstrap", &nodes.addresses]);
    sh::run(command.stdout(Stdio::null()))
}

/// The Odeon topic setting that matches Kafka's default durability.
pub(crate) const PAGE_CACHE: &str = "odeon.acks.durability=page-cache";

/// Apache Kafka limits how much one request may create.
const CREATED_AT_ONCE: u32 = 5_000;

/// Creates a topic with `page-cache` durability, Kafka's default.
pub(crate) fn create(
    bench: &Bench,
    nodes: &Nodes,
    make: &Make,
    name: &str,
    partitions: u32,
) -> Result<()> {
    let mut made = partitions.min(CREATED_AT_ONCE);
    let first = made.to_string();
    let mut arguments = vec!["create", name, "--timeout", TIMEOUT_S, "--partitions", &first];
    if let Make::Odeon(_) = make {
        arguments.extend(["--config", PAGE_CACHE]);
    }
    topic(bench, nodes, &arguments)?;
    while made < partitions {
        made = partitions.min(made + CREATED_AT_ONCE);
        let grown = made.to_string();
        let arguments = ["alter", name, "--timeout", TIMEOUT_S, "--partitions", &grown];
        topic(bench, nodes, &arguments)?;
    }
    Ok(())
}

/// Apache Kafka is slow to create thousands of partitions.
pub(crate) const TIMEOUT_S: &str = "300";
