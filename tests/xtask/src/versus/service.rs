//! The first tables of `cargo xtask versus`: an ordinary service's load, on brokers with their default settings.
//!
//! The load program is in `tests/bench/service`. All clusters of one size run all the time, and are loaded in turn.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::load::{PAGE_CACHE, TIMEOUT_S};
use super::progress::Progress;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

mod neighbour;
mod report;
mod rows;
mod run;

use report::{Measured, System};
pub(super) use rows::{Row, named};
pub(super) use run::program;
use run::{Load, Sample};

/// How often each row is measured on each system, and for how many seconds, unless the command line says otherwise.
pub(super) const ROUNDS: usize = 3;
pub(super) const SECONDS: f64 = 4.0;
/// What a run takes besides its measured time: the group forms, the load warms up, and the disk is synced.
const OVERHEAD_SECONDS: f64 = 2.5;

/// What is measured, and for how long.
#[derive(Debug)]
pub(super) struct Service<'a> {
    pub(super) program: &'a Path,
    pub(super) odeon: &'a Path,
    /// Another binary of Odeon to compare with.
    pub(super) baseline: Option<&'a Path>,
    /// Kafka's jars; `None` leaves Kafka out.
    pub(super) jars: Option<PathBuf>,
    /// Where the data goes.
    pub(super) home: &'a Path,
    pub(super) rounds: usize,
    pub(super) seconds: f64,
}

impl Service<'_> {
    /// Measures the rows, prints their tables and goals, and returns how many goals are missed.
    pub(super) fn measure(&self, rows: &[Row]) -> Result<usize> {
        let progress = Progress::start(self.minutes(rows));
        let mut all = Vec::new();
        for nodes in [1, 3] {
            let rows: Vec<&Row> = rows.iter().filter(|row| row.nodes == nodes).collect();
            if rows.is_empty() {
                continue;
            }
            let clusters = self.start(nodes, &rows, &progress)?;
            for row in rows {
                progress.say(row.name());
                let measured = self.measure_row(row, &clusters)?;
                eprint!("{}", report::lines(&measured));
                all.push(measured);
            }
        }
        print!("{}", report::tables(&all));
        let verdicts: Vec<_> = all.iter().flat_map(report::verdicts).collect();
        verdicts.iter().for_each(|(_, line)| println!("{line}"));
        Ok(verdicts.iter().filter(|(is_met, _)| !is_met).count())
    }

    /// Roughly how long the rows take on two cores.
    pub(super) fn minutes(&self, rows: &[Row]) -> f64 {
        let runs = rows.iter().map(|row| self.systems(row).len() * self.rounds);
        let mut seconds = runs.sum::<usize>() as f64 * (self.seconds + OVERHEAD_SECONDS);
        for nodes in [1, 3] {
            let has_kafka =
                |row: &Row| row.nodes == nodes && self.systems(row).contains(&System::Kafka);
            if rows.iter().any(has_kafka) {
                seconds += 2.0 * self.warm_up_seconds(nodes) + 20.0 * nodes as f64;
            }
        }
        seconds / 60.0
    }

    fn systems(&self, row: &Row) -> Vec<System> {
        // Kafka's failover waits for a session timeout; `cargo xtask failover --kafka` measures it.
        let systems = [
            (System::Odeon, true),
            (System::Baseline, self.baseline.is_some()),
            (System::Kafka, self.jars.is_some() && !row.kills),
            (System::PageCache, row.nodes > 1 && !row.kills),
        ];
        let wanted = systems.into_iter().filter(|(_, is_wanted)| *is_wanted);
        wanted.map(|(system, _)| system).collect()
    }

    /// How long Kafka's JIT compiler sees each of two loads before the first row.
    fn warm_up_seconds(&self, nodes: usize) -> f64 {
        self.seconds * if nodes == 1 { 4.0 } else { 7.0 }
    }

    /// Starts the clusters that the rows need, and warms Kafka up.
    fn start(
        &self,
        nodes: usize,
        rows: &[&Row],
        progress: &Progress,
    ) -> Result<Vec<(System, Nodes)>> {
        let makes = [
            (System::Kafka, self.jars.clone().map(Make::Kafka)),
            (
                System::Baseline,
                self.baseline.map(|binary| Make::Odeon(binary.to_owned())),
            ),
            (System::Odeon, Some(Make::Odeon(self.odeon.to_owned()))),
        ];
        let mut clusters = Vec::new();
        for (system, make) in makes {
            let is_needed = rows.iter().any(|row| self.systems(row).contains(&system));
            let Some(make) = make.filter(|_| is_needed) else {
                continue;
            };
            progress.say(format_args!("starting {}, nodes: {nodes}", system.name()));
            let cluster = Nodes::start(self.home, &make, nodes)?;
            if system == System::Kafka {
                for row in Row::warm_ups(nodes) {
                    let load = self.create("warm-up", &row, system, &cluster)?;
                    load.run(self.warm_up_seconds(nodes))?;
                    self.delete(&load)?;
                }
            }
            clusters.push((system, cluster));
        }
        Ok(clusters)
    }

    fn measure_row(&self, row: &Row, clusters: &[(System, Nodes)]) -> Result<Measured> {
        let mut loads = Vec::new();
        for system in self.systems(row) {
            let cluster = clusters
                .iter()
                .find(|(owner, _)| *owner == system.cluster());
            let (_, cluster) = cluster.ok_or("a cluster was not started")?;
            let topic = format!("service-{system:?}").to_lowercase();
            loads.push((
                system,
                self.create(&topic, row, system, cluster)?,
                Vec::new(),
            ));
        }
        for round in 0..self.rounds {
            for turn in 0..loads.len() {
                // The order rotates, so that no system always follows the same other one.
                let index = (round + turn) % loads.len();
                let (system, load, samples) = &mut loads[index];
                samples.push(match row.neighbour {
                    Some(neighbour) => self.run_beside(neighbour, *system, load)?,
                    None if row.kills => self.kill_once(*system, load, round)?,
                    None => load.run(self.seconds)?,
                });
            }
        }
        let mut samples = Vec::new();
        for (system, load, taken) in loads {
            self.delete(&load)?;
            samples.push((system, taken));
        }
        Ok(Measured { row: *row, samples })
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
        let (partitions, replicas) = (row.partitions.to_string(), row.nodes.to_string());
        let mut create = self.topic_command("create", topic, cluster);
        create.args([
            "--partitions",
            &partitions,
            "--replication-factor",
            &replicas,
        ]);
        if system == System::PageCache {
            create.args(["--config", PAGE_CACHE]);
        }
        sh::run(&mut create)?;
        Ok(Load {
            program: self.program,
            cluster,
            topic: topic.to_owned(),
            row: *row,
        })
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
