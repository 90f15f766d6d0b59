//! `cargo xtask share-sequences`: compares the deliveries of share groups with those of Apache Kafka.
//!
//! `tests/differential/ShareSequences.java` sends the same random requests to both brokers.

use std::process::Command;

use crate::compat::broker::{Broker, kafka_jars};
use crate::compat::odeon;
use crate::sh::{self, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of sequences
    #[arg(long, default_value_t = 200)]
    seeds: u32,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u32,
}

/// Fails at the first response that differs, and prints the sequence that led to it.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let home = sh::target().join("compat");
    let jars = kafka_jars(&home)?;
    let odeon = Broker::odeon(&odeon("dev")?, &home, "share-sequences", 1)?;
    let kafka = Broker::kafka(&home)?;
    let log4j = sh::root().join("tests/compat/lib/log4j2-tools.xml");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]).arg(jars.join("*"));
    java.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
    java.arg(sh::root().join("tests/differential/ShareSequences.java"));
    java.args([&kafka.bootstrap, &odeon.bootstrap]);
    sh::run(java.args([arguments.from.to_string(), arguments.seeds.to_string()]))
}
