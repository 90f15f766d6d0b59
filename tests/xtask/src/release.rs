//! `cargo xtask release`: what has to hold before a version goes out. Its dependencies' licences are
//! allowed, nobody warns of them, and its number tells services what has changed for them.

use std::path::PathBuf;
use std::process::Command;

use crate::released;
use crate::sh::{self, Result};

/// What services build on; the other packages are parts of these.
const LIBRARIES: [&str; 3] = ["odeon", "odeon-client", "odeon-testing"];
/// Built once, below the target directory.
const DENY: (&str, &str) = ("cargo-deny", "0.22.2");
const SEMVER: (&str, &str) = ("cargo-semver-checks", "0.51.0");

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The revision that the public API is compared with
    #[arg(default_value = released::COMMIT)]
    since: String,
    /// Only what `deny.toml` says of licences, sources and single crates: needs no advisories, and so no network
    #[arg(long, conflicts_with = "since")]
    licences: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let mut deny = Command::new(tool(DENY)?);
    deny.args(["--all-features", "check"]);
    if arguments.licences {
        deny.args(["bans", "licenses", "sources"]);
    }
    sh::run(deny.current_dir(sh::root()))?;
    if arguments.licences {
        return Ok(());
    }
    compare(&arguments.since)
}

/// Says what has changed in the libraries' public API, and fails if their version hides it.
fn compare(since: &str) -> Result<()> {
    let mut check = Command::new(tool(SEMVER)?);
    check.args(["semver-checks", "--baseline-rev", since]);
    for library in LIBRARIES {
        check.args(["--package", library]);
    }
    sh::run(check.current_dir(sh::root()))
}

/// A program of Cargo's registry, in exactly this version.
fn tool((name, version): (&str, &str)) -> Result<PathBuf> {
    let tools = sh::target().join("tools");
    let mut install = Command::new("cargo");
    install.args(["install", "--quiet", "--locked", "--root"]);
    install.arg(&tools).arg(format!("{name}@{version}"));
    sh::run(&mut install)?;
    Ok(tools.join("bin").join(name))
}
