//! `cargo xtask containers`: installs Docker and the tools of Kubernetes, and runs the tests of `tests/containers` in
//! private network and mount namespaces.

use std::process::Command;

use crate::compat::broker::fresh;
use crate::connectors::install::{self, Server};
use crate::released;
use crate::sh::{self, Result};

const SUITES: [&str; 7] =
    ["families", "image", "testcontainers", "released", "cluster", "chart", "upgrades"];
/// Release 0.1.2, whose image kept its data in `/var/lib/odeon` whatever else was mounted.
const RELEASED_IMAGE: &str = "c33607ad";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The suites to run
    #[arg(value_parser = SUITES, default_values = SUITES)]
    suites: Vec<String>,
    /// What the Dockerfile's first stage compiles. Without `all`, the tested image has the debug binary
    #[arg(long, value_parser = ["nothing", "all"], default_value = "nothing")]
    compile: String,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let is_selected = |suite: &str| arguments.suites.iter().any(|one| one == suite);
    let servers = install::directory()?;
    let programs = ["curl", "debootstrap", "iptables", "kcat", "openssl"];
    programs.into_iter().try_for_each(sh::need)?;
    for (server, is_needed) in [
        (Server::Docker, true),
        (Server::ContainerTools, true),
        (Server::KubernetesSchemas, is_selected("chart") || is_selected("upgrades")),
        (Server::Minio, is_selected("chart") || is_selected("cluster")),
        (Server::Kubernetes, is_selected("upgrades")),
    ] {
        if is_needed {
            server.install(&servers)?;
        }
    }
    let home = fresh(&std::path::absolute(sh::target().join("containers"))?)?;
    let mut tests = Command::new("python3");
    tests.arg("-B").arg(sh::root().join("tests/containers/run.py"));
    tests.arg(&arguments.compile).args(&arguments.suites);
    tests.env("ODEON_BINARY", crate::compat::odeon("dev")?);
    tests.env("ODEON_SERVERS_DIR", servers);
    tests.env("ODEON_RELEASED_CHARTS", released::COMMITS.join(" "));
    if is_selected("released") {
        tests.env("ODEON_RELEASED_IMAGE", RELEASED_IMAGE);
        tests.env("ODEON_RELEASED_BINARY", released::binary(RELEASED_IMAGE)?);
    }
    sh::run(tests.current_dir(home))
}
