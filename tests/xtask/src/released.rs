//! The released commits, which later builds stay compatible with: their sources, binaries and examples.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::cargo;
use crate::compat::broker::fresh;
use crate::sh::{self, Result};

/// The commits of releases 0.1.0-alpha, 0.1.0, 0.1.1, 0.1.2, 0.1.3 and 0.1.4.
pub(crate) const COMMITS: [&str; 6] =
    ["df8bc90", FIRST_WITH_CONNECT, LAST_WITHOUT_MIRROR, "c33607ad", FIRST_WITH_MIRROR, LAST];
pub(crate) const FIRST_WITH_CONNECT: &str = "2be55e4";
pub(crate) const LAST_WITHOUT_MIRROR: &str = "205f46aa";
pub(crate) const FIRST_WITH_MIRROR: &str = "d7520ae2";
pub(crate) const LAST: &str = "86b62a3d";

/// The crates that the released examples import.
const IMPORTS: [&str; 14] = [
    "actix",
    "actix_web",
    "odeon",
    "odeon_client",
    "odeon_connect",
    "odeon_node",
    "odeon_streams",
    "odeon_testing",
    "ractor",
    "schemars",
    "serde",
    "serde_json",
    "tokio",
    "tracing_subscriber",
];

/// The commits to compare with: all, or only the last in short mode.
pub(crate) fn commits() -> impl Iterator<Item = &'static str> {
    COMMITS.into_iter().filter(|commit| *commit == LAST || !cargo::is_short())
}

/// Extracts a directory of the released source below the target directory, and returns the source's root.
fn source(commit: &str, directory: &str) -> Result<PathBuf> {
    let source =
        fresh(&std::path::absolute(sh::target().join(format!("released/{commit}/source")))?)?;
    let archive = source.with_extension("tar");
    let mut git = Command::new("git");
    git.args(["archive", commit, "--output"]).arg(&archive).arg(directory);
    sh::run(git.current_dir(sh::root())).map_err(|error| {
        format!(
            "cannot read commit {commit}; a shallow clone needs `git fetch --unshallow`: {error}"
        )
    })?;
    sh::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    Ok(source)
}

/// Returns the binary that `ODEON_RELEASED_BINARY` names, or builds that of `commit`.
pub(crate) fn binary(commit: &str) -> Result<PathBuf> {
    if let Some(given) = std::env::var_os("ODEON_RELEASED_BINARY") {
        return Ok(std::path::absolute(given)?);
    }
    let source = source(commit, ".")?;
    eprintln!("building commit {commit}");
    let mut build =
        cargo::separate("build --quiet --locked --package odeon --bin odeon --target-dir");
    build.arg(source.with_file_name("target"));
    if cargo::is_short() {
        build.args(["--config", "profile.dev.package.\"*\".opt-level=0"]);
    }
    cargo::executable(build.current_dir(&source), "odeon")
}

/// `cargo xtask released-examples`: type-checks each released example against the libraries that
/// `cargo test --workspace` builds. It calls rustc directly, so nothing else is compiled or linked.
pub(crate) fn check_examples() -> Result<()> {
    let libraries = libraries("--examples", &IMPORTS)?;
    // That has compiled the current examples. A file with the same text needs no second check.
    let mut checked = BTreeSet::new();
    for example in fs::read_dir(sh::root().join("examples"))? {
        checked.insert(fs::read(example?.path())?);
    }
    for commit in COMMITS {
        let source = source(commit, "examples")?;
        for example in fs::read_dir(source.join("examples"))? {
            let example = example?.path();
            if checked.insert(fs::read(&example)?) {
                let mut rustc = Command::new("rustc");
                rustc.args(["--edition=2024", "--emit=metadata", "--allow=deprecated"]);
                rustc.arg(example).arg("--out-dir").arg(&source).args(&libraries);
                sh::run(rustc.current_dir(sh::root()))?;
            }
        }
        println!("the examples of {commit} compile unchanged");
    }
    Ok(())
}

/// Builds `targets` of the workspace, and returns the arguments with which rustc or rustdoc imports `crates`.
pub(crate) fn libraries(targets: &str, crates: &[&str]) -> Result<Vec<String>> {
    let mut files = BTreeMap::new();
    let mut build = cargo::command(&format!("build --quiet --workspace {targets}"));
    for message in cargo::messages(&mut build)? {
        let name = message["target"]["name"].as_str().unwrap_or_default();
        let file = message["filenames"][0].as_str().unwrap_or_default();
        // Procedural macros have their own build of serde, without `derive`.
        let is_host = name == "serde" && !message["features"].to_string().contains("\"derive\"");
        if crates.contains(&name) && file.ends_with(".rlib") && !is_host {
            files.insert(name.to_owned(), file.to_owned());
        }
    }
    let search = format!("-Ldependency={}", sh::target().join("debug/deps").display());
    Ok(files.iter().map(|(name, file)| format!("--extern={name}={file}")).chain([search]).collect())
}
