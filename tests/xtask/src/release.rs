//! `cargo xtask release`: checks the licences and advisories of dependencies, and that the public API still has
//! everything that was released.

mod api;

use std::path::PathBuf;
use std::process::Command;

use crate::sh::{self, Result};
use crate::{cargo, released};

/// Built once, below the target directory.
const DENY: (&str, &str) = ("cargo-deny", "0.22.2");
const SEMVER: (&str, &str) = ("cargo-semver-checks", "0.51.0");

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The revision that the public API is compared with [default: every released commit]
    since: Option<String>,
    /// Only check the licences, sources and bans of `deny.toml`, which needs no advisory database
    #[arg(long, conflicts_with = "since")]
    licences: bool,
    /// Only compare the public API, which needs no network besides the crate registry
    #[arg(long, conflicts_with = "licences")]
    api: bool,
    /// Only check the advisories, whose database is downloaded from GitHub
    #[arg(long, conflicts_with_all = ["since", "licences", "api"])]
    advisories: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let revisions = match &arguments.since {
        Some(since) => vec![since.as_str()],
        None => released::commits().collect::<Vec<&'static str>>(),
    };
    let compare_all = || api::compare(&tool(SEMVER)?, &revisions);
    if arguments.api {
        return compare_all();
    }
    let mut deny = Command::new(tool(DENY)?);
    deny.args(["--all-features", "check"]);
    if arguments.licences {
        deny.args(["bans", "licenses", "sources"]);
    } else if arguments.advisories {
        deny.arg("advisories");
    }
    sh::run(deny.current_dir(sh::root()))?;
    if arguments.licences || arguments.advisories {
        return Ok(());
    }
    compare_all()
}

/// Returns a program on the `PATH`, or builds this version of it from Cargo's registry.
fn tool((name, version): (&str, &str)) -> Result<PathBuf> {
    let installed = Command::new(name).arg("--version").output();
    if installed.is_ok_and(|output| output.status.success()) {
        return Ok(name.into());
    }
    let tools = sh::target().join("tools");
    let mut install = cargo::separate("install --quiet --locked --root");
    install.arg(&tools).arg(format!("{name}@{version}"));
    sh::run(install.args(cargo::is_short().then_some("--debug")))?;
    Ok(tools.join("bin").join(name))
}
