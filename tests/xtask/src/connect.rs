//! `cargo xtask connect`: Connect's suites that need real processes, Apache Kafka or a Singer tap.
//!
//! The suites are Python programs in `tests/connect`. This builds the binaries and provides Kafka.

use std::fs;
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::compat::broker::{Broker, kafka_jars};
use crate::compat::given_odeon;
use crate::sh::{self, Result};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The suite to run
    suite: Suite,
    /// How often `failover` and `kafka` kill a process
    #[arg(long, default_value_t = 30)]
    kills: u32,
    /// How much text `failover`, `kafka` and `bench` copy, at least
    #[arg(long, default_value_t = 200)]
    megabytes: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Suite {
    /// Copy rotating files through three nodes, and kill nodes that run tasks
    Failover,
    /// The same with three workers and Apache Kafka as the broker
    Kafka,
    /// Compare the status codes and JSON shapes of the REST API with Kafka Connect's
    Rest,
    /// Run a Singer tap from PyPI, and kill its node
    Singer,
    /// Measure a healthy connector and a producer beside connectors that panic, block, spin and hang
    Isolation,
    /// Measure CPU time and memory beside Kafka Connect, and the time of a failover
    Bench,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (home, compat) = (sh::target().join("connect"), sh::target().join("compat"));
    fs::create_dir_all(&home)?;
    fs::create_dir_all(&compat)?;
    let odeon = match given_odeon() {
        Some(given) => given,
        None => {
            let mut cargo = Command::new("cargo");
            cargo.args([
                "build",
                "--release",
                "--package",
                "odeon",
                "--package",
                "odeon-unruly",
            ]);
            sh::run(cargo.current_dir(sh::root()))?;
            sh::target().join("release/odeon")
        }
    };
    let name = format!("{:?}", arguments.suite).to_lowercase();
    let mut python = Command::new("python3");
    python
        .arg("-B")
        .arg(sh::root().join("tests/connect/run.py"))
        .arg(name);
    python
        .arg("--odeon")
        .arg(odeon.canonicalize()?)
        .arg("--home")
        .arg(home.canonicalize()?);
    python.args([
        "--kills",
        &arguments.kills.to_string(),
        "--megabytes",
        &arguments.megabytes.to_string(),
    ]);
    if matches!(arguments.suite, Suite::Rest | Suite::Bench) {
        python
            .arg("--kafka-libs")
            .arg(kafka_jars(&compat.canonicalize()?)?);
    }
    let kafka = (arguments.suite == Suite::Kafka)
        .then(|| Broker::kafka(&compat.canonicalize()?))
        .transpose()?;
    if let Some(kafka) = &kafka {
        python.args(["--bootstrap", &kafka.bootstrap]);
    }
    sh::run(&mut python)
}
