//! `cargo xtask connect-data`: converters, transforms and predicates against Kafka Connect's own classes.
//!
//! A Java program generates records and configurations from a seed, and writes them with Kafka's results. A test of
//! `odeon-connect-data` then runs the same cases. A small set of cases is kept in `actors/connect/data/fixtures`, so
//! that `cargo test` needs no Java; `--fixtures` writes it again.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo;
use crate::sh::{self, Result};

const FIXTURE_ROUNDS: u32 = 12;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The seed of the generated cases
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of rounds; each has about 40 cases
    #[arg(long, default_value_t = 1000)]
    rounds: u32,
    /// Write the cases in actors/connect/data/fixtures instead of comparing
    #[arg(long)]
    fixtures: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if arguments.fixtures {
        let file = sh::root().join("actors/connect/data/fixtures/kafka.jsonl");
        return generate(arguments.seed, FIXTURE_ROUNDS, &file);
    }
    let file = sh::target().join("connect-cases.jsonl");
    generate(arguments.seed, arguments.rounds, &file)?;
    sh::run_tests(cargo::test("--test data", "kafka::").env("ODEON_CONNECT_CASES", file))
}

/// Fetches the dependencies of the `pom.xml` in `sources` once, and returns their directory.
pub(crate) fn fetch_jars(sources: &Path, name: &str) -> Result<PathBuf> {
    let jars = sh::target().join(name);
    if !jars.exists() {
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime", "-f"]);
        maven.arg(sources.join("pom.xml"));
        sh::run(maven.arg(format!("-DoutputDirectory={}", jars.display())))?;
    }
    Ok(jars)
}

fn generate(seed: u64, rounds: u32, file: &Path) -> Result<()> {
    let sources = sh::root().join("tests/differential/connect");
    let jars = fetch_jars(&sources, "kafka-connect")?;
    let classes = sh::target().join("connect-cases");
    let mut javac = Command::new("javac");
    javac.args(["-encoding", "UTF-8", "-cp"]).arg(jars.join("*"));
    javac.arg("-d").arg(&classes);
    sh::run(
        javac
            .args(["ConnectCases.java", "Descriptions.java", "Generators.java"])
            .current_dir(&sources),
    )?;

    let mut java = Command::new("java");
    // Kafka formats dates in the JVM's time zone and locale.
    java.args(["-Duser.timezone=UTC", "-Duser.language=en", "-Duser.country=US"]);
    java.arg("-cp").arg(std::env::join_paths([classes, jars.join("*")])?);
    java.args(["-XX:TieredStopAtLevel=1", "ConnectCases"]);
    sh::run(java.args([seed.to_string(), rounds.to_string()]).arg(file))
}
