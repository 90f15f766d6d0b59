//! `cargo xtask acls`: authorization results and ACL filters against Kafka's own `StandardAuthorizer`.
//!
//! A Java program generates sets of ACLs and requests from a seed, and writes them with Kafka's results. A test then
//! runs the same cases. A few are kept beside that test, so that `cargo test` needs no Java; `--fixtures` writes them
//! again.

use std::path::Path;
use std::process::Command;

use crate::cargo;
use crate::connect_data::fetch_jars;
use crate::sh::{self, Result};

const FIXTURE_SETS: u32 = 25;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The seed of the generated cases
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of ACL sets; each has 20 requests and 4 filters
    #[arg(long, default_value_t = 20_000)]
    sets: u32,
    /// Write tests/suites/security/kafka_verdicts.tsv instead of comparing
    #[arg(long)]
    fixtures: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if arguments.fixtures {
        let file = sh::root().join("tests/suites/security/kafka_verdicts.tsv");
        return generate(arguments.seed, FIXTURE_SETS, &file);
    }
    let file = sh::target().join("acl-cases.tsv");
    generate(arguments.seed, arguments.sets, &file)?;
    let mut test = cargo::test("--test suites", "security::kafka_verdicts");
    sh::run_tests(test.env("ODEON_ACL_CASES", file))
}

fn generate(seed: u64, sets: u32, file: &Path) -> Result<()> {
    let sources = sh::root().join("tests/differential/acls");
    let jars = fetch_jars(&sources, "kafka-authorizer")?;
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(jars.join("*"));
    java.arg(sources.join("AclCases.java"));
    sh::run(java.args([seed.to_string(), sets.to_string()]).arg(file))
}
