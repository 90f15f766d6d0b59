//! `cargo xtask streams` and `cargo xtask streams-twin`.
//!
//! The programs are in `tests/streams`. This builds them, and provides brokers and Kafka's jars.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, Subcommand};
use odeon_launcher::Process;

use crate::cargo;
use crate::compat::broker::{fresh, kafka_jars};
use crate::compat::odeon;
use crate::sh::{self, Result};

mod bank;
mod large_state;
mod wordcount;

#[derive(Debug, Subcommand)]
pub(crate) enum Suite {
    /// Measure records per CPU-second and peak memory beside Kafka Streams, and compare the results
    Bench(Bench),
    /// Count real text with three instances while they and the brokers are killed, and compare with `sort | uniq -c`
    Wordcount(wordcount::Arguments),
    /// Measure memory, restarts and a restore with state of ten times the memory budget
    LargeState(large_state::Arguments),
    /// Transfer money between durable actors in three processes that embed the cluster, with kills and pauses
    Bank(bank::Arguments),
    /// Measure the latency and memory of durable actors, and the rate of a typed consumer
    Actors {
        /// The size of the inputs, in percent
        #[arg(long, default_value_t = 100)]
        percent: u32,
        /// The rows to measure
        #[arg(default_values = ["ask", "ask-with-id", "memory", "consumer"])]
        rows: Vec<String>,
    },
    /// Simulate the word count, and the bank and the orders of durable actors, with random faults
    Sim {
        /// The number of seeds
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Bench {
    /// The size of the inputs, in percent
    #[arg(long, default_value_t = 100)]
    percent: u32,
    /// Measure only this library, and take the other's figures from an earlier run of the same size
    #[arg(long, value_parser = ["odeon", "java"])]
    only: Option<String>,
    /// The rows to measure, such as `count-1m` or `q5` [default: all]
    rows: Vec<String>,
}

/// The binary `streams`: built with a profile, unless `ODEON_STREAMS_BINARY` names one.
pub(crate) fn streams(profile: &str) -> Result<PathBuf> {
    if let Some(given) = std::env::var_os("ODEON_STREAMS_BINARY") {
        return Ok(sh::root().join(given));
    }
    let package = cargo::select(profile, "--package odeon-streams-tests");
    cargo::build(&(package + " --bin streams"), "streams")
}

pub(crate) fn twin(crash: bool) -> Result<()> {
    sh::run(Command::new(streams("dev")?).arg("twin").args(crash.then_some("--crash")))
}

pub(crate) fn run(suite: &Suite) -> Result<()> {
    match suite {
        Suite::Bench(arguments) => bench(arguments),
        Suite::Bank(arguments) => bank::run(arguments),
        Suite::Actors { percent, rows } => actors(*percent, rows),
        Suite::Sim { seeds, from } => sh::run_tests(
            crate::sim::test("streamsim::bank::no_seed")
                .args(["streamsim::faults::no_seed", "streamsim::orders::no_seed"])
                .args(["streamsim::recovery::no_seed", "streamsim::deploys::no_seed"])
                .arg("streamsim::failovers::no_seed")
                .env("ODEON_STREAMS_SEEDS", format!("{from}..{}", from + seeds)),
        ),
        Suite::Wordcount(arguments) => {
            wordcount::run(arguments, &streams("release")?.canonicalize()?)
        }
        Suite::LargeState(arguments) => {
            large_state::run(arguments, &streams("release")?.canonicalize()?)
        }
    }
}

fn bench(arguments: &Bench) -> Result<()> {
    let (home, compat) = (sh::target().join("streams/bench"), sh::target().join("compat"));
    fs::create_dir_all(&home)?;
    fs::create_dir_all(&compat)?;
    let home = home.canonicalize()?;
    let mut class_path = home.display().to_string();
    if arguments.only.as_deref() != Some("odeon") {
        class_path += &format!(":{}/*", kafka_jars(&compat.canonicalize()?)?.display());
        let mut javac = Command::new("javac");
        javac.args(["-proc:none", "-cp", &class_path, "-d"]).arg(&home);
        sh::run(javac.arg(sh::root().join("tests/streams/java/Bench.java")))?;
    }
    let mut bench = Command::new(streams("release")?);
    with_node(&home, |bootstrap| {
        bench.args(["bench", "--bootstrap", bootstrap, "--class-path", &class_path]);
        bench.args(["--percent", &arguments.percent.to_string(), "--home"]).arg(&home);
        bench.args(arguments.only.iter().map(|only| format!("--only={only}")));
        sh::run(bench.args(&arguments.rows))
    })
}

fn actors(percent: u32, rows: &[String]) -> Result<()> {
    let (program, home) = (streams("release")?, fresh(&sh::target().join("streams/actors"))?);
    with_node(&home, |bootstrap| {
        rows.iter().try_for_each(|row| {
            let mut measure = Command::new(&program);
            measure.args([
                "actors",
                row,
                "--bootstrap",
                bootstrap,
                "--percent",
                &percent.to_string(),
            ]);
            sh::run(measure.arg("--state-dir").arg(home.join("state")))
        })
    })?;
    Ok(fs::remove_dir_all(home)?)
}

/// Calls `work` with the address of a new node that has the default settings.
fn with_node(home: &Path, work: impl FnOnce(&str) -> Result<()>) -> Result<()> {
    let data = fresh(&home.join("data"))?;
    let mut command = Command::new(odeon("release")?);
    command.args(["start", "--json", "--listen", "127.0.0.1:0", "--console", "off", "--data"]);
    let node = Process::start(command.arg(&data), &home.join("node.log"))?;
    let result = work(node.ready()?["bootstrap"].as_str().ok_or("the node printed no address")?);
    drop(node);
    fs::remove_dir_all(data)?;
    result
}
