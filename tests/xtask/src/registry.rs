//! `cargo xtask registry`: other projects' schema registry clients against a node.

use std::process::Command;

use odeon_launcher::Process;

use crate::sh::{self, Result};

pub(crate) fn run() -> Result<()> {
    let home = sh::target().join("compat");
    std::fs::create_dir_all(&home)?;
    let mut command = Command::new(crate::compat::odeon("dev")?);
    command.args(["start", "--ephemeral", "--registry", "127.0.0.1:0"]);
    let node = Process::start(&mut command, &home.join("registry.log"))?;
    let (ready, mut clients) = (node.ready()?, Command::new("bash"));
    for name in ["bootstrap", "registry"] {
        let address = ready[name].as_str().ok_or("the node lacks a port")?;
        clients.env(name.to_uppercase(), address);
    }
    clients.arg(sh::root().join("tests/compat/registry/clients.sh"));
    sh::run(clients.env("COMPAT_TMP", home.canonicalize()?))
}
