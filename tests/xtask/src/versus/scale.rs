//! `cargo xtask versus scale`: many partitions or nodes, through a kill and a restart.
//!
//! The client is in `tests/bench/service/scale`. Only one cluster runs at a time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::RecvTimeoutError;
use std::thread::sleep;
use std::time::{Duration, Instant};

use odeon_launcher::Process;

use super::gate::verdict;
use super::service::{self, System};
use super::stats::{cpu_s, resident_mb, short};
use super::{existing, kafka_jars, namespace};
use crate::compat::broker::fresh;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

const REPLICAS: f64 = 3.0;
const KILLED_NODE: usize = 2;
/// How long a cluster is idle before its idle cost is measured, and how long that takes.
const IDLE: Duration = Duration::from_secs(10);
const WRITE_AFTER_KILL: &str = "Write to all partitions after a kill, s";
const REPLICA_MEMORY: &str = "Memory for each replica, KB";
/// Upper limits for Odeon, which apply at [`GOAL_PARTITIONS`].
const GOALS: [(&str, f64); 2] = [(WRITE_AFTER_KILL, 3.0), (REPLICA_MEMORY, 10.0)];
const GOAL_PARTITIONS: u32 = 30_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of partitions, each with three replicas
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    partitions: u32,
    /// The number of nodes; from ten on, only three are controllers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=300))]
    nodes: u16,
    /// Another binary of Odeon to compare with
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Leave Kafka out
    #[arg(long)]
    no_kafka: bool,
    /// The time limit of each step
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    limit: u16,
}

/// A value, or why there is none.
type Figure = std::result::Result<f64, String>;

/// One system's figures, in the order of the steps.
#[derive(Debug)]
struct Column {
    system: System,
    figures: Vec<(&'static str, Figure)>,
}

/// One system's cluster.
struct Steps<'a> {
    arguments: &'a Arguments,
    program: &'a Path,
    nodes: Nodes,
    /// How many records every partition has acknowledged.
    records: u32,
}

pub(super) fn run(arguments: &Arguments, odeon: &Path) -> Result<()> {
    let baseline = arguments.baseline.as_deref().map(existing).transpose()?;
    let jars = (!arguments.no_kafka).then(kafka_jars).transpose()?;
    let program = service::program("service/scale")?;
    if namespace::rerun_with_reno(("ODEON_BINARY", odeon))? {
        return Ok(());
    }
    let home = fresh(&std::path::absolute(sh::target().join("versus/scale"))?)?;
    let data = fresh(&home.join("data"))?;
    let mut columns = Vec::new();
    for (system, make) in service::makes(odeon, baseline.as_deref(), jars) {
        let mut column = Column { system, figures: Vec::new() };
        let measured = start(&data, &make, arguments.nodes.into()).and_then(|nodes| {
            let mut steps = Steps { arguments, program: &program, nodes, records: 0 };
            steps.measure(&mut column, &home)
        });
        if let Err(error) = measured {
            eprintln!("{}: the remaining steps are skipped: {error}", system.name());
        }
        columns.push(column);
    }
    println!("\n{}", table(arguments.partitions, &columns));
    for (name, bound) in GOALS.into_iter().filter(|_| arguments.partitions == GOAL_PARTITIONS) {
        match columns[0].get(name) {
            Some(&Ok(value)) => {
                println!("{}", verdict(value <= bound, "scale", name, value, "at most", bound))
            }
            _ => println!("MISS scale: {name} has no figure"),
        }
    }
    println!("The nodes' logs are in {}.", home.display());
    // Only now: after the removal of many files, a file system may be slow to create new ones.
    Ok(fs::remove_dir_all(data)?)
}

fn start(data: &Path, make: &Make, count: usize) -> Result<Nodes> {
    let mut nodes = Nodes::prepare(data, make, count)?;
    nodes.heap_gb = 2;
    // The default. The other benchmarks check more often, which would count as idle cost here.
    nodes.configure("log.retention.check.interval.ms=300000\n")?;
    nodes.launch()
}

impl Steps<'_> {
    fn measure(&mut self, column: &mut Column, logs: &Path) -> Result<()> {
        let system = column.system.name();
        let log = |phase: &str| logs.join(format!("{system}-{phase}.log"));
        let pids = self.nodes.pids();
        let empty_mb = resident_mb(&pids);
        column.add("Create and write to all partitions, s", self.write("create"));
        if self.records == 0 {
            self.move_logs(&log("creation"))?;
            return Err("the partitions were not created".into());
        }

        sleep(IDLE);
        service::await_compilers(&pids);
        let before = cpu_s(&pids);
        sleep(IDLE);
        column.add("Idle CPU, cores", Ok((cpu_s(&pids) - before) / IDLE.as_secs_f64()));
        let memory_mb = resident_mb(&pids);
        let replicas = f64::from(self.arguments.partitions) * REPLICAS;
        column.add("Idle memory, MB", Ok(memory_mb));
        let replica_kb = match column.system {
            // The growth of Java's resident memory is mostly garbage.
            System::Kafka => Err("unknown".to_owned()),
            _ => Ok((memory_mb - empty_mb) * 1e3 / replicas),
        };
        column.add(REPLICA_MEMORY, replica_kb);
        self.move_logs(&log("creation"))?;

        self.nodes.kill(KILLED_NODE);
        column.add(WRITE_AFTER_KILL, self.write("write"));
        self.nodes.spawn(KILLED_NODE)?;
        column.add("Restart that node until all replicas are in sync, s", self.client("in-sync"));
        column.add("Log lines of the kill and that restart", Ok(self.move_logs(&log("kill"))?));

        column.add("Stop all nodes, s", self.stop());
        self.move_logs(&log("stop"))?;
        (1..=usize::from(self.arguments.nodes)).for_each(|id| self.nodes.kill(id));
        (1..=usize::from(self.arguments.nodes)).try_for_each(|id| self.nodes.spawn(id))?;
        column.add("Restart all nodes and write to all partitions, s", self.write("write"));
        column.add("Read all partitions in a new group, s", self.client("read"));
        column.add("Log lines of the restart of all nodes", Ok(self.move_logs(&log("restart"))?));
        Ok(())
    }

    /// Times a step of the client that writes one record to every partition.
    fn write(&mut self, step: &str) -> Figure {
        self.client(step).inspect(|_| self.records += 1)
    }

    /// Times a step of the client. It is given up at the time limit, or when a node exits.
    fn client(&self, step: &str) -> Figure {
        let mut command = Command::new(self.program);
        command.args(["-bootstrap", &self.nodes.addresses]);
        command.arg(format!("-partitions={}", self.arguments.partitions));
        command.arg(format!("-records={}", self.records)).arg(step);
        let log = self.nodes.folder.join("client.log");
        let began = Instant::now();
        let client = Process::start(&mut command, &log).map_err(|error| error.to_string())?;
        while began.elapsed() < self.limit() {
            match client.next_line(Duration::from_millis(250)) {
                Ok(_) => return Ok(began.elapsed().as_secs_f64()),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let errors = fs::read_to_string(log).map_err(|error| error.to_string())?;
                    return Err(format!(
                        "failed: {}",
                        errors.lines().last().unwrap_or("the client exited")
                    ));
                }
            }
            if let Some(id) = self.nodes.exited().first() {
                return Err(format!("node {id} exited"));
            }
        }
        Err(self.over_limit())
    }

    fn stop(&self) -> Figure {
        let began = Instant::now();
        if self.nodes.terminate(self.limit()) {
            Ok(began.elapsed().as_secs_f64())
        } else {
            Err(self.over_limit())
        }
    }

    fn limit(&self) -> Duration {
        Duration::from_secs(self.arguments.limit.into())
    }

    fn over_limit(&self) -> String {
        format!("over {}", self.arguments.limit)
    }

    /// Moves what all nodes have logged so far into `file`, and returns the number of lines.
    fn move_logs(&self, file: &Path) -> Result<f64> {
        let mut all = Vec::new();
        for id in 1..=usize::from(self.arguments.nodes) {
            all.extend(fs::read(self.nodes.log(id))?);
            fs::write(self.nodes.log(id), "")?;
        }
        fs::write(file, &all)?;
        Ok(all.iter().filter(|byte| **byte == b'\n').count() as f64)
    }
}

impl Column {
    /// Keeps a figure, and prints it.
    fn add(&mut self, name: &'static str, figure: Figure) {
        eprintln!("{}: {name}: {}", self.system.name(), cell(Some(&figure)));
        self.figures.push((name, figure));
    }

    fn get(&self, name: &str) -> Option<&Figure> {
        let found = self.figures.iter().find(|(own, _)| *own == name);
        found.map(|(_, figure)| figure)
    }
}

fn cell(figure: Option<&Figure>) -> String {
    match figure {
        Some(Ok(value)) if value.fract() == 0.0 => value.to_string(),
        Some(Ok(value)) => short(*value),
        Some(Err(reason)) => reason.clone(),
        None => "not run".to_owned(),
    }
}

fn table(partitions: u32, columns: &[Column]) -> String {
    let systems = Vec::from_iter(columns.iter().map(|column| column.system.name())).join(" | ");
    let mut table =
        format!("| {partitions} partitions | {systems} |\n|---|{}\n", "--:|".repeat(columns.len()));
    let longest = columns.iter().max_by_key(|column| column.figures.len());
    for (name, _) in longest.iter().flat_map(|column| &column.figures) {
        let cells = Vec::from_iter(columns.iter().map(|column| cell(column.get(name))));
        table += &format!("| {name} | {} |\n", cells.join(" | "));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_over_its_limit_leaves_the_other_figures_in_the_table() {
        let columns = [
            Column {
                system: System::Odeon,
                figures: vec![("create", Ok(1.5)), ("lines", Ok(12.0))],
            },
            Column { system: System::Kafka, figures: vec![("create", Err("over 9".to_owned()))] },
        ];
        let body = "| create | 1.50 | over 9 |\n| lines | 12 | not run |\n";
        assert_eq!(
            table(300, &columns),
            format!("| 300 partitions | Odeon | Kafka |\n|---|--:|--:|\n{body}")
        );
    }
}
