//! The first tables of `cargo xtask versus`: an ordinary service's load, on brokers with their default settings.
//!
//! The load program is in `tests/bench/service`. All clusters of one size run all the time, and are loaded in turn.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use super::load::{PAGE_CACHE, TIMEOUT_S};
use super::progress::Progress;
use super::stats::cpu_s;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

mod drain;
mod neighbour;
mod report;
mod rows;
mod run;
pub(super) mod volume;

use report::Measured;
pub(super) use report::System;
pub(super) use rows::{Row, named};
use run::{Load, Sample};
pub(super) use run::{await_compilers, program};

/// How often each row is measured on each system, and for how many seconds, unless the command line says otherwise.
pub(super) const ROUNDS: usize = 3;
pub(super) const SECONDS: f64 = 8.0;
/// The longest run of Kafka's warm-up. At full speed, three minutes in one topic would take tens of gigabytes.
const WARM_UP_RUN_SECONDS: f64 = 20.0;
/// The warm-up ends after a run in which the JIT compiler took less than this share of Kafka's CPU time.
const WARM_COMPILER_SHARE: f64 = 0.04;
/// What a run takes besides its measured time: the group forms, the load warms up, and the disk is synced.
const OVERHEAD_SECONDS: f64 = 2.5;

/// What is measured, and for how long.
#[derive(Debug)]
pub(super) struct Service<'a> {
    pub(super) program: &'a Path,
    pub(super) odeon: &'a Path,
    /// The brokers to compare, Odeon included.
    pub(super) makes: Vec<(System, Make)>,
    pub(super) has_page_cache: bool,
    /// Whether clients and nodes connect with TLS.
    pub(super) has_tls: bool,
    /// The longest time that Kafka runs under a row's load before the row is measured.
    pub(super) warm_up_seconds: f64,
    /// Whether Kafka is warmed up only for a cluster's first row.
    pub(super) warms_up_once: bool,
    /// Where the data goes.
    pub(super) home: &'a Path,
    pub(super) rounds: usize,
    pub(super) seconds: f64,
}

/// The brokers to compare. Kafka needs its jars.
pub(super) fn makes(
    odeon: &Path,
    baseline: Option<&Path>,
    jars: Option<PathBuf>,
) -> Vec<(System, Make)> {
    let mut makes = vec![(System::Odeon, Make::Odeon(odeon.to_owned()))];
    makes.extend(baseline.map(|binary| (System::Baseline, Make::Odeon(binary.to_owned()))));
    makes.extend(jars.map(|jars| (System::Kafka, Make::Kafka(jars))));
    makes
}

impl Service<'_> {
    /// Measures the rows, prints their tables and goals, and returns how many goals are missed.
    ///
    /// # Errors
    /// A row failed. The later rows are still measured, on new clusters.
    pub(super) fn measure(&self, rows: &[Row]) -> Result<usize> {
        let progress = Progress::start(self.minutes(rows));
        let mut all = Vec::new();
        for same_size in rows.chunk_by(|a, b| a.nodes == b.nodes) {
            let mut clusters = Vec::new();
            for row in same_size {
                progress.say(row.name());
                let is_new = clusters.iter().all(|(owner, _)| *owner != System::Kafka);
                let warms_up = is_new || !self.warms_up_once;
                let started = self.start_missing(row, &mut clusters);
                match started.and_then(|()| self.measure_row(row, &clusters, warms_up)) {
                    Ok(measured) => {
                        eprint!("{}", report::text(std::slice::from_ref(&measured)));
                        all.push(measured);
                    }
                    Err(error) => {
                        eprintln!("FAILED {}: {error}", row.name());
                        clusters.clear();
                    }
                }
            }
        }
        print!("\n{}", report::text(&all));
        if all.len() < rows.len() {
            let (failed, logs) = (rows.len() - all.len(), self.home.display());
            return Err(
                format!("{failed} of the rows failed; the nodes' logs are in {logs}").into()
            );
        }
        let verdicts = all.iter().flat_map(report::verdicts);
        Ok(verdicts.filter(|(is_met, _)| !is_met).count())
    }

    /// Roughly how long the rows take on two cores.
    fn minutes(&self, rows: &[Row]) -> f64 {
        let runs = self.rounds as f64 * (self.seconds + OVERHEAD_SECONDS);
        let seconds = |system| match system {
            System::Kafka => runs + 1.1 * self.warm_up_seconds.min(180.0) + 10.0,
            _ => runs,
        };
        rows.iter().flat_map(|row| self.systems(row)).map(seconds).sum::<f64>() / 60.0
    }

    fn systems(&self, row: &Row) -> Vec<System> {
        let mut systems = Vec::from_iter(self.makes.iter().map(|(system, _)| *system));
        if row.kills {
            // Kafka's failover waits for a session timeout; `cargo xtask failover --kafka` measures it.
            systems.retain(|system| *system != System::Kafka);
        } else if self.has_page_cache && row.drain.is_none() && (row.nodes > 1 || row.rate == 0) {
            systems.push(System::PageCache);
            systems
                .extend(systems.contains(&System::Baseline).then_some(System::BaselinePageCache));
        }
        systems
    }

    /// Starts the clusters that a row needs and that do not run yet.
    fn start_missing(&self, row: &Row, clusters: &mut Vec<(System, Nodes)>) -> Result<()> {
        for (system, make) in &self.makes {
            if !self.systems(row).contains(system)
                || clusters.iter().any(|(owner, _)| owner == system)
            {
                continue;
            }
            let cluster = if self.has_tls {
                Nodes::start_with_tls(self.home, make, row.nodes, self.odeon)?
            } else {
                Nodes::start(self.home, make, row.nodes)?
            };
            clusters.push((*system, cluster));
        }
        Ok(())
    }

    fn measure_row(
        &self,
        row: &Row,
        clusters: &[(System, Nodes)],
        warms_up: bool,
    ) -> Result<Measured> {
        let mut loads = Vec::new();
        for system in self.systems(row) {
            let cluster = clusters.iter().find(|(owner, _)| *owner == system.cluster());
            let (_, cluster) = cluster.ok_or("a cluster was not started")?;
            let topic = format!("service-{system:?}").to_lowercase();
            let load = self.create(&topic, row, system, cluster)?;
            if let Some(drain) = row.drain {
                load.fill(drain.backlog_mb)?;
            }
            if system == System::Kafka && warms_up {
                self.warm_up(&load)?;
            }
            loads.push((system, load, Vec::new()));
        }
        for round in 0..self.rounds {
            for turn in 0..loads.len() {
                // The order rotates, so that no system always follows the same other one.
                let index = (round + turn) % loads.len();
                let (system, load, samples) = &mut loads[index];
                let idle = clusters.iter().filter(|(owner, _)| *owner != system.cluster());
                let idle = Vec::from_iter(idle.flat_map(|(_, cluster)| cluster.pids()));
                await_compilers(&idle);
                let began = Instant::now();
                let idle_before = cpu_s(&idle);
                let mut sample = match row.neighbour {
                    Some(neighbour) => self.run_beside(neighbour, *system, load)?,
                    None if row.kills => self.kill_once(*system, load, round)?,
                    None => self.run_alone(*system, load, self.seconds)?,
                };
                sample.idle_cores = (cpu_s(&idle) - idle_before) / began.elapsed().as_secs_f64();
                samples.push(sample);
            }
        }
        let mut samples = Vec::new();
        for (system, load, taken) in loads {
            self.delete(&load)?;
            samples.push((system, taken));
        }
        Ok(Measured { row: *row, samples })
    }

    /// Loads Kafka until its JIT compiler is nearly idle. A new cluster takes much longer than one that ran other rows.
    fn warm_up(&self, load: &Load<'_>) -> Result<()> {
        let runs = (self.warm_up_seconds / WARM_UP_RUN_SECONDS).ceil();
        for _ in 0..runs as usize {
            let sample = self.run_alone(System::Kafka, load, self.warm_up_seconds / runs)?;
            let share = sample.watched_cores / sample.broker_cores;
            eprintln!("warm-up: Kafka's compiler took {:.1}% of its CPU time", 100.0 * share);
            if share < WARM_COMPILER_SHARE {
                break;
            }
        }
        Ok(())
    }

    /// Measures once. A run at full speed writes gigabytes, so the topic is then created again.
    fn run_alone(&self, system: System, load: &Load<'_>, seconds: f64) -> Result<Sample> {
        let sample = load.run(seconds)?;
        if load.row.rate == 0 && load.row.drain.is_none() {
            self.delete(load)?;
            self.create(&load.topic, &load.row, system, load.cluster)?;
        }
        Ok(sample)
    }

    /// Kills a leader under load and restarts it. A restarted node leads nothing, so the topic is then created again.
    fn kill_once(&self, system: System, load: &Load<'_>, round: usize) -> Result<Sample> {
        let mut describe = self.topic_command("describe", &load.topic, load.cluster);
        let described = sh::output(describe.arg("--json").stdout(Stdio::piped()))?;
        let topics: serde_json::Value = serde_json::from_slice(&described)?;
        let leader = &topics[0]["partitions"][round % load.row.partitions as usize]["leader"];
        let node = leader.as_u64().ok_or("a partition has no leader")? as usize;
        let mut command = load.command(self.seconds);
        // librdkafka has a timer of one second, and each kill is to meet it in another phase.
        command.arg(format!("-warm-up={}ms", 1_000 + (round + 1) * 383 % 1_000));
        let sample = load.run_with(command, &mut || {
            odeon_launcher::send_signal(load.cluster.pids()[node - 1], "KILL");
            Ok(())
        })?;
        load.cluster.spawn(node)?;
        load.cluster.wait_ready()?;
        self.delete(load)?;
        self.create(&load.topic, &load.row, system, load.cluster)?;
        Ok(sample)
    }

    fn create<'a>(
        &'a self,
        topic: &str,
        row: &Row,
        system: System,
        cluster: &'a Nodes,
    ) -> Result<Load<'a>> {
        self.create_with(topic, row, system, cluster, &[])
    }

    /// Creates a topic with settings of the form `KEY=VALUE`.
    fn create_with<'a>(
        &'a self,
        topic: &str,
        row: &Row,
        system: System,
        cluster: &'a Nodes,
        configs: &[String],
    ) -> Result<Load<'a>> {
        let (partitions, replicas) = (row.partitions.to_string(), row.nodes.to_string());
        let mut create = self.topic_command("create", topic, cluster);
        create.args(["--partitions", &partitions, "--replication-factor", &replicas]);
        if matches!(system, System::PageCache | System::BaselinePageCache) {
            create.args(["--config", PAGE_CACHE]);
        }
        sh::run(create.args(configs.iter().map(|config| format!("--config={config}"))))?;
        Ok(Load { program: self.program, cluster, topic: topic.to_owned(), row: *row })
    }

    /// Deletes a topic and waits until its files are gone, so that their removal burdens no later run.
    fn delete(&self, load: &Load<'_>) -> Result<()> {
        sh::run(&mut self.topic_command("delete", &load.topic, load.cluster))?;
        load.await_deletion()
    }

    fn topic_command(&self, action: &str, topic: &str, cluster: &Nodes) -> Command {
        let mut command = Command::new(self.odeon);
        command.args(["topic", action, topic, "--timeout", TIMEOUT_S]);
        command.args(["--bootstrap", &cluster.addresses]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }
}
