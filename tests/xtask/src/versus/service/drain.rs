//! A consumer alone, which reads a backlog from the page cache.

use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use odeon_launcher::Process;

use super::run::WATCHED_THREADS;
use super::{Load, Sample};
use crate::sh::{self, Result};
use crate::versus::kafka_jars;
use crate::versus::stats::{cpu_s, forget_peak, peak_mb, threads_cpu_s};

/// How long a consumer may run besides the measured time.
const TIMEOUT_SECONDS: f64 = 60.0;

#[derive(Debug, Clone, Copy)]
pub(super) struct Drain {
    pub(super) name: &'static str,
    pub(super) consumer: Consumer,
    pub(super) record_bytes: u32,
    pub(super) backlog_mb: u32,
}

/// A program that prints one byte for each record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Consumer {
    /// `tests/bench/Drain.java`, with this `max.poll.records`.
    Java(u32),
    /// kcat, with these settings of librdkafka.
    Kcat(&'static [&'static str]),
}

impl Drain {
    /// Installs or compiles the consumer, unless it is current.
    pub(super) fn install(&self) -> Result<()> {
        if let Consumer::Kcat(_) = self.consumer {
            return sh::need("kcat");
        }
        let (source, jars) = (sh::root().join("tests/bench/Drain.java"), kafka_jars()?);
        let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        if modified(&jars.join("Drain.class")) > modified(&source) {
            return Ok(());
        }
        let mut javac = Command::new("javac");
        sh::run(
            javac.args(["-proc:none", "-cp"]).arg(jars.join("*")).arg("-d").arg(jars).arg(source),
        )
    }

    /// Measures from the consumer's first byte until the backlog ends, or for `seconds`.
    pub(super) fn run(&self, load: &Load<'_>, seconds: f64) -> Result<Sample> {
        if load.cluster.tls.is_some() {
            return Err("a drain does not support --tls".into());
        }
        rustix::fs::sync();
        let stored = u64::from(self.backlog_mb) * 1_000_000 / u64::from(self.record_bytes);
        let mut command = self.command(load, seconds, stored)?;
        let mut consumer =
            Process::from(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?);
        let mut output = consumer.stdout.take().ok_or("the consumer has no output")?;
        let mut buffer = vec![0; 1 << 16];
        let mut next = || -> Result<u64> {
            match output.read(&mut buffer)? {
                0 => Err(format!("{command:?} failed or stalled").into()),
                count => Ok(count as u64),
            }
        };
        let (left, pids) = (stored - next()?, load.cluster.pids());
        forget_peak(&pids);
        let times = || [cpu_s(&pids), threads_cpu_s(&pids, &WATCHED_THREADS)];
        let (began, before, mut sample) = (Instant::now(), times(), Sample::default());
        let figures = &mut sample.figures;
        while figures.records < left && figures.seconds < seconds {
            figures.records += next()?;
            figures.seconds = began.elapsed().as_secs_f64();
        }
        figures.drain_mb_s =
            figures.records as f64 * f64::from(self.record_bytes) / 1e6 / figures.seconds;
        let after = times();
        [sample.broker_cores, sample.watched_cores] =
            [0, 1].map(|index| (after[index] - before[index]) / figures.seconds);
        sample.peak_mb = peak_mb(&pids);
        drop(consumer);
        Ok(sample)
    }

    fn command(&self, load: &Load<'_>, seconds: f64, records: u64) -> Result<Command> {
        let (addresses, topic) = (&load.cluster.addresses, &load.topic);
        let mut command = Command::new("timeout");
        command.arg("--foreground").arg((seconds + TIMEOUT_SECONDS).to_string());
        command.args(["setpriv", "--pdeathsig", "KILL"]);
        match self.consumer {
            Consumer::Java(max_poll_records) => {
                let log4j = sh::root().join("tests/compat/lib/log4j2-tools.xml");
                command.args(["java", "-Xmx512m", "-cp"]);
                command.arg(format!("{0}:{0}/*", kafka_jars()?.display()));
                command.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
                command.args(["Drain", addresses, topic]);
                command.args([load.row.poll_ms, max_poll_records].map(|number| number.to_string()));
            }
            Consumer::Kcat(settings) => {
                command.args(["kcat", "-Cq", "-b", addresses, "-t", topic, "-o", "0", "-f", "."]);
                command.arg(format!("-c{records}"));
                command.args(settings.iter().map(|setting| format!("-X{setting}")));
            }
        }
        Ok(command)
    }
}
