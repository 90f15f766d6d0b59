//! `cargo xtask procedures` and `cargo xtask manual`: run the manual's commands from its own text. The runners are in
//! `tests/procedures`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compat;
use crate::sh::{self, Result};

const CLIENT: &str = "confluent-kafka==2.16.1";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The procedures to run [default: all]
    #[arg(value_parser = ["secure", "replace-ca", "replace-disk", "recover", "restore", "replace-node"])]
    procedures: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let mut runner = runner("procedures/run.py", &compat::odeon("dev")?, &home()?)?;
    sh::run(runner.args(&arguments.procedures))
}

pub(crate) fn manual() -> Result<()> {
    let (home, fetch) = (home()?, sh::root().join("tests/procedures/clients.sh"));
    sh::run(Command::new(fetch).arg(home.join("clients")))?;
    let odeon = compat::odeon("dev")?;
    sh::run(&mut runner("procedures/manual.py", &odeon, &home)?)
}

fn home() -> Result<PathBuf> {
    Ok(std::path::absolute(sh::target().join("procedures"))?)
}

/// Installs the Kafka client into a virtual environment in `home`, and returns its interpreter.
pub(crate) fn python(home: &Path) -> Result<PathBuf> {
    let python = home.join("venv/bin/python");
    if !python.exists() {
        sh::run(Command::new("python3").args(["-m", "venv"]).arg(home.join("venv")))?;
    }
    sh::run(Command::new(&python).args(["-m", "pip", "install", "--quiet", CLIENT]))?;
    Ok(python)
}

/// The command that runs a Python script of `tests` with the arguments `odeon` and `home`.
pub(crate) fn runner(script: &str, odeon: &Path, home: &Path) -> Result<Command> {
    // The manual's host names and ports exist only in these namespaces, and no process outlives them.
    let mut runner = Command::new("unshare");
    runner.args("--map-root-user --net --pid --mount-proc --kill-child".split(' '));
    runner.arg(python(home)?).arg("-B").arg(sh::root().join("tests").join(script));
    runner.arg(odeon).arg(home);
    Ok(runner)
}
