//! `cargo xtask failover`: many rounds of the failover suite against release builds of the node, or against Apache
//! Kafka, with a concurrent Java producer.

use std::process::Command;

use clap::{Args, ValueEnum};

use crate::compat::broker::{fresh, kafka_jars};
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};
use crate::{compat, crash};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The number of failures in each of two runs; in the second, the leader is not the active controller
    #[arg(long, default_value_t = 100)]
    rounds: u32,
    /// The number of partitions that the failing node leads
    #[arg(long, default_value_t = 1000)]
    partitions: u32,
    /// The fault to inject. Can be repeated
    #[arg(long, value_enum, default_values_t = [Fault::Kill])]
    fault: Vec<Fault>,
    /// Also measure this many failures of Apache Kafka, except with the fault `cut`
    #[arg(long, value_name = "ROUNDS", default_value_t = 0)]
    kafka: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// SIGKILL
    Kill,
    /// SIGSTOP
    Stop,
    /// A network partition that drops all packets; needs root
    Cut,
}

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Cut => "cut",
        }
    }
}

/// Measures; the suite prints the tables.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let home = sh::root().join("target/compat");
    let jars = kafka_jars(&home)?;
    let java = format!("{}/*", jars.display());
    let odeon = compat::odeon("release")?;
    for fault in &arguments.fault {
        // The second run spares the active controller.
        for spare in ["3", "1"] {
            eprintln!("Odeon, {}", fault.name());
            let mut suite = suite(*fault, arguments.rounds, arguments.partitions);
            suite.env("ODEON_BINARY", &odeon);
            suite.env("ODEON_FAILOVER_SPARE", spare);
            if *fault == Fault::Kill {
                suite.env("ODEON_FAILOVER_JAVA", &java);
            }
            sh::run_tests(&mut suite)?;
        }
    }
    let faults = arguments.fault.iter().filter(|one| **one != Fault::Cut);
    for fault in faults.filter(|_| arguments.kafka > 0) {
        eprintln!("Apache Kafka, {}", fault.name());
        let kafka = Nodes::prepare(&fresh(&home.join("failover"))?, &Make::Kafka(jars.clone()), 3)?;
        let mut suite = suite(*fault, arguments.kafka, arguments.partitions);
        suite
            .env("ODEON_FAILOVER_ADDRESSES", &kafka.addresses)
            .env("ODEON_FAILOVER_DIRECTORY", &kafka.folder)
            .env("ODEON_FAILOVER_COMMAND", kafka.command_line().join("\n"))
            .env("ODEON_FAILOVER_JAVA", &java);
        sh::run_tests(&mut suite)?;
    }
    Ok(())
}

fn suite(fault: Fault, rounds: u32, partitions: u32) -> Command {
    let mut cargo = crash::suite("failover::");
    cargo
        .env("ODEON_FAILOVER_FAULT", fault.name())
        .env("ODEON_FAILOVER_ROUNDS", rounds.to_string())
        .env("ODEON_FAILOVER_PARTITIONS", partitions.to_string());
    cargo
}
