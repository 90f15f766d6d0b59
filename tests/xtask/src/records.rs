//! `cargo xtask records`: record batches against Kafka's own classes.
//!
//! A Java program reads Odeon's batches in every codec, and validates good and bad batches as Kafka's brokers do. The
//! other direction needs no Java: Kafka's batches are in `client/records/fixtures`, which `--fixtures` rewrites.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::cargo;
use crate::connect_data::fetch_jars;
use crate::sh::{self, Result};

/// Runs both comparisons, or writes the fixtures.
pub(crate) fn run(fixtures: bool) -> Result<()> {
    let jars = fetch_jars(&sh::root().join("tests/differential"), "kafka-runtime")?;
    if fixtures {
        return check(&jars, "write", &sh::root().join("client/records/fixtures"));
    }
    let folder = sh::target().join("records");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    sh::run_tests(cargo::test("--test java", "--ignored for_java").env("ODEON_OUT", &folder))?;
    check(&jars, "read", &folder)?;
    check(&jars, "judge", &folder.join("verdicts"))
}

fn check(jars: &Path, mode: &str, path: &Path) -> Result<()> {
    let mut java = Command::new("java");
    java.arg("-cp").arg(jars.join("*"));
    java.arg(sh::root().join("tests/differential/RecordsCheck.java"));
    sh::run(java.arg(mode).arg(path))
}
