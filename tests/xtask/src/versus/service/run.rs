//! One run of the load program, and what it cost the brokers.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use serde::Deserialize;

use super::Row;
use crate::nodes::Nodes;
use crate::sh::{self, Result};
use crate::versus::stats::{cpu_s, forget_peak, machine_s, peak_mb};

/// The load program's last line.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Figures {
    pub(super) records: u64,
    pub(super) seconds: f64,
    pub(super) ack_p99_ms: f64,
    pub(super) ack_max_ms: f64,
    pub(super) end_to_end_p50_ms: f64,
    pub(super) end_to_end_p99_ms: f64,
}

/// One run.
#[derive(Debug, Clone, Default)]
pub(super) struct Sample {
    pub(super) figures: Figures,
    /// The cores that all brokers used during the measured interval.
    pub(super) broker_cores: f64,
    pub(super) peak_mb: f64,
    /// The cores that other processes, kernel threads and the host took.
    pub(super) other_cores: f64,
}

/// A row's load on one topic of one cluster.
#[derive(Debug)]
pub(super) struct Load<'a> {
    pub(super) program: &'a Path,
    pub(super) cluster: &'a Nodes,
    pub(super) topic: String,
    pub(super) row: Row,
}

/// Builds the load program, which needs Go and a C compiler.
pub(crate) fn program() -> Result<PathBuf> {
    let program = std::path::absolute(sh::target().join("versus/service"))?;
    let mut go = Command::new("go");
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    sh::run(go.current_dir(sh::root().join("tests/bench/service")))?;
    Ok(program)
}

impl Load<'_> {
    /// Measures for `seconds`. The node `victim`, if any, is killed when the measurement starts.
    pub(super) fn run(&self, seconds: f64, victim: Option<usize>) -> Result<Sample> {
        // Otherwise this run's fsyncs would compete with the writeback of what an earlier run left in the page cache.
        rustix::fs::sync();
        let mut command = Command::new(self.program);
        command.args([
            format!("-bootstrap={}", self.cluster.addresses),
            format!("-topic={}", self.topic),
            format!("-client={}", self.row.client.name()),
            format!("-partitions={}", self.row.partitions),
            format!("-rate={}", self.row.rate),
            format!("-duration={seconds}s"),
            format!("-consume={}", !self.row.kills),
        ]);
        if let Some(victim) = victim {
            // librdkafka has a timer of one second, and each kill is to meet it in another phase.
            command.arg(format!("-warm-up={}ms", 1_000 + victim * 333));
        }
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child
            .stdout
            .take()
            .ok_or("the load program has no output")?;
        let sample = self.observe(output, child.id(), victim);
        if sample.is_err() {
            let _ = child.kill();
        }
        child.wait()?;
        sample.map_err(|error| format!("{command:?}: {error}").into())
    }

    fn observe(&self, output: impl Read, client: u32, victim: Option<usize>) -> Result<Sample> {
        let mut lines = BufReader::new(output).lines();
        let mut next_line =
            || -> Result<String> { Ok(lines.next().ok_or("the load program failed")??) };
        let pids = self.cluster.pids();
        let times = || [cpu_s(&pids), cpu_s(&[client]), machine_s()];
        next_line()?;
        forget_peak(&pids);
        let (began, before) = (Instant::now(), times());
        if let Some(pid) = victim.and_then(|node| pids.get(node - 1)) {
            sh::run(Command::new("kill").args(["-KILL", &pid.to_string()]))?;
        }
        next_line()?;
        let (seconds, after) = (began.elapsed().as_secs_f64(), times());
        let [broker_cores, client_cores, all_cores] =
            [0, 1, 2].map(|index| (after[index] - before[index]) / seconds);
        Ok(Sample {
            peak_mb: peak_mb(&pids),
            figures: serde_json::from_str(&next_line()?)?,
            broker_cores,
            other_cores: (all_cores - broker_cores - client_cores).max(0.0),
        })
    }
}
