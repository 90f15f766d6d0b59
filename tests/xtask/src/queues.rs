//! `cargo xtask queues`: the long checks and the benchmark of share groups and worker pools.

use std::fs;
use std::process::Command;

use crate::compat::broker::{fresh, kafka_jars};
use crate::compat::odeon;
use crate::crash;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

const BOOTSTRAP: &str = "ODEON_QUEUES_BOOTSTRAP";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Suite {
    /// Run the tests of the share consumer and the worker pools on Apache Kafka
    Kafka,
    /// Process jobs on three nodes while nodes and workers are killed
    Kills {
        /// The number of jobs
        #[arg(long, default_value_t = 1_000_000)]
        jobs: u64,
        /// The number of kills
        #[arg(long, default_value_t = 30)]
        kills: u64,
        /// The seed that selects the processes to kill
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Measure the rate of Java's share consumer and the utilization of a pool, on Odeon and on Apache Kafka
    Bench {
        /// The number of records in the backlog
        #[arg(long, default_value_t = 500_000)]
        records: u32,
        /// How often the backlog is read. The first rounds warm up the JVMs
        #[arg(long, default_value_t = 5)]
        rounds: u32,
    },
}

pub(crate) fn run(suite: &Suite) -> Result<()> {
    match *suite {
        Suite::Kafka => {
            with_node(&Make::Kafka(kafka_jars(&sh::target().join("compat"))?), |node| {
                let mut cargo =
                    crate::cargo::test("--test simulated", "worker_pools::scenarios_pass");
                sh::run_tests(cargo.arg("--ignored").env(BOOTSTRAP, &node.addresses))
            })
        }
        Suite::Kills { jobs, kills, seed } => sh::run_tests(
            crash::suite("crash::queue::every_job")
                .arg("--ignored")
                .env("ODEON_QUEUES_JOBS", jobs.to_string())
                .env("ODEON_QUEUES_KILLS", kills.to_string())
                .env("ODEON_QUEUES_SEED", seed.to_string()),
        ),
        Suite::Bench { records, rounds } => bench(records, rounds),
    }
}

fn bench(records: u32, rounds: u32) -> Result<()> {
    let jars = kafka_jars(&sh::target().join("compat"))?;
    for make in [Make::Odeon(odeon("release")?), Make::Kafka(jars.clone())] {
        println!("{}", make.name());
        with_node(&make, |node| {
            let log4j = sh::root().join("tests/compat/lib/log4j2-tools.xml");
            let pid = *node.pids().first().ok_or("the node has no process id")?;
            let mut java = Command::new("java");
            java.args(["-Xmx512m", "-cp"]).arg(jars.join("*"));
            java.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
            java.arg(sh::root().join("tests/bench/Queues.java")).arg(&node.addresses);
            sh::run(java.args([pid, records, rounds].map(|number| number.to_string())))?;
            let mut cargo = crate::sim::test("worker_pools::utilization::measure");
            sh::run_tests(cargo.arg("--ignored").env(BOOTSTRAP, &node.addresses))
        })?;
    }
    Ok(())
}

fn with_node(make: &Make, work: impl FnOnce(&Nodes) -> Result<()>) -> Result<()> {
    let home = fresh(&sh::target().join("queues"))?;
    work(&Nodes::start(&home, make, 1)?)?;
    Ok(fs::remove_dir_all(home)?)
}
