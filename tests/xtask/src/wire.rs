//! `cargo xtask wire`: a differential test against Kafka's own classes.
//!
//! The crates' tests write samples of every message in every version to a file; a small Java
//! program has Kafka's jars read each and write it again, and compares. The crate `kafka-protocol` does the same.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo;
use crate::codegen::fetch;
use crate::compat::broker::fresh;
use crate::sh::{self, Result};

/// The crates whose `wire` tests write a corpus.
const CRATES: [&str; 2] = ["odeon-schema", "odeon-protocol"];

pub(crate) fn run() -> Result<()> {
    let other = "test --quiet -p odeon-protocol -F kafka-protocol --test wire other_implementation";
    sh::run_tests(&mut cargo::command(other))?;

    let folder = sh::target().join("wire");
    fs::create_dir_all(&folder)?;
    let mut jars = Vec::new();
    for artifact in fetch::ARTIFACTS {
        jars.push(fetch::jar(artifact)?);
    }
    jars.push(folder.clone());
    let class_path = std::env::join_paths(jars)?;
    let mut javac = Command::new("javac");
    javac.arg("-cp").arg(&class_path).arg("-d").arg(&folder);
    sh::run(javac.arg(sh::root().join("tests/differential/WireCheck.java")))?;

    let mut java = Command::new("java");
    java.arg("-cp").arg(&class_path).arg("WireCheck");
    let corpora = write_corpora(&folder)?;
    sh::run(java.args(CRATES.map(|name| corpora.join(name))))
}

/// Returns a new directory below `parent`, with one file of samples for each of [`CRATES`].
pub(crate) fn write_corpora(parent: &Path) -> Result<PathBuf> {
    let corpora = fresh(&std::path::absolute(parent.join("corpora"))?)?;
    let mut test = cargo::test("--test wire", "--ignored the_corpus_is_written");
    sh::run_tests(test.env("ODEON_WIRE_CORPUS", &corpora))?;
    Ok(corpora)
}
