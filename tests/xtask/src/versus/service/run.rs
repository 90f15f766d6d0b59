//! One run of the load program, and what it cost the brokers.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use odeon_launcher::poll_every;
use serde::Deserialize;

use super::rows::{Neighbour, Row};
use crate::nodes::Nodes;
use crate::sh::{self, Result};
use crate::versus::stats::{cpu_s, forget_peak, machine_s, peak_mb, threads_cpu_s};

/// How long the files of a deleted topic may stay.
const DELETION_TIMEOUT: Duration = Duration::from_secs(90);

/// The threads whose share of the CPU time is reported: Java's JIT compilers, and Odeon's system thread.
pub(super) const WATCHED_THREADS: [&str; 2] = [COMPILER_THREADS, "odeon-system"];
const COMPILER_THREADS: &str = "CompilerThre";
/// The longest wait for the compilers of idle brokers.
const COMPILER_TIMEOUT: Duration = Duration::from_secs(20);

type AtStart<'a> = &'a mut dyn FnMut() -> Result<()>;

/// The load program's last line.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Figures {
    pub(super) records: u64,
    pub(super) seconds: f64,
    pub(super) ack_p99_ms: f64,
    pub(super) ack_max_ms: f64,
    pub(super) end_to_end_p50_ms: f64,
    pub(super) end_to_end_p99_ms: f64,
    /// The rate of acknowledged values, before compression.
    pub(super) mb_s: f64,
    /// All values, also those of the warm-up.
    pub(super) sent_mb: f64,
    pub(super) drain_mb_s: f64,
    pub(super) removed_replicas: f64,
}

/// One run.
#[derive(Debug, Clone, Default)]
pub(super) struct Sample {
    pub(super) figures: Figures,
    /// The cores that all brokers used during the measured interval.
    pub(super) broker_cores: f64,
    /// The part of those that [`WATCHED_THREADS`] used.
    pub(super) watched_cores: f64,
    /// The cores that the brokers of the other clusters used during the run.
    pub(super) idle_cores: f64,
    pub(super) client_cores: f64,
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

/// Builds a package of the Go module in `tests/bench`: `service`, which also needs a C compiler, or `service/scale`.
pub(crate) fn program(package: &str) -> Result<PathBuf> {
    let program = std::path::absolute(sh::target().join("versus").join(package.replace('/', "-")))?;
    let mut go = Command::new("go");
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    sh::run(go.current_dir(sh::root().join("tests/bench").join(package)))?;
    Ok(program)
}

/// Waits until the JIT compilers of these processes are idle: they work through their queues after a load has ended.
pub(crate) fn await_compilers(pids: &[u32]) {
    let mut before = 0.0;
    poll_every(Duration::from_millis(400), COMPILER_TIMEOUT, || {
        let now = threads_cpu_s(pids, &[COMPILER_THREADS]);
        now - std::mem::replace(&mut before, now) < 0.025
    });
}

impl Load<'_> {
    /// The load program, for a measurement of `seconds`.
    pub(super) fn command(&self, seconds: f64) -> Command {
        let mut command = Command::new(self.program);
        match &self.cluster.tls {
            Some(tls) => command.args(["-bootstrap", &tls.addresses, "-ca"]).arg(&tls.authority),
            None => command.args(["-bootstrap", &self.cluster.addresses]),
        };
        command.args([
            format!("-topic={}", self.topic),
            format!("-client={}", self.row.client.name()),
            format!("-partitions={}", self.row.partitions),
            format!("-rate={}", self.row.rate),
            format!("-duration={seconds}s"),
            format!("-consume={}", !self.row.kills),
            format!("-compress={}", !self.row.is_plain),
            format!("-poll-cost={}ms", self.row.poll_ms),
        ]);
        command
    }

    /// Writes `mb` of uncompressed values: those of the row's drain, or else the service's events.
    pub(super) fn fill(&self, mb: u32) -> Result<()> {
        let bytes = self.row.drain.map_or(0, |drain| drain.record_bytes);
        sh::run(self.command(0.0).args([format!("-fill-mb={mb}"), format!("-fill-bytes={bytes}")]))
    }

    /// Waits until the files of the deleted topic are gone.
    pub(super) fn await_deletion(&self) -> Result<()> {
        let began = Instant::now();
        while !self.cluster.folders(&self.topic)?.is_empty() {
            if began.elapsed() > DELETION_TIMEOUT {
                return Err(
                    format!("the files of the topic {} were not deleted", self.topic).into()
                );
            }
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Measures for `seconds`.
    pub(super) fn run(&self, seconds: f64) -> Result<Sample> {
        if let Some(drain) = self.row.drain {
            return drain.run(self, seconds);
        }
        self.run_with(self.command(seconds), &mut || Ok(()))
    }

    /// Measures a [`Self::command`], and calls `at_start` when the measured interval starts.
    pub(super) fn run_with(&self, mut command: Command, at_start: AtStart<'_>) -> Result<Sample> {
        // Otherwise this run's fsyncs would compete with the writeback of what an earlier run left in the page cache.
        if self.row.neighbour != Some(Neighbour::EndedFlood) {
            rustix::fs::sync();
        }
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().ok_or("the load program has no output")?;
        let sample = self.observe(output, child.id(), at_start);
        if sample.is_err() {
            let _ = child.kill();
        }
        child.wait()?;
        sample.map_err(|error| format!("{command:?}: {error}").into())
    }

    fn observe(&self, output: impl Read, client: u32, at_start: AtStart<'_>) -> Result<Sample> {
        let mut lines = BufReader::new(output).lines();
        let mut next_line =
            || -> Result<String> { Ok(lines.next().ok_or("the load program failed")??) };
        let pids = self.cluster.pids();
        let times = || {
            [cpu_s(&pids), threads_cpu_s(&pids, &WATCHED_THREADS), cpu_s(&[client]), machine_s()]
        };
        next_line()?;
        forget_peak(&pids);
        let (began, before) = (Instant::now(), times());
        at_start()?;
        next_line()?;
        let (seconds, after) = (began.elapsed().as_secs_f64(), times());
        let [broker_cores, watched_cores, client_cores, all_cores] =
            [0, 1, 2, 3].map(|index| (after[index] - before[index]) / seconds);
        Ok(Sample {
            peak_mb: peak_mb(&pids),
            figures: serde_json::from_str(&next_line()?)?,
            broker_cores,
            watched_cores,
            client_cores,
            idle_cores: 0.0,
            other_cores: (all_cores - broker_cores - client_cores).max(0.0),
        })
    }
}
