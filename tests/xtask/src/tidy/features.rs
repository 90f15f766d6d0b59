//! Checks that smaller builds share their libraries with `cargo test --workspace`.

use std::collections::BTreeSet;

use crate::cargo;
use crate::sh::{self, Result};

/// Arguments of `cargo tree` for a build, and the remedy if it differs from the workspace's.
const BUILDS: [(&str, &str); 3] = [
    (
        "--package odeon-client-docs",
        "`.ci/changed` needs the workspace's features; add them to tests/client-docs/Cargo.toml",
    ),
    (
        "--package odeon --edges no-dev",
        "a test enables a feature that `cargo run` lacks; remove it, or enable it for the node too",
    ),
    (
        "--package odeon-features",
        "add the dependency that enables the other features to tests/features/Cargo.toml",
    ),
];

pub(super) fn check(faults: &mut Vec<String>) -> Result<()> {
    let workspace = libraries("--workspace")?;
    for (arguments, remedy) in BUILDS {
        for library in libraries(arguments)?.difference(&workspace) {
            faults.push(format!("{library}: is compiled twice; {remedy}"));
        }
    }
    Ok(())
}

/// Returns a line for each crate of a build, with its version and features.
fn libraries(arguments: &str) -> Result<BTreeSet<String>> {
    let mut tree = cargo::command(&format!("tree --quiet --prefix none {arguments}"));
    let text = String::from_utf8(sh::output(tree.args(["--format", "{p} [{f}]"]))?)?;
    let lines = text.lines().map(|line| line.trim_end_matches(" (*)"));
    Ok(lines.map(str::to_owned).collect())
}
