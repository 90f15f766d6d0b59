//! `cargo xtask upgrade`: runs the upgrade tests that need the released binary.

use std::process::Command;

use crate::sh::{self, Result};
use crate::{crash, released};

#[derive(Debug, clap::Args)]
#[command(after_help = "Set ODEON_RELEASED_BINARY to test only that build of a released commit.")]
pub(crate) struct Arguments {
    /// Write the data fixture of the last release, or of the given binary, to tests/suites/upgrade instead
    #[arg(long)]
    write_fixture: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let tests = match arguments.write_fixture {
        true => "upgrade::write_fixture",
        false => "crash::upgrade",
    };
    let mut binaries = Vec::new();
    // The fixtures of earlier releases must stay as they are.
    let is_selected = |commit: &&str| !arguments.write_fixture || *commit == released::LAST;
    for commit in released::commits().filter(is_selected) {
        binaries.push(released::binary(commit)?);
    }
    // A given binary replaces all of them.
    binaries.dedup();
    for binary in binaries {
        let mut cargo = crash::suite(tests);
        cargo.arg("--ignored");
        let version = sh::output(Command::new(&binary).arg("--version"))?;
        // This is the last release without goals.
        if !version.starts_with(b"odeon 0.1.3") {
            cargo.arg("--skip=a_drain_and_a_throttled_move");
        }
        // Releases after 0.1.0 have queues from the start.
        if !version.starts_with(b"odeon 0.1.0") {
            cargo.arg("--skip=queues_are_enabled");
        }
        sh::run_tests(cargo.env("ODEON_RELEASED_BINARY", binary))?;
    }
    Ok(())
}
