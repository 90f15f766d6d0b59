//! `cargo xtask avro`: schema text, compatibility and records against Apache Avro for Java.
//!
//! A Java program generates pairs of schemas with its results, and a test of `odeon-formats` repeats them. Without
//! this command, the test reads the first 60 pairs of seed 1 from `client/formats/fixtures/avro.jsonl`.

use std::process::Command;

use crate::cargo;
use crate::connect_data::fetch_jars;
use crate::sh::{self, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The seed of the generated schemas
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of pairs of schemas
    #[arg(long, default_value_t = 10_000)]
    pairs: u32,
}

pub(crate) fn run(Arguments { seed, pairs }: &Arguments) -> Result<()> {
    let sources = sh::root().join("tests/differential/avro");
    let file = sh::target().join("avro-cases.jsonl");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(fetch_jars(&sources, "avro-java")?.join("*"));
    java.arg(sources.join("AvroCases.java"));
    sh::run(java.args([seed.to_string(), pairs.to_string()]).arg(&file))?;
    sh::run_tests(cargo::test("--lib", "equal_javas").env("ODEON_AVRO_CASES", file))
}
