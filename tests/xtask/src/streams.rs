//! `cargo xtask streams` and `cargo xtask streams-twin`.
//!
//! The programs are in `tests/streams`. This builds them, and provides brokers and Kafka's jars.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use clap::{Args, Subcommand};
use odeon_launcher::Process;

use crate::compat::broker::{fresh, kafka_jars};
use crate::compat::odeon;
use crate::sh::{self, Result};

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
fn streams(profile: &str) -> Result<PathBuf> {
    if let Some(given) = std::env::var_os("ODEON_STREAMS_BINARY") {
        return Ok(sh::root().join(given));
    }
    let mut cargo = Command::new("cargo");
    cargo.args([
        "build",
        "--quiet",
        "--package",
        "odeon-streams-tests",
        "--profile",
        profile,
    ]);
    sh::run(cargo.current_dir(sh::root()))?;
    Ok(sh::target()
        .join(if profile == "dev" { "debug" } else { profile })
        .join("streams"))
}

pub(crate) fn twin(crash: bool) -> Result<()> {
    sh::run(
        Command::new(streams("dev")?)
            .arg("twin")
            .args(crash.then_some("--crash")),
    )
}

pub(crate) fn run(suite: &Suite) -> Result<()> {
    match suite {
        Suite::Bench(arguments) => bench(arguments),
        Suite::Wordcount(arguments) => {
            wordcount::run(arguments, &streams("release")?.canonicalize()?)
        }
        Suite::LargeState(arguments) => {
            large_state::run(arguments, &streams("release")?.canonicalize()?)
        }
    }
}

fn bench(arguments: &Bench) -> Result<()> {
    let (home, compat) = (
        sh::target().join("streams/bench"),
        sh::target().join("compat"),
    );
    fs::create_dir_all(&home)?;
    fs::create_dir_all(&compat)?;
    let home = home.canonicalize()?;
    let mut class_path = home.display().to_string();
    if arguments.only.as_deref() != Some("odeon") {
        class_path += &format!(":{}/*", kafka_jars(&compat.canonicalize()?)?.display());
        let mut javac = Command::new("javac");
        javac
            .args(["-proc:none", "-cp", &class_path, "-d"])
            .arg(&home);
        sh::run(javac.arg(sh::root().join("tests/streams/java/Bench.java")))?;
    }
    let mut bench = Command::new(streams("release")?);
    let data = fresh(&home.join("data"))?;
    let mut node = Command::new(odeon("release")?);
    node.args([
        "start",
        "--json",
        "--listen",
        "127.0.0.1:0",
        "--console",
        "off",
        "--data",
    ])
    .arg(&data);
    let mut node = node
        .stdout(Stdio::piped())
        .stderr(File::create(home.join("node.log"))?)
        .spawn()?;
    let result = address(&mut node).and_then(|bootstrap| {
        bench.args([
            "bench",
            "--bootstrap",
            &bootstrap,
            "--class-path",
            &class_path,
        ]);
        bench
            .args(["--percent", &arguments.percent.to_string(), "--home"])
            .arg(&home);
        bench.args(arguments.only.iter().map(|only| format!("--only={only}")));
        sh::run(bench.args(&arguments.rows))
    });
    node.kill()?;
    node.wait()?;
    fs::remove_dir_all(data)?;
    result
}

/// Waits until a node is ready, and returns its address.
fn address(node: &mut Child) -> Result<String> {
    let mut line = String::new();
    BufReader::new(node.stdout.as_mut().ok_or("the node has no output")?).read_line(&mut line)?;
    let ready: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
    let address = ready["bootstrap"]
        .as_str()
        .ok_or("the node did not start; see target/streams/bench/node.log")?;
    Ok(address.to_owned())
}
