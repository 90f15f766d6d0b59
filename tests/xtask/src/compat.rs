//! `cargo xtask compat`: other people's clients and test suites against a node.
//!
//! A suite is a directory of `tests/compat` with a `run.sh`; what it needs is fetched through the
//! ordinary package registries below `target/compat`. Its `kafka.txt` lists the tests that pass on Apache Kafka.
//! All of them must pass on Odeon, and no other test may fail.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::cargo;
use crate::sh::{self, Result};

pub(crate) mod broker;
mod secure;
mod suite;
mod verdict;

use broker::Broker;
use verdict::Row;

/// The suites that take a few minutes and have the same result every time.
const QUICK: &[&str] = &["kcat", "confluent-kafka", "kafka-python", "kafkajs", "admin-tools"];

/// What `cargo xtask compat` understands.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The suites, by the names of their directories in tests/compat; `quick` for the five
    /// fastest, `mainjob` for the main job on real input; all suites when none is named
    clients: Vec<String>,
    /// Test a running broker instead of starting a node
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap: Option<String>,
    /// Run the suites on Apache Kafka too, and write kafka.txt
    #[arg(long)]
    kafka: bool,
    /// Run the suites only on Apache Kafka, and write kafka.txt
    #[arg(long)]
    only_kafka: bool,
    /// The number of Odeon nodes to start
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Test filters for each suite's run.sh. With a filter, results are neither checked nor recorded
    #[arg(last = true)]
    only: Vec<String>,
}

/// Runs suites, prints a table, and fails unless every suite passes.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let home = sh::target().join("compat");
    fs::create_dir_all(&home)?;
    let home = home.canonicalize()?;
    if arguments.clients.iter().any(|name| name == "mainjob") {
        return main_job(&home);
    }
    let suites = suites(&arguments.clients)?;
    if arguments.kafka || arguments.only_kafka {
        for name in &suites {
            let kafka = Broker::kafka(&home)?;
            let run = suite::run(name, &kafka, &home, &arguments.only)?;
            if arguments.only.is_empty() {
                verdict::record(name, &run)?;
            }
        }
        if arguments.only_kafka {
            return Ok(());
        }
    }
    let mut rows = Vec::new();
    for name in &suites {
        let node = match &arguments.bootstrap {
            Some(address) => Broker::running(address),
            None => Broker::odeon(&odeon("dev")?, &home, name, usize::from(arguments.nodes))?,
        };
        let run = suite::run(name, &node, &home, &arguments.only)?;
        if !arguments.only.is_empty() {
            continue;
        }
        let mut row = verdict::judge(name, &run)?;
        row.faults.extend(node.stop());
        rows.push(row);
    }
    report(&rows)
}

fn report(rows: &[Row]) -> Result<()> {
    let faults: usize = rows.iter().map(|row| row.faults.len()).sum();
    for row in rows.iter().filter(|row| !row.faults.is_empty()) {
        println!("\n{}:", row.client);
        row.faults.iter().for_each(|fault| println!("  {fault}"));
    }
    if !rows.is_empty() {
        print!("\n{}", verdict::table(rows));
        let passed: usize = rows.iter().map(|row| row.passed).sum();
        println!("compat: {passed} passed, {faults} failed");
    }
    match faults {
        0 => Ok(()),
        some => Err(format!("compat: unexpected results: {some}").into()),
    }
}

/// The named suites, or all there are.
fn suites(named: &[String]) -> Result<Vec<String>> {
    let home = sh::root().join("tests/compat");
    let mut all = Vec::new();
    for entry in fs::read_dir(&home)? {
        let entry = entry?;
        if entry.path().join("run.sh").exists() {
            all.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    all.sort();
    if named.is_empty() {
        return Ok(all);
    }
    let mut chosen = Vec::new();
    for name in named {
        match name.as_str() {
            "quick" => chosen.extend(QUICK.iter().map(ToString::to_string)),
            _ if all.contains(name) => chosen.push(name.clone()),
            _ => return Err(format!("no suite {name}; there are {}", all.join(", ")).into()),
        }
    }
    Ok(chosen)
}

/// The absolute path of the binary that `ODEON_BINARY` names. A relative path starts at the project's root.
pub(crate) fn given_odeon() -> Option<PathBuf> {
    std::env::var_os("ODEON_BINARY").map(|given| sh::root().join(given))
}

/// Returns the absolute path of the `odeon` binary. Builds it with that profile, unless `ODEON_BINARY` names one.
pub(crate) fn odeon(profile: &str) -> Result<PathBuf> {
    if let Some(given) = given_odeon() {
        return Ok(given);
    }
    let package = match profile {
        "dist" => "--package odeon --features parquet",
        _ => "--package odeon",
    };
    cargo::build(&(cargo::select(profile, package) + " --bin odeon"), "odeon")
}

fn main_job(home: &std::path::Path) -> Result<()> {
    let mut job = Command::new("bash");
    job.arg(sh::root().join("tests/compat/mainjob/mainjob.sh"));
    job.env("ODEON", odeon("dev")?).env("COMPAT_TMP", home);
    sh::run(&mut job)
}
