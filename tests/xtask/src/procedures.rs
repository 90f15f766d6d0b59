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
    sh::run(runner("run.py", &home()?)?.args(&arguments.procedures))
}

pub(crate) fn manual() -> Result<()> {
    let (home, fetch) = (home()?, sh::root().join("tests/procedures/clients.sh"));
    sh::run(Command::new(fetch).arg(home.join("clients")))?;
    sh::run(&mut runner("manual.py", &home)?)
}

fn home() -> Result<PathBuf> {
    Ok(std::path::absolute(sh::target().join("procedures"))?)
}

fn runner(script: &str, home: &Path) -> Result<Command> {
    let (odeon, python) = (compat::odeon("dev")?, home.join("venv/bin/python"));
    if !python.exists() {
        sh::run(
            Command::new("python3")
                .args(["-m", "venv"])
                .arg(home.join("venv")),
        )?;
    }
    sh::run(Command::new(&python).args(["-m", "pip", "install", "--quiet", CLIENT]))?;
    // The manual's host names and ports exist only in these namespaces, and no process outlives them.
    let mut runner = Command::new("unshare");
    runner.args("--map-root-user --net --pid --mount-proc --kill-child".split(' '));
    runner
        .arg(python)
        .arg("-B")
        .arg(sh::root().join("tests/procedures").join(script));
    runner.arg(odeon).arg(home);
    Ok(runner)
}
